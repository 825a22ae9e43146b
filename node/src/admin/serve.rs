//! The routes of the admin socket and their handlers.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{get, post};
use axum::{Json, Router};
use raft_store::replica::Committed;
use raft_store::runtime::run_blocking;
use raft_store::types::EntryId;
use rules::NodeId;
use rules::change::StopRecords;
use rules::command::{ApplyOutcome, OperatorCommand};
use rules::member::Fingerprint;
use status::{Overview, Status};
use tezos::PublicKeyHash;
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio::time::sleep;

use super::error::ApiError;
use super::key_status::NodeKeyStatus;
use super::types::{AddressRequest, BootstrapResponse, CommandContext, KeyReports, ReloadResponse};
use super::watermarks::WatermarkExport;
use super::{Admin, checks, key_reports, key_status, proofs};
use crate::cluster::{MemberSpec, NodeShares, OutstandingGrants, after};
use crate::facts::{NodeNames, Roster};
use crate::keys::PastFailures;
use crate::peers::invitation::Invitation;

/// Binds the socket and restricts it to the current user.
///
/// Any existing socket is stale, because the caller holds the lock on the data directory.
pub(crate) fn bind(path: &Path) -> io::Result<UnixListener> {
    match std::fs::remove_file(path) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }

    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, Permissions::from_mode(0o600))?;
    Ok(listener)
}

/// Serves requests until `stop` turns true.
pub(crate) async fn serve(
    listener: UnixListener,
    admin: Arc<Admin>,
    mut stop: watch::Receiver<bool>,
) -> io::Result<()> {
    let routes = Router::new()
        .route("/status", get(status))
        .route("/overview", get(overview))
        .route("/nodes", get(nodes))
        .route("/drill", post(record_drill))
        .route("/files/check", post(check_files))
        .route("/cluster/bootstrap", post(bootstrap))
        .route("/cluster/address", post(set_address))
        .route("/cluster/old-names", post(name_old_nodes))
        .route("/keys", get(keys))
        .route("/watermarks", get(watermarks))
        .route("/keys/baker", post(name_baker))
        .route("/keys/reload", post(reload))
        .route("/keys/files", post(can_open_key_files))
        .route("/keys/status", post(key_statuses))
        .route("/keys/stops", post(stop_records))
        .route("/keys/shares", post(shares))
        .route("/keys/prove", post(proofs::prove_possession))
        .route("/keys/prove-registration", post(proofs::prove_registration))
        .route("/keys/send", post(send_keys))
        .route("/invitation", get(invitation).post(replace_invitation))
        .route("/commands", post(propose))
        .route("/outstanding", post(outstanding))
        .with_state(admin);

    let stopped = async move {
        drop(stop.wait_for(|stop| *stop).await);
    };
    axum::serve(listener, routes)
        .with_graceful_shutdown(stopped)
        .await
}

/// Returns the status, unless this node has *retired*, meaning that it can never sign again.
async fn status(State(admin): State<Arc<Admin>>) -> Json<Status> {
    if admin.cluster.has_retired() {
        // A retired node keeps running for a few seconds to hand over. Stall until it has exited,
        // so that the CLI reports why it stopped instead of showing a running node.
        admin.cluster.wait_for_fatal_error().await;
        sleep(admin.config.times.operator_deadline).await;
    }
    Json(admin.observer.status())
}

async fn overview(admin: State<Arc<Admin>>) -> Json<Overview> {
    let Json(status) = status(admin).await;
    Json(Overview::for_admin(&status))
}

async fn nodes(State(admin): State<Arc<Admin>>) -> Json<Roster> {
    Json(admin.observer.roster())
}

async fn record_drill(
    State(admin): State<Arc<Admin>>,
    Json(has_failed): Json<bool>,
) -> Result<Json<()>, ApiError> {
    admin
        .observer
        .record_drill(has_failed)
        .map_err(|error| ApiError::conflict(format!("cannot save the drill result: {error}")))?;
    Ok(Json(()))
}

async fn check_files(State(admin): State<Arc<Admin>>) -> Json<bool> {
    Json(admin.observer.check_files().await)
}

async fn keys(State(admin): State<Arc<Admin>>) -> Json<KeyReports> {
    // Catch up first, in case a key was just changed through another node. Without a quorum, a
    // stale list is better than none.
    if admin.cluster.replica().is_some() {
        admin.catch_up(admin.cluster.request_timeout()).await;
    }

    let mut reports = key_reports::collect(&admin);
    for key in &mut reports.keys {
        if let Some(enrolled) = &mut key.enrolled {
            enrolled.add_remembered_signatures(key.public_key_hash, &admin.cluster);
        }
    }
    Json(reports)
}

async fn watermarks(State(admin): State<Arc<Admin>>) -> Result<Json<WatermarkExport>, ApiError> {
    // Export even without a quorum, because unconfirmed watermarks still help a recovery.
    let confirmed = admin.catch_up(admin.config.times.operator_deadline).await;
    admin
        .export(confirmed)
        .map(Json)
        .ok_or_else(ApiError::no_cluster)
}

async fn bootstrap(
    State(admin): State<Arc<Admin>>,
    Json(members): Json<Vec<MemberSpec>>,
) -> Result<Json<BootstrapResponse>, ApiError> {
    let bootstrapped = admin.cluster.bootstrap(&members).await?;
    let binding = &bootstrapped.binding;
    tracing::info!(
        cluster = binding.cluster_id.to_string(),
        me = binding.me.0,
        initialized = bootstrapped.initialized,
        "bound to a cluster"
    );

    // If this was the last node to be bootstrapped, the first election is about to happen.
    let deadline = after(admin.config.times.leader_wait);
    let leader = admin.cluster.wait_for_leader(deadline).await;
    let cluster_id = binding.cluster_id.to_string();
    Ok(Json(BootstrapResponse {
        cluster_id,
        me: binding.me,
        leader,
    }))
}

async fn set_address(
    State(admin): State<Arc<Admin>>,
    Json(AddressRequest { node, address }): Json<AddressRequest>,
) -> Result<Json<()>, ApiError> {
    let known = admin.cluster.view().borrow().peers.contains_key(&node);
    if !known {
        return Err(ApiError::conflict(format!(
            "this node has no peer with ID {node}; see `quorate cluster status`"
        )));
    }

    let records = admin.cluster.data_dir().peer_records();
    records.set_address(node, &address);
    Ok(Json(()))
}

async fn name_old_nodes(State(admin): State<Arc<Admin>>, Json(names): Json<NodeNames>) -> Json<()> {
    // A follower may not have applied the recovery yet.
    admin.catch_up(admin.cluster.request_timeout()).await;
    let view = admin.cluster.view().borrow().clone();
    admin.observer.remember_nodes(&view, names);
    Json(())
}

async fn name_baker(
    State(admin): State<Arc<Admin>>,
    Json((baker, keys)): Json<(PublicKeyHash, Vec<PublicKeyHash>)>,
) -> Result<Json<()>, ApiError> {
    let records = admin.records.records();
    for key in keys {
        records.note_baker(key, baker);
    }
    admin
        .records
        .save()
        .map_err(|error| ApiError::conflict(format!("cannot save the keys' baker: {error}")))?;
    Ok(Json(()))
}

async fn propose(
    State(admin): State<Arc<Admin>>,
    headers: HeaderMap,
    Json(command): Json<OperatorCommand>,
) -> Result<Json<Committed>, ApiError> {
    let replica = admin.cluster.replica().ok_or_else(ApiError::no_cluster)?;
    let context = command_context(&headers)?;
    checks::check(&admin, &command, &context).await?;

    let before = command
        .key()
        .and_then(|key| replica.state().keys.get(&key).cloned());
    let text = command.to_string();
    let committed = admin
        .cluster
        .propose(command.clone(), admin.deadline())
        .await?;
    tracing::info!(
        command = text,
        entry = %committed.entry,
        outcome = ?committed.outcome,
        "operator command"
    );

    match committed.outcome {
        ApplyOutcome::Refused(refusal) => Err(refusal.into()),
        ApplyOutcome::Applied { generation } => {
            // If this node was behind, it can't tell what the command did, and records nothing.
            if let Some(before) =
                before.filter(|key| key.generation.saturating_add(1) == generation)
            {
                let is_from_keys_file = context.intent.is_from_keys_file;
                admin
                    .records
                    .note_command(&before, &command, is_from_keys_file)
                    .await;
            }
            Ok(Json(committed))
        }
        ApplyOutcome::Internal
        | ApplyOutcome::Granted { .. }
        | ApplyOutcome::Replayed { .. }
        | ApplyOutcome::Recorded { .. }
        | ApplyOutcome::Permitted { .. } => Err(ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!(
                "internal error: entry {} has the outcome of a signing request",
                committed.entry
            ),
        )),
    }
}

/// The default context claims no preflight check and lifts no stop.
fn command_context(headers: &HeaderMap) -> Result<CommandContext, ApiError> {
    let Some(header) = headers.get(CommandContext::HEADER) else {
        return Ok(CommandContext::default());
    };
    serde_json::from_slice(header.as_bytes()).map_err(|error| {
        ApiError::new(
            StatusCode::BAD_REQUEST,
            format!("cannot parse the command ({error}); restart the node if you have upgraded it"),
        )
    })
}

async fn stop_records(
    State(admin): State<Arc<Admin>>,
    Json(keys): Json<Vec<PublicKeyHash>>,
) -> Json<StopRecords> {
    Json(admin.records.gather_stop_records(&keys).await)
}

/// Waits until no voter holds a grant from before `entry`, and reports those that still may at the
/// deadline. Such a grant can produce a signature even if `entry` disabled its key.
async fn outstanding(
    State(admin): State<Arc<Admin>>,
    Json(entry): Json<EntryId>,
) -> Result<Json<OutstandingGrants>, ApiError> {
    if admin.cluster.replica().is_none() {
        return Err(ApiError::no_cluster());
    }

    let grants = admin
        .cluster
        .wait_for_outstanding_grants(entry.index, admin.deadline())
        .await;
    Ok(Json(grants))
}

/// Reloads the keystores. With `retry_pins`, rejected PINs and failed devices get another try.
async fn reload(
    State(admin): State<Arc<Admin>>,
    Json(retry_pins): Json<bool>,
) -> Result<Json<ReloadResponse>, ApiError> {
    let keyring = Arc::clone(&admin.keyring);
    let timeout = admin.config.times.operator_deadline;
    let failures = if retry_pins {
        PastFailures::Retry
    } else {
        PastFailures::Keep
    };

    // Decrypting key files is CPU-intensive, and HSMs can be slow.
    let reloaded = tokio::task::spawn_blocking(move || keyring.reload(failures, timeout))
        .await
        .map_err(|error| {
            ApiError::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                format!("the key reload was aborted: {error}"),
            )
        })?;
    let problems = reloaded.map_err(|error| {
        ApiError::conflict(format!("{error}\nthe previously loaded keys remain in use"))
    })?;

    Ok(Json(ReloadResponse {
        keys: admin.keyring.public_keys(),
        errors: problems.errors,
        warnings: problems.warnings,
    }))
}

/// Returns whether this node can open its key files. `keystores` is the `Debug` form of the
/// caller's keystore settings, which must match the ones that this node is running with.
///
/// This is a shortcut for the CLI, because the node has to decrypt only the files that have
/// changed. After `false`, the CLI opens the files itself, so no error message is needed.
async fn can_open_key_files(
    State(admin): State<Arc<Admin>>,
    Json(keystores): Json<String>,
) -> Json<bool> {
    if keystores != format!("{:?}", admin.config.keystores) {
        return Json(false);
    }
    Json(run_blocking(|| admin.keyring.check_files()).is_ok())
}

async fn key_statuses(
    State(admin): State<Arc<Admin>>,
    Json(keys): Json<Vec<PublicKeyHash>>,
) -> Json<Vec<NodeKeyStatus>> {
    Json(key_status::query_all_nodes(&admin, &keys).await)
}

/// Lists each node's shares of threshold keys. With `delete_old`, the nodes first delete the shares
/// that a newer split has made obsolete.
async fn shares(
    State(admin): State<Arc<Admin>>,
    Json(delete_old): Json<bool>,
) -> Json<BTreeMap<NodeId, Result<NodeShares, String>>> {
    let cluster = &admin.cluster;
    let own = cluster.own_shares(&admin.keyring, delete_old);
    let (own, mut by_node) = tokio::join!(own, cluster.shares_of_peers(delete_old));

    if let Some(own_id) = cluster.view().borrow().own_id {
        by_node.insert(own_id, Ok(own));
    }
    Json(by_node)
}

async fn send_keys(
    State(admin): State<Arc<Admin>>,
    Json((nodes, keys)): Json<(Vec<Fingerprint>, Vec<PublicKeyHash>)>,
) -> Result<Json<Vec<String>>, ApiError> {
    admin
        .send_keys(&nodes, &keys)
        .await
        .map(Json)
        .map_err(ApiError::conflict)
}

async fn invitation(State(admin): State<Arc<Admin>>) -> Json<Option<Invitation>> {
    Json(admin.invitation())
}

/// `seen` is the invitation that the caller last read, which reveals a concurrent change.
async fn replace_invitation(
    State(admin): State<Arc<Admin>>,
    Json([seen, new]): Json<[Option<Invitation>; 2]>,
) -> Result<Json<()>, ApiError> {
    admin
        .replace_invitation(seen.as_ref(), new)
        .map(Json)
        .map_err(ApiError::conflict)
}

//! Enrolls the keys of a lost cluster in a new one.
//!
//! `OldCluster` is what the backups and surviving disks say about that cluster, and `old.lost` also
//! covers the clusters that it had replaced. `FirstLevels` determines the level at which each key
//! resumes signing.

use std::mem;

use node::admin::{KeyReports, check_deterministic_keystores};
use node::config::Config;
use node::exit::ExitError;
use raft_store::replica::system_clock;
use rules::command::{Enrollment, OperatorCommand};
use rules::state::{Chains, SignatureMode};
use status::Status;
use status::phrasing::duration;
use tezos::{ChainId, Level, PublicKeyHash};

use super::threshold;
use crate::Result;
use crate::activation::Clearance;
use crate::local::AdminClient;
use crate::recovery::{FirstLevels, OldCluster};
use crate::ui::{Progress, Text};

/// Records the old cluster as lost, and enrolls its keys. Returns a line describing the result for
/// each key.
pub(super) async fn restore(
    config: &Config,
    node: &AdminClient,
    old: &OldCluster,
    first_levels: FirstLevels,
    clearance: &Clearance,
) -> Result<Vec<String>> {
    let _progress = Progress::start("Enrolling the keys");
    let reports = node.keys().await?;
    let mut enrollments = enrollments(old, &reports, first_levels.clone())?;
    for enrollment in &mut enrollments {
        prepare_signature_mode(node, &reports, enrollment).await?;
    }

    // These are committed with the first `LostCluster` command below.
    let mut signed = watermarks_for_enabled_keys(old, &reports, &first_levels)?;
    threshold::restore_records(config, node, old).await?;

    // The new nodes must look for the old ones before they sign. This can't be undone, so no check
    // comes after it.
    let mut commands = Vec::new();
    for (id, lost) in old.lost.clone() {
        commands.push(OperatorCommand::LostCluster {
            id,
            add: Box::new(lost),
            signed: mem::take(&mut signed),
        });
    }

    let mut results = Vec::new();
    let enabled = reports.enabled();
    for enrollment in enrollments {
        let hash = enrollment.public_key.hash();
        if enabled.contains(&hash) {
            results.push(format!(
                "{hash} is already enrolled, and keeps its first level; its watermarks now cover \
                 the old cluster's"
            ));
            continue;
        }

        results.push(format!("enrolled: {}", describe(&enrollment)));
        commands.push(OperatorCommand::Enroll(Box::new(enrollment)));
    }

    clearance.commit(node, commands).await?;
    // The names only improve messages, and a node up to version 0.8.0 doesn't accept them.
    node.name_old_nodes(&old.names).await.ok();
    Ok(results)
}

/// Returns the old cluster's enrollments, adapted to any keys that the new one already knows.
pub(super) fn enrollments(
    old: &OldCluster,
    reports: &KeyReports,
    first_levels: FirstLevels,
) -> Result<Vec<Enrollment>> {
    let mut enrollments = old.enrollments(first_levels)?;
    for enrollment in &mut enrollments {
        if let Some(enrolled) = reports.enrolled(enrollment.public_key.hash()) {
            enrollment.generation = enrolled.generation;
            let chains = &mut enrollment.policy.chains;
            *chains = chains.no_lower_than(&enrolled.policy.chains);
        }
    }
    Ok(enrollments)
}

/// Adapts a key's signature mode to the new cluster, or fails if the mode is unsafe there.
async fn prepare_signature_mode(
    node: &AdminClient,
    reports: &KeyReports,
    enrollment: &mut Enrollment,
) -> Result<()> {
    match enrollment.policy.signatures {
        // A recovery must not wait for an upgrade.
        SignatureMode::Auto if !reports.auto_signatures_available => {
            enrollment.policy.signatures = SignatureMode::Recorded;
        }
        // This mode is unsafe if a new node has the key in an HSM, whose signatures can vary.
        SignatureMode::Deterministic => {
            let hash = enrollment.public_key.hash();
            let statuses = node.key_status(&[hash]).await?;
            let cluster = node.status().await?;
            check_deterministic_keystores(hash, &statuses, |id| cluster.node_name(id))
                .map_err(ExitError::failed)?;
        }
        SignatureMode::Auto | SignatureMode::Recorded => {}
    }
    Ok(())
}

/// A key that is already enabled here isn't enrolled again, so its watermarks must be raised
/// separately. Returns the level to raise them to on each chain.
fn watermarks_for_enabled_keys(
    old: &OldCluster,
    reports: &KeyReports,
    first_levels: &FirstLevels,
) -> Result<Vec<(PublicKeyHash, ChainId, Level)>> {
    let mut signed = Vec::new();
    for hash in old.keys.keys().copied() {
        if let Some(key) = reports.enrolled(hash).filter(|key| key.enabled) {
            first_levels.check_enrolled_key(hash, &key.policy.chains)?;
            for (chain, level) in old.watermarks(hash, &key.policy.chains, &first_levels.heads) {
                signed.push((hash, chain, level));
            }
        }
    }
    Ok(signed)
}

/// Checks that the node is in a cluster other than the lost one and its predecessors.
pub(crate) fn check_new_cluster(status: &Status, old: &OldCluster) -> Result<()> {
    let Some(id) = &status.cluster_id else {
        return Err(ExitError::failed(
            "this node is not in a cluster; create a new cluster first, with `quorate cluster \
             bootstrap`",
        ));
    };

    if *id == old.id {
        return Err(ExitError::failed(
            "this node is still in the cluster that wrote the backup. If that cluster has a \
             quorum, there is nothing to recover. Otherwise, start its other nodes, or create a \
             new cluster with new data directories. If this is its only node and its data is \
             damaged, stop it and run this command again",
        ));
    }
    if old.lost.keys().any(|lost| lost.to_string() == *id) {
        return Err(ExitError::failed(
            "the backup is from a cluster that has replaced this one, so nothing was changed. Shut \
             down this cluster's nodes, because their watermarks are outdated. Then start the \
             newer cluster, or recover its backup into a new one",
        ));
    }
    Ok(())
}

/// Says how old the backups are, and why that matters.
pub(super) fn describe_age(old: &OldCluster) -> Text {
    let age = duration(
        system_clock()()
            .as_secs()
            .saturating_sub(old.backed_up_at_s),
    );
    Text::plain(format!(
        "The newest backup is {age} old. Any key that you have disabled since then will be enabled \
         again."
    ))
}

pub(super) fn describe(enrollment: &Enrollment) -> String {
    let hash = enrollment.public_key.hash();
    match &enrollment.policy.chains {
        Chains::Any { first_level } => {
            format!("{hash} signs on any chain from level {first_level}")
        }
        Chains::Listed(listed) => {
            let chains: Vec<_> = listed
                .iter()
                .map(|(chain, level)| format!("on {chain} from level {level}"))
                .collect();
            format!("{hash} signs {}", chains.join(", "))
        }
    }
}

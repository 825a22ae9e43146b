//! Checks that run before a node proposes an operator's command.
//!
//! Most of them depend on facts that the replicated state machine can't see, such as the chain head
//! or the nodes' keystores.

use std::slice;

use rules::change::{self, ChainView, Effect, Evidence, Intent, Objection, Resume};
use rules::command::OperatorCommand;
use rules::state::{Chains, State};
use status::Rival;
use tokio::time::{Instant, timeout_at};

use super::error::ApiError;
use super::types::CommandContext;
use super::{Admin, key_status, objections};

/// Returns the reason to refuse `command` as an error. Versions of the CLI up to 0.8.0 send no
/// `context`.
pub(super) async fn check(
    admin: &Admin,
    command: &OperatorCommand,
    context: Option<&CommandContext>,
) -> Result<(), ApiError> {
    check_settings(admin, command)
        .await
        .map_err(ApiError::conflict)?;

    if !command.needs_review() {
        return Ok(());
    }
    check_effects(admin, command, context).await
}

async fn check_effects(
    admin: &Admin,
    command: &OperatorCommand,
    context: Option<&CommandContext>,
) -> Result<(), ApiError> {
    let deadline = admin.deadline();
    admin.cluster.catch_up(deadline).await?;

    // The command names a generation, so it can only ever apply to the policy that we review here.
    // One that the rules refuse now must not be proposed, because its generation could still come.
    let replica = admin.cluster.replica().ok_or_else(ApiError::no_cluster)?;
    let effects = change::rehearse(&replica.state(), slice::from_ref(command))?;

    let mut evidence = gather_evidence(admin, &effects, context, deadline).await;
    let intent = match context {
        Some(context) => context.intent,
        None => intent_of_older_cli(command, &replica.state()),
    };

    // An older CLI hasn't looked for the evidence of a handover.
    let lacks_evidence = effects.iter().any(|effect| {
        change::review(effect, intent, &evidence).contains(&Objection::UnconfirmedHandover)
    });
    if lacks_evidence && let Some(octez_node) = &admin.config.octez_node {
        let state = State::clone(&replica.state());
        let view = evidence.chains.entry(octez_node.chain()).or_default();
        timeout_at(
            deadline,
            octez_node.search_handovers(&effects, &state, view),
        )
        .await
        .ok();
    }

    for effect in &effects {
        let objections = change::review(effect, intent, &evidence);
        if objections.is_empty() {
            continue;
        }

        tracing::warn!(%command, ?objections, "refused an operator command");
        let explain = |objection| match context {
            Some(_) => objections::refusal(effect.key, objection),
            None => refusal_for_older_cli(effect, objection),
        };
        let lines: Vec<_> = objections.into_iter().map(explain).collect();
        return Err(ApiError::conflict(lines.join("\n")));
    }
    Ok(())
}

/// Reads the chain only if the CLI hasn't just done so, because one `key apply` can send a thousand
/// commands.
async fn gather_evidence(
    admin: &Admin,
    effects: &[Effect],
    context: Option<&CommandContext>,
    deadline: Instant,
) -> Evidence {
    let keys: Vec<_> = effects.iter().map(|effect| effect.key).collect();
    let mut chains = context
        .map(|context| context.chains.clone())
        .unwrap_or_default();

    if let Some(octez_node) = &admin.config.octez_node
        && !chains.contains_key(&octez_node.chain())
        && effects
            .iter()
            .any(|effect| effect.depends_on(octez_node.chain()))
    {
        // As in the CLI, a change is reviewed with whatever could be read.
        let mut view = ChainView::default();
        let read = async {
            (view, _) = octez_node.view(&keys).await;
            octez_node.search_opened_levels(effects, &mut view).await
        };
        timeout_at(deadline, read).await.ok();
        chains.insert(octez_node.chain(), view);
    }

    Evidence {
        chains,
        stops: admin.records.gather_stop_records(&keys).await,
        claimed_elsewhere: Rival::keys_in_use(&admin.cluster.rivals()),
    }
}

/// An older CLI looks for other signers only before these two commands. It sends the same `Enable`
/// for `key enable` as for a repeated `key apply`, so it can't lift a stop on purpose.
fn intent_of_older_cli(command: &OperatorCommand, state: &State) -> Intent {
    // A repeated recovery would pass for a handover, because it imports the current chain head.
    let resume = if state.lost_clusters.is_empty() {
        Resume::InHandover
    } else {
        Resume::Never
    };

    Intent {
        has_passed_preflight: matches!(
            command,
            OperatorCommand::Enroll(_) | OperatorCommand::Enable { .. }
        ),
        resume,
        ..Intent::default()
    }
}

/// The usual advice names commands and options that wouldn't work with an older CLI.
fn refusal_for_older_cli(effect: &Effect, objection: Objection) -> String {
    format!(
        "refused: {}.\n\
         This `quorate` command is older than the running node. Run it again with the node's \
         version, {}.",
        objections::diagnosis(effect.key, objection),
        env!("CARGO_PKG_VERSION")
    )
}

async fn check_settings(admin: &Admin, command: &OperatorCommand) -> Result<(), String> {
    match command {
        OperatorCommand::Enroll(enrollment) => check_first_levels(&enrollment.policy.chains)?,
        OperatorCommand::Edit { edit, .. } => {
            if let Some(chains) = &edit.chains {
                check_first_levels(chains)?;
            }
        }
        OperatorCommand::LostCluster { id, .. }
            if admin.cluster.view().borrow().cluster_id == Some(*id) =>
        {
            return Err("refused: a cluster cannot be declared lost by its own nodes".to_owned());
        }
        OperatorCommand::Disable { .. }
        | OperatorCommand::Enable { .. }
        | OperatorCommand::RaiseWatermark { .. }
        | OperatorCommand::Format { .. }
        | OperatorCommand::ChangeNodes { .. }
        | OperatorCommand::BackedUp { .. }
        | OperatorCommand::LostCluster { .. } => {}
    }

    if let Some(key) = key_status::key_set_to_deterministic(command) {
        let statuses = key_status::query_all_nodes(admin, &[key]).await;
        key_status::check_deterministic_keystores(key, &statuses, |id| {
            admin.observer.facts().node_name(id)
        })?;
    }
    Ok(())
}

/// Requires a [first level](Chains) for every listed chain. Without one, a bogus first request
/// could raise the high watermark far enough to block the key for months.
fn check_first_levels(chains: &Chains) -> Result<(), String> {
    if let Some(chain) = chains.without_first_level() {
        return Err(format!(
            "refused: the first level cannot be 0; use `--chain {chain}=LEVEL` with a level above \
             the last one that the key signed"
        ));
    }
    Ok(())
}

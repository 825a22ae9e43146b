//! Checks that run before a node proposes an operator's command.
//!
//! Most of them depend on facts that the replicated state machine can't see, such as the chain head
//! or the nodes' keystores.

use std::slice;

use rules::change::{self, ChainView, Effect, Evidence};
use rules::command::OperatorCommand;
use rules::state::Chains;
use status::Rival;
use tokio::time::{Instant, timeout_at};

use super::error::ApiError;
use super::types::CommandContext;
use super::{Admin, key_status, objections};

/// Returns the reason to refuse `command` as an error.
pub(super) async fn check(
    admin: &Admin,
    command: &OperatorCommand,
    context: &CommandContext,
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
    context: &CommandContext,
) -> Result<(), ApiError> {
    let deadline = admin.deadline();
    admin.cluster.catch_up(deadline).await?;

    // The command names a generation, so it can only ever apply to the policy that we review here.
    // One that the rules refuse now must not be proposed, because its generation could still come.
    let replica = admin.cluster.replica().ok_or_else(ApiError::no_cluster)?;
    let effects = change::rehearse(&replica.state(), slice::from_ref(command))?;

    let evidence = gather_evidence(admin, &effects, context, deadline).await;
    for effect in &effects {
        let objections = change::review(effect, context.intent, &evidence);
        if objections.is_empty() {
            continue;
        }

        tracing::warn!(%command, ?objections, "refused an operator command");
        let explain = |objection| objections::refusal(effect.key, objection);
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
    context: &CommandContext,
    deadline: Instant,
) -> Evidence {
    let keys: Vec<_> = effects.iter().map(|effect| effect.key).collect();
    let mut chains = context.chains.clone();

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
        monitored_chain: admin.config.monitored_chain(),
    }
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
            status::NodeReport::name_among(&admin.observer.nodes(), id)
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

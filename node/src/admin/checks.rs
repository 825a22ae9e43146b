//! Checks that run before a node proposes an operator's command.
//!
//! Most of them depend on facts that the replicated state machine can't see, such as the chain head
//! or the nodes' keystores.
//!
//! A key's *first level* on a chain is the lowest level that its policy lets it sign there.

use rules::command::OperatorCommand;
use rules::state::Chains;
use tezos::PublicKeyHash;

use super::{Admin, key_status};

/// Returns the reason to refuse `command` as an error.
pub(super) async fn check(admin: &Admin, command: &OperatorCommand) -> Result<(), String> {
    match command {
        OperatorCommand::Enroll(enrollment) => check_first_levels(&enrollment.policy.chains)?,
        OperatorCommand::Edit { key, edit, .. } => {
            if let Some(chains) = &edit.chains {
                check_first_levels(chains)?;
                check_above_head(admin, *key, chains).await?;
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

/// Requires a first level for every listed chain. Without one, a bogus first request could raise
/// the high watermark far enough to block the key for months.
fn check_first_levels(chains: &Chains) -> Result<(), String> {
    if let Some(chain) = chains.without_first_level() {
        return Err(format!(
            "refused: the first level cannot be 0; use `--chain {chain}=LEVEL` with a level above \
             the last one that the key signed"
        ));
    }
    Ok(())
}

/// Refuses to lower a first level to the chain head or below, where another signer may have signed.
///
/// The state machine keeps a lowered first level above this cluster's own watermarks, but knows
/// nothing of what a previous signer has signed. This check covers only the chain of the configured
/// octez-node. Raising a first level permits nothing new, so it works even while octez-node is
/// down.
///
/// Adding a chain is exempt, like enrolling with an explicit first level: the operator is stating
/// where the previous signer stopped. Removing a listed chain and adding it again can't evade the
/// check, because the removal closes the levels below the old first level.
async fn check_above_head(
    admin: &Admin,
    key: PublicKeyHash,
    chains: &Chains,
) -> Result<(), String> {
    let Some(octez_node) = &admin.config.octez_node else {
        return Ok(());
    };
    let Some(replica) = admin.cluster.replica() else {
        return Ok(());
    };

    let chain = octez_node.chain();
    let old_level = replica
        .state()
        .keys
        .get(&key)
        .and_then(|key| key.policy.chains.first_level(chain));
    let Some(new_level) = chains.first_level(chain) else {
        return Ok(());
    };
    if old_level.is_none_or(|old_level| new_level >= old_level) {
        return Ok(());
    }

    match octez_node.head().await {
        Ok((_, head)) if new_level > head => Ok(()),
        Ok((_, head)) => Err(format!(
            "refused: {chain} is at level {head}, and another signer may have signed up to that \
             level; choose a higher first level"
        )),
        Err(error) => Err(format!(
            "refused: cannot verify that the first level is above the chain head: {}; try again \
             when the octez-node is synced",
            error.message
        )),
    }
}

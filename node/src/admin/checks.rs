//! What a node checks before it proposes an operator's command, because the rules of the log cannot know it.

use rules::command::OperatorCommand;
use rules::state::Chains;
use tezos::PublicKeyHash;

use super::{Admin, key_status};

/// Returns why a command is refused, if it is.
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
            if admin.cluster.view().borrow().cluster == Some(*id) =>
        {
            return Err("refused: this cluster would order its own nodes to stop".to_owned());
        }
        OperatorCommand::Disable { .. }
        | OperatorCommand::Enable { .. }
        | OperatorCommand::RaiseWatermark { .. }
        | OperatorCommand::Format { .. }
        | OperatorCommand::ChangeNodes { .. }
        | OperatorCommand::BackedUp { .. }
        | OperatorCommand::LostCluster { .. } => {}
    }
    match key_status::key_set_to_deterministic(command) {
        Some(key) => {
            key_status::check_no_token_has(key, &key_status::query_all_nodes(admin, &[key]).await)
        }
        None => Ok(()),
    }
}

/// Checks that each listed chain has a first level. Otherwise a wrong request could be the first
/// one, and block the key for months.
fn check_first_levels(chains: &Chains) -> Result<(), String> {
    chains.without_first_level().map_or(Ok(()), |chain| {
        Err(format!(
            "refused: 0 is not a first level; use `--chain {chain}=LEVEL` with a level above \
             everything that was signed with the key"
        ))
    })
}

/// Checks that a first level which goes down stays above the head. Another signer may have signed up to there.
async fn check_above_head(
    admin: &Admin,
    key: PublicKeyHash,
    chains: &Chains,
) -> Result<(), String> {
    let Some((node, replica)) = admin
        .config
        .octez_node
        .as_ref()
        .zip(admin.cluster.replica())
    else {
        return Ok(());
    };
    let chain = node.chain();
    let old = replica
        .state()
        .keys
        .get(&key)
        .and_then(|key| key.policy.chains.first_level(chain));
    let Some(new) = chains.first_level(chain).filter(|new| Some(*new) < old) else {
        return Ok(());
    };
    match node.head().await {
        Ok((_, head)) if new > head => Ok(()),
        Ok((_, head)) => Err(format!(
            "refused: {chain} is at level {head}, and another signer may have signed up to there; choose a first \
             level above it"
        )),
        Err(error) => Err(format!(
            "refused: a first level must stay above the head of the chain, but {}; try again when the octez-node is synced",
            error.what
        )),
    }
}

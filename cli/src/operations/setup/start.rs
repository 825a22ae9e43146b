//! Starts this machine's existing node, or creates a new one.

use node::exit::{Cause, Exit, ExitError};
use status::Status;
use status::phrasing::REINSTALL_ADVICE;

use super::options::{Goal, Setup};
use crate::Result;
use crate::activation::{EntryPoint, Preflight};
use crate::local::machine::Machine;
use crate::operations::next_steps;
use crate::ui::{Prompt, output, prompt};

enum ExistingNode {
    Running,
    Unusable { reason: String },
}

pub(super) async fn create(machine: &Machine) -> Result<()> {
    let members_to_join = &[];
    if let Some(old_dir) = machine.create(members_to_join).await? {
        next_steps::show_retired_node(&old_dir);
    }
    Ok(())
}

/// Starts the node on a machine that has been set up before, or offers to start over.
pub(super) async fn resume(machine: &Machine, setup: &Setup) -> Result<()> {
    let ExistingNode::Unusable { reason } = start_existing(machine, setup).await? else {
        return Ok(());
    };
    output::paragraph(&reason);

    let declined = "nothing was changed. To add this machine to your cluster, run `quorate invite` \
                    on a working node.\n\
                    If all nodes are lost, run `quorate recover --backup FILE` in a terminal.";
    let cannot_recover = setup.goal == Goal::Recovery && !setup.has_backups(machine)?;
    if !prompt::has_terminal() || cannot_recover {
        return Err(ExitError::failed(declined));
    }

    // A new cluster would double sign if the old one is still running, so `--yes` isn't enough.
    Prompt::interactive_only().require(
        "This machine can start a new cluster, but running two with the same key can get you \
         slashed. Is the old cluster gone for good?",
        declined,
    )?;
    create(machine).await
}

/// Starts the node if that is appropriate. `Unusable` leads to an offer to retire it permanently,
/// so a failure to start that might be temporary is returned as an error instead.
async fn start_existing(machine: &Machine, setup: &Setup) -> Result<ExistingNode> {
    if !machine.has_node() {
        return Ok(ExistingNode::Unusable {
            reason: "This machine was set up for a cluster, but its data is missing.".to_owned(),
        });
    }

    let is_stopped = machine.admin_client()?.status().await.is_err();
    if is_stopped && !setup.backups.is_empty() {
        return Ok(ExistingNode::Unusable {
            reason: "This machine already has a node, which is stopped. If its disk is intact and \
                     newer than the backup, use `quorate recover` without --backup instead."
                .to_owned(),
        });
    }
    if is_stopped {
        check_safe_to_start(machine, setup).await?;
    }

    let status = match start_and_settle(machine).await {
        // The node exits when its peers tell it that it was removed. All we see is a lost
        // connection, but a second attempt fails with the real reason.
        Err(error) if error.exit == Exit::Failed => start_and_settle(machine).await,
        outcome => outcome,
    };
    match status {
        Ok(status) if status.joining => Ok(ExistingNode::Unusable {
            reason: "This machine has run `quorate join`, and is waiting to be added.".to_owned(),
        }),
        Ok(_) => Ok(ExistingNode::Running),
        Err(error) if error.cause.needs_replacement() => Ok(ExistingNode::Unusable {
            reason: format!("The existing node cannot start: {error}"),
        }),
        Err(error) if error.cause == Cause::NewerFormat => Err(ExitError::failed(format!(
            "the existing node cannot start: {error}\n{REINSTALL_ADVICE}"
        ))),
        // Scripts may rely on `setup` exiting with 1 for these.
        Err(error) if matches!(error.exit, Exit::Damaged | Exit::Identity) => Err(
            ExitError::failed(format!("the existing node cannot start: {error}")),
        ),
        Err(error) => Err(error),
    }
}

/// Starting a node can restore its cluster's quorum, so nothing else must have taken over its keys.
async fn check_safe_to_start(machine: &Machine, setup: &Setup) -> Result<()> {
    let prompt = setup.add.prompt;
    check_can_enable_service(machine, prompt)?;
    if let Some(warning) = machine.warning_before_start() {
        let question = format!("{warning} Start it?");
        prompt.require(&question, "the node was not started.")?;
    }

    let entry_point = match setup.goal {
        Goal::Setup => EntryPoint::Restart,
        Goal::Recovery => EntryPoint::Guided,
    };
    Preflight::new(&machine.config()?, entry_point, prompt)?
        .check_before_start()
        .await?;

    if setup.goal == Goal::Recovery {
        output::paragraph(
            "This node is stopped. Starting it to see whether it can reach a quorum.",
        );
    }
    Ok(())
}

/// Disabling the service is a safety stop, so a script that is repeated must not undo it.
pub(super) fn check_can_enable_service(machine: &Machine, prompt: Prompt) -> Result<()> {
    if prompt.is_attended() {
        return Ok(());
    }
    let Some(warning) = machine.warning_before_start() else {
        return Ok(());
    };

    Err(ExitError::failed(format!(
        "refused to start the node unattended.\n\
         {warning}\n\
         If no other signer has taken over, run `systemctl enable quorate`, and then this command \
         again."
    )))
}

async fn start_and_settle(machine: &Machine) -> Result<Status> {
    machine.enable_and_start().await?;
    machine.status().await
}

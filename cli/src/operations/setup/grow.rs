//! Grows a single node into a cluster of three, and sends the keys to any node that lacks them.

use node::exit::ExitError;
use status::Status;
use status::phrasing::join_with_and;

use super::new_keys::Migration;
use super::options::Setup;
use crate::Result;
use crate::local::machine::Machine;
use crate::operations::key::enrolled;
use crate::operations::membership::invite::Invite;
use crate::operations::next_steps;
use crate::operations::onboarding::enrollment::PendingEnrollment;
use crate::operations::onboarding::send;
use crate::ui::output;

/// Adds the other nodes, and then completes an enrollment that was `deferred` for the old signer.
pub(super) async fn run(
    machine: &Machine,
    setup: &Setup,
    deferred: Option<PendingEnrollment<'_>>,
) -> Result<()> {
    let prompt = setup.add.prompt;
    let mut new_key_holders = Vec::new();
    let mut failures = Vec::new();

    let is_growing = machine.status().await?.nodes.len() == 1;
    if is_growing {
        let invite = Invite {
            // There are no nodes to replace.
            nodes: Vec::new(),
            prompt,
        };
        // With `--yes`, this prints the join command and returns `None` instead of waiting.
        let Some(invitation) = invite.invite(machine, &resume_command(setup)).await? else {
            next_steps::show_health(machine).await?;
            // The empty list leaves `--key` out of the suggested command.
            return next_steps::show_connect(
                machine,
                when_to_connect(setup, "When both have joined,"),
                &[],
            );
        };
        new_key_holders = invitation.key_recipients();
        failures = invitation.finished.unwrap_or_default();
    }

    let status = machine.status().await?;
    let peers: Vec<_> = status
        .nodes
        .iter()
        .filter(|node| status.me != Some(node.id))
        .collect();
    if let Some(unreachable) = peers.iter().find(|node| !node.is_responsive()) {
        return Err(ExitError::failed(format!(
            "{} is unreachable. Start it, or replace it with: quorate invite",
            unreachable.describe()
        )));
    }
    // The invitation added no node at all. Lesser failures are reported after the enrollment.
    if peers.is_empty() {
        return Err(ExitError::failed(failures.join("\n")));
    }

    let mut confirmed_recipients = Vec::new();
    if let Some(mut enrollment) = deferred {
        let names = join_with_and(peers.iter().map(|node| &node.name));
        output::paragraph(&format!("\n{names} are ready."));
        enrollment.wait_for_old_signer().await?;
        enrollment.enroll().await?;

        // The operator agreed earlier in this run that the new nodes would receive these keys.
        confirmed_recipients = new_key_holders;
    }

    let sent = if failures.is_empty() {
        send::send(machine, &confirmed_recipients, prompt).await
    } else {
        Err(ExitError::failed(failures.join("\n")))
    };

    // Scripts get the registration commands from `quorate key rotate`.
    if prompt.is_attended()
        && let Some(migration) = Migration::detect(machine).await?
    {
        // The operator must not register a key that has no failover.
        sent?;
        next_steps::show_ready(machine, &[]).await?;
        return migration.show_steps(machine).await;
    }

    if sent.is_ok() {
        next_steps::show_ready(machine, &enrolled::enabled(machine).await?).await?;
    }
    // The baker can connect even if some nodes didn't receive the keys.
    if is_growing || !is_baker_connected(&status) {
        next_steps::show_connect(machine, when_to_connect(setup, "Now"), &[])?;
    }
    sent
}

fn is_baker_connected(status: &Status) -> bool {
    status.signing.last_signature_s.is_some() || status.keys.iter().any(|key| key.attestations > 0)
}

/// A baker can't use a cluster that has no key yet.
const fn when_to_connect<'a>(setup: &Setup, with_key: &'a str) -> &'a str {
    if setup.no_key {
        "Once the cluster has your key,"
    } else {
        with_key
    }
}

/// Returns the subcommand that resumes this setup, with the options that `node.toml` doesn't store.
fn resume_command(setup: &Setup) -> String {
    let mut command = "setup".to_owned();
    if setup.no_key {
        command.push_str(" --no-key");
    }
    for key in &setup.add.authorized_keys {
        match key {
            Some(key) => command.push_str(&format!(" --authorized-key {key}")),
            None => command.push_str(" --authorized-key none"),
        }
    }
    command
}

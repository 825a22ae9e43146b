//! Follows an invitation while the new machines connect and are added to the cluster.
//!
//! An invitation is *finished* once the node has done its work, with or without errors.

use std::time::Duration;

use node::exit::ExitError;
use node::peers::invitation::{Invitation, InvitationCode};
use status::Status;
use status::phrasing::peer_firewall_rule;
use tokio::time::{Instant, sleep};

use crate::Result;
use crate::local::AdminClient;
use crate::local::machine::{Machine, POLL_INTERVAL};
use crate::operations::arrival::{Arrival, STATUS_INTERVAL};
use crate::recovery::backups;
use crate::ui::{Progress, output, prompt};

/// How long new nodes can take to become members, or to receive their next key.
pub(crate) const ADD_TIMEOUT: Duration = Duration::from_mins(2);

/// New nodes usually make progress well within this time, unless a firewall is in the way.
const FIREWALL_HINT_DELAY: Duration = Duration::from_secs(20);

/// How long `quorate connect --follow` can take to pick up a new node.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(12);

/// Waits for the nodes that an interrupted command was adding, if there are any.
pub(crate) async fn finish_adding_nodes(machine: &Machine) -> Result<()> {
    if let Some(invitation) = machine.admin_client()?.invitation().await?
        && invitation.is_used()
        && invitation.finished.is_none()
    {
        // The caller's next steps report whatever is still missing.
        until_added(machine, &invitation.code).await.ok();
    }
    Ok(())
}

/// Waits until enough machines have run the join command, and names each one as it connects.
pub(super) async fn until_connected(
    node: &AdminClient,
    code: &InvitationCode,
) -> Result<Invitation> {
    let _progress = Progress::start("Waiting for new nodes");
    let mut announced = Vec::new();

    loop {
        let invitation = fetch(node, code).await?;
        for new_node in &invitation.guests {
            if !announced.contains(new_node) {
                prompt::remark(&format!("{} has connected", new_node.describe()));
            }
        }
        if invitation.remaining_slots() == 0 {
            return Ok(invitation);
        }

        announced = invitation.guests;
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the node has added the confirmed machines and sent them the keys.
pub(super) async fn until_added(machine: &Machine, code: &InvitationCode) -> Result<Invitation> {
    let mut arrival = Arrival::start("Adding the new nodes");
    let node = machine.admin_client()?;
    let mut last_status = Instant::now();
    let mut has_shown_hint = false;

    while arrival.stalled_for() < ADD_TIMEOUT {
        let invitation = fetch(&node, code).await?;
        if invitation.finished.is_some() {
            // A recovery looks for the nodes listed in the backup, so that list must be current.
            backups::back_up(machine).await;
            return Ok(invitation);
        }

        if last_status.elapsed() >= STATUS_INTERVAL {
            arrival.observe(&node.status().await?);
            last_status = Instant::now();
        }
        if !has_shown_hint && arrival.stalled_for() > FIREWALL_HINT_DELAY {
            show_firewall_hint(&invitation);
            has_shown_hint = true;
        }
        sleep(POLL_INTERVAL).await;
    }

    Err(ExitError::failed(
        "a new node is not ready yet. The cluster will keep trying to add it; run `quorate check` \
         to find the cause.\n\
         If that machine has failed, replace it with `quorate invite NAME`.",
    ))
}

/// Returns whether there are load balancers, and they have all found the new nodes by themselves.
pub(super) async fn for_load_balancers(machine: &Machine) -> Result<bool> {
    let _progress = Progress::start("Waiting for the load balancer to find the new nodes");
    let are_current = |status: &Status| {
        status
            .load_balancers
            .values()
            .all(|checked| checked.len() == status.nodes.len())
    };

    let status = machine.wait_for_status(FOLLOW_TIMEOUT, are_current).await?;
    Ok(!status.load_balancers.is_empty() && are_current(&status))
}

fn show_firewall_hint(invitation: &Invitation) {
    let rules: Vec<_> = invitation
        .guests
        .iter()
        .map(|new_node| peer_firewall_rule(&new_node.member.address))
        .collect();
    output::command(
        "This is taking longer than usual. If your nodes have firewalls, run on each:",
        &rules.join("\n"),
    );
}

async fn fetch(node: &AdminClient, code: &InvitationCode) -> Result<Invitation> {
    match node.invitation().await? {
        Some(invitation) if invitation.code == *code => Ok(invitation),
        Some(_) | None => Err(ExitError::failed(
            "the invitation has expired or was revoked. Run the same command again.",
        )),
    }
}

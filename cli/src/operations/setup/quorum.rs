//! Rules out the causes of a missing quorum that have a safer remedy than a recovery: the node was
//! removed, or the addresses have changed.
//!
//! A node that moves tells its peers where it is, so a cluster heals itself as long as one address
//! stays the same. When they all change, for example with a new router, only the operator knows
//! where the nodes are.

use std::time::Duration;

use node::admin::AddressRequest;
use node::exit::ExitError;
use node::peers::probe::fetch_fingerprint;
use rules::names::Address;
use status::{NodeReport, Status};

use super::options::Goal;
use crate::Result;
use crate::activation::{EntryPoint, Preflight};
use crate::local::machine::Machine;
use crate::operations::next_steps::no_quorum;
use crate::operations::with_progress;
use crate::ui::{Progress, Prompt, output, prompt};

/// How long two running nodes may take to trust each other, including the attempts at their
/// outdated addresses.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns whether this node belongs to a cluster of several nodes, and can't reach enough of them.
pub(super) fn lacks_quorum(status: &Status) -> bool {
    // The fault tolerance is zero with a bare quorum, and `None` without one.
    status.fault_tolerance.is_none() && status.nodes.len() > 1
}

/// Handles the causes of a missing quorum that don't call for a recovery. Returns the new status if
/// the quorum is back, or if a recovery is the only option left.
///
/// There are two signs that this node has moved. `moved_in_this_run` means that this command has
/// just changed the address in `node.toml`. `status.address_changed` means that the address differs
/// from the one at which the node joined, so it covers earlier runs, but not a move back. Either is
/// a reason to ask where the peers are. Only the first suggests that renumbering is under way.
pub(super) async fn rule_out_other_causes(
    machine: &Machine,
    goal: Goal,
    moved_in_this_run: bool,
    prompt: Prompt,
) -> Result<Status> {
    let status = machine.admin_client()?.status().await?;
    // Another node claims that this one was removed, so only an explicit recovery may continue.
    if status.removal.is_some() && goal == Goal::Setup {
        return Err(no_quorum(&status));
    }

    // As long as this node is at its original address, peers that have moved find it by themselves.
    if !status.address_changed && !moved_in_this_run {
        return Ok(status);
    }
    // Nobody can tell us the new addresses, so we can't rule out that the peers are running.
    if !prompt.is_attended() {
        return Err(no_quorum(&status));
    }

    // Finding a peer can restore the quorum, and the enabled keys then sign at once. The operator
    // may have gone back to an old signer during the outage, so look for one first.
    Preflight::new(&machine.config()?, EntryPoint::Guided, prompt)?
        .check_before_reconnect()
        .await?;

    // A peer that we find may report that this node was removed. The node then exits and the dialog
    // fails, so check for that before looking at the error.
    let outcome = ask_for_addresses(machine, &status).await;
    if machine.was_removed() {
        return Err(ExitError::failed(
            "this node was removed from its cluster. To delete it, run: quorate erase",
        ));
    }
    let has_new_address = outcome?;
    let status = machine.status().await?;

    // If the operator is still changing the nodes' addresses, the peers aren't lost, so don't go on
    // to a recovery. This node's own move isn't enough to overrule an explicit request for one.
    let is_renumbering = has_new_address || (moved_in_this_run && goal == Goal::Setup);
    if lacks_quorum(&status) && is_renumbering {
        return Err(ExitError::failed(
            "this node has no quorum yet, so it is not signing.\n\
             Run `quorate setup` on each of the other nodes, which cannot start at a new address \
             without it. Then update your baker's load balancer with `quorate connect`, and run \
             `quorate status` here.",
        ));
    }
    Ok(status)
}

/// Asks where each unreachable peer is now. Returns whether the operator gave a new address.
async fn ask_for_addresses(machine: &Machine, status: &Status) -> Result<bool> {
    output::paragraph(
        "\nThis node has changed its address and cannot reach a quorum. If the other nodes have \
         moved too, enter their new addresses (`hostname -I` shows them there). Press Enter to \
         keep an address.",
    );

    let node = machine.admin_client()?;
    let mut has_new_address = false;
    for peer in &status.nodes {
        // A peer that we have just found may know where the remaining ones are.
        let is_connected = |now: &Status| {
            now.nodes
                .iter()
                .any(|node| node.id == peer.id && node.is_responsive())
        };
        if is_connected(&machine.status().await?) {
            continue;
        }

        let question = format!("Current address of {}", peer.name);
        let current = peer.address.without_default_port().to_owned();
        let probe = async |typed: &str| probe(typed, peer, status).await;
        // `ask` takes the option to suggest when there is no terminal. We only get here with one,
        // so `--yes` is never shown.
        let ProbedAddress {
            address,
            is_running,
        } = prompt::ask(&question, Some(current), "--yes", probe).await?;

        if address != peer.address {
            node.set_address(&AddressRequest {
                node: peer.id,
                address,
            })
            .await?;
            has_new_address = true;
            if !is_running {
                prompt::remark(&format!(
                    "{} is not responding there yet. This node will keep trying.",
                    peer.name
                ));
            }
        }

        if is_running {
            prompt::remark(&format!("Found {}.", peer.name));
            let _progress = Progress::start("Reconnecting");
            machine
                .wait_for_status(RECONNECT_TIMEOUT, is_connected)
                .await?;
        }
    }
    Ok(has_new_address)
}

struct ProbedAddress {
    address: Address,
    /// Whether the peer is responding there.
    is_running: bool,
}

/// Parses a typed address, and looks for the peer there.
async fn probe(typed: &str, peer: &NodeReport, status: &Status) -> Result<ProbedAddress> {
    let address =
        Address::parse_user_input(typed, peer.address.port()).map_err(ExitError::failed)?;
    if !address.is_specific() {
        return Err(ExitError::failed("This is not the address of a machine."));
    }

    // A node can't start at a new address until `setup` has run there, so no response is not an
    // error.
    let found = with_progress("Looking for the node", fetch_fingerprint(&address)).await;
    let is_running = found == Some(peer.fingerprint);
    // Accept the recorded address even if another node responds there, so that pressing Enter
    // always skips a peer.
    if is_running || found.is_none() || address == peer.address {
        return Ok(ProbedAddress {
            address,
            is_running,
        });
    }

    let occupant = status
        .nodes
        .iter()
        .find(|node| Some(node.fingerprint) == found)
        .map_or("an unknown node", |node| &node.name);
    Err(ExitError::failed(format!(
        "That is the address of {occupant}, not of {}.",
        peer.name
    )))
}

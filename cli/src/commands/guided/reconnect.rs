//! Helps nodes find each other again after all of their addresses have changed.
//!
//! A node that moves tells its peers where it is, so a cluster heals itself as long as one address stays the same. When
//! they all change, for example with a new router, only the operator knows where the nodes are.

use std::time::Duration;

use node::admin::AddressRequest;
use node::exit::ExitError;
use node::peers::tls_transport::key_at;
use rules::names::Address;
use status::{NodeReport, Status};

use crate::local::machine::Machine;
use crate::local::output::note;
use crate::local::prompt;

/// How long two running nodes may take to trust each other, including the attempts at their outdated addresses.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// Asks where each unreachable peer is now, until there is a quorum. Returns whether the operator gave a new address.
pub(super) async fn ask_for_addresses(machine: &Machine, status: &Status) -> Result<bool, ExitError> {
    note(
        "\nThis node has changed its address and cannot reach a quorum. If the other nodes have moved too,\n\
         enter their new addresses (`hostname -I` shows them there). Press Enter to keep an address.",
    );

    let node = machine.node()?;
    let mut has_new_address = false;
    for peer in status.nodes.iter().filter(|peer| !peer.answers()) {
        let question = format!("Where is {} now? Address", peer.name);
        let current = peer.address.short().to_owned();
        let probe = async |typed: &str| probe(typed, peer, status).await;
        let (address, is_running) = prompt::ask(&question, Some(current), "--yes", probe).await?;

        if address != peer.address {
            node.set_address(&AddressRequest { node: peer.id, address }).await?;
            has_new_address = true;
            if !is_running {
                prompt::remark(&format!("{} is not responding there yet. This node will keep trying.", peer.name));
            }
        }

        if is_running {
            prompt::remark(&format!("Found {}.", peer.name));
            let is_connected = |now: &Status| now.nodes.iter().any(|node| node.id == peer.id && node.answers());
            machine.status_when(RECONNECT_TIMEOUT, is_connected).await?;
        }
        if machine.status().await?.may_fail.is_some() {
            break;
        }
    }
    Ok(has_new_address)
}

/// Parses a typed address, and returns it along with whether the peer is responding there.
async fn probe(typed: &str, peer: &NodeReport, status: &Status) -> Result<(Address, bool), ExitError> {
    let address = Address::typed(typed, peer.address.port()).map_err(ExitError::failed)?;
    if !address.is_specific() {
        return Err(ExitError::failed("This is not the address of a machine."));
    }

    // A node can't start at a new address until `setup` has run there, so no response is not an error.
    let found = key_at(&address).await;
    let is_running = found == Some(peer.fingerprint);
    if is_running || found.is_none() || address == peer.address {
        return Ok((address, is_running));
    }

    let occupant = status.nodes.iter().find(|node| Some(node.fingerprint) == found);
    let occupant = occupant.map_or("an unknown node", |node| &node.name);
    Err(ExitError::failed(format!("That is the address of {occupant}, not of {}.", peer.name)))
}

//! Finds or creates the load balancer for a cluster, and starts it.
//!
//! A *connection* is what this host stores for one cluster: a record of its nodes, keys and
//! wallets, and an HAProxy configuration. Its *slot* names those files, and its *frontend* is where
//! HAProxy listens. The *follower* (`quorate connect --follow`) keeps them up to date. A *roster*
//! is a node's unauthenticated description of its cluster's nodes and keys.

use std::net::{SocketAddr, TcpListener};

use futures_util::future::join_all;
use node::exit::ExitError;
use node::facts::Roster;
use status::phrasing::join_with_and;

use crate::Result;
use crate::baker_host::choice::{Candidate, Choice, ClusterProfile, choose};
use crate::baker_host::connection::{Connection, WriteLock};
use crate::baker_host::frontend::DEFAULT_ADDRESS;
use crate::baker_host::inventory::HostInventory;
use crate::baker_host::nodes::NoRoster;
use crate::baker_host::record::{ConnectionRecord, Node};
use crate::baker_host::slot::ConnectionSlot;
use crate::baker_host::{addresses, nodes, services};
use crate::local::machine::Machine;
use crate::local::old_signer::active_signers;
use crate::local::wallets::Wallet;
use crate::ui::{Progress, Prompt, output};

/// Returns the connection as it should be for this cluster. Nothing is written yet.
pub(super) async fn select(
    machine: &Machine,
    inventory: &HostInventory,
    roster: &Roster,
    listen: Option<SocketAddr>,
    prompt: Prompt,
) -> Result<Connection> {
    let new = ClusterProfile::from_roster(roster);
    let existing = find_existing(inventory, &new, listen, prompt).await?;
    let mut connection = match existing {
        Some(existing) => with_listen(inventory, existing, listen)?,
        None => {
            let record = ConnectionRecord::new(free_address(inventory, listen)?, [].into());
            Connection {
                slot: ConnectionSlot::first_free(machine),
                record,
                config: None,
            }
        }
    };

    let record = &mut connection.record;
    record.cluster_id = new.id;
    record.nodes = roster.nodes.iter().map(Node::from).collect();
    // The roster lists only enabled keys. While there are none, keep the recorded ones: an empty
    // set means "unknown", which would make it easier for another cluster to take this slot.
    if !new.keys.is_empty() {
        record.keys = new.keys;
        record.chains = new.chains;
    }
    Ok(connection)
}

/// Returns the load balancer that the cluster takes over, if any. The operator must confirm if it
/// served a different cluster.
async fn find_existing<'a>(
    inventory: &'a HostInventory,
    new: &ClusterProfile,
    listen: Option<SocketAddr>,
    prompt: Prompt,
) -> Result<Option<&'a Connection>> {
    let progress = Progress::start("Checking the existing load balancers");
    let lookups = inventory
        .connections
        .iter()
        .map(|old| candidate(inventory, old, new));
    let candidates = join_all(lookups).await;

    let (index, replaced) = match choose(&candidates, new, listen) {
        Choice::Create => return Ok(None),
        Choice::Replace(index) => (index, candidates.get(index).map(|old| old.cluster.clone())),
        Choice::Update(index) => match inventory.connections.get(index) {
            Some(old) if is_contested(old, new).await => (index, Some(old.profile())),
            Some(_) | None => (index, None),
        },
    };
    drop(progress);

    if let Some(old) = replaced {
        confirm_replacement(&old, new, prompt)?;
    }
    Ok(inventory.connections.get(index))
}

/// One node's claim to be a successor is suspect while a majority still vouches for the old
/// cluster.
async fn is_contested(old: &Connection, new: &ClusterProfile) -> bool {
    old.record.cluster_id.is_some()
        && old.record.cluster_id != new.id
        && nodes::majority_list(&old.record).await.is_some()
}

/// Saves the connection, and starts its load balancer and the follower.
pub(super) async fn start(
    machine: &Machine,
    connection: &mut Connection,
    roster: &Roster,
) -> Result<()> {
    let _progress = Progress::start("Starting the load balancer");
    let config = connection.config_or_new(machine, roster);

    let mut servers = Vec::new();
    for node in addresses::nearest_first(roster.nodes.iter().map(Node::from).collect()).await {
        servers.push(addresses::server_for(&node, &config.servers()).await);
    }
    connection.config = Some(addresses::configure(&config, &servers).await);

    let lock = WriteLock::acquire(machine)?;
    connection.save(&lock)?;
    services::start_haproxy(machine, &connection.slot)?;
    output::paragraph(&format!(
        "HAProxy at {} forwards to {}. Its configuration is in {}.",
        connection.frontend().url,
        join_with_and(servers.iter().map(|server| &server.name)),
        connection.slot.haproxy_file("cfg").display()
    ));

    // The baker can work without the follower, so carry on. The final check reports that it isn't
    // running.
    if services::uses_systemd(machine)
        && let Err(error) = services::start_follower()
    {
        output::warning(&error.to_string());
    }
    Ok(())
}

/// Finds out whether an existing load balancer's cluster is still running, or still needed.
///
/// There are three outcomes. A *running* cluster has a quorum and keys on nodes of its own, so only
/// a cluster with all of its keys and chains may take its load balancer. An *unused* one is
/// unreachable and no wallet points at it, so even an unrelated cluster may. Anything in between
/// might come back, and is identified by its recorded keys together with those that the wallets
/// request from it.
async fn candidate(inventory: &HostInventory, old: &Connection, new: &ClusterProfile) -> Candidate {
    let listen = old.record.listen;
    // Ask only at the addresses that the new cluster hasn't taken over.
    let mut remaining = old.record.clone();
    remaining
        .nodes
        .retain(|node| !new.addresses.contains(&node.signer));

    let response = nodes::best_roster(&remaining).await;
    if let Ok(roster) = &response
        && nodes::has_quorum(roster)
    {
        let live = ClusterProfile::from_roster(roster);
        if !live.keys.is_empty() && live.addresses != new.addresses {
            let cluster = ClusterProfile {
                keys: live.keys,
                chains: live.chains,
                ..old.profile()
            };
            return Candidate {
                cluster,
                listen,
                is_running: true,
                is_unused: false,
            };
        }
    }

    let frontend = old.frontend();
    let aliases = inventory
        .clients()
        .into_iter()
        .flat_map(|client| client.aliases);
    let requested = Vec::from_iter(
        aliases
            .filter(|alias| frontend.serves(alias))
            .map(|alias| alias.key),
    );

    // If no wallet was ever recorded, its users could be anywhere. A deleted wallet reads as empty.
    let recorded = &old.record.wallets;
    let knows_all_users = !recorded.is_empty()
        && recorded
            .keys()
            .all(|dir| Wallet(dir.clone()).aliases().is_some());
    // A cluster that has merely lost its quorum may be back in a moment.
    let is_gone = matches!(response, Err(NoRoster::Unreachable));
    let is_unused = is_gone && knows_all_users && requested.is_empty();

    let mut cluster = old.profile();
    cluster.keys.extend(requested);
    Candidate {
        cluster,
        listen,
        is_running: false,
        is_unused,
    }
}

fn confirm_replacement(old: &ClusterProfile, new: &ClusterProfile, prompt: Prompt) -> Result<()> {
    output::paragraph(&format!(
        "The load balancer currently forwards to {}. It will forward to {} instead.",
        join_with_and(&old.addresses),
        join_with_and(&new.addresses)
    ));
    if old.has_other_keys(new) {
        output::danger("the new cluster has none of the keys that your baker uses.");
    }
    prompt.confirm("Switch to these nodes?")
}

/// Applies `--listen` to an existing load balancer, unless that would disconnect a wallet.
fn with_listen(
    inventory: &HostInventory,
    old: &Connection,
    listen: Option<SocketAddr>,
) -> Result<Connection> {
    let mut moved = old.clone();
    let Some(listen) = listen.filter(|listen| !old.frontend().accepts(*listen)) else {
        return Ok(moved);
    };
    moved.move_to(listen);

    // HAProxy holds the old port, so on that port we can only test whether the IP address is ours.
    let port = if listen.port() == old.record.listen.port() {
        0
    } else {
        listen.port()
    };
    free_address(inventory, Some(SocketAddr::new(listen.ip(), port)))?;

    for client in inventory.clients() {
        if client
            .aliases
            .iter()
            .any(|alias| old.frontend().serves(alias) && !moved.frontend().serves(alias))
        {
            return Err(ExitError::failed(format!(
                "{} uses the load balancer at {}, so nothing was changed.\n\
                 To listen on both addresses, add `bind {listen}` to the frontend in {}, and run \
                 this again.",
                client.wallet.0.display(),
                old.record.listen,
                old.slot.haproxy_file("cfg").display()
            )));
        }
    }
    Ok(moved)
}

/// Returns the requested address if it is free, or else the first free port starting at the
/// default.
fn free_address(inventory: &HostInventory, requested: Option<SocketAddr>) -> Result<SocketAddr> {
    let claim = |address: SocketAddr| {
        // Another cluster's load balancer may be stopped at the moment.
        if inventory
            .connections
            .iter()
            .any(|other| other.frontend().accepts(address))
        {
            return Err("it belongs to another cluster's load balancer".to_owned());
        }
        TcpListener::bind(address)
            .map(|_| address)
            .map_err(|error| error.to_string())
    };
    if let Some(address) = requested {
        return claim(address).map_err(|reason| {
            ExitError::failed(format!(
                "cannot listen on that address: {reason}. Choose another with `--listen`"
            ))
        });
    }

    // A stopped signer needs its port when it starts again. Signatory doesn't show its port, but
    // defaults to ours.
    let stopped = active_signers(&inventory.programs, &[]).filter(|signer| signer.pid.is_none());
    let reserved = Vec::from_iter(stopped.map(|signer| {
        signer
            .address()
            .unwrap_or_else(|| DEFAULT_ADDRESS.to_string())
    }));
    (DEFAULT_ADDRESS.port()..)
        .take(20)
        .filter(|port| {
            !reserved
                .iter()
                .any(|address| address.ends_with(&format!(":{port}")))
        })
        .find_map(|port| claim(SocketAddr::new(DEFAULT_ADDRESS.ip(), port)).ok())
        .ok_or_else(|| {
            ExitError::failed(
                "none of the default ports is free; choose an address with `--listen`",
            )
        })
}

//! Finds or creates the load balancer for a cluster, and starts it.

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
use crate::baker_host::nearby_standby::{self, has_nearby_standby};
use crate::baker_host::nodes::NoRoster;
use crate::baker_host::record::{ConnectionRecord, Node};
use crate::baker_host::slot::ConnectionSlot;
use crate::baker_host::{addresses, nodes, services};
use crate::local::machine::Machine;
use crate::local::network::is_own;
use crate::local::old_signer::active_signers;
use crate::local::wallets::Wallet;
use crate::ui::{Progress, Prompt, output};

/// How many ports to try, starting at the default one.
const DEFAULT_PORT_COUNT: usize = 20;

/// Binding this port lets the kernel choose a free one.
const ANY_PORT: u16 = 0;

/// Returns the [connection](Connection) as it should be for this cluster. Nothing is written yet.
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
            let no_nodes = [].into();
            let record = ConnectionRecord::new(free_address(inventory, listen)?, no_nodes);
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

/// Returns the load balancer that the cluster takes over, if any. Reusing one, for example after a
/// recovery, lets the wallets keep their signer URL.
///
/// `Update` and `Replace` reuse it in the same way, and differ only in whether the operator must
/// confirm. `choose` returns `Replace` if the cluster looks different: it has none of the old
/// addresses, or lacks some of them and has none of the old keys.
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

/// Returns whether the cluster ID has changed although the old cluster is provably still there.
///
/// A new ID at a known address normally means a recovery, which `choose` accepts without asking.
/// But `new` is one node's unauthenticated word. If a majority of the recorded nodes still sign a
/// node list for the old cluster, that one node must not redirect the baker without confirmation.
async fn is_contested(old: &Connection, new: &ClusterProfile) -> bool {
    old.record.cluster_id.is_some()
        && old.record.cluster_id != new.id
        && nodes::majority_list(&old.record).await.is_some()
}

/// Saves the connection, and starts its load balancer and the
/// [follower](crate::baker_host::connection).
pub(super) async fn start(
    machine: &Machine,
    connection: &mut Connection,
    roster: &Roster,
) -> Result<()> {
    let _progress = Progress::start("Starting the load balancer");
    let config = connection.updated_config(machine, roster)?;

    let (nodes, round_trips) =
        addresses::nearest_first(roster.nodes.iter().map(Node::from).collect()).await;
    let config = config.with_nearby_standby(has_nearby_standby(&round_trips));

    // After a recovery, the same names belong to new nodes, and the old ones must not stand in.
    let is_same_cluster = Connection::load(&connection.slot)?
        .and_then(|saved| saved.record.cluster_id)
        .is_none_or(|id| Some(id) == connection.record.cluster_id);
    let last_known = if is_same_cluster {
        config.servers()
    } else {
        Vec::new()
    };

    let has_follower = services::is_follower_running(machine);
    let mut servers = Vec::new();
    for node in nodes {
        servers.push(if has_follower {
            addresses::server_for(&node, &last_known).await
        } else {
            addresses::server_without_follower(&node, &last_known).await
        });
    }
    connection.config = Some(addresses::configure(&config, &servers).await);

    let lock = WriteLock::acquire(machine)?;
    let previous = Connection::load(&connection.slot)?;
    connection.save(&lock)?;
    if let Err(error) = services::start_haproxy(machine, &connection.slot) {
        return Err(restore_settings(
            machine, connection, previous, &lock, error,
        ));
    }
    output::paragraph(&format!(
        "HAProxy at {} forwards to {}. Its configuration is in {}.",
        connection.frontend().url,
        join_with_and(servers.iter().map(|server| &server.name)),
        connection.slot.haproxy_file("cfg").display()
    ));
    if !config.has_nearby_standby() {
        output::paragraph(&format!("For now, {}.", nearby_standby::describe(false)));
    }

    // The baker can work without the follower, so carry on. The final check reports that it isn't
    // running.
    if services::uses_systemd(machine)
        && let Err(error) = services::start_follower()
    {
        output::warning(&error.to_string());
    }
    Ok(())
}

/// Undoes new settings that HAProxy has failed to load, because they would also keep it from starting
/// after a reboot. Returns the error to report.
fn restore_settings(
    machine: &Machine,
    connection: &Connection,
    previous: Option<Connection>,
    lock: &WriteLock,
    error: ExitError,
) -> ExitError {
    let Some(previous) = previous else {
        return error;
    };
    let Some((working, failed)) = previous.config.zip(connection.config.as_ref()) else {
        return error;
    };
    if working.differs_only_in_servers(failed) {
        return error;
    }

    let mut restored = connection.clone();
    restored.record.listen = previous.record.listen;
    restored.config = Some(working.with_servers(&failed.servers()));

    let slot = &connection.slot;
    let outcome = match restored
        .save(lock)
        .and_then(|()| services::start_haproxy(machine, slot))
    {
        Ok(()) => "The previous settings have been restored".to_owned(),
        Err(error) => format!("Restoring the previous settings failed too: {error}"),
    };
    ExitError::failed(format!(
        "{error}.\n{outcome}. If you have changed {}, check its addresses and paths, and run \
         `quorate connect` again.",
        slot.additions_file().display()
    ))
}

/// What has become of the cluster behind an existing load balancer.
enum OldClusterState {
    /// It has a quorum and keys on nodes of its own, so only a cluster with all of those keys may
    /// take its load balancer.
    Running,
    /// It might come back, or a wallet might still depend on it.
    Uncertain,
    /// It is unreachable and no wallet points at it, so even an unrelated cluster may take over.
    Unused,
}

async fn candidate(inventory: &HostInventory, old: &Connection, new: &ClusterProfile) -> Candidate {
    let (state, cluster) = inspect(inventory, old, new).await;
    Candidate {
        cluster,
        listen: old.record.listen,
        is_running: matches!(state, OldClusterState::Running),
        is_unused: matches!(state, OldClusterState::Unused),
    }
}

/// Returns the state and profile of an existing load balancer's cluster. A running cluster reports
/// its own keys. Any other is identified by its recorded keys and those that wallets request.
async fn inspect(
    inventory: &HostInventory,
    old: &Connection,
    new: &ClusterProfile,
) -> (OldClusterState, ClusterProfile) {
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
        // A recorded address can lead to the new cluster under another name. A roster that lists
        // exactly the new nodes therefore doesn't show that a separate cluster is running.
        if !live.keys.is_empty() && live.addresses != new.addresses {
            let cluster = ClusterProfile {
                keys: live.keys,
                chains: live.chains,
                ..old.profile()
            };
            return (OldClusterState::Running, cluster);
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
            .all(|dir| Wallet::new(dir.clone()).aliases().is_some());
    // A cluster that has merely lost its quorum may be back in a moment.
    let is_gone = matches!(response, Err(NoRoster::Unreachable));
    let state = if is_gone && knows_all_users && requested.is_empty() {
        OldClusterState::Unused
    } else {
        OldClusterState::Uncertain
    };

    let mut cluster = old.profile();
    cluster.keys.extend(requested);
    (state, cluster)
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
        ANY_PORT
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
                 To listen on both addresses, add `bind {listen}` below the `bind` line in {}, \
                 and run this again.",
                client.wallet.dir.display(),
                old.record.listen,
                old.slot.haproxy_file("cfg").display()
            )));
        }
    }
    Ok(moved)
}

/// Returns an address for HAProxy to listen on, without reserving it.
///
/// A requested address is used as it is, and it is an error if we can't bind it. Only without a
/// request do we search for a free port.
fn free_address(inventory: &HostInventory, requested: Option<SocketAddr>) -> Result<SocketAddr> {
    if let Some(address) = requested {
        return check_free(inventory, address).map_err(|reason| {
            ExitError::failed(format!(
                "cannot listen on that address: {reason}. Choose another with `--listen`"
            ))
        });
    }

    // A stopped signer needs its port when it starts again. Signatory doesn't show its port, but
    // defaults to ours.
    let excluded = [];
    let stopped =
        active_signers(&inventory.programs, &excluded).filter(|signer| signer.pid.is_none());
    let reserved = Vec::from_iter(stopped.map(|signer| {
        signer
            .address
            .clone()
            .unwrap_or_else(|| DEFAULT_ADDRESS.to_string())
    }));
    for port in (DEFAULT_ADDRESS.port()..).take(DEFAULT_PORT_COUNT) {
        let suffix = format!(":{port}");
        let is_reserved = reserved.iter().any(|address| address.ends_with(&suffix));
        let address = SocketAddr::new(DEFAULT_ADDRESS.ip(), port);
        if !is_reserved && check_free(inventory, address).is_ok() {
            return Ok(address);
        }
    }
    Err(ExitError::failed(
        "none of the default ports is free; choose an address with `--listen`",
    ))
}

fn check_free(inventory: &HostInventory, address: SocketAddr) -> Result<SocketAddr, String> {
    // Another cluster's load balancer may be stopped at the moment.
    if inventory
        .connections
        .iter()
        .any(|other| other.frontend().accepts(address))
    {
        return Err("it belongs to another cluster's load balancer".to_owned());
    }
    // With `ip_nonlocal_bind`, which we advise for this host, binding succeeds for any address.
    if !is_own(address.ip()) {
        return Err("it does not belong to this host".to_owned());
    }
    TcpListener::bind(address)
        .map(|_| address)
        .map_err(|error| error.to_string())
}

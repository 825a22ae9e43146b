//! `quorate connect --follow`: keeps the load balancers of this host up to date with their clusters.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use node::exit::{Exit, ExitError};
use status::words::and;
use tokio::time::{sleep, timeout};

use crate::baker_host::connection::{Connection, Slot, WriteLock};
use crate::baker_host::record::{Node, Record};
use crate::baker_host::{nodes, services, trust};
use crate::local::machine::Machine;
use crate::local::output::note;

/// Each list vouches for the next one, so we must see every step even when a script replaces the nodes back to back.
const INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(machine: &Machine) -> Result<(), ExitError> {
    if Connection::all(machine).is_empty() {
        return Err(ExitError::new(
            Exit::Config,
            "there is no cluster to follow. First run: quorate connect ADDRESS",
        ));
    }
    services::register_follower(machine)?;

    // Each cluster has its own loop, so that an unreachable one doesn't delay the others.
    let mut slots = Vec::new();
    let mut followers = FuturesUnordered::new();
    loop {
        for slot in Slot::used(machine) {
            if !slots.contains(&slot) {
                slots.push(slot.clone());
                followers.push(
                    Follower {
                        machine,
                        slot,
                        needs_reload: !services::uses_systemd(machine),
                    }
                    .run(),
                );
            }
        }
        if timeout(INTERVAL, followers.next()).await.is_ok() {
            return Ok(());
        }
    }
}

struct Follower<'a> {
    machine: &'a Machine,
    slot: Slot,
    /// Whether HAProxy has yet to load the file. Without systemd, the first reload is also what starts it.
    needs_reload: bool,
}

impl Follower<'_> {
    async fn run(mut self) {
        let mut last_outcome = String::new();
        loop {
            let outcome = self.refresh().await.unwrap_or_else(|error| error.what);
            if outcome != last_outcome {
                note(&format!(
                    "{}: {outcome}",
                    self.slot.haproxy_file("cfg").display()
                ));
                last_outcome = outcome;
            }
            sleep(INTERVAL).await;
        }
    }

    /// Runs one round, and describes its outcome.
    async fn refresh(&mut self) -> Result<String, ExitError> {
        let before = Connection::load(&self.slot)?;
        let Some(Connection {
            mut record,
            config: Some(config),
            slot,
        }) = before.clone()
        else {
            return Ok("not in use".to_owned());
        };

        let (servers, outcome) = match trust::decide(&record, &nodes::signed_lists(&record).await?)
        {
            Ok(list) => {
                record.cluster_id = Some(list.cluster_id);
                record.nodes = list.nodes;
                let servers = servers_for(&record, config.servers()).await;
                let names = and(servers
                    .iter()
                    .map(|server| format!("{} ({})", server.name, server.signer)));
                (servers, format!("following {names}"))
            }
            Err(refusal) => (
                resolve_again(&record, config.servers()).await,
                format!("keeping the current nodes: {refusal}"),
            ),
        };

        let lock = WriteLock::acquire(self.machine)?;
        if Connection::load(&slot)? != before {
            return Ok("changed by someone else; reading it again".to_owned());
        }
        Connection {
            slot,
            record,
            config: Some(config.with_servers(&servers)),
        }
        .save(&lock)?;

        self.needs_reload |= servers != config.servers();
        if self.needs_reload {
            services::reload_haproxy(self.machine, &self.slot)?;
            self.needs_reload = false;
        }
        Ok(outcome)
    }
}

/// Returns the `server` entries for the recorded nodes. Their order changes only when the nodes do.
async fn servers_for(record: &Record, current: Vec<Node>) -> Vec<Node> {
    let mut servers = join_all(
        record
            .nodes
            .iter()
            .map(|node| nodes::server_for(node, &current)),
    )
    .await;
    if BTreeSet::from_iter(&servers) == BTreeSet::from_iter(&current) {
        return current;
    }

    servers.sort_by_key(|server| {
        current
            .iter()
            .position(|old| old.name == server.name)
            .unwrap_or(usize::MAX)
    });
    nodes::nearest_first(servers).await
}

/// Follows DNS changes, but otherwise leaves the entries alone, because the operator may have repaired them manually.
async fn resolve_again(record: &Record, current: Vec<Node>) -> Vec<Node> {
    let resolve = async |server: &Node| match record
        .nodes
        .iter()
        .find(|node| node.name == server.name && node.signer.ip().is_none())
    {
        Some(node) => nodes::server_for(node, &current).await,
        None => server.clone(),
    };
    join_all(current.iter().map(resolve)).await
}

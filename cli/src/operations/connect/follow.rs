//! `quorate connect --follow`: keeps the load balancers of this host up to date with their
//! clusters.
//!
//! In each round, we ask the trusted nodes for their signed node lists, and adopt the list that a
//! majority of them vouch for. In between, we time the nodes, move a slow one to the back, and tell
//! HAProxy whether a second node is nearby.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::{join, join_all};
use futures_util::stream::FuturesUnordered;
use node::exit::{Exit, ExitError};
use status::phrasing::join_with_and;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use crate::Result;
use crate::baker_host::connection::{Connection, WriteLock};
use crate::baker_host::generated::GeneratedConfig;
use crate::baker_host::nearby_standby::{self, StandbyWatch};
use crate::baker_host::record::{ConnectionRecord, Node};
use crate::baker_host::server_order::{PROBE_INTERVAL, ServerOrder};
use crate::baker_host::slot::ConnectionSlot;
use crate::baker_host::timing::Prober;
use crate::baker_host::{addresses, nodes, reload, services, trust};
use crate::local::machine::Machine;
use crate::ui::output::note;

/// The longest pause between rounds. Each list vouches for the next one, so we must see every
/// membership change, and the nodes end the pause early for those.
const INTERVAL: Duration = Duration::from_secs(9);
const INTERVAL_MIN: Duration = Duration::from_millis(500);

const RELOAD_WAIT_MAX: Duration = Duration::from_mins(10);

pub(crate) async fn run(machine: &Machine) -> Result<()> {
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
        for slot in ConnectionSlot::used(machine) {
            if !slots.contains(&slot) {
                slots.push(slot.clone());
                followers.push(Follower::new(machine, slot).run());
            }
        }

        // The loops never finish, so this drives them until it's time to look for new slots.
        let (_timed_out, ()) = join(timeout(INTERVAL, followers.next()), sleep(INTERVAL)).await;
    }
}

struct Follower<'a> {
    machine: &'a Machine,
    slot: ConnectionSlot,
    /// Set until HAProxy has loaded our own changes. After a failure of `quorate connect`, we instead
    /// try once per edit, because repeating that failure could only interrupt the baker.
    pending_reload: Cell<Option<Backoff>>,
}

/// A failed reload can interrupt the baker, so each one doubles the wait for the next.
#[derive(Clone, Copy)]
struct Backoff {
    since: Instant,
    wait: Duration,
}

impl Backoff {
    fn immediate() -> Self {
        Self {
            since: Instant::now(),
            wait: Duration::ZERO,
        }
    }

    fn after_failure(self) -> Self {
        Self {
            since: Instant::now(),
            wait: self.wait.saturating_mul(2).clamp(INTERVAL, RELOAD_WAIT_MAX),
        }
    }
}

impl<'a> Follower<'a> {
    fn new(machine: &'a Machine, slot: ConnectionSlot) -> Self {
        // The previous follower may still have been retrying.
        let pending_reload = slot.reload_marker().exists().then(Backoff::immediate);
        Self {
            machine,
            slot,
            pending_reload: Cell::new(pending_reload),
        }
    }

    async fn run(self) {
        // This is a separate step, so that we still follow the nodes if HAProxy rejects a setting.
        if let Err(error) = self.update_settings() {
            self.log(&error.message);
        }

        // Fetching the node lists can take seconds, especially when a node is slow.
        join(self.follow_membership(), self.follow_response_times()).await;
    }

    /// Gives a generated configuration this version's settings. Only `quorate connect` reads the
    /// file of additions, because the operator could be in the middle of editing it.
    fn update_settings(&self) -> Result<()> {
        let Some(before) = Connection::load(&self.slot)? else {
            return Ok(());
        };
        let Some(generated) = before.config.as_ref().and_then(GeneratedConfig::recognize) else {
            return Ok(());
        };

        let after = Connection {
            config: Some(generated.render()),
            ..before.clone()
        };
        if after == before {
            return Ok(());
        }
        self.log("updating the file to this version's settings");
        let Err(error) = self.apply(&before, &after) else {
            return Ok(());
        };
        if Connection::load(&self.slot)?.as_ref() != Some(&after) {
            return Err(error);
        }

        // Settings that fail to load would also keep HAProxy from starting after a reboot.
        self.log(&error.message);
        self.log("restoring the previous settings");
        self.pending_reload.set(Some(Backoff::immediate()));
        self.apply(&after, &before)
    }

    async fn follow_response_times(&self) {
        let mut prober = Prober::default();
        let mut order = ServerOrder::default();
        let mut standby = StandbyWatch::default();
        let mut rounds = interval(PROBE_INTERVAL);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            rounds.tick().await;
            let Ok(Some(before)) = Connection::load(&self.slot) else {
                continue;
            };
            let Some(mut config) = before.config.clone() else {
                continue;
            };

            let probes = prober.time_all(config.servers()).await;
            let servers = order.update(&probes);
            if servers != config.servers() {
                config = config.with_order(&servers);
                let names = join_with_and(servers.iter().map(|server| &server.name));
                self.log(&format!(
                    "response times have changed; reordering the nodes to {names}"
                ));
            }

            if let Some(is_nearby) = standby.update(&probes)
                && config.with_nearby_standby(is_nearby) != config
            {
                config = config.with_nearby_standby(is_nearby);
                self.log(&nearby_standby::describe(is_nearby));
            }

            let after = Connection {
                config: Some(config),
                ..before.clone()
            };
            if after == before {
                continue;
            }
            if let Err(error) = self.apply(&before, &after) {
                self.log(&error.message);
                sleep(INTERVAL).await;
            }
        }
    }

    fn log(&self, text: &str) {
        note(&format!(
            "{}: {text}",
            self.slot.haproxy_file("cfg").display()
        ));
    }

    async fn follow_membership(&self) {
        let mut last_outcome = String::new();
        let mut membership = nodes::MembershipWatch::default();
        loop {
            let outcome = self.refresh().await.unwrap_or_else(|error| error.message);
            if outcome != last_outcome {
                self.log(&outcome);
                last_outcome = outcome;
            }

            sleep(INTERVAL_MIN).await;
            match Connection::load(&self.slot) {
                Ok(Some(connection)) => membership.wait(&connection.record, INTERVAL).await,
                Ok(None) | Err(_) => sleep(INTERVAL).await,
            }
        }
    }

    /// Runs one round, and describes its outcome.
    async fn refresh(&self) -> Result<String> {
        let Some(before) = Connection::load(&self.slot)? else {
            return Ok("not in use".to_owned());
        };
        let Connection {
            mut record,
            config: Some(config),
            slot,
        } = before.clone()
        else {
            return Ok("not in use".to_owned());
        };

        if !services::uses_systemd(self.machine) && services::haproxy_daemon(&slot).is_none() {
            let _lock = WriteLock::acquire(self.machine)?;
            services::start_haproxy(self.machine, &slot)?;
        }

        let (servers, outcome) = follow_node_list(&mut record, config.servers()).await?;

        let after = Connection {
            slot,
            record,
            config: Some(config.with_servers(&servers)),
        };
        // Without a record file, `load` derives the record from HAProxy's configuration, and we
        // still have to save it.
        if after != before || !self.slot.record_file().exists() || self.needs_reload() {
            self.apply(&before, &after)?;
        }
        Ok(outcome)
    }

    /// Saves a changed [connection](Connection), and reloads HAProxy if it doesn't have the current
    /// settings.
    fn apply(&self, before: &Connection, after: &Connection) -> Result<()> {
        // We didn't hold the lock while waiting for the nodes, so `connect` may have run since.
        let lock = WriteLock::acquire(self.machine)?;
        if Connection::load(&self.slot)?.as_ref() != Some(before) {
            return Err(ExitError::failed(
                "the file has changed meanwhile; reading it again",
            ));
        }

        if !self.slot.reload_marker().exists() {
            // `connect` has loaded whatever was pending.
            self.pending_reload.set(None);
        }

        let configs = before.config.as_ref().zip(after.config.as_ref());
        let has_changed = configs.is_some_and(|(old, new)| !old.has_same_settings(new));
        if has_changed && self.pending_reload.get().is_none() {
            self.pending_reload.set(Some(Backoff::immediate()));
        }
        if !self.needs_reload() {
            return after.save(&lock);
        }

        reload::record(&self.slot, || {
            after.save(&lock)?;
            self.reload()
        })
    }

    fn needs_reload(&self) -> bool {
        self.pending_reload.get().is_some() || reload::is_outcome_unknown(&self.slot)
    }

    fn reload(&self) -> Result<()> {
        services::check_can_reload(self.machine, &self.slot)?;

        let pending = self.pending_reload.get();
        if pending.is_some_and(|backoff| backoff.since.elapsed() < backoff.wait) {
            return Err(ExitError::failed(format!(
                "HAProxy failed to reload, and the next attempt is pending; {}",
                services::how_to_diagnose(self.machine, &self.slot)
            )));
        }

        let result = services::reload_haproxy(self.machine, &self.slot);
        let still_pending = pending.filter(|_| result.is_err());
        self.pending_reload
            .set(still_pending.map(Backoff::after_failure));
        result
    }
}

/// Updates `record` if a majority of its nodes vouch for a node list. Returns the `server` entries
/// that should replace the `current` ones, and a description for the log.
async fn follow_node_list(
    record: &mut ConnectionRecord,
    current: Vec<Node>,
) -> Result<(Vec<Node>, String)> {
    let responses = nodes::signed_lists(record).await?;
    Ok(match trust::decide(record, &responses) {
        Ok(list) => {
            record.cluster_id = Some(list.cluster_id);
            record.nodes = list.nodes;
            let servers = servers_for(record, current).await;
            let names = join_with_and(
                servers
                    .iter()
                    .map(|server| format!("{} ({})", server.name, server.signer)),
            );
            (servers, format!("following {names}"))
        }
        Err(refusal) => (
            resolve_again(record, current).await,
            format!("keeping the current nodes: {refusal}"),
        ),
    })
}

/// Returns the `server` entries for the recorded nodes. They keep their order if none has changed.
async fn servers_for(record: &ConnectionRecord, current: Vec<Node>) -> Vec<Node> {
    let mut servers = join_all(
        record
            .nodes
            .iter()
            .map(|node| addresses::server_for(node, &current)),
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
    let (servers, _round_trips) = addresses::nearest_first(servers).await;
    servers
}

/// Follows DNS changes, but otherwise leaves the entries alone, because the operator may have
/// repaired them manually.
async fn resolve_again(record: &ConnectionRecord, current: Vec<Node>) -> Vec<Node> {
    let resolve = async |server: &Node| {
        let with_dns_name = record
            .nodes
            .iter()
            .find(|node| node.name == server.name && node.signer.ip().is_none());
        match with_dns_name {
            Some(node) => addresses::server_for(node, &current).await,
            None => server.clone(),
        }
    };
    join_all(current.iter().map(resolve)).await
}

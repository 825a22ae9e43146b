//! Writes the note of this node, and reads those of the others.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use raft_store::replica::system_clock;
use rules::member::Fingerprint;
use rules::names::NodeName;
use status::{DrillHistory, Fault, Note};
use tokio::time::Instant;

use super::{Observer, load, microseconds, milliseconds, store};
use crate::cluster::View;
use crate::input::foreign;

/// The file with the names of the other nodes, so that a dead one keeps its name.
const FILE: &str = "names.json";
/// The file with the key of this node, and its last drill.
const DRILL: &str = "drill.json";

/// A client that has sent no health check for so long is forgotten.
const SILENCE: Duration = Duration::from_secs(60);
const CLIENTS_MAX: usize = 16;

/// Prometheus counts as set up for so long after it has read the metrics.
const SCRAPED: Duration = Duration::from_secs(600);
/// The number of errors of keystores in a note.
const ERRORS_MAX: usize = 10;
/// The number of keys in each of its lists.
const KEYS_MAX: usize = 32;

/// The longest round trip without a warning. Up to 300 ms, the tests cover it, and the load balancers connect in time.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);

/// What this node has noted.
#[derive(Debug)]
pub(crate) struct Notes {
    names: BTreeMap<Fingerprint, NodeName>,
    checks: BTreeMap<IpAddr, (u32, Instant)>,
    /// When Prometheus has last read the metrics.
    pub(crate) scraped_at: Option<Instant>,
    drill: DrillHistory,
}

impl Notes {
    pub(super) fn load(dir: &Path, own: Fingerprint) -> Self {
        let drill = load(&dir.join(DRILL))
            .and_then(|(node, drill): (Fingerprint, _)| (own == node).then_some(drill))
            .unwrap_or_default();
        Self {
            names: load(&dir.join(FILE)).unwrap_or_default(),
            checks: BTreeMap::new(),
            scraped_at: None,
            drill,
        }
    }

    /// Counts a health check.
    pub(crate) fn checked_by(&mut self, client: IpAddr) {
        let before = self.checks.remove(&client).map_or(0, |(count, _)| count);
        if self.checks.len() < CLIENTS_MAX {
            self.checks
                .insert(client, (before.saturating_add(1), Instant::now()));
        }
    }
}

impl Observer {
    /// Notes the result of a drill that has just ended.
    pub(crate) fn note_drill(&self, failed: bool) -> std::io::Result<()> {
        let passed_at_s = if failed {
            self.notes.lock().drill.passed_at_s
        } else {
            Some(system_clock()().as_secs())
        };
        let drill = DrillHistory {
            passed_at_s,
            failed,
        };
        store(
            &self.config.data_dir.join(DRILL),
            &(self.cluster.data_dir().fingerprint(), drill),
        )?;
        self.notes.lock().drill = drill;
        Ok(())
    }

    pub(super) fn own_faults(&self) -> Vec<Fault> {
        let keystores = self
            .keyring
            .errors()
            .into_iter()
            .take(ERRORS_MAX)
            .map(|error| Fault::Keystore { error });
        self.faults.all().into_iter().chain(keystores).collect()
    }

    fn own_note(&self, view: &View) -> Note {
        let (faults, extra_bakers) = (self.own_faults(), self.extra_bakers());
        let whole =
            (!self.shared_keys(view).is_empty()).then(|| self.keyring.whole_keys().take(KEYS_MAX));
        let shared = self
            .keyring
            .records()
            .0
            .into_iter()
            .map(|(key, record)| (key, record.splits.newest));
        let (mut notes, recent) = (self.notes.lock(), self.metrics.recent.lock());
        notes.checks.retain(|_, (_, at)| at.elapsed() < SILENCE);
        let peers = || {
            view.peers
                .iter()
                .filter(|(_, peer)| peer.last_trip().is_some())
        };
        Note {
            name: self.config.name.clone(),
            checks: notes
                .checks
                .iter()
                .map(|(client, (count, _))| (*client, *count))
                .collect(),
            settings: self.config.common_settings(),
            is_scraped: notes.scraped_at.is_some_and(|at| at.elapsed() < SCRAPED),
            ports: Some((self.config.signer_address(), self.config.ops_listen.port())),
            drill: notes.drill,
            faults,
            shared: shared.take(KEYS_MAX).collect(),
            whole_keys: whole.into_iter().flatten().collect(),
            extra_bakers,
            retired: self.keyring.retired(),
            unsigned: recent.unsigned(),
            speed: recent.speed(),
            fsync_us: microseconds(view.last_fsync),
            trips_ms: peers()
                .map(|(id, peer)| (*id, milliseconds(peer.uncapped_rtt())))
                .collect(),
            far: peers()
                .filter(|(_, peer)| peer.is_farther_than(ROUND_TRIP_MAX))
                .map(|(id, _)| *id)
                .collect(),
        }
    }

    pub(super) fn note_of(&self, view: &View, id: u64) -> Option<Note> {
        if view.me == Some(id) {
            // As the others get it, so that all nodes show the same.
            return foreign(&serde_json::to_vec(&self.own_note(view)).ok()?).ok();
        }
        let peer = view.peers.get(&id)?;
        let mut note = peer.extensions.note.clone()?;
        for unsigned in &mut note.unsigned {
            unsigned.last.age_s = unsigned.last.age_s.saturating_add(peer.age()?.as_secs());
        }
        Some(note)
    }

    /// Returns the name of a node. Until its first hello, that is the stored one.
    pub(super) fn name_of(&self, note: &Note, key: Fingerprint) -> Option<NodeName> {
        match *note == Note::default() {
            true => self.notes.lock().names.get(&key).cloned(),
            false => note.name.clone(),
        }
    }

    /// Puts this node's note into its hellos, and stores the names in those of the others.
    pub(super) fn share_note(&self, view: &View) {
        let is_gone = UdpSocket::bind((self.config.peers_listen.ip(), 0))
            .is_err_and(|it| it.kind() == ErrorKind::AddrNotAvailable);
        self.faults
            .set("address", is_gone.then_some(Fault::AddressGone));
        let note = self.own_note(view);
        self.cluster
            .publish(|extensions| extensions.note = Some(note));
        let names = view.members.iter().filter_map(|(id, member)| {
            Some((
                member.fingerprint,
                self.name_of(
                    &self.note_of(view, *id).unwrap_or_default(),
                    member.fingerprint,
                )?,
            ))
        });
        let names: BTreeMap<_, _> = names.collect();
        if !view.members.is_empty()
            && std::mem::replace(&mut self.notes.lock().names, names.clone()) != names
        {
            let stored = store(&self.config.data_dir.join(FILE), &names);
            stored.unwrap_or_else(
                |error| tracing::warn!(%error, "cannot store the names of the nodes"),
            );
        }
    }
}

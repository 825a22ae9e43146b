//! What this node knows of its peers, and which boot of each it trusts.
//!
//! A copy or backup of a data directory is intact in itself: only the peers can notice that it is
//! old. So every message names the boot of its sender, and this node accepts it only from a boot
//! that it trusts: one whose hello agrees with what this node has seen of that peer. This holds for
//! requests and for responses, so no vote and no acknowledgment of another boot counts. One
//! exchange of hellos serves both sides, so nodes that start together wait for one round trip only.
//!
//! **Invariant:** at most one boot of a peer is trusted at a time, and never one with a lower boot
//! counter than an earlier one.

mod liveness;
mod outage_log;
mod peer_state;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft_store::data_dir::PeerRecords;
use raft_store::hello::{Boot, Hello};
use raft_store::types::{LogId, Vote};
use rules::member::Member;
use rules::names::Address;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use self::liveness::Liveness;
pub use self::peer_state::PeerState;
use super::transport::Peer;
use super::trust::{PeerTrust, ReportedTrust};
use crate::hello::{DecodeErrors, Extensions};

/// A hello with its number. Two exchanges may overtake each other, and an older hello must not look
/// like lost data.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct NumberedHello {
    /// The number of this hello among those of one boot, from 1.
    pub sequence: u64,
    /// The hello.
    pub hello: Hello,
}

impl NumberedHello {
    /// Decodes the extensions of a hello that has just arrived.
    pub(crate) fn decode(self) -> ReceivedHello {
        let (extensions, errors) = Extensions::decode(&self.hello.more);
        ReceivedHello {
            sequence: self.sequence,
            hello: self.hello,
            extensions: Arc::new(extensions),
            errors,
        }
    }
}

/// A peer's hello with its decoded extensions.
#[derive(Debug)]
pub(crate) struct ReceivedHello {
    sequence: u64,
    pub(crate) hello: Hello,
    pub(crate) extensions: Arc<Extensions>,
    errors: DecodeErrors,
}

/// The leadership that this node holds.
#[derive(Clone, Copy, Debug)]
pub struct LeaderPosition {
    /// Its vote.
    pub vote: Vote,
    /// The last entry that this leader knows to be committed.
    pub committed: Option<LogId>,
}

/// What this node knows of all its peers. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PeerTable(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    records: PeerRecords,
    timeout: Duration,
    peers: Mutex<BTreeMap<u64, PeerState>>,
    changes: watch::Sender<()>,
}

impl PeerTable {
    /// Creates a table that trusts nobody yet. `records` holds what earlier boots of this node knew
    /// of the peers. A peer counts as alive for `timeout` after its last hello.
    pub fn new(records: PeerRecords, timeout: Duration) -> Self {
        Self(Arc::new(Inner {
            records,
            timeout,
            peers: Mutex::default(),
            changes: watch::Sender::new(()),
        }))
    }

    /// Decides whether to trust the boot that sent this hello on a connection of `peer`.
    pub(crate) fn receive_hello(
        &self,
        peer: Peer,
        cluster: [u8; 16],
        received: &ReceivedHello,
        leadership: Option<LeaderPosition>,
    ) -> PeerTrust {
        let mut peers = self.0.peers.lock();
        let state = peers.entry(peer.id).or_default();
        let hello = &received.hello;
        // Exchanges run in both directions, so an older hello may come after a newer one.
        if state.trusted == Some(hello.boot) && received.sequence <= state.sequence {
            return PeerTrust::Trusted;
        }
        let trust = self.check(state, peer, cluster, hello, leadership);
        let before = state.logged.replace((hello.boot, discriminant(&trust)));
        let is_new = before != state.logged;
        let is_silent = state.outage_log.logged;
        match trust.reason() {
            None => state.trust(received),
            Some(reason) => state.distrust(hello.boot, reason),
        }
        let new_errors = state.record_decode_errors(received);
        drop(peers);

        let peer = peer.id;
        let boot = hello.boot.counter;
        for (tag, error) in new_errors {
            tracing::warn!(
                peer,
                boot,
                ?tag,
                "ignoring a malformed part of the peer's status message: {error}"
            );
        }
        match trust.reason() {
            Some(reason) if is_new => tracing::error!(peer, boot, "peer not trusted: {reason}"),
            // If it was silent, its answer to the next hello is logged instead.
            None if is_new && !is_silent => tracing::info!(peer, boot, "peer trusted"),
            Some(_) | None => {}
        }
        self.0.changes.send_replace(());
        trust
    }

    fn check(
        &self,
        state: &PeerState,
        peer: Peer,
        cluster: [u8; 16],
        hello: &Hello,
        leadership: Option<LeaderPosition>,
    ) -> PeerTrust {
        if let Err(reason) = check_identity(peer, cluster, hello) {
            return PeerTrust::Foreign(reason);
        }
        if let Some((_, reason)) = state.restored.as_ref().filter(|it| it.0 == hello.boot) {
            return PeerTrust::RolledBack(reason.clone());
        }
        if let Some(reason) = state.duplicate(hello.boot, self.0.timeout) {
            return PeerTrust::Duplicate(reason);
        }
        // A trusted boot is one process, which loses nothing. An acknowledgment of its own may have
        // overtaken its hello. So only another boot must have what was acknowledged.
        // An earlier boot is refused in any case. Its last hello may come late, and must not raise the record
        // above a hello of the trusted one that is still on its way.
        let is_next =
            |trusted: Boot| trusted != hello.boot && trusted.counter <= hello.boot.counter;
        if state.trusted.is_none_or(is_next) {
            self.add_acks_to_record(state, peer.id, leadership);
            if let Some(reason) = state.lost_entry(hello, leadership) {
                return PeerTrust::RolledBack(reason);
            }
        }
        // After a restart of this node, an older hello of the same process may still arrive. The next
        // one shows whether the peer lost data.
        let is_late = state.trusted.is_none() && self.0.records.boot(peer.id) == Some(hello.boot);
        match self.0.records.check(peer.id, hello) {
            Ok(()) => PeerTrust::Trusted,
            Err(error) if is_late => PeerTrust::Duplicate(error.to_string()),
            Err(error) => PeerTrust::RolledBack(error.to_string()),
        }
    }

    /// Records what a peer has acknowledged to this leader since its last hello. Without that, a
    /// disk that lost less than the time between two hellos would go unnoticed.
    fn add_acks_to_record(&self, state: &PeerState, peer: u64, leadership: Option<LeaderPosition>) {
        let (Some((vote, acked)), Some(leadership)) = (state.acked, leadership) else {
            return;
        };
        let (Some(hello), Some(committed)) = (&state.hello, leadership.committed) else {
            return;
        };
        if vote != leadership.vote {
            return;
        }
        // This leader's log has both and only grows. So the lower one is committed, and the peer
        // has it on disk.
        let durable = Some(acked.min(committed));
        let mut known = hello.clone();
        known.committed = known.committed.max(durable);
        known.durable = known.durable.max(durable);
        if known != *hello && self.0.records.check(peer, &known).is_err() {
            tracing::warn!(
                peer,
                "the peer acknowledged entries that contradict its hello"
            );
        }
    }

    /// Records that a peer has the log up to `last` on disk, as it acknowledged to the leader with
    /// this vote.
    pub fn record_ack(&self, peer: u64, vote: Vote, last: LogId) {
        let mut peers = self.0.peers.lock();
        let state = peers.entry(peer).or_default();
        state.acked = state.acked_to(vote).max(Some(last)).map(|id| (vote, id));
    }

    /// Records that a peer has voted for this node in `term`, with a log that this node has too.
    pub(super) fn voted(&self, peer: u64, term: u64, last: LogId) {
        self.0.peers.lock().entry(peer).or_default().voted = Some((term, last));
    }

    /// Never trusts this boot of a peer again. A process loses nothing, unless its machine was restored with its
    /// memory.
    pub(crate) fn record_restore(&self, peer: u64, boot: Boot, sign: &str) {
        let reason = format!("{sign}: its machine was restored from a snapshot");
        let mut peers = self.0.peers.lock();
        let state = peers.entry(peer).or_default();
        state.distrust(boot, &reason);
        state.restored = Some((boot, reason));
        drop(peers);
        self.0.changes.send_replace(());
    }

    /// Reads what is known of a peer.
    pub(crate) fn read<T>(&self, peer: u64, read: impl FnOnce(&PeerState) -> T) -> T {
        read(self.0.peers.lock().entry(peer).or_default())
    }

    /// Returns why this node accepts no message from this boot of a peer, if it does not.
    #[must_use]
    pub fn untrusted_because(&self, peer: u64, boot: Boot) -> Option<String> {
        let peers = self.0.peers.lock();
        let state = peers.get(&peer);
        if state.is_some_and(|state| state.trusted == Some(boot)) {
            return None;
        }
        let untrusted = state.filter(|state| state.untrusted == Some(boot));
        match untrusted.and_then(|state| state.untrusted_because.as_ref()) {
            Some(reason) => Some(format!("node {peer} is not trusted: {reason}")),
            None => Some(format!(
                "node {peer} has sent no hello since its boot {}; send one first",
                boot.counter
            )),
        }
    }

    /// Returns whether a peer has said that it trusts this node.
    #[must_use]
    pub fn trusts_this_node(&self, peer: u64) -> bool {
        let peers = self.0.peers.lock();
        peers.get(&peer).is_some_and(PeerState::trusts_this_node)
    }

    /// Returns the trusted boots whose processes may run, by node.
    pub(crate) fn trusted_boots(&self) -> BTreeMap<u64, Boot> {
        let peers = self.0.peers.lock();
        let boots = peers
            .iter()
            .filter_map(|(id, state)| Some((*id, state.running_boot()?)));
        boots.collect()
    }

    /// Records that the process of a boot has ended, so the next boot is no second process beside it.
    pub(crate) fn record_end(&self, peer: u64, boot: Boot) {
        let mut peers = self.0.peers.lock();
        if let Some(state) = peers
            .get_mut(&peer)
            .filter(|state| state.trusted == Some(boot))
        {
            state.exited_at = Some(Instant::now());
        }
        drop(peers);
        self.0.changes.send_replace(());
    }

    /// Returns whether some boot of the peer is trusted, so that it makes sense to call it.
    #[must_use]
    pub fn is_trusted(&self, peer: u64) -> bool {
        self.0
            .peers
            .lock()
            .get(&peer)
            .is_some_and(|state| state.trusted.is_some())
    }

    /// Returns where to call a peer: where it answered the last hello, or the address that it reported.
    pub(super) fn address(&self, peer: u64) -> Option<Address> {
        let peers = self.0.peers.lock();
        let answered = peers.get(&peer).and_then(|state| state.address.clone());
        answered.or_else(|| self.0.records.address(peer))
    }

    /// Returns where this node reaches its peers.
    pub fn addresses(&self) -> BTreeMap<u64, Address> {
        let peers = self.0.peers.lock();
        let known = peers
            .iter()
            .filter(|(_, state)| state.call_error.is_none())
            .filter_map(|(id, state)| Some((*id, state.address.clone()?)));
        known.collect()
    }

    /// Returns where a peer may be: where it answered last, the address that it reported or that an
    /// operator set, the one in the membership, and those where other peers reach it.
    #[must_use]
    pub fn possible_addresses(&self, peer: u64, member: &Member) -> Vec<Address> {
        let mut possible = Vec::from_iter(self.address(peer));
        let peers = self.0.peers.lock();
        let others = peers
            .values()
            .filter_map(PeerState::trusted_hello)
            .filter_map(|hello| hello.peer_addresses.get(&peer));
        let reported = self.0.records.address(peer);
        let others = [&member.address].into_iter().chain(others);
        for address in reported.iter().chain(others) {
            if !possible.contains(address) {
                possible.push(address.clone());
            }
        }
        possible
    }

    /// Records that a peer answered a hello at `address`, and whether it trusts this node. Returns whether
    /// it is back: the two boots trust each other, and did not before.
    pub fn record_exchange(
        &self,
        peer: u64,
        address: Address,
        trust: PeerTrust,
        round_trip: Duration,
    ) -> bool {
        let mut peers = self.0.peers.lock();
        let state = peers.entry(peer).or_default();
        state.record_round_trip(round_trip);
        state.address = Some(address);
        state.call_error = None;
        let before = state.reported.take();
        state.reported = Some(ReportedTrust::now(trust, before, self.0.timeout));
        let boot = state.trusted.map(|boot| boot.counter);
        state.outage_log.record_response(peer, boot);
        let answered = state.trusted.filter(|_| state.trusts_this_node());
        let before = std::mem::replace(&mut state.answered, answered);
        drop(peers);
        self.0.changes.send_replace(());
        answered.is_some() && answered != before
    }

    /// Returns the peers that have not answered a hello for a while.
    pub fn unreachable(&self) -> BTreeSet<u64> {
        let peers = self.0.peers.lock();
        let silent = peers.iter().filter(|(_, peer)| {
            let answered = peer.reported.as_ref().map(ReportedTrust::age);
            peer.call_error.is_some() && answered.is_none_or(|age| age > self.0.timeout)
        });
        silent.map(|(id, _)| *id).collect()
    }

    /// Records why a call to a peer failed.
    pub fn record_call_error(&self, peer: u64, error: String) {
        let mut peers = self.0.peers.lock();
        let state = peers.entry(peer).or_default();
        let timeout = self.0.timeout;
        state.outage_log.record_failure(peer, &error, timeout);
        state.call_error = Some(error);
    }

    /// Returns what is known of each peer.
    pub fn all(&self) -> BTreeMap<u64, PeerState> {
        self.0.peers.lock().clone()
    }

    /// Returns a receiver that changes after each hello, and when a process has ended.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }
}

/// Returns the last entry of a log as text.
pub(super) fn describe_log_end(last: Option<LogId>) -> String {
    last.map_or_else(|| "nothing".to_owned(), |id| id.to_string())
}

/// Checks that a hello names this cluster and the key of its connection.
fn check_identity(peer: Peer, cluster: [u8; 16], hello: &Hello) -> Result<(), String> {
    if hello.cluster != cluster {
        let (ours, theirs) = (hex::encode(cluster), hex::encode(hello.cluster));
        return Err(format!(
            "it belongs to cluster {theirs}, this node to {ours}"
        ));
    }
    if hello.fingerprint != peer.key {
        return Err(format!(
            "its hello names the key {}, but it connected with {}",
            hello.fingerprint, peer.key
        ));
    }
    Ok(())
}

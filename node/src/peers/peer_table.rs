//! Tracks this node's peers, and rejects those that run from a restored or cloned disk.
//!
//! Raft is safe only if every voter remembers what it has acknowledged. A restored data directory
//! breaks that assumption, yet it is internally consistent and has a valid node key, so only the
//! node's peers can notice.
//!
//! Every message therefore identifies its sender's [boot](Boot). A boot becomes *trusted* when its
//! [hello](Hello) is consistent with everything that this node has seen of that peer. Both requests
//! and responses are checked, so no vote or acknowledgment from another boot can count. One
//! exchange of hellos establishes trust in both directions.
//!
//! **Invariant:** at most one boot of a peer is trusted at a time, and never one with a lower boot
//! counter than an earlier one.
//!
//! The kind of rejection matters, because the peer acts on it. `RolledBack` makes it shut down at
//! once, so that verdict needs proof. `Duplicate` stops it only if we keep repeating the verdict,
//! and therefore covers whatever a quick restart or a delayed hello could also explain.

mod liveness;
mod outage_log;
mod peer_state;
mod received;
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
use rules::{ClusterId, NodeId};
use status::phrasing::explain_unsupported_version;
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use self::liveness::Liveness;
pub use self::peer_state::PeerState;
pub(super) use self::peer_state::describe_log_end;
use self::peer_state::{Acknowledgment, GrantedVote, RestoredBoot};
pub use self::received::NumberedHello;
pub(crate) use self::received::ReceivedHello;
use super::transport::{CallError, Peer};
use super::trust::{PeerTrust, ReportedTrust};

/// This node's Raft state while it is the leader, which lets it check its peers more strictly.
#[derive(Clone, Copy, Debug)]
pub struct LeaderPosition {
    pub vote: Vote,
    /// The last entry that this leader knows to be committed.
    pub committed: Option<LogId>,
}

/// The state of every peer. Clones share the same table.
#[derive(Clone, Debug)]
pub struct PeerTable(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// The highest values that each peer has reported. Unlike `peers`, these survive a restart.
    records: PeerRecords,
    timeout: Duration,
    peers: Mutex<BTreeMap<NodeId, PeerState>>,
    changes: watch::Sender<()>,
}

impl PeerTable {
    /// Creates a table that trusts nobody yet. A peer counts as alive for `timeout` after its last
    /// hello.
    pub fn new(records: PeerRecords, timeout: Duration) -> Self {
        Self(Arc::new(Inner {
            records,
            timeout,
            peers: Mutex::default(),
            changes: watch::Sender::new(()),
        }))
    }

    /// Decides whether to trust the boot that sent a hello, and updates the table accordingly.
    pub(crate) fn receive_hello(
        &self,
        peer: Peer,
        cluster: ClusterId,
        received: &ReceivedHello,
        leadership: Option<LeaderPosition>,
    ) -> PeerTrust {
        // Hold the lock from the check through the update, so that two boots can't both pass.
        let mut peers = self.0.peers.lock();
        let state = peers.entry(peer.id).or_default();
        let hello = &received.hello;

        // Hellos arrive both as requests and as responses, so they can be reordered. Ignore an
        // outdated one, which would otherwise look like a rollback.
        if state.trusted == Some(hello.boot) && received.sequence <= state.sequence {
            return PeerTrust::Trusted;
        }

        let mut trust = self.check_and_record(state, peer, cluster, hello, leadership);
        // The version comes last. Restoring a machine can bring back an old program too, and only
        // `RolledBack` stops that node for good.
        if hello.version.is_supported() {
            state.unsupported_version = None;
        } else if trust == PeerTrust::Trusted {
            state.note_unsupported_version(hello.version.clone());
            let reason = explain_unsupported_version(&hello.version);
            trust = PeerTrust::Foreign(format!("it {reason}"));
        }
        match trust.reason() {
            None => state.trust(received),
            Some(reason) => state.distrust(hello.boot, reason),
        }

        // Work out what to log, but write it only after releasing the lock.
        let verdict = Some((hello.boot, discriminant(&trust)));
        let is_new_verdict = state.last_verdict != verdict;
        state.last_verdict = verdict;
        let is_in_outage = state.outage_log.logged;
        let new_errors = state.record_decode_errors(received);
        drop(peers);

        let peer = peer.id;
        let boot = hello.boot.counter;
        for (tag, error) in new_errors {
            tracing::warn!(
                peer = peer.0,
                boot,
                ?tag,
                "ignoring a malformed part of the peer's status message: {error}"
            );
        }
        if is_new_verdict {
            match trust.reason() {
                Some(reason) => tracing::error!(peer = peer.0, boot, "peer not trusted: {reason}"),
                // The outage log will report that the peer is back.
                None if is_in_outage => {}
                None => tracing::info!(peer = peer.0, boot, "peer trusted"),
            }
        }

        self.notify();
        trust
    }

    /// Checks a hello against everything known about the peer, and advances the peer's persistent
    /// record if it passes.
    ///
    /// The persistent record must come last, because passing that check also updates it. If a clone
    /// got that far, its higher boot counter would be recorded, and the original would then look
    /// rolled back. The identity comes first, since another cluster's log positions say nothing
    /// about this peer.
    fn check_and_record(
        &self,
        state: &PeerState,
        peer: Peer,
        cluster: ClusterId,
        hello: &Hello,
        leadership: Option<LeaderPosition>,
    ) -> PeerTrust {
        if let Err(reason) = check_identity(peer, cluster, hello) {
            return PeerTrust::Foreign(reason);
        }
        if let Some(restored) = &state.restored
            && restored.boot == hello.boot
        {
            return PeerTrust::RolledBack(restored.reason.clone());
        }
        if let Some(reason) = state.detect_clone(hello.boot, self.0.timeout) {
            return PeerTrust::Duplicate(reason);
        }

        // A boot that is about to become trusted must have everything that the peer acknowledged.
        //
        // The trusted boot is exempt, because its acknowledgments can overtake its own hellos. An
        // older boot is rejected below anyway, and its delayed hello must not cause us to raise the
        // record above a hello from the trusted boot that is still in transit.
        let is_successor = state
            .trusted
            .is_none_or(|trusted| trusted != hello.boot && trusted.counter <= hello.boot.counter);
        if is_successor && let Some(leadership) = leadership {
            self.add_acks_to_record(state, peer.id, leadership);
            if let Some(reason) = state.detect_lost_entry(hello, leadership.vote) {
                return PeerTrust::RolledBack(reason);
            }
        }

        // Sequence numbers don't survive our own restart, so we then can't recognize a delayed
        // hello from the recorded boot. Reject it only provisionally, and let the next one decide.
        let may_be_delayed =
            state.trusted.is_none() && self.0.records.boot(peer.id) == Some(hello.boot);
        match self.0.records.check(peer.id, hello) {
            Ok(()) => PeerTrust::Trusted,
            Err(error) if may_be_delayed => PeerTrust::Duplicate(error.to_string()),
            Err(error) => PeerTrust::RolledBack(error.to_string()),
        }
    }

    /// Extends a peer's record with what it has acknowledged to this leader since its last hello.
    /// Otherwise, a rollback by less than the interval between hellos would go unnoticed.
    fn add_acks_to_record(&self, state: &PeerState, peer: NodeId, leadership: LeaderPosition) {
        let Some(acked) = state.acked_under_vote(leadership.vote) else {
            return;
        };
        let Some(committed) = leadership.committed else {
            return;
        };
        let Some(last_hello) = &state.hello else {
            return;
        };

        // Both entries are in this leader's log, which only grows. The earlier of the two is
        // therefore both committed and on the peer's disk.
        let stored = Some(acked.min(committed));
        let mut implied_hello = last_hello.clone();
        implied_hello.committed = last_hello.committed.max(stored);
        implied_hello.durable = last_hello.durable.max(stored);
        if implied_hello == *last_hello {
            return;
        }

        // A hello that passes the check also advances the record, which is all that we need here.
        let recorded = self.0.records.check(peer, &implied_hello);
        if recorded.is_err() {
            tracing::warn!(
                peer = peer.0,
                "the peer acknowledged entries that contradict its status message"
            );
        }
    }

    /// Records that a peer has acknowledged the log up to `last` while this node led with `vote`.
    pub fn record_ack(&self, peer: NodeId, vote: Vote, last: LogId) {
        let mut peers = self.0.peers.lock();
        let state = peers.entry(peer).or_default();

        // Acknowledgments can arrive out of order, even across terms.
        if state.acked.is_some_and(|latest| latest.vote > vote) {
            return;
        }
        let highest = state.acked_under_vote(vote).unwrap_or(last).max(last);
        state.acked = Some(Acknowledgment {
            vote,
            last: highest,
        });
    }

    /// Records that a peer voted for this node in `term`, with a log that is a prefix of ours.
    pub(super) fn record_vote(&self, peer: NodeId, term: u64, log_end: LogId) {
        let mut peers = self.0.peers.lock();
        let granted = &mut peers.entry(peer).or_default().granted_vote;
        if granted.as_ref().is_none_or(|latest| latest.term <= term) {
            *granted = Some(GrantedVote { term, log_end });
        }
    }

    /// Permanently distrusts a boot that has lost data while running, which means that its machine
    /// was restored from a memory snapshot.
    ///
    /// Such a process keeps its boot, and its hellos can still pass the other checks. Without
    /// `restored`, its next hello could make it trusted again.
    pub(crate) fn record_restore(&self, peer: NodeId, boot: Boot, evidence: &str) {
        let reason = format!("{evidence}: its machine was restored from a snapshot");

        let mut peers = self.0.peers.lock();
        let state = peers.entry(peer).or_default();
        state.distrust(boot, &reason);
        state.restored = Some(RestoredBoot { boot, reason });
        drop(peers);

        self.notify();
    }

    /// Records that a boot has exited, so that its successor isn't mistaken for a clone.
    pub(crate) fn record_exit(&self, peer: NodeId, boot: Boot) {
        let mut peers = self.0.peers.lock();
        if let Some(state) = peers.get_mut(&peer)
            && state.trusted == Some(boot)
        {
            state.exited_at = Some(Instant::now());
        }
        drop(peers);

        self.notify();
    }

    /// Records that a peer responded to our hello at `address`, with `trust` as its verdict on us.
    ///
    /// Returns whether this exchange has newly established mutual trust with the peer's current
    /// boot.
    pub fn record_exchange(
        &self,
        peer: NodeId,
        address: Address,
        trust: PeerTrust,
        round_trip: Duration,
    ) -> bool {
        let mut peers = self.0.peers.lock();
        let state = peers.entry(peer).or_default();
        state.record_round_trip(round_trip);
        state.address = Some(address);
        state.call_error = None;

        let previous_report = state.reported_trust.take();
        state.reported_trust = Some(ReportedTrust::record(
            trust,
            previous_report,
            self.0.timeout,
        ));

        let boot_counter = state.trusted.map(|boot| boot.counter);
        state.outage_log.record_response(peer, boot_counter);

        let mutually_trusted = if state.trusts_this_node() {
            state.trusted
        } else {
            None
        };
        let is_newly_trusted =
            mutually_trusted.is_some() && mutually_trusted != state.mutually_trusted_boot;
        state.mutually_trusted_boot = mutually_trusted;
        drop(peers);

        self.notify();
        is_newly_trusted
    }

    pub fn record_call_error(&self, peer: NodeId, error: CallError) {
        let mut peers = self.0.peers.lock();
        let state = peers.entry(peer).or_default();
        state
            .outage_log
            .record_failure(peer, &error.to_string(), self.0.timeout);
        state.call_error = Some(error);
    }

    /// Returns why messages from this boot of a peer must be rejected, or `None` if it is trusted.
    #[must_use]
    pub fn untrusted_because(&self, peer: NodeId, boot: Boot) -> Option<String> {
        let peers = self.0.peers.lock();
        if let Some(state) = peers.get(&peer) {
            if state.trusted == Some(boot) {
                return None;
            }
            if state.untrusted == Some(boot)
                && let Some(reason) = &state.untrusted_because
            {
                return Some(format!("node {peer} is not trusted: {reason}"));
            }
        }

        Some(format!(
            "node {peer} has not sent a status message since it started (boot {}), so it is not \
             trusted yet",
            boot.counter
        ))
    }

    /// Returns whether any boot of the peer is trusted, which makes it worth calling.
    #[must_use]
    pub fn is_trusted(&self, peer: NodeId) -> bool {
        let peers = self.0.peers.lock();
        peers
            .get(&peer)
            .is_some_and(|state| state.trusted.is_some())
    }

    /// Returns whether a peer has reported that it trusts this node.
    #[must_use]
    pub fn trusts_this_node(&self, peer: NodeId) -> bool {
        let peers = self.0.peers.lock();
        peers.get(&peer).is_some_and(PeerState::trusts_this_node)
    }

    /// Returns each peer's trusted boot, leaving out those that are known to have exited.
    pub(crate) fn trusted_boots(&self) -> BTreeMap<NodeId, Boot> {
        let peers = self.0.peers.lock();
        peers
            .iter()
            .filter_map(|(id, state)| Some((*id, state.running_boot()?)))
            .collect()
    }

    /// Returns the address at which a peer last responded, or else the one in its persistent
    /// record.
    pub(super) fn address(&self, peer: NodeId) -> Option<Address> {
        let peers = self.0.peers.lock();
        peers
            .get(&peer)
            .and_then(|state| state.address.clone())
            .or_else(|| self.0.records.address(peer))
    }

    /// Returns the addresses of the peers that this node can currently reach.
    pub fn addresses(&self) -> BTreeMap<NodeId, Address> {
        let peers = self.0.peers.lock();
        peers
            .iter()
            .filter(|(_, state)| state.call_error.is_none())
            .filter_map(|(id, state)| Some((*id, state.address.clone()?)))
            .collect()
    }

    /// Returns the distinct addresses at which to look for a peer, in this order:
    ///
    /// 1. Where it last responded.
    /// 2. The address that it reported, or that an operator set.
    /// 3. Its address in the membership.
    /// 4. Where other peers reach it.
    #[must_use]
    pub fn possible_addresses(&self, peer: NodeId, member: &Member) -> Vec<Address> {
        // `address` takes the lock itself, so it must be called first.
        let mut candidates = Vec::from_iter(self.address(peer));

        let peers = self.0.peers.lock();
        let recorded = self.0.records.address(peer);
        let from_peers = peers
            .values()
            .filter_map(PeerState::trusted_hello)
            .filter_map(|hello| hello.peer_addresses.get(&peer));

        for address in recorded.iter().chain([&member.address]).chain(from_peers) {
            if !candidates.contains(address) {
                candidates.push(address.clone());
            }
        }
        candidates
    }

    /// Returns the peers whose last call failed, and that haven't responded within the timeout.
    pub fn unreachable(&self) -> BTreeSet<NodeId> {
        let peers = self.0.peers.lock();
        peers
            .iter()
            .filter(|(_, state)| state.is_unreachable(self.0.timeout))
            .map(|(id, _)| *id)
            .collect()
    }

    /// Calls `read` with a peer's state, adding an empty entry if the peer is unknown. The table is
    /// locked during the call, so `read` must not use it.
    pub(crate) fn read<T>(&self, peer: NodeId, read: impl FnOnce(&PeerState) -> T) -> T {
        read(self.0.peers.lock().entry(peer).or_default())
    }

    /// Returns a snapshot of the table.
    pub fn all(&self) -> BTreeMap<NodeId, PeerState> {
        self.0.peers.lock().clone()
    }

    /// Returns a receiver that is notified after each hello, and when a peer exits or is
    /// distrusted.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    fn notify(&self) {
        self.0.changes.send_replace(());
    }
}

/// Checks that a hello names this cluster, and the key that its sender authenticated with.
fn check_identity(peer: Peer, cluster: ClusterId, hello: &Hello) -> Result<(), String> {
    if hello.cluster != cluster {
        let theirs = hello.cluster;
        return Err(format!(
            "it belongs to cluster {theirs}, but this node belongs to {cluster}"
        ));
    }

    if hello.fingerprint != peer.key {
        return Err(format!(
            "its status message claims the key {}, but it connected with {}",
            hello.fingerprint, peer.key
        ));
    }
    Ok(())
}

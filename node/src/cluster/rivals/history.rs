//! Maintains `last-signed.json`: each baking key's latest signature, and how long each retired node
//! has been probed. Nodes share both in their hellos, so that any member can stand in for another.
//!
//! # Signatures
//!
//! Anyone can claim to be using a key, but only a holder can sign with it. Our announcements
//! therefore include each key's latest attestation or preattestation. A rival verifies it and
//! compares it with its own watermarks. If the rival can't have signed that message and hasn't
//! moved past its level, another signer is at least as far along, so the rival disables the key.
//! Only the latest signature is kept, because it convinces the most rivals.
//!
//! # Eras
//!
//! Signatures are normally saved once a minute, so a power cut can lose the latest ones. An older
//! signature still works against a rival that was restored from an even older disk image. But
//! consider a single node that grows to three, and is later restored from an image taken just
//! before. It has a quorum on its own, and only a signature made after that image disables its key.
//!
//! A key therefore enters a new *era* whenever an operator's command changes it or a node is added,
//! and the first signature of an era is shared and saved right away. Eras affect only that timing,
//! and rivals never see them.
//!
//! # Retired nodes
//!
//! A *retired* node was removed, fenced, or *forgotten*: dismissed by the operator with `quorate
//! cluster forget` after a recovery. It could still return from an old disk, so for 30 days we
//! *probe* its address, exchanging announcements with whichever node answers. The elapsed time is
//! saved so that a restart doesn't reset it.
//!
//! **Invariant:** this file never authorizes a signature. A node that loses it only has less
//! evidence to present.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use raft_store::data_dir::{DataDir, layout};
use raft_store::runtime::run_blocking;
use rules::member::Member;
use tezos::message::SignableMessage;
use tezos::{ChainId, Digest, Kind, LevelRound, PublicKeyHash, Signature};
use tokio::time::Instant;

use super::Rivals;
use crate::cluster::Cluster;
use crate::hello::announcement::{Claim, LastSigned};
use crate::hello::{SignatureRecord, SigningHistory, rotating_batch};

const MINUTE: Duration = Duration::from_mins(1);

/// How long to keep probing a node that was removed, fenced or forgotten. The 30 days are counted
/// in minutes of uptime, because the wall clock could be wrong.
const PROBE_MINUTES: u32 = 30 * 24 * 60;

/// The in-memory form of [`SigningHistory`].
#[derive(Debug, Default)]
pub(super) struct History {
    signatures: BTreeMap<(PublicKeyHash, ChainId), LatestSignature>,
    probed_minutes: BTreeMap<Member, u32>,
    /// The last signature of each kind that has passed through this node. These are only for key
    /// listings and exports, so they are neither shared nor saved.
    returned: BTreeMap<(PublicKeyHash, ChainId, Kind), LastSigned>,
}

#[derive(Debug)]
struct LatestSignature {
    /// Decoded from the message, to determine which of two signatures is later.
    position: (LevelRound, Kind),
    record: SignatureRecord,
}

impl History {
    pub(super) fn load(data_dir: &DataDir) -> Self {
        let mut history = Self::default();
        if let Some(bytes) = data_dir.last_signed() {
            match serde_json::from_slice(&bytes) {
                Ok(saved) => history.merge(saved),
                Err(_) => tracing::warn!(file = layout::LAST_SIGNED, "ignoring a damaged file"),
            }
        }
        history
    }

    fn merge(&mut self, other: SigningHistory) {
        // All members count the same minutes, so take the highest count rather than the sum.
        for (node, minutes) in other.probed_minutes {
            let known = self.probed_minutes.entry(node).or_default();
            *known = minutes.max(*known);
        }
        for record in other.signed {
            self.insert(record);
        }
    }

    /// Keeps a signature if it is the latest for its key and chain. Returns whether it is the first
    /// of its [era](SignatureRecord::era).
    fn insert(&mut self, record: SignatureRecord) -> bool {
        // Blocks and generic operations aren't announced, and yield `None` here.
        let Some(message) = record.last.message() else {
            return false;
        };
        let key_and_chain = (record.last.key, message.chain());
        let position = (message.level_round(), message.kind());

        let previous = self.signatures.get(&key_and_chain);
        if previous.is_some_and(|previous| previous.position >= position) {
            return false;
        }

        let starts_era = previous.is_none_or(|previous| previous.record.era != record.era);
        self.signatures
            .insert(key_and_chain, LatestSignature { position, record });
        starts_era
    }

    fn note_returned(&mut self, last: &LastSigned) {
        let decoded = SignableMessage::decode(last.key.curve(), last.bytes.clone());
        if let Ok(SignableMessage::Consensus(message)) = decoded {
            self.returned
                .insert((last.key, message.chain(), message.kind()), last.clone());
        }
    }

    pub(super) fn attach_signatures(&self, claims: &mut [Claim]) {
        for claim in claims {
            claim.last_signed = claim
                .chain
                .and_then(|chain| self.signatures.get(&(claim.key, chain)))
                .map(|latest| latest.record.last.clone());
        }
    }

    /// Starts counting minutes for a retired node, unless they are already being counted.
    pub(super) fn track_retired(&mut self, node: &Member) {
        self.probed_minutes.entry(node.clone()).or_default();
    }

    pub(super) fn should_probe(&self, node: &Member) -> bool {
        self.probed_minutes
            .get(node)
            .is_none_or(|minutes| *minutes < PROBE_MINUTES)
    }

    /// Expired entries stay in the map, or `track_retired` would start their 30 days again.
    fn count_minute(&mut self) {
        for minutes in self.probed_minutes.values_mut() {
            *minutes = minutes.saturating_add(1).min(PROBE_MINUTES);
        }
    }

    fn snapshot(&self) -> SigningHistory {
        SigningHistory {
            signed: self
                .signatures
                .values()
                .map(|latest| latest.record.clone())
                .collect(),
            probed_minutes: self.probed_minutes.clone().into_iter().collect(),
        }
    }
}

/// Saves changes to the history once a minute. Runs until it is aborted.
pub(in crate::cluster) async fn save_history_periodically(rivals: Arc<Rivals>) {
    let context = &rivals.context;
    let mut saved = rivals.history.lock().snapshot();
    let mut minute_started = Instant::now();
    let mut save_failed = false;

    loop {
        context.ticker.next(context.times.hello_interval).await;
        let minute_has_passed = minute_started.elapsed() >= MINUTE;
        if minute_has_passed {
            minute_started = Instant::now();
            rivals.history.lock().count_minute();
        }

        // The first signature of an era is saved right away, because it is the proof against every
        // disk image from before that era.
        let current = rivals.history.lock().snapshot();
        let is_due = minute_has_passed && (save_failed || current != saved);
        if is_due || eras(&current) != eras(&saved) {
            // `saved` advances even on failure, so that we retry once a minute, not on every tick.
            save_failed = !rivals.save_history();
            saved = current;
        }
    }
}

fn eras(history: &SigningHistory) -> BTreeSet<(PublicKeyHash, u64)> {
    history
        .signed
        .iter()
        .map(|record| (record.last.key, record.era))
        .collect()
}

impl Rivals {
    /// Writes the history to disk, unless it is empty. Logs an error and returns `false` on
    /// failure.
    pub(in crate::cluster) fn save_history(&self) -> bool {
        let snapshot = self.history.lock().snapshot();
        if snapshot == SigningHistory::default() {
            return true;
        }

        let result = run_blocking(|| {
            let json = serde_json::to_vec(&snapshot)?;
            self.context.data_dir.store_last_signed(&json)
        });
        if let Err(error) = &result {
            tracing::warn!(%error, "cannot save the latest signatures to last-signed.json");
        }
        result.is_ok()
    }

    /// Returns the records for the next hello. They include the probed minutes, so that a new
    /// member doesn't restart the 30 days.
    pub(super) fn history_batch(&self) -> SigningHistory {
        // If the records don't fit in one hello, the clock selects a different batch each second.
        let round = usize::try_from((self.context.clock)().as_secs()).unwrap_or_default();
        let history = self.history.lock();
        SigningHistory {
            signed: rotating_batch(history.signatures.values(), round)
                .map(|latest| latest.record.clone())
                .collect(),
            probed_minutes: rotating_batch(history.probed_minutes.iter(), round)
                .map(|(node, minutes)| (node.clone(), *minutes))
                .collect(),
        }
    }

    /// Merges the records from a trusted peer's hello.
    pub(in crate::cluster) fn merge_history(&self, batch: SigningHistory) {
        self.history.lock().merge(batch);
    }
}

impl Cluster {
    /// Records a released signature, so that it can be announced to other clusters.
    pub(crate) fn record_last_signed(&self, last: LastSigned) {
        let rivals = &self.0.rivals;
        // The signature is worth keeping even if its era is unknown.
        let era = self.current_era(&last.key).unwrap_or_default();
        let mut history = rivals.history.lock();
        history.note_returned(&last);
        let starts_era = history.insert(SignatureRecord { last, era });
        if starts_era {
            rivals.urgent_update.notify_one();
        }
    }

    /// Returns the signature of the message with this digest, if this node still remembers it.
    pub(crate) fn remembered_signature(
        &self,
        key: PublicKeyHash,
        chain: ChainId,
        kind: Kind,
        digest: Digest,
    ) -> Option<Signature> {
        let history = self.0.rivals.history.lock();
        let returned = history.returned.get(&(key, chain, kind));
        let shared = history
            .signatures
            .get(&(key, chain))
            .map(|latest| &latest.record.last);

        returned
            .into_iter()
            .chain(shared)
            .find(|last| Digest::of(&last.bytes) == digest)
            .map(|last| last.signature.clone())
    }

    /// Returns a number that increases whenever `key` is changed or a node is added. Neither term
    /// ever decreases, so the sum changes whenever one of them does.
    ///
    /// Removed nodes keep their records in `state.nodes`. Replacing a node therefore starts an era,
    /// although the cluster's size stays the same. A removal alone doesn't, and the next signature
    /// waits for the periodic save.
    fn current_era(&self, key: &PublicKeyHash) -> Option<u64> {
        let state = self.replica()?.state();
        let nodes_ever_added = u64::try_from(state.nodes.len()).ok()?;
        state
            .keys
            .get(key)?
            .generation
            .checked_add(nodes_ever_added)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retired_node_is_probed_for_30_days() {
        let mut history = History::default();
        let node = Member::default();
        history.track_retired(&node);

        let mut minutes = 0;
        while history.should_probe(&node) && minutes < 100_000 {
            history.count_minute();
            // The probing loop repeats this call, which must not restart the count.
            history.track_retired(&node);
            minutes += 1;
        }
        assert_eq!(minutes, 43_200);

        let moved = Member {
            address: "10.0.0.2:7101".parse().unwrap(),
            ..node
        };
        history.track_retired(&moved);
        assert!(history.should_probe(&moved));
    }
}

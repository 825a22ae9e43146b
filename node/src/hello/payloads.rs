//! The payloads that the leadership policy, the shared records and the detection of competing
//! clusters send in hellos.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rules::NodeId;
use rules::change::StopRecords;
use rules::member::{Fingerprint, Member};
use rules::state::EnrolledKey;
use serde::{Deserialize, Serialize};
use status::OtherSignerProof;
use tezos::PublicKeyHash;

use super::announcement::{Announcement, LastSigned};

/// A node's measurements of its own disk, keystore and network links.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Latency {
    /// The duration of the last fsync, or the age of the oldest unfinished write if that is longer.
    pub(crate) disk: Duration,
    /// The duration of the last signature in an HSM or a device, if there was one.
    pub(crate) keystore: Option<Duration>,
    /// The median round-trip time to each peer.
    pub(crate) rtts: BTreeMap<NodeId, Duration>,
}

/// A batch of a node's records, and the state of its search for other signers.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct RecordsReport {
    pub(crate) records: SharedRecords,
    /// Why the chain monitor is currently unable to detect another signer.
    #[serde(rename = "blind")]
    pub(crate) unmonitored_reason: Option<String>,
}

/// The records that the nodes share outside the log, or a batch of them.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct SharedRecords {
    /// Evidence that another signer is using the key.
    #[serde(rename = "findings")]
    pub(crate) proofs: BTreeMap<PublicKeyHash, OtherSignerProof>,
    /// Why each key was disabled.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) stops: StopRecords,
    /// The nodes that have shut down because the cluster's history contradicts their own.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) contradicting_nodes: BTreeSet<NodeId>,
    #[serde(rename = "readiness", skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) assignments: BTreeMap<PublicKeyHash, KeyAssignment>,
}

/// Whose key this is, and whether that baker can use it. The newer of two is the greater.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct KeyAssignment {
    pub(crate) version: u64,
    /// The baker host's last report.
    ///
    /// **Invariant:** reports are unauthenticated, so only the status reads this.
    pub(crate) is_ready: bool,
    /// The baker for which a command enrolled the key, if that baker had no other key here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) baker: Option<PublicKeyHash>,
}

impl KeyAssignment {
    /// Keeps the newer record. One that has never heard of the key's baker doesn't erase it.
    pub(crate) fn merge(&mut self, other: Self) {
        let (older, newer) = (other.min(*self), other.max(*self));
        *self = Self {
            baker: newer.baker.or(older.baker),
            ..newer
        };
    }
}

impl SharedRecords {
    /// Returns the proof of another signer that the operator has yet to resolve, by enabling the
    /// stopped key or by disabling it again.
    pub(crate) fn other_signer_proof(
        &self,
        hash: PublicKeyHash,
        key: &EnrolledKey,
    ) -> Option<&OtherSignerProof> {
        let proof = self.proofs.get(&hash)?;
        // The record can be a moment behind the key.
        let mut record = self.stops.get(&hash)?.clone();
        record.note_if_enabled(key);
        record.has_alarm().then_some(proof)
    }
}

/// A cluster announcement whose signatures have been verified.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct VerifiedAnnouncement {
    pub(crate) sender: Fingerprint,
    pub(crate) content: Announcement,
}

/// The contents of `last-signed.json`. Each hello carries a batch of its records.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct SigningHistory {
    pub(crate) signed: Vec<SignatureRecord>,
    /// How many minutes of uptime have been spent probing each removed, fenced or forgotten node,
    /// in case it comes back.
    #[serde(rename = "called_minutes")]
    pub(crate) probed_minutes: Vec<(Member, u32)>,
}

/// The last signature of a key on one chain.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct SignatureRecord {
    pub(crate) last: LastSigned,
    /// Increases when the key changes or a node is added, but not when one is removed. The first
    /// signature after an increase must not be lost, because it proves that every earlier disk is
    /// outdated.
    pub(crate) era: u64,
}

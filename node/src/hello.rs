//! The extensions of a peer status message (`Hello`): their tags, payloads and encodings.
//!
//! The fields of `Hello` are fixed, so everything newer travels in `Hello::raw_extensions`, where a
//! node ignores the tags that it doesn't know. To add an extension, give it a `Tag` and a field in
//! `Extensions`, handle it in `encode` and `decode`, and add its bytes to the golden test.
//!
//! **Invariant:** a released tag keeps its number and encoding. JSON payloads can gain optional
//! fields, but binary payloads can't change at all.

pub mod announcement;
pub(crate) mod baseline;
mod delta;
mod payloads;
pub(crate) mod tallies;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use raft_store::codec;
use raft_store::hello::{Boot, Hello};
use rules::NodeId;
use rules::health::ChainAccess;
use status::NodeDiagnostics;
use tezos::PublicKeyHash;
use tezos::sanitize::single_line;

pub(crate) use self::payloads::{
    KeyAssignment, Latency, RecordsReport, SharedRecords, SignatureRecord, SigningHistory,
    VerifiedAnnouncement,
};
use self::tallies::Tallies;
use crate::input::parse_untrusted_json;
use crate::keys::device::FailedAttempt;
use crate::keys::share::HeldSharesByKey;

/// The maximum number of per-key records of one type in a hello.
const BATCH_SIZE: usize = 32;

/// Identifies an extension on the wire.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[repr(u8)]
pub(crate) enum Tag {
    /// The node's diagnostics.
    Note = 0,
    Records = 1,
    TrustedBoots = 2,
    Shares = 3,
    Padding = 4,
    Stuck = 5,
    Announcements = 6,
    SigningHistory = 7,
    DeviceKeys = 8,
    VotesOnly = 9,
    Latency = 10,
    TrialKeys = 11,
    DeterministicKeys = 12,
    // Tags 13 to 15 are retired.
    ChainAccess = 16,
    Tallies = 17,
}

impl From<Tag> for u8 {
    #[expect(clippy::as_conversions, reason = "the enum is repr(u8)")]
    fn from(tag: Tag) -> Self {
        tag as Self
    }
}

/// The decoded extensions of one hello. A missing one has its default value.
#[derive(Clone, Debug, Default)]
pub(crate) struct Extensions {
    /// Diagnostics that only the sender knows.
    pub(crate) diagnostics: Option<NodeDiagnostics>,
    /// A batch of the records that the nodes share outside the log.
    pub(crate) records: Option<RecordsReport>,
    /// The boot (run of the process) that the sender trusts for each node.
    pub(crate) trusted_boots: BTreeMap<NodeId, Boot>,
    /// The sender's shares of threshold keys.
    pub(crate) shares: HeldSharesByKey,
    /// Whether the sender's disk or audit file hangs.
    pub(crate) stuck: bool,
    /// Announcements of competing clusters, relayed so that the leader sees them.
    pub(crate) announcements: Vec<Arc<VerifiedAnnouncement>>,
    /// A batch of the keys' latest signatures, which serve as proof against a competing cluster.
    pub(crate) signing_history: Option<SigningHistory>,
    /// The keys in the sender's devices, each with the consensus message that it failed to sign, if
    /// any.
    pub(crate) device_keys: BTreeMap<PublicKeyHash, Option<FailedAttempt>>,
    /// Whether the sender has no keystore.
    pub(crate) is_voting_only: bool,
    /// How fast the sender's disk, keystore and links are.
    pub(crate) latency: Option<Latency>,
    /// The failed device keys that the sender would try again as the leader.
    pub(crate) trial_keys: BTreeSet<PublicKeyHash>,
    /// The keys in `auto` signature mode that the sender holds in a deterministic keystore.
    pub(crate) deterministic_keys: BTreeSet<PublicKeyHash>,
    /// Whether the sender could do the look-back as the leader.
    pub(crate) chain_access: ChainAccess,
    /// A batch of the chain monitor's tallies. Only version 0.13.0 sends none.
    pub(crate) tallies: Option<Tallies>,
}

/// The reason why each malformed extension couldn't be decoded.
pub(crate) type DecodeErrors = BTreeMap<Tag, String>;

impl Extensions {
    /// Returns the value for `Hello::raw_extensions`. An extension that can't be encoded is left
    /// out, so the hello is still sent.
    pub(crate) fn encode(&self) -> BTreeMap<u8, Vec<u8>> {
        let mut encoded = BTreeMap::new();
        let mut put = |tag: Tag, bytes: Option<Vec<u8>>| {
            if let Some(bytes) = bytes {
                encoded.insert(tag.into(), bytes);
            }
        };

        if let Some(diagnostics) = &self.diagnostics {
            put(Tag::Note, serde_json::to_vec(diagnostics).ok());
        }
        if let Some(report) = &self.records {
            put(Tag::Records, serde_json::to_vec(report).ok());
        }
        put(Tag::TrustedBoots, codec::encode(&self.trusted_boots).ok());
        if !self.shares.is_empty() {
            put(Tag::Shares, codec::encode(&self.shares).ok());
        }
        if self.stuck {
            put(Tag::Stuck, Some(Vec::new()));
        }
        if !self.announcements.is_empty() {
            let announcements: Vec<&VerifiedAnnouncement> =
                self.announcements.iter().map(Arc::as_ref).collect();
            put(Tag::Announcements, codec::encode(&announcements).ok());
        }
        if let Some(history) = &self.signing_history {
            put(Tag::SigningHistory, codec::encode(history).ok());
        }
        if !self.device_keys.is_empty() {
            put(Tag::DeviceKeys, codec::encode(&self.device_keys).ok());
        }
        if self.is_voting_only {
            put(Tag::VotesOnly, Some(Vec::new()));
        }
        if let Some(latency) = &self.latency {
            put(Tag::Latency, codec::encode(latency).ok());
        }
        if !self.trial_keys.is_empty() {
            put(Tag::TrialKeys, codec::encode(&self.trial_keys).ok());
        }
        if !self.deterministic_keys.is_empty() {
            put(
                Tag::DeterministicKeys,
                codec::encode(&self.deterministic_keys).ok(),
            );
        }
        if self.chain_access != ChainAccess::default() {
            put(Tag::ChainAccess, codec::encode(&self.chain_access).ok());
        }
        // This is sent even before there are any, because its absence makes followers drop theirs.
        let tallies = self.tallies.clone().unwrap_or_default();
        put(Tag::Tallies, serde_json::to_vec(&tallies).ok());

        encoded
    }

    /// Decodes `Hello::raw_extensions`. A malformed extension counts as absent and doesn't affect
    /// the others.
    pub(crate) fn decode(encoded: &BTreeMap<u8, Vec<u8>>) -> (Self, DecodeErrors) {
        let mut reader = Reader {
            encoded,
            errors: DecodeErrors::new(),
        };
        let extensions = Self {
            diagnostics: reader.read(Tag::Note, parse_untrusted_json),
            records: reader.read(Tag::Records, parse_untrusted_json),
            trusted_boots: reader
                .read(Tag::TrustedBoots, codec::decode)
                .unwrap_or_default(),
            shares: reader.read(Tag::Shares, codec::decode).unwrap_or_default(),
            stuck: reader.contains(Tag::Stuck),
            announcements: reader
                .read(Tag::Announcements, decode_announcements)
                .unwrap_or_default(),
            signing_history: reader.read(Tag::SigningHistory, codec::decode),
            device_keys: reader
                .read(Tag::DeviceKeys, codec::decode)
                .unwrap_or_default(),
            is_voting_only: reader.contains(Tag::VotesOnly),
            latency: reader.read(Tag::Latency, codec::decode),
            trial_keys: reader
                .read(Tag::TrialKeys, codec::decode)
                .unwrap_or_default(),
            deterministic_keys: reader
                .read(Tag::DeterministicKeys, codec::decode)
                .unwrap_or_default(),
            chain_access: reader
                .read(Tag::ChainAccess, codec::decode)
                .unwrap_or_default(),
            tallies: reader.read(Tag::Tallies, parse_untrusted_json),
        };
        (extensions, reader.errors)
    }
}

/// Returns the batch of records to send in the given round.
///
/// Batches rotate, so that hellos stay small and peers eventually receive every record. Records
/// that fit in one batch keep their place, so a compressed hello carries only those that have
/// changed.
pub(crate) fn rotating_batch<I: ExactSizeIterator + Clone>(
    records: I,
    round: usize,
) -> impl Iterator<Item = I::Item> {
    let count = records.len().min(BATCH_SIZE);
    let first = round.wrapping_mul(count).checked_rem(records.len());
    records.cycle().skip(first.unwrap_or(0)).take(count)
}

/// Returns the [batch](rotating_batch) of a map's entries for the given round.
pub(crate) fn batch_of<T: Clone>(
    records: &BTreeMap<PublicKeyHash, T>,
    round: usize,
) -> BTreeMap<PublicKeyHash, T> {
    rotating_batch(records.iter(), round)
        .map(|(key, record)| (*key, record.clone()))
        .collect()
}

/// Adds `length` bytes that the receiver ignores.
pub(crate) fn pad(hello: &mut Hello, length: usize) {
    hello
        .raw_extensions
        .insert(Tag::Padding.into(), vec![0; length]);
}

/// Decodes relayed announcements, dropping any that are oversized or have unusable addresses. Their
/// signatures aren't verified again, because the relaying node has done that, and `Rivals` uses
/// only the announcements from trusted peers.
fn decode_announcements(bytes: &[u8]) -> Result<Vec<Arc<VerifiedAnnouncement>>, codec::CodecError> {
    let announcements: Vec<VerifiedAnnouncement> = codec::decode(bytes)?;
    Ok(announcements
        .into_iter()
        .filter(|announcement| announcement.content.is_valid())
        .map(Arc::new)
        .collect())
}

/// Decodes extensions one at a time, collecting errors instead of stopping at the first.
struct Reader<'a> {
    encoded: &'a BTreeMap<u8, Vec<u8>>,
    errors: DecodeErrors,
}

impl Reader<'_> {
    fn contains(&self, tag: Tag) -> bool {
        self.encoded.contains_key(&tag.into())
    }

    fn read<T, E: Display>(&mut self, tag: Tag, decode: fn(&[u8]) -> Result<T, E>) -> Option<T> {
        match decode(self.encoded.get(&tag.into())?) {
            Ok(value) => Some(value),
            Err(error) => {
                // The error can quote the peer's text.
                self.errors.insert(tag, single_line(&error.to_string()));
                None
            }
        }
    }
}

//! The requests and responses of the admin socket, in JSON. `--json` prints some of them, so fields are
//! only added.

use std::collections::BTreeSet;

use rules::names::Address;
use rules::state::{EnrolledKey, HighWatermark, Policy, SignatureMode, WatermarkState};
use serde::{Deserialize, Serialize};
use tezos::{ChainId, Digest, Kind, Level, LevelRound, PublicKey, PublicKeyHash, Round, Signature};

use crate::keys::share::Holding;

/// `POST /cluster/address`: use this address of a node until the node reports another one.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct AddressRequest {
    /// The node.
    pub node: u64,
    /// `host:port` of its peer port.
    pub address: Address,
}

/// The cluster that this node belongs to now.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct BootstrapResponse {
    /// The id of the cluster, in hexadecimal.
    pub cluster_id: String,
    /// The id of this node.
    pub me: u64,
    /// The leader, if there is one yet.
    pub leader: Option<u64>,
}

/// `GET /keys`: every key that is enrolled or loaded.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct KeyReports {
    /// Whether every node is known to support the `auto` signature mode.
    #[serde(default)]
    pub auto_signatures_available: bool,
    /// The index of the last entry that this node has applied.
    pub applied: u64,
    /// The keys, by hash.
    pub keys: Vec<KeyReport>,
    /// The setting `bakers`.
    #[serde(default)]
    pub bakers: Vec<PublicKey>,
    /// The other signers that this node asks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signers: Vec<crate::config::SignerAddress>,
}

/// One key.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct KeyReport {
    /// The hash of the public key.
    pub public_key_hash: PublicKeyHash,
    /// The public key.
    pub public_key: PublicKey,
    /// Whether this node has the secret key, or a share of it.
    pub loaded: bool,
    /// What this node has of the key, if that includes a share.
    #[serde(default)]
    pub shared: Option<Holding>,
    /// The keys whose requests this node signs with its share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bakers: Option<Vec<PublicKey>>,
    /// The chains on which it has signed in the last hour.
    #[serde(default)]
    pub active_chains: BTreeSet<ChainId>,
    /// The policy; `None` if the key is not enrolled.
    pub enrolled: Option<KeyPolicyReport>,
}

/// The policy and the high watermarks of an enrolled key.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(from = "KeyPolicyJson", into = "KeyPolicyJson")]
pub struct KeyPolicyReport {
    /// Rises by one with every command about this key.
    pub generation: u64,
    /// Whether the key may sign.
    pub enabled: bool,
    /// What the key may sign.
    pub policy: Policy,
    /// The high watermarks, by chain and kind.
    pub watermarks: Vec<WatermarkReport>,
}

/// The released field `signatures` has only two values, so an automatic key appears as `recorded`,
/// which is safe for any keystore, with an additional flag.
#[derive(Deserialize, Serialize)]
struct KeyPolicyJson {
    generation: u64,
    enabled: bool,
    #[serde(flatten)]
    policy: Policy,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    auto_signatures: bool,
    watermarks: Vec<WatermarkReport>,
}

impl From<KeyPolicyReport> for KeyPolicyJson {
    fn from(report: KeyPolicyReport) -> Self {
        let KeyPolicyReport {
            generation,
            enabled,
            mut policy,
            watermarks,
        } = report;
        let auto_signatures = policy.signatures == SignatureMode::Auto;
        if auto_signatures {
            policy.signatures = SignatureMode::Recorded;
        }
        Self {
            generation,
            enabled,
            policy,
            auto_signatures,
            watermarks,
        }
    }
}

impl From<KeyPolicyJson> for KeyPolicyReport {
    fn from(json: KeyPolicyJson) -> Self {
        let KeyPolicyJson {
            generation,
            enabled,
            mut policy,
            auto_signatures,
            watermarks,
        } = json;
        if auto_signatures {
            policy.signatures = SignatureMode::Auto;
        }
        Self {
            generation,
            enabled,
            policy,
            watermarks,
        }
    }
}

/// The high watermark of a key, chain and kind.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct WatermarkReport {
    /// The chain.
    pub chain: ChainId,
    /// The kind.
    pub kind: Kind,
    /// The level.
    pub level: Level,
    /// The round.
    pub round: Round,
    /// Whether nothing may be signed at this level and round.
    pub closed: bool,
    /// The BLAKE2b-256 digest of the one message that was granted; `None` if closed.
    pub digest: Option<Digest>,
    /// The signature of that message, if it is recorded.
    pub signature: Option<Signature>,
}

/// The keys that this node has after a reload.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ReloadResponse {
    /// Their public keys.
    pub keys: Vec<PublicKey>,
    /// Why configured keystores or keys cannot be used.
    #[serde(default)]
    pub errors: Vec<String>,
    /// Why other keys in an HSM cannot be used.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The body of every response that is not a success.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ErrorBody {
    /// What is wrong, and what to do.
    pub error: String,
}

impl KeyReports {
    /// Returns the mode for a key whose operator names none. An enrolled key never enters or leaves
    /// the automatic mode by default.
    pub fn default_signature_mode(&self, key: PublicKeyHash) -> SignatureMode {
        let is_automatic = match self.enrolled(key) {
            Some(enrolled) => enrolled.policy.signatures == SignatureMode::Auto,
            None => self.auto_signatures_available,
        };
        if is_automatic {
            SignatureMode::Auto
        } else {
            SignatureMode::Recorded
        }
    }

    /// Returns the keys that the cluster may sign with.
    #[must_use]
    pub fn enabled(&self) -> Vec<PublicKeyHash> {
        let enabled = self.keys.iter().filter(|key| {
            key.enrolled
                .as_ref()
                .is_some_and(|enrolled| enrolled.enabled)
        });
        enabled.map(|key| key.public_key_hash).collect()
    }

    /// Returns the policy of a key, if it is enrolled.
    pub fn enrolled(&self, key: PublicKeyHash) -> Option<&KeyPolicyReport> {
        let mut reports = self.keys.iter();
        let report = reports.find(|report| report.public_key_hash == key)?;
        report.enrolled.as_ref()
    }

    /// Returns the keys whose requests this node signs with its share of a key.
    pub fn bakers_of(&self, key: PublicKeyHash) -> &[PublicKey] {
        let report = self
            .keys
            .iter()
            .find(|report| report.public_key_hash == key);
        report
            .and_then(|report| report.bakers.as_ref())
            .unwrap_or(&self.bakers)
    }

    /// Returns whether this node has a share of a key.
    #[must_use]
    pub fn is_shared(&self, key: PublicKeyHash) -> bool {
        let mut reports = self.keys.iter();
        reports.any(|report| report.public_key_hash == key && report.shared.is_some())
    }
}

impl KeyPolicyReport {
    /// Reports an enrolled key.
    pub fn of(key: &EnrolledKey) -> Self {
        let watermarks = key.watermarks.iter().map(|((chain, kind), watermark)| {
            let (digest, signature) = watermark.granted();
            WatermarkReport {
                chain: *chain,
                kind: *kind,
                level: watermark.level_round.level,
                round: watermark.level_round.round,
                closed: digest.is_none(),
                digest,
                signature: signature.cloned(),
            }
        });
        Self {
            generation: key.generation,
            enabled: key.enabled,
            policy: key.policy.clone(),
            watermarks: watermarks.collect(),
        }
    }

    /// Returns the key that this report is about, to try commands on. The times are missing, so
    /// it must never decide about a signature.
    pub fn to_key(&self, public_key: PublicKey) -> EnrolledKey {
        let watermarks = self.watermarks.iter().map(|report| {
            let signature = report.signature.clone();
            let state = match report.digest {
                None => WatermarkState::Closed,
                Some(digest) => WatermarkState::Granted { digest, signature },
            };
            let watermark = HighWatermark {
                level_round: LevelRound::new(report.level, report.round),
                state,
                raised_at_s: 0,
            };
            ((report.chain, report.kind), watermark)
        });
        EnrolledKey {
            enabled: self.enabled,
            generation: self.generation,
            watermarks: watermarks.collect(),
            ..EnrolledKey::new(public_key, self.policy.clone(), 0)
        }
    }
}

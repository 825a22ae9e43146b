//! The JSON requests and responses of the admin socket.
//!
//! The CLI prints some of them with `--json`, so fields can be added but never changed or removed.

use std::collections::BTreeSet;

use rules::NodeId;
use rules::change::{ChainViews, Intent};
use rules::names::Address;
use rules::state::{Chains, EnrolledKey, HighWatermark, Policy, SignatureMode, WatermarkState};
use serde::{Deserialize, Serialize};
use status::{DelegateKey, KeyHistory, OwnKey, Phase};
use tezos::{ChainId, Digest, Kind, Level, LevelRound, PublicKey, PublicKeyHash, Round, Signature};

use crate::cluster::Cluster;
use crate::keys::share::HeldShares;

/// `POST /cluster/address`: overrides a peer's address until that peer reports a new one.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct AddressRequest {
    pub node: NodeId,
    /// The `host:port` on which the node accepts peer connections.
    pub address: Address,
}

/// `POST /cluster/bootstrap`: the cluster that this node now belongs to.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct BootstrapResponse {
    /// The id of the cluster, in hexadecimal.
    pub cluster_id: String,
    /// The id of this node.
    pub me: NodeId,
    /// The leader, if there is one yet.
    pub leader: Option<NodeId>,
}

/// `POST /commands`: what the CLI knows about a command, which the node needs to review it.
///
/// This travels in a header, and the body is the command itself.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct CommandContext {
    pub intent: Intent,
    /// What the preflight check has seen of the chains.
    pub chains: ChainViews,
}

impl CommandContext {
    pub const HEADER: &str = "quorate-context";
}

/// `GET /keys`: every key that is enrolled or loaded.
///
/// Versions before 0.13.0 omit some fields, here and in each key. Their defaults claim nothing, and let a
/// command disable a key while the local node still runs such a version.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct KeyReports {
    /// Always true, and only here for scripts that read it.
    #[serde(default)]
    pub auto_signatures_available: bool,
    /// The index of the last entry that this node has applied.
    pub applied: u64,
    /// Sorted by public key hash.
    pub keys: Vec<KeyReport>,
    /// The value of `signer.bakers`.
    #[serde(default)]
    pub bakers: Vec<PublicKey>,
    /// The upstream signers that this node uses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signers: Vec<crate::config::SignerAddress>,
}

impl KeyReports {
    /// Returns the phase of a delegate's migration to the enabled keys.
    pub fn phase(&self, manager: PublicKeyHash, registered: &[DelegateKey]) -> Phase {
        let ours: Vec<_> = self
            .enabled()
            .into_iter()
            .filter_map(|hash| self.enrolled(hash)?.to_own_key(hash))
            .collect();
        Phase::of(&ours, manager, registered)
    }

    /// Returns the mode for a key whose operator names none. An enrolled key never enters or leaves
    /// the automatic mode by default.
    pub fn default_signature_mode(&self, key: PublicKeyHash) -> SignatureMode {
        let is_automatic = self
            .enrolled(key)
            .is_none_or(|enrolled| enrolled.policy.signatures == SignatureMode::Auto);
        if is_automatic {
            SignatureMode::Auto
        } else {
            SignatureMode::Recorded
        }
    }

    /// Returns the keys that the cluster may sign with.
    #[must_use]
    pub fn enabled(&self) -> Vec<PublicKeyHash> {
        self.keys
            .iter()
            .filter(|key| key.enrolled.as_ref().is_some_and(|policy| policy.enabled))
            .map(|key| key.public_key_hash)
            .collect()
    }

    /// Returns the policy of a key, if it is enrolled.
    pub fn enrolled(&self, key: PublicKeyHash) -> Option<&KeyPolicyReport> {
        self.find(key)?.enrolled.as_ref()
    }

    /// Returns the address of a key's baker, if it is known.
    pub fn delegate(&self, key: PublicKeyHash) -> Option<PublicKeyHash> {
        self.find(key)?.delegate
    }

    /// Reconstructs an enrolled key for planning a change.
    pub fn enrolled_key(&self, key: PublicKeyHash) -> Option<EnrolledKey> {
        let report = self.find(key)?;
        Some(report.enrolled.as_ref()?.to_key(report.public_key.clone()))
    }

    /// Returns the policy of an enrolled key, unless it is only the placeholder of a recovery.
    pub fn chosen_policy(&self, key: PublicKeyHash) -> Option<&Policy> {
        let is_placeholder = self.enrolled_key(key)?.is_placeholder();
        let enrolled = self.enrolled(key).filter(|_| !is_placeholder)?;
        Some(&enrolled.policy)
    }

    /// Returns the authorized keys that can request partial signatures for `key` from this node.
    pub fn share_authorized_keys(&self, key: PublicKeyHash) -> &[PublicKey] {
        self.find(key)
            .and_then(|report| report.bakers.as_ref())
            .unwrap_or(&self.bakers)
    }

    /// Returns whether this node has a key, or a share of it.
    pub fn is_loaded(&self, key: PublicKeyHash) -> bool {
        self.find(key).is_some_and(|report| report.loaded)
    }

    /// Returns whether this node has a share of a key.
    #[must_use]
    pub fn has_share(&self, key: PublicKeyHash) -> bool {
        self.find(key).is_some_and(|report| report.shared.is_some())
    }

    fn find(&self, key: PublicKeyHash) -> Option<&KeyReport> {
        self.keys
            .iter()
            .find(|report| report.public_key_hash == key)
    }
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct KeyReport {
    pub public_key_hash: PublicKeyHash,
    pub public_key: PublicKey,
    /// Whether this node has the secret key, or a share of it.
    pub loaded: bool,
    /// This node's share, if this is a threshold key.
    pub shared: Option<HeldShares>,
    /// The authorized keys that can request partial signatures from this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bakers: Option<Vec<PublicKey>>,
    /// The chains on which the key has signed in the last hour.
    #[serde(default)]
    pub active_chains: BTreeSet<ChainId>,
    /// The address of the key's baker, if the key is enrolled and that is known.
    pub delegate: Option<PublicKeyHash>,
    /// The policy; `None` if the key is not enrolled.
    pub enrolled: Option<KeyPolicyReport>,
}

/// The policy and the high watermarks of an enrolled key.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(from = "KeyPolicyJson", into = "KeyPolicyJson")]
pub struct KeyPolicyReport {
    /// Incremented by every command that changes the key, so that concurrent edits are detected.
    pub generation: u64,
    pub enabled: bool,
    pub policy: Policy,
    /// The high watermarks, by chain and kind.
    pub watermarks: Vec<WatermarkReport>,
}

impl KeyPolicyReport {
    /// Returns the chains whose head may decide where the key starts. A key for any chain has one first
    /// level for all of them, which must be safe on Mainnet.
    pub fn expected_chains(&self) -> BTreeSet<ChainId> {
        match &self.policy.chains {
            Chains::Listed(first_levels) => first_levels.keys().copied().collect(),
            Chains::Any { .. } => BTreeSet::from([ChainId::MAINNET]),
        }
    }

    pub fn from_key(key: &EnrolledKey) -> Self {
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
                signature_remembered: false,
            }
        });
        Self {
            generation: key.generation,
            enabled: key.enabled,
            policy: key.policy.clone(),
            watermarks: watermarks.collect(),
        }
    }

    /// Describes the key for [`Phase::of`].
    pub fn to_own_key(&self, hash: PublicKeyHash) -> Option<OwnKey> {
        let history = if self.watermarks.is_empty() {
            KeyHistory::Unused
        } else if self.watermarks.iter().all(|watermark| watermark.closed) {
            KeyHistory::Unknown
        } else {
            KeyHistory::Signed
        };
        OwnKey::if_baking(hash, &self.policy, history)
    }

    /// Fills in the signatures that an automatic key hasn't recorded. Its JSON says `recorded`, so
    /// scripts expect them.
    pub(super) fn add_remembered_signatures(&mut self, key: PublicKeyHash, cluster: &Cluster) {
        if self.policy.signatures != SignatureMode::Auto {
            return;
        }

        for watermark in &mut self.watermarks {
            if let Some(digest) = watermark.digest
                && watermark.signature.is_none()
            {
                watermark.signature =
                    cluster.remembered_signature(key, watermark.chain, watermark.kind, digest);
                watermark.signature_remembered = watermark.signature.is_some();
            }
        }
    }

    /// Reconstructs the enrolled key for a dry run of a command. Reports carry no timestamps, so
    /// the result must never be used to authorize a signature.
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
    pub chain: ChainId,
    pub kind: Kind,
    pub level: Level,
    pub round: Round,
    /// Whether nothing may be signed at this level and round.
    pub closed: bool,
    /// The BLAKE2b-256 digest of the one message that was granted; `None` if closed.
    pub digest: Option<Digest>,
    /// The signature of that message, if it is recorded or this node remembers it.
    pub signature: Option<Signature>,
    /// Whether the signature comes from this node's memory instead of the replicated state.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub signature_remembered: bool,
}

impl WatermarkReport {
    pub const fn has_recorded_signature(&self) -> bool {
        self.signature.is_some() && !self.signature_remembered
    }
}

/// `POST /keys/reload`: the keys that are loaded afterward.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ReloadResponse {
    pub keys: Vec<PublicKey>,
    /// Why configured keystores or keys cannot be used.
    pub errors: Vec<String>,
    /// Why keys that were found in an HSM, but aren't listed in the configuration, can't be used.
    pub warnings: Vec<String>,
}

/// The body of every error response.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ErrorBody {
    /// What is wrong, and what to do.
    pub error: String,
}

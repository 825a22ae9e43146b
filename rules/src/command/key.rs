//! The payloads of the commands that enroll a key and edit its policy.

use std::collections::BTreeSet;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tezos::{Ballot, ChainId, Kind, Level, OperationName, PublicKey, Round};

use crate::state::{Chains, KeyRole, Policy, SignatureMode};

/// A key to enroll, with its policy and the watermarks of its previous signer.
///
/// These share one log entry, so that the key can't start signing before its watermarks are in
/// place.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(remote = "Self")]
pub struct Enrollment {
    /// The key's expected [generation](crate::state::EnrolledKey::generation), or 0 for a new key.
    pub generation: u64,
    /// The key to enroll.
    pub public_key: PublicKey,
    /// What the key can sign, and for whom.
    pub policy: Policy,
    /// The watermarks of the previous signer, at most [`IMPORTS_MAX`](super::IMPORTS_MAX).
    pub imports: Vec<ImportedWatermark>,
}

/// The JSON form of an [`Enrollment`], in which the policy's fields are inlined as the admin socket
/// expects. It's a separate definition because bincode doesn't support `flatten`.
#[derive(Deserialize, Serialize)]
#[serde(remote = "Enrollment", deny_unknown_fields)]
struct FlatEnrollment {
    generation: u64,
    public_key: PublicKey,
    #[serde(flatten)]
    policy: Policy,
    imports: Vec<ImportedWatermark>,
}

// `remote = "Self"` derives inherent functions instead of trait impls, so the `Self::` calls below
// aren't recursive.
impl Serialize for Enrollment {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            FlatEnrollment::serialize(self, serializer)
        } else {
            Self::serialize(self, serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Enrollment {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            FlatEnrollment::deserialize(deserializer)
        } else {
            Self::deserialize(deserializer)
        }
    }
}

/// The highest level and round that another signer may have signed.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ImportedWatermark {
    /// The chain that the watermark applies to, which the key's policy must allow.
    pub chain: ChainId,
    /// The message kind, or `None` for all kinds.
    pub kind: Option<Kind>,
    /// The highest level to close.
    pub level: Level,
    /// The highest round to close at that level, or `None` for all rounds.
    pub round: Option<Round>,
}

/// Changes to a key's policy. Fields that are `None` keep their current value.
///
/// A [first level](Chains) can be lowered only if it stays above the key's high watermarks.
/// Changing the signature mode closes everything up to round 0 of the level after each watermark.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields are those of `Policy`")]
pub struct Edit {
    pub role: Option<KeyRole>,
    pub signatures: Option<SignatureMode>,
    pub kinds: Option<BTreeSet<Kind>>,
    pub operations: Option<BTreeSet<OperationName>>,
    pub ballots: Option<BTreeSet<Ballot>>,
    pub chains: Option<Chains>,
    pub authorized_keys: Option<Vec<PublicKey>>,
}

impl Edit {
    /// Returns the edit that turns one policy into another.
    pub fn between(current: &Policy, wanted: &Policy) -> Self {
        fn changed<T: Clone + PartialEq>(current: &T, wanted: &T) -> Option<T> {
            if current == wanted {
                None
            } else {
                Some(wanted.clone())
            }
        }

        Self {
            role: changed(&current.role, &wanted.role),
            signatures: changed(&current.signatures, &wanted.signatures),
            kinds: changed(&current.kinds, &wanted.kinds),
            operations: changed(&current.operations, &wanted.operations),
            ballots: changed(&current.ballots, &wanted.ballots),
            chains: changed(&current.chains, &wanted.chains),
            authorized_keys: changed(&current.authorized_keys, &wanted.authorized_keys),
        }
    }

    /// Returns `policy` with this edit's changes applied.
    pub fn applied_to(self, policy: Policy) -> Policy {
        Policy {
            role: self.role.unwrap_or(policy.role),
            signatures: self.signatures.unwrap_or(policy.signatures),
            kinds: self.kinds.unwrap_or(policy.kinds),
            operations: self.operations.unwrap_or(policy.operations),
            ballots: self.ballots.unwrap_or(policy.ballots),
            chains: self.chains.unwrap_or(policy.chains),
            authorized_keys: self.authorized_keys.unwrap_or(policy.authorized_keys),
        }
    }

    /// Builds the policy for a new key on `chains`, using defaults for the fields that aren't set.
    pub fn into_new_policy(self, chains: Chains) -> Policy {
        let role = self.role.unwrap_or(KeyRole::Baker);
        let kinds = self.kinds.unwrap_or_else(|| match role {
            KeyRole::Companion => BTreeSet::from([Kind::Attestation]),
            KeyRole::Baker | KeyRole::Consensus => Kind::ALL.iter().copied().collect(),
        });

        Policy {
            role,
            // `Recorded` is safe with any keystore. For a new key, the CLI fills in `Auto` beforehand.
            signatures: self.signatures.unwrap_or(SignatureMode::Recorded),
            kinds,
            operations: self.operations.unwrap_or_default(),
            ballots: self.ballots.unwrap_or_default(),
            chains,
            authorized_keys: self.authorized_keys.unwrap_or_default(),
        }
    }
}

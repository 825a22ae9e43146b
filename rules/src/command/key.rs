//! What operators enroll and edit.

use std::collections::BTreeSet;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tezos::{Ballot, ChainId, Kind, Level, OperationName, PublicKey, Round};

use crate::state::{Chains, KeyRole, Policy, SignatureMode};

/// A key to enroll, with its policy and with what another signer may have signed. That is one
/// entry, because two could be committed in the other order.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(remote = "Self")]
pub struct Enrollment {
    /// The generation of the key, 0 for a new one.
    pub generation: u64,
    /// The public key.
    pub public_key: PublicKey,
    /// What it may sign.
    pub policy: Policy,
    /// The watermarks of the previous signer, at most [`IMPORTS_MAX`](super::IMPORTS_MAX).
    pub imports: Vec<ImportedWatermark>,
}

/// An [`Enrollment`] in JSON, as running nodes of earlier versions expect it. bincode cannot flatten, and
/// need not.
#[derive(Deserialize, Serialize)]
#[serde(remote = "Enrollment", deny_unknown_fields)]
struct FlatEnrollment {
    generation: u64,
    public_key: PublicKey,
    #[serde(flatten)]
    policy: Policy,
    imports: Vec<ImportedWatermark>,
}

impl Serialize for Enrollment {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => FlatEnrollment::serialize(self, serializer),
            false => Self::serialize(self, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Enrollment {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match deserializer.is_human_readable() {
            true => FlatEnrollment::deserialize(deserializer),
            false => Self::deserialize(deserializer),
        }
    }
}

/// The highest level and round that another signer may have signed.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ImportedWatermark {
    /// The chain.
    pub chain: ChainId,
    /// One kind, or all if there is none.
    pub kind: Option<Kind>,
    /// The level.
    pub level: Level,
    /// The round, or all rounds of the level if there is none.
    pub round: Option<Round>,
}

/// Changes to the policy of a key. What is `None` stays.
///
/// A first level may go down, but stays above every high watermark. A new signature mode first
/// closes one more level above each watermark.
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
            (current != wanted).then(|| wanted.clone())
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

    /// Returns a policy with the changes of this edit.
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

    /// Returns the policy of a new key on these chains. What this edit leaves out has its default.
    pub fn of_new_key(self, chains: Chains) -> Policy {
        let role = self.role.unwrap_or(KeyRole::Baker);
        let kinds = self.kinds.unwrap_or_else(|| match role {
            KeyRole::Companion => BTreeSet::from([Kind::Attestation]),
            KeyRole::Baker | KeyRole::Consensus => Kind::ALL.iter().copied().collect(),
        });
        Policy {
            role,
            signatures: self.signatures.unwrap_or(SignatureMode::Recorded),
            kinds,
            operations: self.operations.unwrap_or_default(),
            ballots: self.ballots.unwrap_or_default(),
            chains,
            authorized_keys: self.authorized_keys.unwrap_or_default(),
        }
    }
}

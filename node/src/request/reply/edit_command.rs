//! The `quorate key edit` command that would allow a refused request. Its options replace whole lists,
//! so the command repeats what is allowed already.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use rules::state::{Chains, EnrolledKey};
use status::words::authorizing;
use tezos::{Ballot, ChainId, Kind, OperationName, PublicKeyHash};

/// Writes commands for one key.
pub(super) struct EditCommand<'key> {
    pub(super) key: PublicKeyHash,
    /// Its policy, if this node knows the key.
    pub(super) enrolled: Option<&'key EnrolledKey>,
}

impl EditCommand<'_> {
    /// Adds a chain. The operator must fill in its first level.
    pub(super) fn chain(&self, chain: ChainId) -> String {
        let listed = match self.enrolled.map(|enrolled| &enrolled.policy.chains) {
            Some(Chains::Listed(chains)) => chains.clone(),
            Some(Chains::Any { .. }) | None => BTreeMap::new(),
        };
        let others = listed.iter().filter(|(other, _)| **other != chain);
        let others = others.map(|(other, level)| format!("--chain {other}={level} "));
        let others: String = others.collect();
        self.with(&format!("{others}--chain {chain}=LEVEL"))
    }

    pub(super) fn kind(&self, kind: Kind) -> String {
        let allowed = self.enrolled.map(|enrolled| &enrolled.policy.kinds);
        self.with(&option("kind", allowed, [kind]))
    }

    /// Adds an operation. A ballot also needs the votes that are allowed.
    pub(super) fn operation(&self, name: OperationName) -> String {
        let allowed = self.enrolled.map(|enrolled| &enrolled.policy.operations);
        let operations = option("operation", allowed, [name]);
        let has_ballots = self
            .enrolled
            .is_some_and(|enrolled| !enrolled.policy.ballots.is_empty());
        if name != OperationName::Ballot || has_ballots {
            return self.with(&operations);
        }
        let ballots = option("ballot", None, [Ballot::Yay, Ballot::Nay, Ballot::Pass]);
        self.with(&format!("{operations} {ballots}"))
    }

    pub(super) fn ballot(&self, ballot: Ballot) -> String {
        let allowed = self.enrolled.map(|enrolled| &enrolled.policy.ballots);
        self.with(&option("ballot", allowed, [ballot]))
    }

    /// Adds an authorized key, which the operator must fill in.
    pub(super) fn authorized_key(&self) -> String {
        let allowed = self
            .enrolled
            .map(|enrolled| &enrolled.policy.authorized_keys)
            .into_iter()
            .flatten();
        let allowed: String = allowed
            .map(|key| format!("--authorized-key {key} "))
            .collect();
        self.with(&format!("{allowed}--authorized-key PUBLIC_KEY"))
    }

    pub(super) fn without_baker(&self, baker: PublicKeyHash) -> String {
        let allowed = self
            .enrolled
            .into_iter()
            .flat_map(|enrolled| &enrolled.policy.authorized_keys);
        self.with(&authorizing(allowed.filter(|key| key.hash() != baker)))
    }

    pub(super) fn with(&self, options: &str) -> String {
        // Without the policy, a list would lack what is allowed already.
        let options = self.enrolled.map_or("--help", |_| options);
        format!("`quorate key edit {} {options}`", self.key)
    }
}

fn option<T: Clone + Display + Ord, const N: usize>(
    name: &str,
    allowed: Option<&BTreeSet<T>>,
    wanted: [T; N],
) -> String {
    let mut items = allowed.cloned().unwrap_or_default();
    items.extend(wanted);
    let items: Vec<String> = items.iter().map(ToString::to_string).collect();
    format!("--{name} {}", items.join(","))
}

#[cfg(test)]
mod tests {
    use rules::command::Refusal;
    use rules::state::{KeyRole, SignatureMode};
    use tezos::{Curve, Level, PublicKey, SecretKey};

    use rules::state::Policy;

    use super::*;
    use crate::request::reply::{Known, Refused};

    /// Returns a key that may sign a little on one chain.
    fn enrolled_key(client: &PublicKey) -> EnrolledKey {
        EnrolledKey {
            public_key: client.clone(),
            policy: Policy {
                role: KeyRole::Baker,
                signatures: SignatureMode::Recorded,
                kinds: [Kind::Attestation].into(),
                operations: [OperationName::Transaction].into(),
                ballots: [Ballot::Yay].into(),
                chains: Chains::Listed([(ChainId(*b"test"), Level::new(7).unwrap())].into()),
                authorized_keys: vec![client.clone()],
            },
            chains_at_s: 0,
            enabled: true,
            generation: 1,
            watermarks: BTreeMap::new(),
            bakers: BTreeMap::new(),
        }
    }

    #[test]
    fn the_suggested_command_preserves_existing_permissions() {
        let (chain, other) = (ChainId(*b"main"), ChainId(*b"test"));
        let client = SecretKey::generate(Curve::P256)
            .unwrap()
            .public_key()
            .clone();
        let enrolled = enrolled_key(&client);
        let no_ballots = EnrolledKey {
            policy: Policy {
                ballots: BTreeSet::new(),
                ..enrolled.clone().policy
            },
            ..enrolled.clone()
        };
        let (name, stake) = (OperationName::Ballot, OperationName::Stake);
        for (key, refusal, options) in [
            (
                &enrolled,
                Refusal::OperationNotAllowed { name: stake },
                "--operation transaction,stake".to_owned(),
            ),
            (
                &enrolled,
                Refusal::OperationNotAllowed { name },
                "--operation transaction,ballot".to_owned(),
            ),
            (
                &no_ballots,
                Refusal::OperationNotAllowed { name },
                "--operation transaction,ballot --ballot yay,nay,pass".to_owned(),
            ),
            (
                &enrolled,
                Refusal::BallotNotAllowed {
                    ballot: Ballot::Nay,
                },
                "--ballot yay,nay".to_owned(),
            ),
            (
                &enrolled,
                Refusal::KindNotAllowed { kind: Kind::Block },
                "--kind block,attestation".to_owned(),
            ),
            (
                &enrolled,
                Refusal::ChainNotAllowed { chain },
                format!("--chain {other}=7 --chain {chain}=LEVEL"),
            ),
            (
                &enrolled,
                Refusal::NoFirstLevel { chain: other },
                format!("--chain {other}=LEVEL"),
            ),
            (
                &enrolled,
                Refusal::BadAuthentication,
                format!("--authorized-key {client} --authorized-key PUBLIC_KEY"),
            ),
        ] {
            let refused = Refused {
                refusal,
                key: client.hash(),
                consensus: None,
            };
            let text = refused.text(Known {
                enrolled: Some(key),
                ..Known::default()
            });
            let command = format!("`quorate key edit {} {options}`", client.hash());
            assert!(text.contains(&command), "{command} is not in: {text}");
        }
    }
}

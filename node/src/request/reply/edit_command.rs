//! Suggests the `quorate key edit` command that would allow a refused request.
//!
//! Most options used here replace an entire list, so their commands repeat what is already allowed.
//! Operations are only added, because repeating them would recommend costly permissions too.

use std::collections::BTreeSet;
use std::fmt::Display;

use rules::state::{Chains, Policy};
use status::phrasing::authorized_key_options;
use tezos::{Ballot, ChainId, Kind, OperationName, PublicKey, PublicKeyHash};

/// Formats commands for one key, in backticks, for use in an error message.
pub(super) struct EditCommand<'key> {
    pub(super) key: PublicKeyHash,
    /// The key's current policy, if this node knows it.
    pub(super) policy: Option<&'key Policy>,
}

impl EditCommand<'_> {
    /// Adds a chain, with a placeholder for its first level.
    pub(super) fn allow_chain(&self, chain: ChainId) -> String {
        let mut options = Vec::new();
        if let Some(policy) = self.policy
            && let Chains::Listed(chains) = &policy.chains
        {
            for (listed, first_level) in chains {
                if *listed != chain {
                    options.push(format!("--chain {listed}={first_level}"));
                }
            }
        }

        options.push(format!("--chain {chain}=LEVEL"));
        self.with_options(&options.join(" "))
    }

    pub(super) fn allow_kind(&self, kind: Kind) -> String {
        let allowed = self.policy.map(|policy| &policy.kinds);
        self.with_options(&list_option("kind", allowed, [kind]))
    }

    pub(super) fn allow_operation(&self, name: OperationName) -> String {
        let operations = format!("--add-operation {name}");

        let has_ballots = self.policy.is_some_and(|policy| !policy.ballots.is_empty());
        if name != OperationName::Ballot || has_ballots {
            return self.with_options(&operations);
        }

        // Allowing ballot operations has no effect unless some votes are allowed too.
        let ballots = list_option("ballot", None, [Ballot::Yay, Ballot::Nay, Ballot::Pass]);
        self.with_options(&format!("{operations} {ballots}"))
    }

    pub(super) fn allow_ballot(&self, ballot: Ballot) -> String {
        let allowed = self.policy.map(|policy| &policy.ballots);
        self.with_options(&list_option("ballot", allowed, [ballot]))
    }

    /// Adds a placeholder for another authorized key.
    pub(super) fn add_authorized_key(&self) -> String {
        let existing: String = self
            .authorized_keys()
            .map(|key| format!("--authorized-key {key} "))
            .collect();
        self.with_options(&format!("{existing}--authorized-key PUBLIC_KEY"))
    }

    pub(super) fn remove_authorized_key(&self, removed: PublicKeyHash) -> String {
        let remaining = self.authorized_keys().filter(|key| key.hash() != removed);
        self.with_options(&authorized_key_options(remaining))
    }

    pub(super) fn with_options(&self, options: &str) -> String {
        // Without the policy, a list would be incomplete and would revoke existing permissions.
        let options = if self.policy.is_some() {
            options
        } else {
            "--help"
        };
        format!("`quorate key edit {} {options}`", self.key)
    }

    fn authorized_keys(&self) -> impl Iterator<Item = &PublicKey> {
        self.policy
            .into_iter()
            .flat_map(|policy| &policy.authorized_keys)
    }
}

/// Formats `--name a,b,c` with the union of `allowed` and `added`.
fn list_option<T: Clone + Display + Ord>(
    name: &str,
    allowed: Option<&BTreeSet<T>>,
    added: impl IntoIterator<Item = T>,
) -> String {
    let mut items = allowed.cloned().unwrap_or_default();
    items.extend(added);

    let values: Vec<String> = items.iter().map(ToString::to_string).collect();
    format!("--{name} {}", values.join(","))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rules::command::Refusal;
    use rules::state::{EnrolledKey, KeyRole, SignatureMode};
    use tezos::{Curve, Level, SecretKey};

    use super::*;
    use crate::request::reply::{RefusalContext, Refused};

    /// Returns a key whose policy has exactly one item in each list.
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
        let chain = ChainId(*b"main");
        let other = ChainId(*b"test");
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

        for (key, refusal, options) in [
            (
                &enrolled,
                Refusal::OperationNotAllowed {
                    name: OperationName::Stake,
                },
                "--add-operation stake".to_owned(),
            ),
            (
                &enrolled,
                Refusal::OperationNotAllowed {
                    name: OperationName::Ballot,
                },
                "--add-operation ballot".to_owned(),
            ),
            (
                &no_ballots,
                Refusal::OperationNotAllowed {
                    name: OperationName::Ballot,
                },
                "--add-operation ballot --ballot yay,nay,pass".to_owned(),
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
            let text = refused.text(RefusalContext {
                enrolled: Some(key),
                ..RefusalContext::default()
            });
            let command = format!("`quorate key edit {} {options}`", client.hash());
            assert!(text.contains(&command), "{command} is not in: {text}");
        }
    }
}

//! Keeps a new tz3 key from [baking blocks](can_bake_safely), unless the operator names that kind.

use node::exit::{Exit, ExitError};
use rules::policy::can_bake_safely;
use rules::state::KeyRole;
use status::phrasing::{explain_tz3_risk, rotation_command};
use status::{DelegateKey, manual};
use tezos::{Kind, PublicKeyHash};

pub(crate) const VOTES: [Kind; 2] = [Kind::Preattestation, Kind::Attestation];

/// The option with which an operator accepts the risk.
pub(crate) const EVERY_KIND: &str = "--kind block,preattestation,attestation";

/// What a new key can sign if its command names no kinds.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum DefaultKinds {
    OfRole,
    /// Only [`VOTES`], because another key bakes the blocks.
    WithoutBlocks,
    /// Leaving blocks out would cost rewards, and allowing them could cost stake.
    MustBeNamed,
}

/// `registered` has the active and pending keys of the baker that `key` belongs to, if it is known.
pub(crate) fn default_kinds(
    key: PublicKeyHash,
    role: KeyRole,
    registered: &[DelegateKey],
) -> DefaultKinds {
    if can_bake_safely(key) || role == KeyRole::Companion {
        return DefaultKinds::OfRole;
    }

    let latest_consensus_key = registered
        .iter()
        .filter(|other| other.role != KeyRole::Companion)
        .max_by_key(|other| other.pending);
    if role == KeyRole::Baker && latest_consensus_key.is_some_and(|other| other.hash != key) {
        return DefaultKinds::WithoutBlocks;
    }
    DefaultKinds::MustBeNamed
}

pub(crate) fn explain_missing_blocks(key: PublicKeyHash) -> String {
    format!(
        "{key} is a tz3 key and has a separate consensus key, so it will not sign blocks. If that \
         key is not active yet, your baker misses its blocks until it is."
    )
}

pub(crate) fn advise_rotation(baker: Option<PublicKeyHash>) -> String {
    format!(
        "To create them, with their offline copy in DIR, run `{}`.",
        rotation_command(baker)
    )
}

pub(crate) fn refusal(
    key: PublicKeyHash,
    how_to_get_keys: &str,
    how_to_name_kinds: &str,
) -> ExitError {
    let message = format!(
        "no key was enrolled.\n\
         {} (see {}).\n\
         Bake with new keys instead. {how_to_get_keys}\n\
         To enroll this key anyway, name its kinds. Remove `block` from the following unless you \
         accept the risk:{how_to_name_kinds}",
        explain_tz3_risk(key),
        manual::page("key-storage")
    );
    ExitError::new(Exit::Config, message)
}

#[cfg(test)]
mod tests {
    use tezos::{Curve, SecretKey};

    use super::*;

    #[test]
    fn a_tz3_key_needs_no_named_kinds_only_if_another_key_will_bake() {
        let new_key = |curve| SecretKey::generate(curve).unwrap().public_key().hash();
        let (tz3, tz4) = (new_key(Curve::P256), new_key(Curve::Bls12_381));
        let listed = |hash, role, pending| DelegateKey {
            hash,
            role,
            pending,
        };
        let manager = |pending| listed(tz3, KeyRole::Baker, pending);
        let separate = |pending| listed(tz4, KeyRole::Consensus, pending);

        for (registered, expected) in [
            (vec![], DefaultKinds::MustBeNamed),
            (vec![manager(None)], DefaultKinds::MustBeNamed),
            (
                vec![manager(None), listed(tz4, KeyRole::Companion, Some(9))],
                DefaultKinds::MustBeNamed,
            ),
            (
                vec![separate(None), manager(Some(9))],
                DefaultKinds::MustBeNamed,
            ),
            (vec![separate(None)], DefaultKinds::WithoutBlocks),
            (
                vec![manager(None), separate(Some(9))],
                DefaultKinds::WithoutBlocks,
            ),
        ] {
            assert_eq!(
                default_kinds(tz3, KeyRole::Baker, &registered),
                expected,
                "{registered:?}"
            );
        }

        let as_consensus_key = |key| default_kinds(key, KeyRole::Consensus, &[separate(None)]);
        assert_eq!(as_consensus_key(tz3), DefaultKinds::MustBeNamed);
        assert_eq!(as_consensus_key(tz4), DefaultKinds::OfRole);
    }
}

//! Decides how far a baker has moved to the cluster's keys.
//!
//! **Invariant:** the status, `setup`, `recover` and `check` all ask [`Phase::of`], so they agree
//! on whether the baker's active keys belong in its previous signer.

use rules::state::{KeyRole, Policy};
use tezos::PublicKeyHash;

use crate::DelegateKey;

/// One of the cluster's keys.
#[derive(Clone, Copy, Debug)]
pub struct OwnKey {
    pub hash: PublicKeyHash,
    pub role: KeyRole,
    pub history: KeyHistory,
}

/// What a key's watermarks say about its past.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum KeyHistory {
    Unused,
    /// It has only closed levels, which a recovery gives to used and unused keys alike.
    Unknown,
    Signed,
}

impl OwnKey {
    /// Returns `None` for a key that can't bake, such as a manager key that only votes.
    pub fn if_baking(hash: PublicKeyHash, policy: &Policy, history: KeyHistory) -> Option<Self> {
        (!policy.kinds.is_empty()).then_some(Self {
            hash,
            role: policy.role,
            history,
        })
    }

    /// Returns whether this is a consensus or companion key that isn't known to have signed.
    pub fn may_be_new(&self) -> bool {
        self.role != KeyRole::Baker && self.history != KeyHistory::Signed
    }
}

/// The phase of one delegate's migration.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Phase {
    /// Our keys are new, and the delegate has yet to register them.
    Unregistered,
    /// The delegate has registered some of our keys, but bakes with none of them yet.
    Pending,
    /// No migration is under way, because one of our keys is active or none is waiting to be.
    Active,
    /// The delegate lists none of our keys, which could be either new or retired.
    Unknown,
}

impl Phase {
    /// Compares our keys with those that the delegate with this `manager` key has `registered`.
    pub fn of(ours: &[OwnKey], manager: PublicKeyHash, registered: &[DelegateKey]) -> Self {
        let listed: Vec<_> = registered
            .iter()
            .filter(|key| ours.iter().any(|own| own.hash == key.hash))
            .copied()
            .collect();
        if let Some(phase) = Self::of_listed(&listed) {
            return phase;
        }

        if !ours.iter().any(OwnKey::may_be_new) {
            return Self::Active;
        }

        // A rotation rarely retires keys in favor of the manager key.
        let bakes_with_manager_key = registered
            .iter()
            .any(|key| key.hash == manager && key.pending.is_none());
        let is_probably_new = |key: &OwnKey| match key.history {
            KeyHistory::Unused => true,
            KeyHistory::Unknown => bakes_with_manager_key,
            KeyHistory::Signed => false,
        };
        if ours.iter().all(is_probably_new) {
            Self::Unregistered
        } else {
            Self::Unknown
        }
    }

    /// The first step of [`Self::of`], for a baker host, which knows no watermarks. `listed` are the
    /// registered keys that are ours. Returns `None` if they don't decide the phase.
    pub fn of_listed(listed: &[DelegateKey]) -> Option<Self> {
        // A companion key can't bake without its consensus key.
        if listed
            .iter()
            .any(|key| key.pending.is_none() && key.role != KeyRole::Companion)
        {
            return Some(Self::Active);
        }
        listed
            .iter()
            .any(|key| key.pending.is_some())
            .then_some(Self::Pending)
    }

    /// Returns whether the delegate's active keys are meant to be in its previous signer.
    pub const fn is_waiting(self) -> bool {
        matches!(self, Self::Unregistered | Self::Pending)
    }
}

#[cfg(test)]
mod tests {
    use super::KeyHistory::{Signed, Unknown, Unused};
    use super::*;

    const MANAGER: &str = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";
    const OTHER: &str = "tz1gjaF81ZRRvdzjobyfVNsAeSC6PScjfQwN";
    const OURS: &str = "tz4HVR6aty9KwsQFHh81C1G7gBdhxT8kuytm";

    /// The first of the `registered` keys is active, and the others are pending.
    fn phase(history: KeyHistory, registered: &[&str]) -> Phase {
        let own = OwnKey {
            hash: OURS.parse().unwrap(),
            role: KeyRole::Consensus,
            history,
        };
        let registered = registered.iter().zip(0..).map(|(hash, cycle)| DelegateKey {
            hash: hash.parse().unwrap(),
            role: KeyRole::Consensus,
            pending: (cycle > 0).then_some(cycle),
        });
        Phase::of(
            &[own],
            MANAGER.parse().unwrap(),
            &Vec::from_iter(registered),
        )
    }

    #[test]
    fn a_registration_decides_the_phase_whatever_the_watermarks_say() {
        for history in [Unused, Unknown, Signed] {
            assert_eq!(phase(history, &[MANAGER, OURS]), Phase::Pending);
            assert_eq!(phase(history, &[OURS]), Phase::Active);
            assert_eq!(phase(history, &[OURS, OTHER]), Phase::Active);
        }
    }

    #[test]
    fn an_unlisted_key_counts_as_new_unless_it_may_be_retired() {
        assert_eq!(phase(Unused, &[OTHER]), Phase::Unregistered);
        assert_eq!(phase(Unknown, &[MANAGER]), Phase::Unregistered);
        assert_eq!(phase(Unknown, &[OTHER]), Phase::Unknown);
        assert_eq!(phase(Signed, &[OTHER]), Phase::Active);
    }
}

//! Facts about one baker, from the chain monitor.

use rules::state::KeyRole;
use serde::{Deserialize, Serialize};
use tezos::{Level, PublicKeyHash};

use super::allowance::{Allowances, LowBakingPower};
use super::misses::{MissStreak, RecentMisses};

/// A baker that has keys in this cluster, or is about to.
#[derive(Clone, Debug)]
pub struct BakerFacts {
    pub registration: Delegate,
    /// Why octez-node's list of its keys couldn't be understood.
    pub keys_error: Option<String>,
    /// The number of pending denunciations.
    pub denunciations: u32,
    /// Its active consensus key, if that is enabled here. If not, another signer causes its misses.
    pub signer: Option<PublicKeyHash>,
    pub misses: MissFacts,
    /// Whether octez-node has stopped reporting the count of misses, although it reports its head.
    pub has_lost_miss_count: bool,
    /// Whether it has [stopped attesting DAL slots](crate::DalParticipation).
    pub is_dal_stalled: bool,
    /// How many of this cycle's allowed misses it has used.
    pub allowances: Allowances,
    /// Whether the chain has given it no rights in this cycle.
    pub has_no_rights: bool,
    pub low_baking_power: Option<LowBakingPower>,
    /// The level of a block whose seed nonce is overdue, and the seconds that remain to reveal it.
    pub overdue_nonce: Option<(Level, u64)>,
}

impl BakerFacts {
    pub(crate) const fn address(&self) -> PublicKeyHash {
        self.registration.address
    }
}

/// A baker's missed attestations. The default means that nothing is known.
#[derive(Clone, Debug, Default)]
pub struct MissFacts {
    /// The chain's count for this cycle, if octez-node has reported it recently.
    pub count: Option<u32>,
    /// The time since octez-node reported that count, unless its head has stopped advancing.
    pub check_age_s: Option<u64>,
    pub recent: RecentMisses,
    /// An upper bound on the age of the last miss.
    pub last_age_s: Option<u64>,
    pub streak: MissStreak,
}

/// A delegate, as the chain describes it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Delegate {
    pub address: PublicKeyHash,
    /// The delegate's active and pending keys. Empty if octez-node doesn't report them.
    pub keys: Vec<DelegateKey>,
    pub is_deactivated: bool,
}

impl Delegate {
    /// Returns the cycle in which a key becomes active, if it is pending.
    pub fn activation_cycle(&self, hash: PublicKeyHash) -> Option<u32> {
        self.keys.iter().find(|key| key.hash == hash)?.pending
    }

    /// Returns whether this key is active. If the delegate's keys are unknown, any key might be.
    pub fn signs_with(&self, hash: PublicKeyHash) -> bool {
        DelegateKey::may_be_active(&self.keys, hash)
    }
}

/// A key that a delegate has registered on the chain.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct DelegateKey {
    pub hash: PublicKeyHash,
    pub role: KeyRole,
    /// The cycle in which the key becomes active, or `None` if it already is.
    pub pending: Option<u32>,
}

impl DelegateKey {
    /// Answers [`Delegate::signs_with`] for a list of `registered` keys.
    pub fn may_be_active(registered: &[Self], hash: PublicKeyHash) -> bool {
        registered.is_empty()
            || registered
                .iter()
                .any(|key| key.hash == hash && key.pending.is_none())
    }
}

/// When a pending key becomes active, and for which delegate.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Activation {
    pub delegate: PublicKeyHash,
    pub cycle: u32,
}

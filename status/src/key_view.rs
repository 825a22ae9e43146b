//! A key together with its baker and its chain, which is what most diagnoses look at.

use std::ops::Deref;
use std::sync::LazyLock;

use rules::state::KeyRole;
use tezos::{Level, PublicKeyHash};

use crate::{
    Activation, BakerFacts, BakerLink, ChainFacts, Cycle, Delegate, Facts, KeyFacts, KeyState,
    MissFacts,
};

#[derive(Clone, Copy, Debug)]
pub struct KeyView<'a> {
    key: &'a KeyFacts,
    baker: Option<&'a BakerFacts>,
    /// The monitored chain, if that is the key's.
    monitored: Option<&'a ChainFacts>,
}

impl Deref for KeyView<'_> {
    type Target = KeyFacts;

    fn deref(&self) -> &KeyFacts {
        self.key
    }
}

impl<'a> KeyView<'a> {
    pub(crate) fn new(facts: &'a Facts, key: &'a KeyFacts) -> Self {
        Self {
            key,
            baker: key.baker.and_then(|link| facts.bakers.get(&link.address())),
            monitored: (facts.chain.as_ref()).filter(|chain| key.chain == Some(chain.id)),
        }
    }

    /// Returns the key's baker, even if that has yet to register the key.
    pub(crate) const fn baker(self) -> Option<&'a BakerFacts> {
        self.baker
    }

    pub(crate) fn baker_address(self) -> Option<PublicKeyHash> {
        self.key.baker.map(BakerLink::address)
    }

    /// Returns the key's baker, if the chain has confirmed that the key is or was one of its own.
    pub(crate) fn confirmed_baker(self) -> Option<&'a BakerFacts> {
        self.baker
            .filter(|_| matches!(self.key.baker, Some(BakerLink::Confirmed(_))))
    }

    /// Returns the baker whose consensus key this is, has been or will be.
    pub fn delegate(self) -> Option<&'a BakerFacts> {
        self.confirmed_baker()
            .filter(|_| self.policy.role != KeyRole::Companion)
    }

    /// Returns the keys and state of the [delegate](Self::delegate).
    pub fn registration(self) -> Option<&'a Delegate> {
        Some(&self.delegate()?.registration)
    }

    pub fn has_no_rights(self) -> bool {
        self.delegate().is_some_and(|baker| baker.has_no_rights)
    }

    /// Returns the baker's misses if this key is responsible for them.
    pub(crate) fn misses(self) -> &'a MissFacts {
        static UNKNOWN: LazyLock<MissFacts> = LazyLock::new(MissFacts::default);

        // Without the baker's list of keys, the chain monitor can only guess which one is in use.
        let is_responsible = |baker: &&BakerFacts| {
            baker
                .signer
                .is_some_and(|signer| signer == self.hash || baker.registration.keys.is_empty())
        };
        self.delegate()
            .filter(is_responsible)
            .map_or_else(|| &*UNKNOWN, |baker| &baker.misses)
    }

    pub(crate) const fn is_on_monitored_chain(self) -> bool {
        self.monitored.is_some()
    }

    /// Returns the chain's head, and how many seconds ago octez-node reported it.
    pub(crate) fn head(self) -> Option<(Level, u64)> {
        Some(self.monitored?.head)
    }

    pub(crate) fn cycle(self) -> Option<Cycle> {
        self.monitored?.cycle
    }

    /// Returns whether the key is expected to sign blocks and attestations now.
    pub(crate) fn is_expected_to_bake(self) -> bool {
        let is_active = self
            .registration()
            .is_none_or(|delegate| delegate.signs_with(self.hash))
            || self.has_attested_since_poll();

        self.enabled
            && self.policy.role != KeyRole::Companion
            && !self.policy.kinds.is_empty()
            && is_active
            && !self.is_presumed_retired
    }

    /// Returns when the key becomes active, if it is pending.
    pub(crate) fn activation(self) -> Option<Activation> {
        if self.has_attested_since_poll() {
            return None;
        }

        let delegate = &self.confirmed_baker()?.registration;
        Some(Activation {
            delegate: delegate.address,
            cycle: delegate.activation_cycle(self.hash)?,
        })
    }

    /// Returns what the key's baker uses it for, if the chain shows that.
    pub(crate) fn state(self) -> Option<KeyState> {
        let delegate = &self.confirmed_baker()?.registration;
        if delegate.keys.is_empty() {
            return None;
        }
        if delegate.signs_with(self.hash) || self.has_attested_since_poll() {
            return Some(KeyState::Active);
        }
        if self.activation().is_some() {
            return Some(KeyState::Pending);
        }

        // A manager key that is only here for voting has never been anything else.
        let was_for_baking = self.hash != delegate.address || !self.last_signed.is_empty();
        was_for_baking.then_some(KeyState::Replaced)
    }

    /// Returns whether the key's last 27 attestations span at most 30 levels, not counting outages.
    /// For such a key, a pause is suspicious even without evidence from the chain.
    pub(crate) fn attests_most_levels(self) -> bool {
        const GAPS: usize = 26;
        const SPAN_LEVELS: u32 = 30;
        // Longer gaps count as outages, because their misses can't always be located. A small
        // delegate has such gaps too, but its remaining ones are still too wide to qualify.
        const GAP_LEVELS_MAX: u32 = 10;

        let newest_first = self.attested_levels.iter().rev();
        let gaps: Vec<u32> = newest_first
            .clone()
            .zip(newest_first.skip(1))
            .filter(|&(&later, &earlier)| !self.has_missed_between(earlier, later))
            .map(|(later, earlier)| later.get().abs_diff(earlier.get()))
            .filter(|gap| *gap <= GAP_LEVELS_MAX)
            .take(GAPS)
            .collect();
        gaps.len() == GAPS && gaps.iter().sum::<u32>() < SPAN_LEVELS
    }

    fn has_missed_between(self, earlier: Level, later: Level) -> bool {
        let mut missed = self.misses().recent.levels();
        missed.any(|missed| earlier < missed && missed < later)
    }

    /// An attestation after octez-node's last response shows that the key has since become active.
    fn has_attested_since_poll(self) -> bool {
        self.last_attestation_age_s()
            .zip(self.head())
            .is_some_and(|(attestation_age_s, (_, poll_age_s))| attestation_age_s < poll_age_s)
    }
}

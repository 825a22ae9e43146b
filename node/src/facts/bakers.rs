//! Turns the tallies of the chain and the bakers into facts, leaving out whatever is too old to trust.

use std::collections::BTreeMap;

use status::{
    Allowances, BakerFacts, ChainFacts, CycleReadings, DalParticipation, Delegate, KeyFacts,
    MissFacts, SeedNonces,
};
use tezos::{Level, PublicKeyHash};

use crate::chain_monitor::REFRESH_MINUTES;
use crate::config::Times;
use crate::hello::tallies::{BakerTally, ChainTally, MissedAttestations, Tallies};

/// The chain's tally at one moment.
pub(super) struct Monitored<'a> {
    tallies: &'a Tallies,
    chain: &'a ChainTally,
    now_s: u64,
    /// The age at which a response from octez-node is ignored. Polls are a minute apart, so two and
    /// a half minutes allow for one that fails.
    stale_after_s: u64,
}

impl<'a> Monitored<'a> {
    /// Returns `None` until octez-node has responded. `now_s` must come from the leader's clock.
    pub(super) fn new(tallies: &'a Tallies, times: &Times, now_s: u64) -> Option<Self> {
        Some(Self {
            tallies,
            chain: tallies.chain.as_ref()?,
            now_s,
            stale_after_s: times.minute().saturating_mul(5).as_secs() / 2,
        })
    }

    pub(super) fn chain_facts(&self) -> ChainFacts {
        ChainFacts {
            id: self.chain.id,
            head: (self.chain.head, self.age_s(self.chain.head_at_s)),
            cycle: self.chain.current_cycle(self.now_s),
            upcoming_protocol: self.chain.upcoming_protocol.clone(),
        }
    }

    /// Returns the bakers of these keys, unless they have left.
    pub(super) fn bakers_of(
        &self,
        keys: &BTreeMap<PublicKeyHash, KeyFacts>,
    ) -> BTreeMap<PublicKeyHash, BakerFacts> {
        keys.values()
            .filter_map(|key| self.tallies.bakers.get_key_value(&key.baker?.address()))
            .filter(|(_, baker)| !baker.has_left)
            .map(|(&address, baker)| (address, self.baker_facts(address, baker)))
            .collect()
    }

    fn baker_facts(&self, address: PublicKeyHash, baker: &BakerTally) -> BakerFacts {
        let readings = self.readings(baker);
        let dal = self.dal_participation(baker);
        BakerFacts {
            registration: Delegate {
                address,
                keys: baker.keys.clone(),
                // If our data is stale, the operator may have reactivated the baker since.
                is_deactivated: baker.is_deactivated && self.is_current(self.chain.head_at_s),
            },
            keys_error: baker.keys_error.clone(),
            denunciations: baker.denunciations,
            signer: baker.signer,
            misses: self.miss_facts(baker),
            has_lost_miss_count: self.has_lost_miss_count(baker),
            is_dal_stalled: dal.is_some_and(|dal| dal.has_stopped()),
            allowances: readings.map_or_default(|readings| allowances(readings, dal)),
            has_no_rights: readings.is_some_and(CycleReadings::has_no_rights),
            low_baking_power: readings.and_then(|readings| readings.low_baking_power),
            overdue_nonce: readings.and_then(|readings| self.overdue_nonce(readings)),
        }
    }

    fn miss_facts(&self, baker: &BakerTally) -> MissFacts {
        let missed = baker.missed.filter(|missed| self.is_current(missed.at_s));
        // While octez-node's head is stalled, an unchanged count isn't a successful check.
        let checked = missed.filter(|_| !self.chain.is_stalled);
        MissFacts {
            count: missed.map(|missed| missed.levels),
            check_age_s: checked.map(|missed| self.age_s(missed.at_s)),
            recent: baker.recent_misses.clone(),
            last_age_s: Some(self.age_s(baker.missed_after_s)),
            streak: baker.miss_streak,
        }
    }

    fn dal_participation(&self, baker: &BakerTally) -> Option<DalParticipation> {
        let (participation, read_at_s) = baker.dal?;
        self.still_holds(read_at_s).then_some(participation)
    }

    fn readings<'b>(&self, baker: &'b BakerTally) -> Option<&'b CycleReadings> {
        let read_at_s = baker.missed?.at_s;
        let readings = baker.readings.as_ref();
        readings.filter(|_| self.still_holds(read_at_s))
    }

    fn overdue_nonce(&self, readings: &CycleReadings) -> Option<(Level, u64)> {
        let SeedNonces::Overdue { level, deadline_s } = readings.seed_nonces? else {
            return None;
        };
        Some((level, deadline_s.checked_sub(self.now_s)?))
    }

    fn has_lost_miss_count(&self, baker: &BakerTally) -> bool {
        let head_at_s = self.chain.head_at_s;
        let lags_behind_head =
            |missed: MissedAttestations| head_at_s.saturating_sub(missed.at_s) > self.stale_after_s;
        self.is_current(head_at_s) && baker.missed.is_some_and(lags_behind_head)
    }

    const fn age_s(&self, at_s: u64) -> u64 {
        self.now_s.saturating_sub(at_s)
    }

    const fn is_current(&self, at_s: u64) -> bool {
        self.age_s(at_s) < self.stale_after_s
    }

    /// Returns whether a verdict on the cycle's rewards still applies. It must outlast a restart of
    /// octez-node, but without new readings, nothing else could clear its problem.
    fn still_holds(&self, read_at_s: u64) -> bool {
        self.age_s(read_at_s) < self.stale_after_s.saturating_mul(REFRESH_MINUTES.into())
    }
}

fn allowances(readings: &CycleReadings, dal: Option<DalParticipation>) -> Allowances {
    let uses_dal = dal.is_some_and(|dal| dal.uses_dal());
    let mut allowances = readings.allowances();
    allowances.dal.take_if(|_| !uses_dal);
    allowances
}

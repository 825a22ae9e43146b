//! The RPCs that refresh a key's [tally](Tally) once a minute.
//!
//! Access lists and proxies can block any RPC, so a failure only leaves its own figure unknown.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rules::change::RECENT_LEVELS;
use status::{CycleReadings, Delegate, DelegateKey, LowBakingPower};
use tezos::message::is_known_protocol;
use tezos::{Level, PublicKeyHash};
use tokio::sync::{Mutex, OnceCell};

use super::activity::KeyActivity;
use super::bakers::KnownBakers;
use super::dal;
use crate::hello::tally::{LevelCounter, Tally};
use crate::octez_node::delegate::{Attesters, CyclePosition};
use crate::octez_node::{OctezError, OctezNode};

/// How long to wait before retrying an RPC that is expensive or usually blocked.
const RETRY_MINUTES: u32 = 60;

/// How often to refresh the delegate's registration, power and DAL participation, and upcoming protocols.
pub(crate) const REFRESH_MINUTES: u32 = 5;

/// The responses and retry timers that a leader keeps for one key during one cycle.
#[derive(Default)]
pub(super) struct CycleCache {
    cycle: u32,
    has_delegate: bool,
    pub(super) baking_rights: Option<BTreeSet<Level>>,
    minutes_to_delegate_search: u32,
    minutes_to_rights_retry: u32,
    minutes_to_refresh: u32,
}

impl CycleCache {
    /// Counts the timers down by a minute, and forgets everything if a new cycle has begun.
    fn start_minute(&mut self, cycle: u32) {
        if self.cycle != cycle {
            *self = Self {
                cycle,
                ..Self::default()
            };
        }

        self.minutes_to_delegate_search = self.minutes_to_delegate_search.saturating_sub(1);
        self.minutes_to_rights_retry = self.minutes_to_rights_retry.saturating_sub(1);
        self.minutes_to_refresh = self.minutes_to_refresh.saturating_sub(1);
    }
}

/// The context that all keys share during one poll.
pub(super) struct Poll<'a> {
    pub(super) node: &'a OctezNode,
    pub(super) bakers: KnownBakers,
    pub(super) position: CyclePosition,
    pub(super) now_s: u64,
    /// The length of a minute, which tests shorten.
    pub(super) minute: Duration,
    pub(super) shared: SharedResponses,
}

/// The responses that don't depend on a key. Each is fetched once per poll, when a key first needs
/// it, even if that fails.
#[derive(Default)]
pub(super) struct SharedResponses {
    protocols: OnceCell<ScheduledProtocols>,
    cycle_length: OnceCell<Option<u32>>,
    minimal_baking_power: OnceCell<Option<u64>>,
    keys_by_baker: Mutex<BTreeMap<PublicKeyHash, Option<Vec<DelegateKey>>>>,
    attesters: Mutex<BTreeMap<Level, Result<Option<Attesters>, OctezError>>>,
}

struct ScheduledProtocols {
    /// Each protocol's hash and first level.
    protocols: Vec<(String, Level)>,
    is_complete: bool,
}

impl Poll<'_> {
    /// Refreshes what is known about a key's delegate and its rights.
    pub(super) async fn update(
        &self,
        tally: &mut Tally,
        key: &KeyActivity,
        cache: &mut CycleCache,
    ) {
        // Include disabled keys, because a denunciation can follow the discovery of another signer.
        if let Some(delegate) = tally.delegate_address
            && let Ok(count) = self.node.denunciations(delegate).await
        {
            tally.denunciations = count;
        }
        if !key.is_expected_to_bake {
            return;
        }

        cache.start_minute(self.position.cycle);

        // The delegate is looked up anew in each cycle, when consensus keys can change. The tally
        // keeps the previous answer until that succeeds.
        if !cache.has_delegate
            && let Some(delegate) = self.find_delegate(tally, key, cache).await
        {
            tally.delegate_address = Some(delegate);
            tally.unlisted_by = None;
            tally.listed_instead.clear();
            cache.has_delegate = true;
        }
        self.refresh_rights(tally, key, cache).await;

        let is_due = cache.minutes_to_refresh == 0;
        if is_due {
            cache.minutes_to_refresh = REFRESH_MINUTES;
            self.refresh_protocol(tally).await;
        }
        if is_due || needs_early_refresh(tally, key.hash) {
            self.refresh_delegate(tally).await;
            if is_due || tally.activation_level.is_none() {
                tally.activation_level = self.activation_level(tally, key.hash).await;
            }
        }

        let active_delegate = key.active_delegate(tally);
        let readings = tally
            .cycle_readings
            .get_or_insert_with(|| CycleReadings::new(self.position.cycle_start()));
        if is_due && readings.length.is_none() {
            readings.length = self.cycle_length().await;
        }
        if is_due && let Some(delegate) = active_delegate {
            self.refresh_baking_power(delegate, readings).await;
        }

        // Polls pause while octez-node is down. If we counted them, one that keeps failing would
        // let each DAL reading expire before the next.
        let is_dal_due = match tally.dal {
            Some((_, read_at_s)) => self.is_refresh_due(read_at_s),
            None => is_due,
        };
        if is_dal_due {
            dal::refresh(self.node, self.position, tally, key).await;
        }
    }

    /// Returns whether this is the poll that comes closest to [`REFRESH_MINUTES`] after a reading.
    fn is_refresh_due(&self, read_at_s: u64) -> bool {
        // The clock may have been set back since.
        let age = Duration::from_secs(self.now_s.abs_diff(read_at_s));
        age.saturating_add(self.minute.div_f64(2.0)) >= self.minute.saturating_mul(REFRESH_MINUTES)
    }

    async fn cycle_length(&self) -> Option<u32> {
        let fetch = || async { self.node.cycle_length().await.ok() };
        *self.shared.cycle_length.get_or_init(fetch).await
    }

    /// A failed RPC leaves the cycle's previous answer in place.
    async fn refresh_baking_power(&self, delegate: PublicKeyHash, readings: &mut CycleReadings) {
        let fetch = || async { self.node.minimal_baking_power().await.ok() };
        if let Ok(mutez) = self.node.baking_power(delegate).await
            && let Some(minimum_mutez) = *self.shared.minimal_baking_power.get_or_init(fetch).await
        {
            let power = LowBakingPower {
                mutez,
                minimum_mutez,
            };
            readings.low_baking_power = (mutez < minimum_mutez).then_some(power);
        }
    }

    async fn scheduled_protocols(&self) -> ScheduledProtocols {
        let voted = self.node.upcoming_protocol(self.position.level).await;
        let user_activated = self.node.user_activated_upgrades().await;
        let overrides = self.node.protocol_overrides().await;
        let is_complete = voted.is_ok() && user_activated.is_ok() && overrides.is_ok();

        let overrides = overrides.unwrap_or_default();
        let protocols = voted
            .unwrap_or_default()
            .into_iter()
            .chain(user_activated.unwrap_or_default())
            .map(|(hash, first_level)| (overrides.get(&hash).cloned().unwrap_or(hash), first_level))
            .collect();
        ScheduledProtocols {
            protocols,
            is_complete,
        }
    }

    async fn refresh_protocol(&self, tally: &mut Tally) {
        let head = self.position.level;
        let fetch = || self.scheduled_protocols();
        let scheduled = self.shared.protocols.get_or_init(fetch).await;

        // A failed RPC must not clear a warning that it raised earlier.
        let mut protocols = Vec::new();
        if !scheduled.is_complete {
            protocols.extend(tally.upcoming_protocol.take());
        }
        protocols.extend_from_slice(&scheduled.protocols);

        // The tally has room for one protocol, so a known one must not hide an unknown one.
        tally.upcoming_protocol = protocols
            .into_iter()
            .filter(|(_, first_level)| *first_level > head)
            .min_by_key(|(hash, first_level)| (is_known_protocol(hash), *first_level));
    }

    async fn refresh_delegate(&self, tally: &mut Tally) {
        let Some(address) = tally.delegate_address else {
            return;
        };

        let keys = self.node.delegate_keys(address).await;
        let is_deactivated = self.node.is_deactivated(address).await;

        // A failed RPC leaves its previous answer in place, unless that was about another delegate.
        tally
            .registration
            .take_if(|delegate| delegate.address != address);
        let delegate = tally.registration.get_or_insert_with(|| Delegate {
            address,
            keys: Vec::new(),
            is_deactivated: false,
        });
        match keys {
            Ok(keys) => {
                delegate.keys = keys;
                tally.delegate_keys_error = None;
            }
            Err(error) if error.is_unreadable => {
                tally.delegate_keys_error = Some(error.to_string());
            }
            Err(_) => {}
        }
        if let Ok(is_deactivated) = is_deactivated {
            delegate.is_deactivated = is_deactivated;
        }
    }

    async fn activation_level(&self, tally: &Tally, key: PublicKeyHash) -> Option<Level> {
        let cycle = tally.registration.as_ref()?.activation_cycle(key)?;
        let cycle_length = self.cycle_length().await?;

        let offset = cycle
            .checked_sub(self.position.cycle)?
            .checked_mul(cycle_length)?;
        Level::new(self.position.cycle_start().checked_add(offset)?)
    }

    /// Finds the delegate that a key signs for, trying the cheapest sources first.
    async fn find_delegate(
        &self,
        tally: &mut Tally,
        key: &KeyActivity,
        cache: &mut CycleCache,
    ) -> Option<PublicKeyHash> {
        if let Some(baker) = self.bakers.likeliest(key.hash)
            && let Some(keys) = self.keys_of(baker).await
        {
            if keys.iter().any(|registered| registered.hash == key.hash) {
                return Some(baker);
            }

            let stands_for_baker = self.bakers.can_stand_for_likeliest(key.hash);
            tally.unlisted_by = stands_for_baker.then_some(baker);
            tally.listed_instead = if stands_for_baker { keys } else { Vec::new() };
        }
        if let Some(baker) = self.bakers.registered_by(key.hash) {
            return Some(baker);
        }

        // This RPC only succeeds if the key is itself a delegate.
        if self.node.attestation_counts(key.hash).await.is_ok() {
            return Some(key.hash);
        }
        self.search_attestations(tally, key, cache).await
    }

    async fn keys_of(&self, baker: PublicKeyHash) -> Option<Vec<DelegateKey>> {
        let mut responses = self.shared.keys_by_baker.lock().await;
        match responses.entry(baker) {
            Entry::Occupied(entry) => entry.get().clone(),
            Entry::Vacant(entry) => entry
                .insert(self.node.delegate_keys(baker).await.ok())
                .clone(),
        }
    }

    /// Looks for the delegate in the metadata of the key's last attestations.
    async fn search_attestations(
        &self,
        tally: &mut Tally,
        key: &KeyActivity,
        cache: &mut CycleCache,
    ) -> Option<PublicKeyHash> {
        // An attestation is included in the following block.
        let last = key
            .attestations
            .levels()
            .into_iter()
            .chain(key.last_attestation)
            .filter(|level| *level < self.position.level)
            .max()?;
        let has_resumed = tally
            .pruned_attestation
            .take_if(|pruned| *pruned != last)
            .is_some();
        if cache.minutes_to_delegate_search > 0 && !has_resumed {
            return None;
        }
        cache.minutes_to_delegate_search = RETRY_MINUTES;

        // The very last attestation may not have reached its block.
        let mut blocks = self.shared.attesters.lock().await;
        for back in 0..RECENT_LEVELS {
            let level = Level::new(last.get().checked_sub(back)?)?;
            if let Entry::Vacant(entry) = blocks.entry(level) {
                entry.insert(self.node.attesters(level.next()?).await);
            }

            match blocks.get(&level)? {
                Ok(Some(attesters)) => {
                    if let Some(delegate) = attesters.delegate_of(key.hash) {
                        return Some(delegate);
                    }
                }
                Ok(None) => {
                    tally.pruned_attestation = (level == last).then_some(last);
                    return None;
                }
                Err(error) => {
                    if error.may_be_transient() {
                        cache.minutes_to_delegate_search = 0;
                    }
                    return None;
                }
            }
        }
        None
    }

    /// Without the rights, we can't tell how many blocks were due, and `blocks_missed` is `None`.
    async fn refresh_rights(&self, tally: &mut Tally, key: &KeyActivity, cache: &mut CycleCache) {
        if cache.baking_rights.is_none() && cache.minutes_to_rights_retry == 0 {
            cache.baking_rights = self.node.baking_rights(key.hash, cache.cycle).await.ok();
            cache.minutes_to_rights_retry = RETRY_MINUTES;
        }

        if cache.baking_rights.is_none() {
            tally.blocks_missed = None;
        } else if tally.blocks_missed.is_none() {
            // The rights have just become available, so recount the cycle against them.
            tally.blocks = LevelCounter::starting_at(self.position.cycle_start());
            tally.blocks_missed = Some(0);
        }
    }
}

/// A deactivated delegate is refreshed on every poll, so the operator soon sees that a fix worked.
/// So is the delegate of a pending key, whose companion may be registered a moment after it.
fn needs_early_refresh(tally: &Tally, key: PublicKeyHash) -> bool {
    match &tally.registration {
        Some(delegate) => {
            delegate.is_deactivated
                || delegate.activation_cycle(key).is_some()
                || Some(delegate.address) != tally.delegate_address
        }
        None => tally.delegate_address.is_some(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use test_kit::octez_node::MockOctezNode;
    use tezos::{ChainId, Curve, SecretKey};

    use super::*;

    fn random_address() -> PublicKeyHash {
        let secret = SecretKey::generate(Curve::Ed25519).unwrap();
        secret.public_key().hash()
    }

    #[tokio::test]
    async fn failed_rpcs_keep_what_is_known_about_the_same_delegate() {
        let address = random_address();
        let chain = MockOctezNode::start(ChainId::MAINNET, 100);
        chain.facts().baker = Some((address, address));
        chain.facts().keys = Some((address, None));
        chain.facts().is_deactivated = true;

        let node: OctezNode = chain.head().parse().unwrap();
        let position = json!({ "level": 100, "cycle": 0, "cycle_position": 99 });
        let poll = Poll {
            node: &node,
            bakers: KnownBakers::default(),
            position: serde_json::from_value(position).unwrap(),
            now_s: 0,
            minute: Duration::ZERO,
            shared: SharedResponses::default(),
        };
        let mut tally = Tally::new(ChainId::MAINNET, 0, false);
        tally.delegate_address = Some(address);
        poll.refresh_delegate(&mut tally).await;
        let known = tally.registration.clone().unwrap();
        assert!(known.is_deactivated && !known.keys.is_empty(), "{known:?}");

        chain.facts().unstubbed_status = Some(503);
        poll.refresh_delegate(&mut tally).await;
        assert_eq!(tally.registration, Some(known));

        tally.delegate_address = Some(random_address());
        poll.refresh_delegate(&mut tally).await;
        let other = tally.registration.unwrap();
        assert!(!other.is_deactivated && other.keys.is_empty(), "{other:?}");
    }
}

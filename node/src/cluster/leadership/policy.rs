//! Decides who should lead. This is a pure function of a [`Situation`], without locks, clocks or
//! Raft.
//!
//! Only the leader signs with a full key, so the best leader is the node that can deliver the
//! requested signatures soonest. Every transfer interrupts signing, though, so a leader stays
//! unless a successor is clearly better.
//!
//! A node is *draining* while it shuts down. Its *preferences* are the advantages that it has apart
//! from keys, such as a fast disk or mains power. Its *trial keys* are those that its hardware
//! signer ("device") failed to sign with, but would try again as the leader. `keys_as_leader` adds
//! them to its usable keys.
//!
//! Two separate tests apply to a follower:
//!
//! - It is a *successor* if it could be elected: it follows this leader, keeps up with the log and
//!   is trusted by a quorum. The caller checks this, and keys play no part.
//! - It `is_useful_leader` if it isn't draining and can sign with at least one enabled key, or
//!   there are none.
//!
//! `decide` finds at most one reason per successor, trying `urgent_reason` before `routine_reason`,
//! and then picks the successor with the most urgent reason that isn't backed off.
//!
//! **Invariant:** a transfer never gives up something that a more urgent [`Reason`] would win back.
//! That is why leadership settles, although the next leader runs the same policy. In effect, all
//! nodes value the same things in the same order: requested keys, not being stalled or slow, other
//! keys, reading the chain, preferences, and finally small savings in latency. A `Trial` is a
//! deliberate exception, which the backoff limits. A leader that is hung or being removed can also
//! give up keys, because it is no successor while that lasts.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use rules::NodeId;
use rules::health::ChainAccess;
use rules::mutant::{self, Mutant};
use tezos::PublicKeyHash;

use crate::cluster::capabilities::{Capabilities, Preference};
use crate::cluster::view::latency::Latencies;
use crate::config::Times;
use crate::keys::device::TRIAL_AFTER;

/// The smallest saving per signature that is worth a transfer.
const SAVING_MIN: Duration = Duration::from_millis(20);

/// Everything that the leader takes into account.
#[derive(Clone, Debug, Default)]
pub(super) struct Situation {
    pub(super) times: Times,
    pub(super) leader: NodeId,
    pub(super) own: Capabilities,
    /// The followers that could be elected now.
    pub(super) successors: BTreeMap<NodeId, Capabilities>,
    pub(super) latencies: Latencies,
    /// The keys in recent use. Empty until this leader has received a request.
    pub(super) requested_keys: BTreeSet<PublicKeyHash>,
    /// The nodes at which the latest requests entered the cluster.
    pub(super) entry_nodes: BTreeSet<NodeId>,
    /// How long the oldest committed entry has been waiting to be applied on the leader.
    pub(super) apply_delay: Duration,
    /// How long the leader's keystore has been working on a request, if that exceeds its timeout.
    pub(super) keystore_overdue: Option<Duration>,
    /// Whether the leader is being removed from the cluster.
    pub(super) is_being_removed: bool,
    /// How long the leader has been leading.
    pub(super) tenure: Duration,
    /// Whether a transfer now would fall between two levels, so that no request waits for it.
    pub(super) is_between_levels: bool,
    /// How long ago the requests resumed after their last pause.
    pub(super) time_since_pause: Duration,
    /// Transfers that were tried recently and didn't last.
    pub(super) backed_off: BTreeSet<Decision>,
}

/// A transfer of leadership.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Decision {
    pub(super) to: NodeId,
    pub(super) reason: Reason,
}

/// Why a leader steps down, from the most urgent reason to the least. This order chooses between
/// successors. It differs from the order in which `routine_reason` tests a single successor.
///
/// The times below are for the default settings.
///
/// | Reason | The leader steps down when |
/// |---|---|
/// | `MissingKey` | A successor can sign with all of its keys, and with one in use that it lacks |
/// | `DifferentKeys` | A successor has more of the keys in use, although it lacks unused ones |
/// | `Stalled` | A write takes over 1.1 s, and a successor's disk is four times as fast |
/// | `Slow` | A signature takes over 1.2 s, and a successor would save over 0.5 s |
/// | `Leaving` | It is being removed, or is shutting down and a successor has the same keys and is as healthy |
/// | `Blind` | It can't read the chain, and for 20 s a successor with the same keys has shown that it can |
/// | `Healthier` | A successor has more keys, intact data, or a better disk, power supply or connectivity |
/// | `Rotation` | Its turn is over (`turn_ms`) |
/// | `Trial` | A successor's failed or slow device is due for another try |
/// | `Faster` | Rotation is off, and for 10 to 20 s a successor would have saved 20% and 20 ms |
///
/// `Rotation` and `Trial` rank equally.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Reason {
    MissingKey,
    /// Like `MissingKey`, but the successor lacks other keys, which nobody is requesting.
    DifferentKeys,
    Stalled,
    Slow,
    Leaving,
    Blind,
    Healthier,
    Rotation,
    /// Only a signature shows that a node works again, and only a leader signs.
    Trial,
    Faster,
}

impl fmt::Display for Reason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::MissingKey => "a key is missing, failing or timing out on this node",
            Self::DifferentKeys => "the successor holds the keys that the baker is using now",
            Self::Stalled => "this node's disk or audit file has stalled",
            Self::Slow => "this node's network or keystore is too slow",
            Self::Leaving => "this node is shutting down or being removed",
            Self::Blind => "this node cannot read the chain, but the successor can",
            Self::Healthier => {
                "the successor has a better keystore, disk, power supply or connectivity"
            }
            Self::Rotation => "a scheduled rotation is due",
            Self::Trial => "it is time to test whether the successor has recovered",
            Self::Faster => "the successor can answer the baker sooner",
        })
    }
}

/// Returns the transfer that the leader should make, or `None` if it should stay.
pub(super) fn decide(situation: &Situation) -> Option<Decision> {
    let mut decisions = Vec::new();
    for to in situation.ranked_successors() {
        if let Some(reason) = situation.reason_to_prefer(to) {
            decisions.push(Decision { to, reason });
        }
    }

    // A hung leader signs nothing, so it would rather repeat a transfer than stay.
    let is_backed_off = |decision: &Decision| situation.backed_off.contains(decision);
    let is_last_resort = situation.is_leader_hung() && decisions.iter().all(is_backed_off);
    if !is_last_resort && !mutant::active(Mutant::NoBackoff) {
        decisions.retain(|decision| !is_backed_off(decision));
    }

    // Scheduled transfers go around in order of node ID, so that every device gets its turn. Other
    // ties keep the ranking.
    decisions
        .into_iter()
        .min_by_key(|&Decision { to, reason }| {
            let is_scheduled = matches!(reason, Reason::Rotation | Reason::Trial);
            if is_scheduled {
                // IDs below the leader's wrap around, and so come after those above it.
                let distance = to.0.wrapping_sub(situation.leader.0);
                (Reason::Rotation, distance)
            } else {
                (reason, 0)
            }
        })
}

impl Situation {
    /// Returns the successors that aren't shutting down, starting with the best one.
    pub(super) fn ranked_successors(&self) -> Vec<NodeId> {
        let mut ranked: Vec<_> = self
            .successors
            .iter()
            .filter(|(_, node)| !node.draining)
            .collect();

        ranked.sort_by_cached_key(|&(&id, node)| {
            let requested = node
                .usable_keys()
                .intersection(&self.requested_keys)
                .count();
            // All latencies below the threshold compare as equal, so health decides among them.
            let latency_if_slow = self
                .signing_latency(id)
                .max(self.times.slow_signature_threshold());
            (
                Reverse(requested),
                !node.is_useful_leader(),
                latency_if_slow,
                // Most usable keys, then having a keystore, reading the chain, and most preferences.
                node.health_rank(),
                // Leadership would otherwise follow the requests in a second move.
                !self.entry_nodes.contains(&id),
                id,
            )
        });
        ranked.into_iter().map(|(id, _)| *id).collect()
    }

    fn reason_to_prefer(&self, id: NodeId) -> Option<Reason> {
        let successor = self.successors.get(&id)?;
        if let Some(reason) = self.urgent_reason(id, successor) {
            return Some(reason);
        }

        // A leader that is being removed has to go, even if the successor is in poor shape.
        if self.is_being_removed {
            return Some(Reason::Leaving);
        }
        self.routine_reason(id, successor)
    }

    /// Returns a reason for which the baker is losing signatures, or soon will be.
    ///
    /// Keys come first, because a late signature is better than none. For the same reason, a
    /// stalled or slow leader stays if the successor would serve the baker worse, unless it is hung
    /// and delivers nothing anyway.
    ///
    /// Trial keys count only for the leader. Otherwise, a node on trial would step down for a
    /// missing key before it had tried its device.
    fn urgent_reason(&self, id: NodeId, successor: &Capabilities) -> Option<Reason> {
        let own_keys = self.own.keys_as_leader();
        let successor_keys = self.enabled(successor.usable_keys());
        let is_requested = |key| self.requested_keys.contains(key);
        // Until the first request arrives, any key could be in use.
        let loses_key = own_keys
            .difference(&successor_keys)
            .any(|key| is_requested(key) || self.requested_keys.is_empty());
        // A leader without any key has nothing to lose, so it needn't wait for a request.
        let gains_key = successor_keys
            .difference(&own_keys)
            .any(|key| is_requested(key) || own_keys.is_empty());

        if gains_key && !self.keystore_may_finish_before(id) {
            if successor_keys.is_superset(&own_keys) {
                return Some(Reason::MissingKey);
            }
            if !loses_key && !mutant::active(Mutant::UnusedKeysCounted) {
                return Some(Reason::DifferentKeys);
            }
        }

        let is_delivering = !self.is_leader_hung() && !mutant::active(Mutant::LeaderGivesUpKeys);
        let delay = self.latencies.disk(self.leader).max(self.apply_delay);
        let is_stalled =
            delay > self.times.stall_threshold() && !mutant::active(Mutant::StuckLeaderStays);
        // Disks on shared storage slow down together, and a follower's report lags behind, so
        // demand a wide margin.
        let has_faster_disk = self.latencies.disk(id).saturating_mul(4) < delay;
        let loses_service =
            loses_key || !successor.is_useful_leader() || self.is_much_slower(id, self.leader);
        let is_indispensable = loses_service && is_delivering;
        if is_stalled && has_faster_disk && !is_indispensable {
            return Some(Reason::Stalled);
        }

        let is_slow =
            self.is_much_slower(self.leader, id) && !mutant::active(Mutant::SlowLeaderStays);
        if is_slow && !loses_service {
            return Some(Reason::Slow);
        }
        None
    }

    /// Returns a reason for a leader that is delivering to step down anyway.
    ///
    /// Each step protects what the later ones must not give up:
    ///
    /// 1. Reject a successor with a much slower network or a stalled disk, which would hand
    ///    leadership back as `Slow` or `Stalled`.
    /// 2. Accept a *proven* successor (one that has all of our keys and isn't slow) if it has more
    ///    keys, even at the cost of preferences. It can't return leadership for those, because we
    ///    lack one of its keys and so aren't proven.
    /// 3. If we can't read the chain, accept a proven successor that has read it since, again at the
    ///    cost of preferences.
    /// 4. Reject a successor that is worse at reading the chain, or lacks any of our preferences.
    /// 5. Offer an unproven successor at most a `Trial`.
    /// 6. Any remaining successor has the same keys and at least our preferences, so a lesser
    ///    reason is enough: `Leaving`, `Healthier`, `Rotation` or `Faster`.
    ///
    /// Draining counts only in step 6, so a draining leader keeps signing rather than hand over to
    /// a worse node. That doesn't block the shutdown, which after `drain_wait` bypasses `decide`
    /// and transfers to the first of `ranked_successors`.
    fn routine_reason(&self, id: NodeId, successor: &Capabilities) -> Option<Reason> {
        let own_keys = self.own.keys_as_leader();
        let successor_keys = self.enabled(successor.usable_keys());
        let own_preferences = self.preferences(&self.own);
        let successor_preferences = self.preferences(successor);

        // Links and disks are measured continuously, so a trial would tell us nothing new about
        // them.
        let keystore = self.latencies.keystore(self.leader).unwrap_or_default();
        let with_same_keystore = self.cluster_latency(id).saturating_add(keystore);
        let has_slower_network =
            self.is_much_longer(with_same_keystore, self.signing_latency(self.leader));
        let has_stalled_disk = self.latencies.disk(id) > self.times.stall_threshold();
        if has_slower_network || has_stalled_disk || self.keystore_may_finish_before(id) {
            return None;
        }

        // A successor that last failed or was slow gets only a trial, which backs off.
        let is_slow_to_elect = self.latencies.disk(id) >= self.times.election_max;
        let is_proven = successor_keys.is_superset(&own_keys)
            && !is_slow_to_elect
            && !self.device_would_time_out(id)
            && !self.is_much_slower(id, self.leader);
        // A proven successor's keys are a superset of ours, so `!=` means that it has more. The
        // second test matters when neither node has a usable key, such as before enrollment.
        let has_better_keystore =
            successor_keys != own_keys || (self.own.is_voting_only && !successor.is_voting_only);
        if is_proven && has_better_keystore {
            return Some(Reason::Healthier);
        }

        let is_blind =
            !self.own.chain_access.can_read() && !mutant::active(Mutant::BlindLeaderStays);
        let can_look_back =
            successor.chain_access == ChainAccess::Confirmed && !successor.is_voting_only;
        if is_proven && is_blind && can_look_back {
            return Some(Reason::Blind);
        }
        // Giving up either would let `Blind` or `Healthier` move leadership straight back.
        if successor.chain_rank() < self.own.chain_rank()
            || !successor_preferences.is_superset(&own_preferences)
        {
            return None;
        }

        if !is_proven {
            let is_due = self.is_trial_due(successor, with_same_keystore);
            return is_due.then_some(Reason::Trial);
        }

        if self.own.draining {
            return Some(Reason::Leaving);
        }
        if successor_preferences != own_preferences {
            return Some(Reason::Healthier);
        }
        if self.is_rotation_due() && successor.is_useful_leader() {
            return Some(Reason::Rotation);
        }
        if self.rotation_interval().is_some() {
            // Moving to the fastest node would undo every rotation.
            return None;
        }

        self.is_noticeably_faster(id).then_some(Reason::Faster)
    }

    /// Returns whether to test an unproven successor, which would sign within `hoped_latency` if
    /// it has recovered.
    fn is_trial_due(&self, successor: &Capabilities, hoped_latency: Duration) -> bool {
        let has_failed_key = !successor.trial_keys.is_disjoint(&self.requested_keys);
        let could_be_much_faster =
            self.is_much_longer(self.signing_latency(self.leader), hoped_latency);
        let is_wanted = has_failed_key || could_be_much_faster || self.is_rotation_due();
        if !is_wanted || !self.has_led_for(TRIAL_AFTER) {
            return false;
        }

        let own_keys = self.own.keys_as_leader();
        successor.keys_as_leader().is_superset(&own_keys) && !mutant::active(Mutant::NoTrial)
    }

    /// Returns whether `successor` would save over [`SAVING_MIN`] and over a fifth of the latency.
    fn is_noticeably_faster(&self, successor: NodeId) -> bool {
        let latency = self.signing_latency(self.leader);
        let saving = latency.saturating_sub(self.signing_latency(successor));
        saving > SAVING_MIN && saving.saturating_mul(5) > latency
    }

    /// A leader with a stalled disk still commits through its followers, but it signs only what it
    /// has applied.
    fn is_leader_hung(&self) -> bool {
        self.apply_delay > self.times.stuck_threshold()
    }

    /// Drops the keys that the leader doesn't know as enabled, because nodes learn of changes at
    /// different times.
    fn enabled(&self, mut keys: BTreeSet<PublicKeyHash>) -> BTreeSet<PublicKeyHash> {
        keys.retain(|key| self.own.can_sign.contains_key(key));
        keys
    }

    fn preferences(&self, node: &Capabilities) -> BTreeSet<Preference> {
        let mut preferences = node.preferences();
        // Rotation is the only test of a standby's device, which matters more than its slow SD
        // card.
        if self.rotation_interval().is_some() && !mutant::active(Mutant::RotationSkipsSlowDisk) {
            preferences.remove(&Preference::FastDisk);
        }
        preferences
    }

    /// Returns the time for forwarding a request to `node`, and for committing its watermark and
    /// its signature. Not every key needs the second commit, so this is the worst case.
    fn cluster_latency(&self, node: NodeId) -> Duration {
        let forwarding = self
            .entry_nodes
            .iter()
            .map(|entry| self.latencies.rtt(*entry, node))
            .max()
            // Before the first request, assume that requests enter at the leader.
            .unwrap_or_else(|| self.latencies.rtt(self.leader, node));

        self.latencies
            .commit(node)
            .saturating_mul(2)
            .saturating_add(forwarding)
    }

    /// Returns how long the baker would wait for a signature if `node` were the leader.
    fn signing_latency(&self, node: NodeId) -> Duration {
        // Without a measurement, assume that all keystores are alike.
        let keystore = self
            .latencies
            .keystore(node)
            .or_else(|| self.latencies.keystore(self.leader));
        self.cluster_latency(node)
            .saturating_add(keystore.unwrap_or_default())
    }

    fn is_much_slower(&self, node: NodeId, other: NodeId) -> bool {
        self.is_much_longer(self.signing_latency(node), self.signing_latency(other))
    }

    /// Returns whether `latency` endangers the baker's deadline, and `alternative` saves more than
    /// an election costs.
    fn is_much_longer(&self, latency: Duration, alternative: Duration) -> bool {
        latency > self.times.slow_signature_threshold()
            && latency.saturating_sub(alternative) > self.times.election_max
    }

    /// Returns whether the leader's keystore is late, but no later than the successor's would be.
    /// That happens when they share a slow KMS, and a transfer would only start the wait over.
    fn keystore_may_finish_before(&self, successor: NodeId) -> bool {
        let Some(waited) = self.keystore_overdue else {
            return false;
        };
        let Some(needed) = self.latencies.keystore(successor) else {
            return false;
        };

        waited < self.keystore_patience(needed) && !mutant::active(Mutant::SlowDeviceIsBroken)
    }

    /// Returns whether the successor's last signature took so long that, as the leader, it would
    /// give up on its device and hand leadership straight back.
    fn device_would_time_out(&self, successor: NodeId) -> bool {
        let Some(needed) = self.latencies.keystore(successor) else {
            return false;
        };

        let timeout = self.times.device_timeout;
        let own = self.latencies.keystore(self.leader).unwrap_or_default();
        needed > timeout.max(self.keystore_patience(own))
    }

    /// Returns how long a leader waits for its overdue keystore, if another node's last signature
    /// took `alternative`: 25% longer, counting at most one deadline.
    fn keystore_patience(&self, alternative: Duration) -> Duration {
        alternative.min(self.times.deadline).mul_f32(1.25)
    }

    /// Returns how long each node should lead. By default, only clusters with devices rotate.
    fn rotation_interval(&self) -> Option<Duration> {
        if let Some(turn_ms) = self.times.turn_ms {
            return Some(Duration::from_millis(turn_ms));
        }

        let has_device = self
            .successors
            .values()
            .chain([&self.own])
            .any(|node| !node.device_keys.is_empty());
        has_device.then_some(Times::DEVICE_ROTATION_INTERVAL)
    }

    fn is_rotation_due(&self) -> bool {
        self.rotation_interval()
            .is_some_and(|interval| self.has_led_for(interval))
    }

    /// Returns whether `time` is up, and a transfer wouldn't interrupt a level. That also applies to
    /// an overdue transfer, because a successor can become fit at any moment. The leader stops
    /// waiting for a pause if the requests never leave one.
    fn has_led_for(&self, time: Duration) -> bool {
        let patience = time.min(self.times.transfer_interval);
        self.tenure >= time && (self.is_between_levels || self.time_since_pause >= patience)
    }
}

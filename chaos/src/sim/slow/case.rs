//! Chooses the cluster and the faults for a seed.

use std::time::Duration;

use rules::state::{KeyRole, SignatureMode};
use tezos::Curve;

use super::fault::Component::{Cpu, Disk, LinkTo, Uplink};
use super::fault::Role::{Leader, Standby, Third};
use super::fault::{Component, Effect, Fault};
use crate::baker::LEVEL_TIME;
use crate::sim::features::{Features, Keystore};
use crate::sim::key_plan::KeyPlan;
use crate::sim::network::LinkConditions;
use crate::sim::plan::Plan;
use crate::sim::rng::{RngStream, SimRng};
use crate::sim::theme::Theme;
use crate::sim::time::ms;

pub(super) const FAULT_DURATION: Duration = Duration::from_mins(1);

const CONGESTED_LEADER: u64 = 1;
const DISTANT_FIRST_NODE: u64 = 16;
const STARVED_FIRST_NODE: u64 = 17;

/// The fixed cases in which the load balancer starts with the leader.
pub(super) const LEADER_IS_FIRST: [u64; 3] =
    [CONGESTED_LEADER, DISTANT_FIRST_NODE, STARVED_FIRST_NODE];

/// In this case, neither delay triggers a timeout, but together they make the leader miss the
/// deadline.
const SLOW_DEVICE_AND_LINK: u64 = 13;

/// In these cases, no healthy node is left to take over, and a level has time for only two
/// signatures. Their baker therefore has no companion key.
const BOTH_DEVICES_SLOW: u64 = 7;
const TWO_BAKERS_ON_SLOW_DISK: u64 = 15;

pub(super) enum Script {
    /// One random delay, which is compared with a dead component if it costs levels.
    Drawn(Fault),
    /// One random intermittent fault. The cluster must recover, but its losses are only counted.
    Measured(Fault),
    /// Faults that the cluster is known to be able to ride out.
    Fixed(Vec<Fault>),
    /// The standby must take its turn despite the fault.
    StandbyRotates(Fault),
    /// The baker switches back and forth between the keys of two devices.
    AlternateKeys,
    /// The leader is killed repeatedly, and the next signature must arrive within `limit`.
    KillLeaders { fsync_ms: u64, limit: Duration },
}

pub(super) struct Case {
    features: Features,
    distance_ms: u64,
    device_latency: Duration,
    pub(super) script: Script,
}

impl Case {
    pub(super) fn of_seed(seed: u64) -> Self {
        Self::fixed(seed).unwrap_or_else(|| Self::draw(&mut SimRng::new(seed, RngStream::Plan, 0)))
    }

    /// The first seeds are fixed cases, most of which were observed on real nodes.
    fn fixed(seed: u64) -> Option<Self> {
        let with_defaults = |keystore| Features {
            signatures: SignatureMode::Auto,
            ..Features::with(keystore)
        };
        let files = with_defaults(Keystore::Files);
        let devices = with_defaults(Keystore::TwoDevices);
        let unplug = |node| Fault::dead(node, Component::Keystore);
        let slow_disk = |node, delay_ms| Fault::slow(node, Disk, delay_ms);
        let slow_device = |node| Fault::slow(node, Component::Keystore, 1_600);
        let kill_leader = Fault::dead(Leader, Disk).after_seconds(18);
        let congestion = Fault {
            after: Duration::ZERO,
            node: Leader,
            component: Uplink,
            effect: Effect::Ramp(ms(1_000)),
        };

        let (features, script) = match seed {
            // The round trip on the leader's uplink rises to 1 s.
            CONGESTED_LEADER => (files, Script::Fixed(vec![congestion])),
            // The standby's fsyncs take 0.4 s, and then the leader's device is unplugged.
            2 => (
                devices,
                Script::Fixed(vec![
                    slow_disk(Standby, 400),
                    unplug(Leader).after_seconds(18),
                ]),
            ),
            // The standby's fsyncs take 0.7 s (devices) or 1 s (key files), and then the leader is
            // killed.
            3 => (
                devices,
                Script::Fixed(vec![slow_disk(Standby, 700), kill_leader]),
            ),
            4 => (
                files,
                Script::Fixed(vec![slow_disk(Standby, 1_000), kill_leader]),
            ),
            // The only node that can sign has 0.7 s fsyncs. An idle device is checked only every 30
            // seconds.
            5 => (
                devices,
                Script::Fixed(vec![
                    unplug(Standby),
                    slow_disk(Leader, 700).after_seconds(36),
                ]),
            ),
            // All disks have 1 s fsyncs.
            6 => (
                files,
                Script::Fixed(
                    [Leader, Standby, Third]
                        .map(|node| slow_disk(node, 1_000))
                        .into(),
                ),
            ),
            // Both devices take 1.6 s, which leaves no time for a companion key.
            BOTH_DEVICES_SLOW => (
                devices,
                Script::Fixed(vec![slow_device(Leader), slow_device(Standby)]),
            ),
            // A standby with 60 ms fsyncs must still take its turn as leader.
            8 => (
                Features {
                    turn_ms: Some(10_000),
                    ..devices
                },
                Script::StandbyRotates(slow_disk(Standby, 60)),
            ),
            // Two devices hold different keys, and the baker switches keys every five levels. Each
            // switch may cost one level.
            9 => (with_defaults(Keystore::DevicePerKey), Script::AlternateKeys),
            // The leader is killed 20 times, with fsyncs of 10, 17 or 25 ms. Each failover must
            // take one term, and at most 250 ms with 10 ms fsyncs.
            10 => (
                files,
                Script::KillLeaders {
                    fsync_ms: 10,
                    limit: ms(250),
                },
            ),
            11 => (
                files,
                Script::KillLeaders {
                    fsync_ms: 17,
                    limit: LEVEL_TIME,
                },
            ),
            12 => (
                files,
                Script::KillLeaders {
                    fsync_ms: 25,
                    limit: LEVEL_TIME,
                },
            ),
            // Both devices take 1.15 s, and the round trip on the leader's uplink rises to 480 ms.
            SLOW_DEVICE_AND_LINK => (
                devices,
                Script::Fixed(vec![Fault {
                    effect: Effect::Ramp(ms(480)),
                    ..congestion
                }]),
            ),
            // The leader's device refuses to sign for a minute, and must then return to service by
            // itself.
            14 => (
                devices,
                Script::Fixed(vec![Fault {
                    effect: Effect::Refuses,
                    ..unplug(Leader)
                }]),
            ),
            // Two bakers without a companion key send overlapping requests for a `recorded` key,
            // and the only remaining follower has 0.9 s fsyncs.
            TWO_BAKERS_ON_SLOW_DISK => (
                Features {
                    redundant_bakers: true,
                    signatures: SignatureMode::Recorded,
                    ..files
                },
                Script::Fixed(vec![slow_disk(Standby, 900), kill_leader]),
            ),
            // The load balancer's first node has 350 ms round trips, so it still passes its health
            // checks.
            DISTANT_FIRST_NODE => (files, Script::Fixed(vec![Fault::slow(Leader, Uplink, 350)])),
            // The same node gets CPU time only every 0.8 s.
            STARVED_FIRST_NODE => (
                files,
                Script::Fixed(vec![Fault::intermittent(Leader, Cpu, 800, 2)]),
            ),
            // Each disk in turn stalls for 1.4 s.
            18 => {
                let stalls = |node| Fault::intermittent(node, Disk, 1_400, 4_900).after_seconds(2);
                (
                    files,
                    Script::Fixed([Leader, Standby, Third].map(stalls).into()),
                )
            }
            // The link between the two nodes with devices flaps.
            19 => {
                let flapping = Fault::intermittent(Leader, LinkTo(Standby), 2_500, 1_000);
                (devices, Script::Fixed(vec![flapping]))
            }
            // The only node that can sign has 1.3 s fsyncs, which count as a stall.
            20 => (
                devices,
                Script::Fixed(vec![
                    unplug(Standby),
                    slow_disk(Leader, 1_300).after_seconds(36),
                ]),
            ),
            _ => return None,
        };

        let device_latency = if seed == SLOW_DEVICE_AND_LINK {
            ms(1_150)
        } else {
            ms(5)
        };
        Some(Self {
            features,
            distance_ms: 0,
            device_latency,
            script,
        })
    }

    fn draw(rng: &mut SimRng) -> Self {
        let mut features = Features::draw(rng, &[20_000, 45_000]);
        let distance_ms = *rng
            .choose_weighted(&[(2, 0), (1, 40), (1, 120)])
            .unwrap_or(&0);
        let device_latency = ms(*rng
            .choose_weighted(&[(2, 5), (1, 300), (1, 800)])
            .unwrap_or(&5));

        let node = *rng
            .choose_weighted(&[(4, Leader), (1, Standby), (1, Third)])
            .unwrap_or(&Leader);
        let peers: Vec<_> = [Leader, Standby, Third]
            .into_iter()
            .filter(|peer| *peer != node)
            .collect();
        let link = LinkTo(*rng.choose(&peers).unwrap_or(&Leader));
        let keystore_weight = match (features.keystore, node) {
            (Keystore::Files | Keystore::Threshold, _) | (Keystore::TwoDevices, Third) => 0,
            _ => 4,
        };
        let components = [
            (5, Uplink),
            (2, link),
            (3, Disk),
            (keystore_weight, Component::Keystore),
        ];
        let component = *rng.choose_weighted(&components).unwrap_or(&Uplink);

        // The dangerous delays are long enough to miss the deadline, but too short to look like a
        // failure.
        let (low_ms, high_ms) = *rng
            .choose(&[(10, 10_000), (300, 2_500), (700, 1_400)])
            .unwrap_or(&(10, 10_000));
        let delay = log_uniform(rng, low_ms, high_ms);
        let effect = if rng.chance(500) {
            Effect::Ramp(delay)
        } else {
            Effect::Sudden(delay)
        };
        let fault = Fault {
            after: Duration::ZERO,
            node,
            component,
            effect,
        };

        if rng.chance(600) {
            features.signatures = SignatureMode::Auto;
        }
        let script = if rng.chance(200) {
            let component = *rng.choose(&[Uplink, link, Disk, Cpu]).unwrap_or(&Cpu);
            let effect = Effect::Intermittent {
                down: log_uniform(rng, 200, 5_000),
                up: log_uniform(rng, 200, 10_000),
            };
            Script::Measured(Fault {
                component,
                effect,
                ..fault
            })
        } else {
            Script::Drawn(fault)
        };
        Self {
            features,
            distance_ms,
            device_latency,
            script,
        }
    }
}

/// Returns the plan of a seed. Nothing is lost on its network, because that would be a second
/// fault.
pub(in crate::sim) fn plan(seed: u64) -> Plan {
    let Case {
        features,
        distance_ms,
        device_latency,
        script,
    } = Case::of_seed(seed);
    let fsync_us = if let Script::KillLeaders { fsync_ms, .. } = script {
        fsync_ms.saturating_mul(1_000)
    } else {
        200
    };

    let mut keys = keys(features);
    if [BOTH_DEVICES_SLOW, TWO_BAKERS_ON_SLOW_DISK].contains(&seed) {
        keys.retain(|key| key.role != KeyRole::Companion);
    }

    Plan {
        seed,
        fault_duration: FAULT_DURATION,
        theme: Theme::Slow,
        features,
        device_latency,
        conditions: LinkConditions {
            delay_us: (100, 900),
            lost_per_mille: 0,
            duplicated_per_mille: 0,
        },
        max_rtt_ms: distance_ms,
        initial_entries: 0,
        fsync_us: (fsync_us, fsync_us.saturating_add(2_000)),
        fault_interval_ms: (0, 0),
        snapshot_every: 2_000,
        snapshot_keep: 20_000,
        block_time: LEVEL_TIME,
        keys,
    }
}

/// Returns the baker's keys: tz4 with a companion, wherever the keystore allows that.
fn keys(features: Features) -> Vec<KeyPlan> {
    let key = |set| KeyPlan {
        is_auto_in_hsm: !matches!(features.keystore, Keystore::Files | Keystore::Threshold),
        // Even a single baker authenticates its requests.
        redundant_bakers: if features.redundant_bakers { 2 } else { 1 },
        ..KeyPlan::for_features(features, set)
    };
    let tz4 = |set, role| KeyPlan {
        curve: Curve::Bls12_381,
        role,
        ..key(set)
    };

    match features.keystore {
        Keystore::Hsm => vec![key(0)],
        Keystore::DevicePerKey => vec![key(0), key(1)],
        Keystore::Files | Keystore::TwoDevices | Keystore::ThreeDevices | Keystore::Threshold => {
            vec![tz4(0, KeyRole::Baker), tz4(1, KeyRole::Companion)]
        }
    }
}

/// Uses rejection sampling, because floating-point functions can differ between platforms.
fn log_uniform(rng: &mut SimRng, low_ms: u64, high_ms: u64) -> Duration {
    loop {
        let candidate = rng.between(low_ms, high_ms);
        if rng.between(1, candidate) <= low_ms {
            return ms(candidate);
        }
    }
}

//! The leadership policy as a table, and the bookkeeping that feeds it.

mod demand;
mod repeats;

use std::collections::{BTreeMap, BTreeSet};

use rules::NodeId;
use rules::health::{ChainAccess, DiskHealth, Power};

use super::policy::Reason::{
    Blind, DifferentKeys, Faster, Healthier, Leaving, MissingKey, Rotation, Slow, Stalled, Trial,
};
use super::policy::decide;
use super::*;
use crate::cluster::Capabilities;
use crate::cluster::view::latency::Latencies;
use crate::config::{Config, Times};
use crate::hello::Latency;

const ACTIVE: u8 = 1;
const UNUSED: u8 = 2;
const COMPANION: u8 = 3;
const HOUR: u64 = 3600;

fn key(number: u8) -> PublicKeyHash {
    let mut bytes = [number; 21];
    bytes[0] = 0;
    PublicKeyHash::from_bytes(&bytes).unwrap()
}

fn keys(numbers: &[u8]) -> BTreeSet<PublicKeyHash> {
    numbers.iter().copied().map(key).collect()
}

/// Three equal nodes on a LAN. Node 1 leads, and receives the requests for one of two keys.
fn healthy() -> Situation {
    let node = Capabilities {
        can_sign: [(key(ACTIVE), true), (key(UNUSED), true)].into(),
        reachable_from: [1, 2, 3].map(NodeId).into(),
        ..Capabilities::default()
    };
    let latency = Latency {
        rtts: [1, 2, 3].map(|id| (NodeId(id), Duration::ZERO)).into(),
        ..Latency::default()
    };
    Situation {
        leader: NodeId(1),
        successors: [(NodeId(2), node.clone()), (NodeId(3), node.clone())].into(),
        own: node,
        latencies: Latencies {
            nodes: [1, 2, 3].map(|id| (NodeId(id), latency.clone())).into(),
            quorum: 2,
        },
        requested_keys: keys(&[ACTIVE]),
        entry_nodes: [NodeId(1)].into(),
        is_between_levels: true,
        ..Situation::default()
    }
}

/// Two nodes with devices, and a voting-only node.
fn devices() -> Situation {
    healthy()
        .voting_only(3)
        .node(1, |node| node.device_keys = [(key(ACTIVE), None)].into())
}

impl Situation {
    fn node(mut self, id: u64, change: impl FnOnce(&mut Capabilities)) -> Self {
        change(
            self.successors
                .get_mut(&NodeId(id))
                .unwrap_or(&mut self.own),
        );
        self
    }

    fn holds(self, id: u64, held: &[u8]) -> Self {
        self.node(id, |node| {
            node.can_sign = [ACTIVE, UNUSED]
                .map(|number| (key(number), held.contains(&number)))
                .into()
        })
    }

    fn voting_only(self, id: u64) -> Self {
        self.holds(id, &[])
            .node(id, |node| node.is_voting_only = true)
    }

    fn awaits_trial(self, id: u64) -> Self {
        self.holds(id, &[UNUSED])
            .node(id, |node| node.trial_keys = keys(&[ACTIVE]))
    }

    fn battery(self, id: u64) -> Self {
        self.node(id, |node| node.power = Power::Battery)
    }

    fn reads(self, access: [ChainAccess; 3]) -> Self {
        (1..).zip(access).fold(self, |situation, (id, access)| {
            situation.node(id, |node| node.chain_access = access)
        })
    }

    fn draining(self, id: u64) -> Self {
        self.node(id, |node| node.draining = true)
    }

    fn disk(self, id: u64, health: DiskHealth) -> Self {
        self.node(id, |node| node.disk = health)
    }

    fn cut_off(self, id: u64, from: u64) -> Self {
        self.node(id, |node| {
            node.reachable_from.retain(|voter| *voter != NodeId(from))
        })
    }

    fn latency(mut self, id: u64, change: impl FnOnce(&mut Latency)) -> Self {
        change(self.latencies.nodes.get_mut(&NodeId(id)).unwrap());
        self
    }

    fn fsync(self, id: u64, ms: u64) -> Self {
        self.latency(id, |latency| latency.disk = Duration::from_millis(ms))
    }

    fn keystore(self, id: u64, ms: u64) -> Self {
        self.latency(id, |latency| {
            latency.keystore = Some(Duration::from_millis(ms))
        })
    }

    fn uplink(self, id: u64, ms: u64) -> Self {
        self.latency(id, |latency| {
            latency.rtts = [1, 2, 3]
                .map(|peer| (NodeId(peer), Duration::from_millis(ms)))
                .into()
        })
    }

    fn wan(self, ms: u64) -> Self {
        self.uplink(1, ms).uplink(2, ms).uplink(3, ms)
    }

    fn overdue(self, ms: u64) -> Self {
        Self {
            keystore_overdue: Some(Duration::from_millis(ms)),
            ..self.holds(1, &[])
        }
    }

    fn requests(self, numbers: &[u8]) -> Self {
        Self {
            requested_keys: keys(numbers),
            ..self
        }
    }

    fn via(self, nodes: &[u64]) -> Self {
        Self {
            entry_nodes: nodes.iter().copied().map(NodeId).collect(),
            ..self
        }
    }

    fn after(self, seconds: u64) -> Self {
        Self {
            tenure: Duration::from_secs(seconds),
            ..self
        }
    }

    fn backing_off(self, to: u64, reason: Reason) -> Self {
        Self {
            backed_off: [Decision {
                to: NodeId(to),
                reason,
            }]
            .into(),
            ..self
        }
    }

    fn led_by(mut self, id: u64) -> Self {
        self.successors.insert(self.leader, self.own.clone());
        Self {
            own: self.successors.remove(&NodeId(id)).unwrap(),
            leader: NodeId(id),
            ..self
        }
    }
}

const STAY: Option<Decision> = None;

const fn to(to: u64, reason: Reason) -> Option<Decision> {
    Some(Decision {
        to: NodeId(to),
        reason,
    })
}

#[track_caller]
fn check(table: &[(&str, Situation, Option<Decision>)]) {
    for (name, situation, expected) in table {
        assert_eq!(decide(situation), *expected, "{name}");
    }
}

#[test]
fn leadership_follows_the_requested_keys_r30() {
    let split = || devices().holds(1, &[UNUSED]).holds(2, &[ACTIVE]);
    check(&[
        ("equal nodes", healthy().after(HOUR), STAY),
        ("lost key", healthy().holds(1, &[UNUSED]), to(2, MissingKey)),
        (
            "lost unused key",
            healthy().holds(1, &[ACTIVE]),
            to(2, Healthier),
        ),
        (
            "most keys first",
            healthy().holds(1, &[]).holds(2, &[ACTIVE]),
            to(3, MissingKey),
        ),
        ("key rotation", split(), to(2, DifferentKeys)),
        ("after key rotation", split().led_by(2), STAY),
        (
            "both keys in use",
            split().requests(&[ACTIVE, UNUSED]),
            STAY,
        ),
        ("no request yet", split().requests(&[]), STAY),
        (
            "keys just disabled",
            healthy().node(1, |node| node.can_sign.clear()),
            STAY,
        ),
        (
            "idle voting-only leader",
            devices().led_by(3).requests(&[]),
            to(1, MissingKey),
        ),
        (
            "weak key holder",
            devices().holds(1, &[]).battery(2).disk(2, DiskHealth::Slow),
            to(2, MissingKey),
        ),
        (
            "key holder shutting down",
            devices().holds(1, &[]).draining(2),
            STAY,
        ),
        (
            "key holder out of space",
            devices().holds(1, &[]).disk(2, DiskHealth::Full),
            to(2, MissingKey),
        ),
        (
            "nobody can sign",
            devices().holds(1, &[]).holds(2, &[]).battery(1).battery(2),
            STAY,
        ),
    ]);
}

#[test]
fn a_blind_leader_steps_down_only_for_a_node_that_has_read_the_chain_since_r24() {
    use ChainAccess::{Confirmed, Failing, Unset, Working};

    let one_can_read = || healthy().reads([Failing, Failing, Confirmed]);
    check(&[
        ("one can read", one_can_read(), to(3, Blind)),
        (
            "no setting",
            healthy().reads([Unset, Confirmed, Unset]),
            to(2, Blind),
        ),
        (
            "shared outage",
            healthy().reads([Failing, Working, Failing]),
            STAY,
        ),
        (
            "recovered",
            healthy().reads([Working, Confirmed, Confirmed]),
            STAY,
        ),
        (
            "before preferences",
            one_can_read().disk(3, DiskHealth::Slow).battery(3),
            to(3, Blind),
        ),
        ("no hand-back", one_can_read().battery(3).led_by(3), STAY),
        ("after keys", one_can_read().holds(3, &[UNUSED]), STAY),
        ("after a stalled disk", one_can_read().fsync(3, 1_200), STAY),
        (
            "withholding beats not looking",
            healthy().reads([Failing, Unset, Unset]).battery(1),
            STAY,
        ),
        (
            "best successor",
            healthy().reads([Working, Failing, Working]).holds(1, &[]),
            to(3, MissingKey),
        ),
    ]);
}

#[test]
fn a_slow_leader_steps_down_only_for_a_clearly_faster_node_r18() {
    let audit_stalled = Situation {
        apply_delay: Duration::from_secs(3),
        ..devices()
    };
    let audit_slow = Situation {
        apply_delay: Duration::from_secs(2),
        ..devices()
    };
    check(&[
        (
            "congested leader",
            healthy().uplink(1, 1_000).via(&[2]),
            to(2, Slow),
        ),
        (
            "requests arrive at the higher ID",
            healthy().uplink(1, 1_000).via(&[3]),
            to(3, Slow),
        ),
        ("congested follower", healthy().uplink(2, 1_000), STAY),
        ("all links slow", healthy().wan(1_000), STAY),
        (
            "congested sole key holder",
            devices().uplink(1, 1_000).holds(2, &[]),
            STAY,
        ),
        (
            "speed before unused keys",
            devices().uplink(1, 1_000).holds(2, &[ACTIVE]),
            to(2, Slow),
        ),
        (
            "speed before power",
            devices().uplink(2, 1_000).battery(1),
            STAY,
        ),
        ("brief stall", healthy().fsync(1, 950), STAY),
        ("stalled disk", healthy().fsync(1, 1_200), to(2, Stalled)),
        (
            "all disks slow",
            healthy().fsync(1, 1_900).fsync(2, 600).fsync(3, 600),
            STAY,
        ),
        (
            "stalled sole key holder",
            devices().fsync(1, 1_400).holds(2, &[]),
            STAY,
        ),
        (
            "stalled audit file",
            audit_stalled.holds(2, &[UNUSED]),
            to(2, Stalled),
        ),
        (
            "slow audit file, sole key holder",
            audit_slow.holds(2, &[]),
            STAY,
        ),
        (
            "no hand-back before a request",
            devices()
                .uplink(2, 700)
                .holds(1, &[ACTIVE])
                .requests(&[])
                .via(&[]),
            STAY,
        ),
        (
            "slow device",
            devices().keystore(1, 1_600).keystore(2, 100),
            to(2, Slow),
        ),
        (
            "late device",
            devices().overdue(1_200).keystore(2, 900),
            to(2, MissingKey),
        ),
        (
            "late shared KMS",
            devices().overdue(1_200).keystore(2, 1_600),
            STAY,
        ),
        (
            "hung device, slow standby",
            devices().overdue(2_600).keystore(2, 9_000),
            to(2, MissingKey),
        ),
        (
            "baker at a distant follower",
            healthy().wan(100).via(&[3]),
            to(3, Faster),
        ),
        (
            "baker at a nearby follower",
            healthy().wan(10).via(&[3]),
            STAY,
        ),
        (
            "a baker at each follower",
            healthy().wan(100).via(&[2, 3]),
            STAY,
        ),
        (
            "transfer didn't last",
            healthy().wan(100).via(&[3]).backing_off(3, Faster),
            STAY,
        ),
    ]);
}

#[test]
fn a_delivering_leader_steps_down_only_for_a_strictly_healthier_node() {
    let being_removed = Situation {
        is_being_removed: true,
        ..devices()
    };
    check(&[
        (
            "slow disk",
            healthy().disk(1, DiskHealth::Slow),
            to(2, Healthier),
        ),
        (
            "full disk",
            devices().disk(1, DiskHealth::Full),
            to(2, Healthier),
        ),
        ("battery", healthy().battery(1).battery(2), to(3, Healthier)),
        (
            "unknown power",
            healthy().node(2, |node| node.power = Power::Mains),
            STAY,
        ),
        (
            "broken link",
            healthy().cut_off(1, 2).cut_off(2, 1),
            to(3, Healthier),
        ),
        (
            "different weaknesses",
            devices().battery(1).cut_off(2, 3),
            STAY,
        ),
        (
            "shutdown",
            healthy().draining(1).draining(2),
            to(3, Leaving),
        ),
        ("removal", being_removed.holds(2, &[]), to(2, Leaving)),
    ]);
}

#[test]
fn every_device_gets_its_turn() {
    let three_devices = || devices().node(3, |node| *node = healthy().own);
    check(&[
        ("not due", devices().after(HOUR - 1), STAY),
        ("due", devices().after(HOUR), to(2, Rotation)),
        (
            "in the middle of a level",
            Situation {
                is_between_levels: false,
                ..devices().after(HOUR)
            },
            STAY,
        ),
        (
            "overdue, because no successor was fit until the middle of this level",
            Situation {
                is_between_levels: false,
                ..devices().after(2 * HOUR)
            },
            STAY,
        ),
        (
            "requests that never pause",
            Situation {
                is_between_levels: false,
                time_since_pause: Times::default().transfer_interval,
                ..devices().after(HOUR)
            },
            to(2, Rotation),
        ),
        (
            "next ID",
            three_devices().led_by(2).after(HOUR),
            to(3, Rotation),
        ),
        (
            "skips a voting-only node",
            devices().led_by(2).after(HOUR),
            to(1, Rotation),
        ),
        ("skips a battery", devices().battery(2).after(HOUR), STAY),
        (
            "skips a congested node",
            devices().uplink(2, 1_000).after(HOUR),
            STAY,
        ),
        (
            "skips a stalled disk",
            devices().fsync(2, 1_500).after(HOUR),
            STAY,
        ),
        (
            "includes an SD card",
            devices().disk(2, DiskHealth::Slow).after(HOUR),
            to(2, Rotation),
        ),
        (
            "an SD card keeps its turn",
            devices().disk(1, DiskHealth::Slow),
            STAY,
        ),
        (
            "failed device",
            devices().awaits_trial(2).after(60),
            to(2, Trial),
        ),
        ("failed device on trial", devices().awaits_trial(1), STAY),
        (
            "failed trial",
            devices().awaits_trial(2).after(60).backing_off(2, Trial),
            STAY,
        ),
        (
            "unplugged device",
            devices().holds(2, &[]).after(HOUR),
            STAY,
        ),
        (
            "formerly slow device",
            devices().keystore(1, 5).keystore(2, 3_000).after(HOUR),
            to(2, Trial),
        ),
        (
            "device that barely timed out",
            devices().keystore(1, 800).keystore(2, 1_300).after(HOUR),
            to(2, Trial),
        ),
        (
            "equally slow devices",
            devices().keystore(1, 1_300).keystore(2, 1_300).after(HOUR),
            to(2, Rotation),
        ),
    ]);
}

#[test]
fn rotation_judges_a_device_by_the_configured_timeout() {
    let with_settings = |settings: &str| {
        let text = format!("data_dir = '/data'\npeers.address = 'n1:7101'\n{settings}");
        Situation {
            times: Config::parse(&text, "/node.toml".as_ref()).unwrap().times,
            ..devices().keystore(1, 5).keystore(2, 900).after(HOUR)
        }
    };

    check(&[
        ("default", with_settings(""), to(2, Rotation)),
        (
            "lowered",
            with_settings("times.sign_timeout_ms = 600"),
            to(2, Trial),
        ),
    ]);
}

#[test]
fn a_requested_transfer_picks_the_best_node_that_stays() {
    assert_eq!(
        healthy().holds(2, &[UNUSED]).ranked_successors(),
        [NodeId(3), NodeId(2)]
    );
    assert_eq!(
        healthy()
            .holds(2, &[UNUSED])
            .draining(3)
            .ranked_successors(),
        [NodeId(2)]
    );
    assert_eq!(
        healthy().uplink(2, 1_000).battery(3).ranked_successors(),
        [NodeId(3), NodeId(2)]
    );
    assert_eq!(
        healthy()
            .voting_only(2)
            .battery(3)
            .uplink(3, 1_000)
            .ranked_successors(),
        [NodeId(3), NodeId(2)]
    );
}

#[test]
fn leadership_settles_under_any_three_faults_even_without_backoff() {
    let faults: [fn(Situation, u64) -> Situation; 12] = [
        |situation, id| situation.holds(id, &[]),
        |situation, id| situation.holds(id, &[ACTIVE]),
        |situation, id| situation.holds(id, &[UNUSED]),
        |situation, id| situation.disk(id, DiskHealth::Slow).fsync(id, 400),
        |situation, id| situation.fsync(id, 1_800),
        |situation, id| situation.uplink(id, 300),
        |situation, id| situation.uplink(id, 1_000),
        |situation, id| situation.keystore(id, 800),
        |situation, id| situation.keystore(id, 2_500),
        |situation, id| situation.via(&[id]),
        Situation::battery,
        Situation::voting_only,
    ];
    let mut situations = vec![healthy().keystore(1, 5).keystore(2, 5).keystore(3, 5)];
    for _ in 0..3 {
        for situation in std::mem::take(&mut situations) {
            situations.extend(
                faults
                    .iter()
                    .flat_map(|fault| [1, 2, 3].map(|id| fault(situation.clone(), id))),
            );
        }
    }

    for mut situation in situations {
        let mut transfers = BTreeMap::new();
        while let Some(decision) = decide(&situation) {
            assert!(
                transfers.insert(situation.leader, decision).is_none(),
                "{transfers:?} in {situation:?}"
            );
            situation = situation.led_by(decision.to.0);
        }
    }
}

#[test]
fn an_old_slow_signature_does_not_keep_a_congested_leader_in_place() {
    let congested = devices()
        .uplink(1, 1_000)
        .via(&[2])
        .keystore(1, 100)
        .keystore(2, 5_000);
    check(&[
        ("recent", congested.clone(), STAY),
        ("outdated", congested.after(60), to(2, Trial)),
    ]);
}

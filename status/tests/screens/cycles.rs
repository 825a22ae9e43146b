//! R55: plays whole Mainnet cycles through the rule for the cycle's allowance.
//!
//! Each test prints its rates. `QUORATE_CYCLES` sets the number of cycles for each case.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::env;
use std::rc::Rc;

use status::{
    AlertState, AttestationSlots, CycleReadings, DalParticipation, DalSlots, Overview, SeedNonces,
    Status, Topic,
};

use crate::cluster::{healthy, level, the_baker};

const MINUTE: u32 = 10;
const HOUR: u32 = 60 * MINUTE;
const CYCLE: u32 = 24 * HOUR;
const FIRST_LEVEL: u32 = 9_000_000;

/// Healthy bakers miss about this share of their attestations.
const BACKGROUND_MISSES: f64 = 0.01;

/// The attestation slots that a baker expects in each level, from the minimum stake of 6,000 tez up.
const BAKER_SIZES: [f64; 3] = [0.1, 1.0, 10.0];

/// The DAL slots that a baker can attest in an hour.
const DAL_RATES: [f64; 3] = [4.0, 20.0, 600.0];

/// The SplitMix64 generator, which is enough for a model and needs no dependency.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u32 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        u32::try_from((mixed ^ (mixed >> 31)) >> 32).unwrap()
    }

    fn fraction(&mut self) -> f64 {
        f64::from(self.next()) / f64::from(u32::MAX)
    }

    fn below(&mut self, limit: u32) -> u32 {
        self.next() % limit
    }

    /// Draws from a Poisson distribution, as the chain's lottery does.
    fn slots(&mut self, mean: f64) -> u32 {
        let limit = (-mean).exp();
        let mut product = self.fraction();
        let mut slots = 0;
        while product > limit {
            product *= self.fraction();
            slots += 1;
        }
        slots
    }
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The baker is repeatedly down and up for these numbers of levels.
    BakerCrashes { down: u32, up: u32 },
    /// The same, but because of its octez-node, so there are no readings while it is down.
    OctezNodeCrashes { down: u32, up: u32 },
    /// This share of the attestations arrives too late.
    LateAttestations(f64),
    /// The DAL node misses this share of its slots.
    FlakyDalNode(f64),
}

#[derive(Clone, Copy, Debug)]
struct Case {
    baker_size: f64,
    dal_rate: f64,
    fault: Fault,
}

/// What happened in one cycle. The levels count from its start.
#[derive(Default)]
struct Outcome {
    /// The level at which the pings began to pause each time, and the topic of the problem.
    alerts: Vec<(u32, String)>,
    /// The levels at which a problem was reported.
    reported: Vec<u32>,
    /// The levels at which the problem was urgent.
    urgent: Vec<u32>,
    /// The missed attestation and DAL slots, up to each level.
    missed: Vec<(u32, u32)>,
    allowed: (u32, u32),
}

impl Outcome {
    /// A page takes five minutes of an urgent problem.
    fn pages_after(&self, start: u32) -> bool {
        let urgent = Vec::from_iter(self.urgent.iter().filter(|at| **at > start));
        (urgent.array_windows()).any(|[first, .., last]: &[&u32; 6]| **last - **first == 5 * MINUTE)
    }

    /// Returns the share of the allowance for attestations that was used at a level.
    fn used_percent(&self, at: u32) -> u32 {
        self.missed[usize::try_from(at).unwrap()].0 * 100 / self.allowed.0
    }

    /// Returns whether the first alert had this topic, and came before half of its allowance was gone.
    fn alerted_in_time(&self, expected_topic: &str) -> bool {
        let Some((at, topic)) = self.alerts.first() else {
            return false;
        };

        let (attestations, dal) = self.missed[usize::try_from(*at).unwrap()];
        let is_in_time = match expected_topic {
            "missed/dal" => dal * 2 < self.allowed.1,
            _ => attestations * 2 < self.allowed.0,
        };
        is_in_time && topic == expected_topic
    }
}

/// The status for each verdict on the two allowances, because diagnosing it every minute would be slow.
#[derive(Default)]
struct Statuses(RefCell<BTreeMap<[Option<Verdict>; 2], Rc<Status>>>);

/// The used tenths of an allowance, whether it is lost, and whether it is running out.
type Verdict = (u32, bool, bool);

impl Statuses {
    fn of(&self, readings: &CycleReadings, participation: DalParticipation) -> Rc<Status> {
        let mut allowances = readings.allowances();
        if let Some(dal) = &mut allowances.dal {
            dal.is_running_out |= participation.has_stopped();
        }
        let verdicts = [allowances.attestations, allowances.dal].map(|allowance| {
            allowance.map(|it| (it.used_percent / 10, it.is_lost, it.is_running_out))
        });

        let mut statuses = self.0.borrow_mut();
        Rc::clone(statuses.entry(verdicts).or_insert_with(|| {
            let mut facts = healthy(3);
            the_baker(&mut facts).allowances = allowances;
            Rc::new(Status::new(facts))
        }))
    }
}

/// Plays a cycle in which the fault exists whenever `is_faulty` says so, with the leader's schedule.
fn play(
    case: Case,
    statuses: &Statuses,
    random: &mut Random,
    is_faulty: impl Fn(u32) -> bool,
) -> Outcome {
    play_faults(case, statuses, random, |now| {
        is_faulty(now).then_some(case.fault)
    })
}

fn play_faults(
    case: Case,
    statuses: &Statuses,
    random: &mut Random,
    fault_at: impl Fn(u32) -> Option<Fault>,
) -> Outcome {
    #[expect(
        clippy::as_conversions,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the product is small and positive"
    )]
    let expected = (case.baker_size * f64::from(CYCLE)) as u32;
    let mut attestations = AttestationSlots {
        expected,
        allowed: expected - expected * 2 / 3,
        missed: 0,
    };
    let mut dal = DalSlots::default();

    let mut readings = CycleReadings::new(FIRST_LEVEL);
    readings.length = Some(CYCLE);
    let mut participation = DalParticipation::assumed_in(0);
    let mut attested_level = None;
    let mut dal_read_at = None;
    let mut alerts = AlertState::default();
    let mut was_paused = false;
    let mut outcome = Outcome::default();

    for now in 0..CYCLE - 1 {
        let (is_down, has_reading, loses_dal) = match fault_at(now) {
            None => (false, true, false),
            Some(Fault::BakerCrashes { down, up }) => (now % (down + up) < down, true, false),
            Some(Fault::OctezNodeCrashes { down, up }) => {
                let is_down = now % (down + up) < down;
                (is_down, !is_down, false)
            }
            Some(Fault::LateAttestations(share)) => (random.fraction() < share, true, false),
            Some(Fault::FlakyDalNode(share)) => (false, true, random.fraction() < share),
        };
        if !is_down {
            attested_level = Some(level(FIRST_LEVEL + now));
        }
        let is_missed = is_down || random.fraction() < BACKGROUND_MISSES;

        let dal_slots = random.slots(case.dal_rate / f64::from(HOUR));
        dal.attestable += dal_slots;
        if is_missed {
            attestations.missed += random.slots(case.baker_size);
        } else if !loses_dal {
            dal.attested += dal_slots;
        }
        outcome
            .missed
            .push((attestations.missed, dal.attestable - dal.attested));

        if now % MINUTE != 0 {
            continue;
        }
        if has_reading {
            let head = level(FIRST_LEVEL + now);
            if dal_read_at.is_none_or(|then| now - then >= 5 * MINUTE) {
                participation.record(dal, attested_level, readings.has_just_missed_attestations());
                readings.record_dal(head, dal);
                dal_read_at = Some(now);
            }
            readings.record_attestations(head, Some(attestations));
        }

        let status = statuses.of(&readings, participation);
        let is_paused = alerts
            .pause_reason(&status, u64::from(now) * 6000)
            .is_some();
        if is_paused && !was_paused {
            let topic = Topic::of(&status.problems()[0]).to_string();
            outcome.alerts.push((now, topic));
        }
        was_paused = is_paused;
        if !status.warnings.is_empty() {
            outcome.reported.push(now);
        }
        if status.not_baking.is_some() {
            outcome.urgent.push(now);
        }
    }

    outcome.allowed = (attestations.allowed, dal.attestable * 36 / 100);
    outcome
}

fn cycles() -> u32 {
    env::var("QUORATE_CYCLES").map_or(40, |count| count.parse().unwrap())
}

/// Returns the share of seeded cycles for which `check` holds, and prints it.
#[expect(clippy::print_stdout, reason = "a longer run reports its rates")]
fn rate(what: &str, case: Case, check: impl Fn(&Statuses, &mut Random) -> bool) -> f64 {
    let statuses = Statuses::default();
    let mut random = Random(1);
    let passed = (0..cycles()).filter(|_| check(&statuses, &mut random));

    let passed = u32::try_from(passed.count()).unwrap();
    println!("{what}: {passed} of {} cycles, {case:?}", cycles());
    f64::from(passed) / f64::from(cycles())
}

/// Returns each fault that must alert, for each size of baker, with the topic of its alert.
fn losing_cases() -> Vec<(Case, &'static str)> {
    let attestation_faults = [
        Fault::BakerCrashes { down: 40, up: 20 },
        Fault::BakerCrashes { down: 96, up: 144 },
        Fault::OctezNodeCrashes { down: 40, up: 60 },
        Fault::LateAttestations(0.4),
    ]
    .map(|fault| (fault, "missed/attestations"));
    let faults = attestation_faults
        .into_iter()
        .chain([(Fault::FlakyDalNode(0.5), "missed/dal")]);

    let mut cases = Vec::new();
    for (fault, topic) in faults {
        for (baker_size, dal_rate) in BAKER_SIZES.into_iter().zip(DAL_RATES) {
            let case = Case {
                baker_size,
                dal_rate,
                fault,
            };
            cases.push((case, topic));
        }
    }
    cases
}

#[test]
fn the_allowance_says_when_the_seed_nonces_are_unknown_r55() {
    let slots = AttestationSlots {
        expected: 9000,
        allowed: 3000,
        missed: 0,
    };
    for (elapsed, seed_nonces, is_mentioned) in [
        (MINUTE, None, false),
        (HOUR, None, true),
        (HOUR, Some(SeedNonces::Revealed), false),
    ] {
        let mut readings = CycleReadings::new(FIRST_LEVEL);
        readings.length = Some(CYCLE);
        readings.seed_nonces = seed_nonces;
        readings.record_attestations(level(FIRST_LEVEL + elapsed), Some(slots));

        let mut facts = healthy(3);
        the_baker(&mut facts).allowances = readings.allowances();
        let overview = serde_json::to_string(&Overview::new(&Status::new(facts))).unwrap();
        assert_eq!(overview.contains("could not be checked"), is_mentioned);
    }
}

#[test]
fn a_lasting_fault_alerts_before_half_of_the_allowance_is_gone_r55() {
    for (case, topic) in losing_cases() {
        let in_time = rate("alerted in time", case, |statuses, random| {
            let began = random.below(8 * HOUR);
            play(case, statuses, random, |now| now >= began).alerted_in_time(topic)
        });
        assert!(in_time >= 0.95, "{case:?}: {in_time}");
    }
}

#[test]
fn the_problem_clears_within_45_minutes_of_a_repair_r55() {
    for (case, _) in losing_cases() {
        let cleared = rate("cleared in time", case, |statuses, random| {
            let repaired = 10 * HOUR + random.below(4 * HOUR);
            let outcome = play(case, statuses, random, |now| now < repaired);

            let deadline = (repaired + 45 * MINUTE) / MINUTE * MINUTE;
            let was_reported = outcome.reported.first().is_some_and(|at| *at < repaired);
            let alerts_again = outcome.alerts.iter().any(|(at, _)| *at > deadline);
            was_reported && !outcome.reported.contains(&deadline) && !alerts_again
        });
        assert!(cleared >= 0.95, "{case:?}: {cleared}");
    }
}

#[test]
fn one_cause_raises_alerts_about_one_reward_r55() {
    for (case, expected) in losing_cases() {
        let single_topic = rate("named one reward", case, |statuses, random| {
            let outcome = play(case, statuses, random, |_| true);
            outcome
                .alerts
                .iter()
                .all(|(_, topic)| topic.starts_with(expected))
        });
        assert!(single_topic >= 0.95, "{case:?}: {single_topic}");
    }
}

#[test]
fn a_lasting_fault_is_urgent_from_half_of_the_allowance_until_the_rewards_are_lost_r55() {
    let cases = losing_cases().into_iter();
    for (case, _) in cases.filter(|(_, topic)| *topic == "missed/attestations") {
        let was_urgent = rate("was urgent", case, |statuses, random| {
            let began = random.below(HOUR);
            let outcome = play(case, statuses, random, |now| now >= began);

            // While octez-node is down, the last reading is a few minutes old.
            let is_justified = |at: &u32| {
                outcome.used_percent(*at) >= 50 && outcome.used_percent(at - 5 * MINUTE) <= 100
            };
            assert!(outcome.urgent.iter().all(is_justified), "{case:?}");

            let is_in_time = outcome
                .urgent
                .first()
                .is_some_and(|at| outcome.used_percent(*at) < 60);

            // A baker with few slots can look repaired for a moment.
            let minutes = (0..CYCLE - 1).filter(|at| at % MINUTE == 0);
            let at_risk =
                Vec::from_iter(minutes.filter(|at| (60..100).contains(&outcome.used_percent(*at))));
            let urgent = at_risk.iter().filter(|at| outcome.urgent.contains(at));
            is_in_time && !at_risk.is_empty() && urgent.count() * 10 >= at_risk.len() * 8
        });
        assert!(was_urgent >= 0.95, "{case:?}: {was_urgent}");
    }
}

/// A baker with few slots can go half an hour without a miss by chance, which looks like a repair.
#[test]
fn a_large_baker_is_alerted_for_a_fault_for_its_relapse_and_at_half_of_the_allowance_r55() {
    let statuses = Statuses::default();
    let large_bakers = losing_cases()
        .into_iter()
        .filter(|(case, _)| case.baker_size > 1.0);

    for (case, topic) in large_bakers {
        let first_alert = play(case, &statuses, &mut Random(1), |_| true).alerts[0].0;
        let repaired = first_alert..first_alert + 2 * HOUR;
        let outcome = play(case, &statuses, &mut Random(1), |now| {
            !repaired.contains(&now)
        });

        // One more alert says that the attestation rewards are lost.
        let alerts = outcome
            .alerts
            .iter()
            .filter(|(at, _)| outcome.used_percent(*at) < 100);
        let at_half = topic.replace("dal", "dal_half");
        let topics = Vec::from_iter(alerts.map(|(_, topic)| topic));
        assert_eq!(topics, [topic, topic, &at_half], "{case:?}");
    }
}

/// Plays a cycle that begins with an outage of this many levels, and then has the case's fault.
fn play_after_outage(
    case: Case,
    outage: u32,
    statuses: &Statuses,
    random: &mut Random,
    is_faulty: impl Fn(u32) -> bool,
) -> Outcome {
    play_faults(case, statuses, random, |now| {
        if now < outage {
            return Some(Fault::BakerCrashes { down: 1, up: 0 });
        }
        is_faulty(now).then_some(case.fault)
    })
}

#[test]
fn a_low_rate_of_misses_alerts_if_it_would_exhaust_the_allowance_r55() {
    for fault in [
        Fault::BakerCrashes { down: 14, up: 86 },
        Fault::BakerCrashes { down: 25, up: 150 },
        Fault::OctezNodeCrashes { down: 14, up: 86 },
        Fault::LateAttestations(0.14),
    ] {
        for (baker_size, dal_rate) in BAKER_SIZES.into_iter().zip(DAL_RATES) {
            let case = Case {
                baker_size,
                dal_rate,
                fault,
            };
            let in_time = rate("paged before the loss", case, |statuses, random| {
                let outage = 6 * HOUR + random.below(HOUR);
                let outcome = play_after_outage(case, outage, statuses, random, |_| true);

                // The outage's own alert is over by then.
                outcome.used_percent(CYCLE - 2) < 100 || outcome.pages_after(outage + HOUR)
            });
            assert!(in_time >= 0.95, "{case:?}: {in_time}");
        }
    }
}

#[test]
fn even_a_rate_near_that_of_stray_misses_alerts_if_it_would_exhaust_the_allowance_r55() {
    for (baker_size, dal_rate) in BAKER_SIZES.into_iter().zip(DAL_RATES).skip(1) {
        let case = Case {
            baker_size,
            dal_rate,
            fault: Fault::LateAttestations(0.012),
        };
        let in_time = rate("paged before the loss", case, |statuses, random| {
            let outage = 7 * HOUR + 45 * MINUTE;
            let outcome = play_after_outage(case, outage, statuses, random, |_| true);
            outcome.used_percent(CYCLE - 2) < 100
                || outcome.used_percent(outage + HOUR) >= 100
                || outcome.pages_after(outage + HOUR)
        });
        assert!(in_time >= 0.9, "{case:?}: {in_time}");
    }
}

#[test]
fn stray_misses_and_a_restart_page_nobody_although_little_allowance_is_left_r55() {
    for (baker_size, dal_rate) in BAKER_SIZES.into_iter().zip(DAL_RATES) {
        let case = Case {
            baker_size,
            dal_rate,
            fault: Fault::BakerCrashes { down: 1, up: 0 },
        };
        let alerted = rate("urgent again", case, |statuses, random| {
            let outage = 7 * HOUR;
            let stopped = outage + 2 * HOUR + random.below(8 * HOUR);
            let is_down = |now| (stopped..stopped + 2 * MINUTE).contains(&now);
            let outcome = play_after_outage(case, outage, statuses, random, is_down);
            outcome.urgent.iter().any(|at| *at > outage + HOUR)
        });
        assert!(alerted <= 0.05, "{case:?}: {alerted}");
    }
}

#[test]
fn a_healthy_baker_with_a_daily_restart_is_not_alerted_r55() {
    // Few DAL slots are the hardest case, because each is a large share of the cycle's.
    for (baker_size, dal_rate) in [
        (0.1, 0.5),
        (0.1, 2.0),
        (0.1, 3.0),
        (0.1, 4.0),
        (1.0, 20.0),
        (10.0, 600.0),
    ] {
        let case = Case {
            baker_size,
            dal_rate,
            fault: Fault::BakerCrashes { down: 1, up: 0 },
        };
        let alerted = rate("alerted", case, |statuses, random| {
            let stopped = random.below(CYCLE);
            let is_down = |now| (stopped..stopped + 10 * MINUTE).contains(&now);
            !play(case, statuses, random, is_down).alerts.is_empty()
        });
        assert!(alerted <= 0.001, "{case:?}: {alerted}");
    }
}

fn readings_with(missed: u32) -> CycleReadings {
    let mut readings = CycleReadings::new(FIRST_LEVEL);
    readings.length = Some(CYCLE);
    let slots = AttestationSlots {
        expected: 409,
        allowed: 137,
        missed,
    };
    readings.record_attestations(level(FIRST_LEVEL + CYCLE - 2), Some(slots));
    readings
}

#[test]
fn attestation_rewards_are_lost_with_the_first_miss_beyond_the_allowance() {
    for (missed, expected) in [(0, (0, false)), (137, (100, false)), (138, (100, true))] {
        let allowance = readings_with(missed).allowances().attestations.unwrap();
        assert_eq!((allowance.used_percent, allowance.is_lost), expected);
    }
}

#[test]
fn dal_rewards_are_lost_only_with_the_attestation_rewards_or_by_a_denunciation() {
    for (missed, is_denounced, is_lost) in [(0, false, false), (0, true, true), (138, false, true)]
    {
        let mut readings = readings_with(missed);
        let slots = DalSlots {
            cycle: 0,
            attested: 28,
            attestable: 100,
            is_denounced,
        };
        readings.record_dal(level(FIRST_LEVEL + CYCLE - 2), slots);
        // The cycle's last block resets the counts.
        readings.record_dal(level(FIRST_LEVEL + CYCLE - 1), DalSlots::default());

        let allowance = readings.allowances().dal.unwrap();
        assert_eq!((allowance.used_percent, allowance.is_lost), (199, is_lost));
    }
}

#[test]
fn a_finished_cycle_counts_as_paid_only_if_every_condition_is_known_r56() {
    let forfeited = Some(SeedNonces::Forfeited { level: level(7) });
    let revealed = Some(SeedNonces::Revealed);

    for (last_polled, in_the_end, seed_nonces, is_lost) in [
        (130, Some(137), revealed, Some(false)),
        (130, Some(138), revealed, Some(true)),
        (130, Some(137), forfeited, Some(true)),
        (130, Some(137), None, None),
        (130, None, revealed, None),
        (138, None, None, Some(true)),
    ] {
        let mut readings = readings_with(last_polled);
        readings.seed_nonces = seed_nonces;
        let attestations = in_the_end.map(|missed| AttestationSlots {
            expected: 409,
            allowed: 137,
            missed,
        });

        for (attested, is_dal_lost) in [(64, is_lost), (63, Some(true))] {
            let dal = DalSlots {
                attested,
                attestable: 100,
                ..DalSlots::default()
            };
            let rewards = readings.rewards(attestations, Some(dal));
            assert_eq!(
                (rewards.is_lost, rewards.is_dal_lost),
                (is_lost, is_dal_lost),
                "{readings:?}"
            );
        }
    }
}

#[test]
fn missing_figures_are_neither_an_unused_allowance_nor_a_lack_of_rights() {
    let mut readings = readings_with(50);
    readings.record_attestations(level(FIRST_LEVEL + CYCLE - 2), None);

    assert_eq!(readings.allowances().by_reward().count(), 0);
    assert!(!readings.has_no_rights());
}

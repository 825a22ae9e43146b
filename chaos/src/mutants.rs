//! Checks that the simulator detects every [mutant](rules::mutant).
//!
//! A mutant is caught when a schedule that otherwise passes violates an invariant, makes a node
//! exit unexpectedly, or panics.

use std::any::Any;
use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::thread;
use std::time::Duration;

use rules::mutant::{Mutant, activate};

use crate::results::{MutantResult, Origin, Results, Tally, results_dir};
use crate::sim::rivals;
use crate::sim::schedule::{Outcome, Schedule};
use crate::sim::theme::Theme;

/// Which mutants to search for, and how long.
#[derive(Clone, Debug)]
pub struct Options {
    /// The maximum number of seeds for each mutant. Up to 40, the search ends when it is caught.
    pub seeds: u64,
    /// Only mutants whose name contains this.
    pub only: Option<String>,
    /// How many mutants to search for at the same time.
    pub threads: usize,
}

/// A search for a seed that catches a mutant.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct MutantSearch {
    mutant: Mutant,
    seeds: u64,
}

#[derive(Clone, Debug, Default)]
struct MutantSearchResult {
    tried: u64,
    /// The seeds that caught the mutant.
    caught: Vec<u64>,
    /// How many seeds each invariant detected the mutant in.
    detected_by: BTreeMap<String, u64>,
    /// The first violation.
    text: String,
    /// These seeds prove nothing about the mutant.
    failing_without_mutant: Vec<u64>,
}

/// A search of at most this many seeds stops at the first one that catches the mutant.
const QUICK_SEARCH_SEEDS: u64 = 40;
/// How long each schedule injects faults, in virtual time.
const SPAN: Duration = Duration::from_secs(10);

/// Searches for the selected mutants, writes the results file, and returns whether all were caught.
pub fn search(options: &Options) -> io::Result<bool> {
    let only = options.only.as_deref().unwrap_or_default();
    let is_wanted = |mutant: &Mutant| mutant.name().contains(only);
    let mutants: Vec<Mutant> = Mutant::ALL.into_iter().filter(is_wanted).collect();

    let mut results = Results::of(Origin::here());
    let mut tally = Tally::start();
    for chunk in mutants.chunks(options.threads.max(1)) {
        for (search, found) in run_parallel(chunk, options.seeds) {
            tally.count(!found.caught.is_empty() && found.failing_without_mutant.is_empty());
            let result = search.result(&found);
            print(&result, &found)?;
            results.mutants.push(result);
        }
    }

    results
        .write(&results_dir().join("mutants.json"))
        .map_err(io::Error::other)?;
    writeln!(io::stdout(), "{tally}")?;
    Ok(tally.is_ok())
}

fn run_parallel(mutants: &[Mutant], seeds: u64) -> Vec<(MutantSearch, MutantSearchResult)> {
    thread::scope(|scope| {
        let mut running = Vec::new();
        for mutant in mutants.iter().copied() {
            let search = MutantSearch { mutant, seeds };
            running.push((search, scope.spawn(move || search.run())));
        }

        let results = running.into_iter().map(|(search, running)| {
            let found = running
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            (search, found)
        });
        results.collect()
    })
}

fn print(result: &MutantResult, found: &MutantSearchResult) -> io::Result<()> {
    let mut out = io::stdout();
    let name = &result.name;
    match result.needed {
        Some(needed) => writeln!(
            out,
            "{name}: caught by seed {needed} ({} of {}), {}: {}",
            result.caught,
            result.seeds,
            result.invariants.join(", "),
            result.text
        )?,
        None => writeln!(out, "{name}: NOT CAUGHT in {} seeds", result.seeds)?,
    }

    if !found.failing_without_mutant.is_empty() {
        let seeds = &found.failing_without_mutant;
        writeln!(out, "{name}: these seeds also fail without it: {seeds:?}")?;
    }
    Ok(())
}

impl MutantSearch {
    fn run(&self) -> MutantSearchResult {
        let mut found = MutantSearchResult::default();
        for (tried, seed) in (1..=self.seeds).zip(seeds(self.mutant)) {
            found.tried = tried;
            let schedule = Schedule {
                seed,
                fault_duration: SPAN,
                theme: Some(theme(self.mutant)),
            };
            let Some((detected_by, text)) = run_with_mutant(self.mutant, schedule) else {
                continue;
            };

            let without_mutant = schedule.run();
            if !without_mutant.is_ok() {
                found.failing_without_mutant.push(seed);
                continue;
            }

            if found.caught.is_empty() {
                found.text = text;
            }
            found.caught.push(seed);
            for invariant in detected_by {
                let count = found.detected_by.entry(invariant).or_default();
                *count = count.saturating_add(1);
            }

            if self.seeds <= QUICK_SEARCH_SEEDS {
                break;
            }
        }
        found
    }

    fn result(&self, found: &MutantSearchResult) -> MutantResult {
        let mut detected_by: Vec<_> = found.detected_by.iter().collect();
        detected_by.sort_by_key(|(_, count)| std::cmp::Reverse(**count));

        MutantResult {
            name: self.mutant.name().to_owned(),
            text: found.text.clone(),
            seeds: found.tried,
            caught: u64::try_from(found.caught.len()).unwrap_or(u64::MAX),
            needed: found.caught.first().copied(),
            invariants: detected_by.into_iter().map(|(by, _)| by.clone()).collect(),
            reproduce: format!(
                "QUORATE_MUTANT='{}' make chaos-mutants SEEDS={}",
                self.mutant.name(),
                found.tried
            ),
        }
    }
}

/// Returns what detected the mutant and a description, or `None` if the schedule passed.
fn run_with_mutant(mutant: Mutant, schedule: Schedule) -> Option<(Vec<String>, String)> {
    let running = thread::spawn(move || {
        let _active = activate(mutant);
        schedule.run()
    });
    match running.join() {
        Ok(outcome) if outcome.is_ok() => None,
        Ok(outcome) => Some(describe(&outcome)),
        Err(panic) => Some((vec!["a panic".to_owned()], panic_text(panic.as_ref()))),
    }
}

/// Prefers violated invariants to unexplained exits, because most mutants cause both.
fn describe(outcome: &Outcome) -> (Vec<String>, String) {
    let violated = outcome.result.violated_invariants();
    let mut detected_by: Vec<String> = violated
        .iter()
        .map(|invariant| format!("{invariant:?}"))
        .collect();
    if detected_by.is_empty() {
        detected_by.push("the simulator".to_owned());
    }

    let violation = outcome.result.violations.first();
    let text = violation
        .map(|violation| violation.text.clone())
        .or_else(|| outcome.unexplained.first().cloned());
    (detected_by, text.unwrap_or_default())
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("the run panicked").to_owned()
}

/// Returns the seeds to try. In the competing-cluster theme the seed selects the scenario, so this
/// only yields the seeds of the scenario that exposes the mutant.
fn seeds(mutant: Mutant) -> impl Iterator<Item = u64> {
    let scenarios = [
        (Mutant::CardSignatureUnverified, rivals::COUNT),
        (Mutant::HeadNotClosed, 4),
        (Mutant::GivesWayForEver, 5),
        (Mutant::RemovedNodePinned, 6),
        (Mutant::StoppedNodesNotCalled, 8),
        (Mutant::MembersNotHandedOver, 9),
        (Mutant::OrderNotPassedOn, 10),
        (Mutant::ReportsBeforeStop, 11),
        (Mutant::HandoverEmpty, 11),
        (Mutant::NoWaitAtStart, 12),
    ];

    let scenario = scenarios
        .into_iter()
        .find(|(exposed, _)| *exposed == mutant);
    let (first, step) = match scenario {
        Some((_, first)) => (first, rivals::COUNT),
        None => (first_seed(mutant), 1),
    };
    std::iter::successors(Some(first), move |seed: &u64| seed.checked_add(step))
}

/// Returns the seed of the fixed case or drill that exposes a mutant, so that the search skips the
/// unrelated ones.
const fn first_seed(mutant: Mutant) -> u64 {
    match mutant {
        Mutant::ElectionIgnoresDisks => 2,
        Mutant::ElectionInterrupted => 4,
        Mutant::SlowDeviceIsBroken => 7,
        Mutant::RotationSkipsSlowDisk => 8,
        Mutant::UnusedKeysCounted => 9,
        Mutant::SearchNotEnded | Mutant::SearchEndedOnlyForVoters => 10,
        Mutant::NoBackoff | Mutant::AskerNotReset => 11,
        Mutant::SlowLeaderStays => 13,
        Mutant::NoTrial => 14,
        Mutant::LastEntryDecidesMode | Mutant::KeystoreDecidesMode | Mutant::AnyKeystoreSigns => {
            crate::sim::theme::KEYSTORE_CHANGES
        }
        Mutant::NoCommitDelay | Mutant::RetryStartsOver => 15,
        Mutant::LeaderGivesUpKeys => 20,
        Mutant::SearchConfirmsLeader => 24,
        // Only one random schedule in twenty exposes this, so start at one that is known to.
        Mutant::LaterLevelIgnored => 53,
        _ => 1,
    }
}

/// Returns the theme that is most likely to expose a mutant.
const fn theme(mutant: Mutant) -> Theme {
    match mutant {
        Mutant::AppendNotSynced | Mutant::RestartTrustsPageCache => Theme::Restarts,
        Mutant::VoteNotSynced | Mutant::OwnSignatureAccused => Theme::Elections,
        Mutant::ReleaseBeforeCommit
        | Mutant::DecisionFromLocalState
        | Mutant::TwoDigestsForOneLevelRound
        | Mutant::FollowerSigns
        | Mutant::OneStateDiffers => Theme::Mixed,
        Mutant::WipedDiskAccepted
        | Mutant::OlderDiskAccepted
        | Mutant::CloneAccepted
        | Mutant::EndAssumed => Theme::Disks,
        Mutant::RecordSkipped | Mutant::SecondRecordWins => Theme::Signers,
        Mutant::PurgeBeforeSnapshotDurable | Mutant::SnapshotWithStaleWatermark => Theme::Snapshots,
        Mutant::FirstLevelIgnored
        | Mutant::DisableAnsweredBeforeCommitted
        | Mutant::RecordNotGated
        | Mutant::GenerationIgnored
        | Mutant::ImportNotClosed => Theme::Operators,
        Mutant::IdReused
        | Mutant::RemovedKeyJoins
        | Mutant::FourVoters
        | Mutant::VotesTooEarly
        | Mutant::NewNodeUnknown
        | Mutant::RemovedNodeTrusted
        | Mutant::RecoveredFromBackup
        | Mutant::OldNodesNotStopped => Theme::Members,
        Mutant::CardSignatureUnverified
        | Mutant::GivesWayForEver
        | Mutant::RemovedNodePinned
        | Mutant::ReportsBeforeStop
        | Mutant::HandoverEmpty
        | Mutant::MembersNotHandedOver
        | Mutant::OrderNotPassedOn
        | Mutant::StoppedNodesNotCalled
        | Mutant::NoWaitAtStart
        | Mutant::HeadNotClosed => Theme::Rivals,
        Mutant::PartNotGranted
        | Mutant::PartBeforeApplied
        | Mutant::BakerNotChecked
        | Mutant::BakersFromState
        | Mutant::OperationWithShare => Theme::Traitor,
        Mutant::RaftImpatient
        | Mutant::SearchNotEnded
        | Mutant::SearchEndedOnlyForVoters
        | Mutant::SearchConfirmsLeader
        | Mutant::EarlyConflictPassedOn
        | Mutant::LostEntryPassedOn
        | Mutant::LeaderNotMissed
        | Mutant::ListensTooShort
        | Mutant::AskerNotReset
        | Mutant::HellosCounted
        | Mutant::ReachNotChecked
        | Mutant::BehindCounted
        | Mutant::NoEmptyEntry
        | Mutant::HelloNotPadded
        | Mutant::StuckLeaderStays
        | Mutant::NoBackoff
        | Mutant::LastEntryDecidesMode
        | Mutant::KeystoreDecidesMode
        | Mutant::AnyKeystoreSigns => Theme::Drills,
        Mutant::SlowLeaderStays
        | Mutant::LeaderGivesUpKeys
        | Mutant::UnusedKeysCounted
        | Mutant::SlowDeviceIsBroken
        | Mutant::RotationSkipsSlowDisk
        | Mutant::NoTrial
        | Mutant::RetryStartsOver
        | Mutant::NoCommitDelay
        | Mutant::ElectionIgnoresDisks
        | Mutant::ElectionInterrupted => Theme::Slow,
        Mutant::RepeatNotNoted
        | Mutant::LateAttestationGiven
        | Mutant::AnyBytesConsent
        | Mutant::OneConsentEnough
        | Mutant::LaterLevelIgnored
        | Mutant::SnapshotWithoutBakers
        | Mutant::OwnConflictExcused => Theme::Bakers,
        Mutant::BlockDoesNotWait
        | Mutant::NewKeyNotLookedUp
        | Mutant::OnlyLastGapKept
        | Mutant::SnapshotWithoutGaps
        | Mutant::UnsignedGrantEndsGap
        | Mutant::CleanGapNotShared
        | Mutant::MissingBlockIsClean
        | Mutant::PauseWithoutBlocks
        | Mutant::BlindLeaderStays => Theme::LookBack,
    }
}

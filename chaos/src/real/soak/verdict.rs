//! Judges what a soak test observed.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;
use status::Code;

use super::plan::Fault;
use super::prometheus::{Alert, AlertSeverity};
use super::resources::{RESOURCES, Sample};
use crate::baker::LevelResult;

/// The only page that the test deserves. It also shows that the rules were evaluated.
const CONFLICT_ALERT: &str = "QuorateConflict";

/// Returns whether the test itself causes a problem: it sends conflicting requests, and makes no
/// backup until the end.
pub(super) const fn is_expected(code: Code, is_upgrading: bool) -> bool {
    matches!(code, Code::Conflict | Code::NoBackup)
        || (is_upgrading && matches!(code, Code::VersionsDiffer))
}

/// A fault, and everything that happened until the cluster had recovered from it.
#[derive(Debug, Serialize)]
pub(super) struct Episode {
    pub(super) fault: Fault,
    pub(super) details: String,
    pub(super) levels: Vec<LevelResult>,
    /// The time from clearing the fault until no node reported a problem.
    pub(super) recovery: Duration,
    /// The problems that didn't resolve in time.
    pub(super) problems: Vec<String>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Observations {
    pub(super) earlier_version: String,
    pub(super) version: String,
    pub(super) episodes: Vec<Episode>,
    /// The levels that belong to no episode.
    pub(super) quiet_levels: Vec<LevelResult>,
    /// Counted from the end of the upgrade, so that the earlier release can't meet the target.
    pub(super) refused_conflicts: u64,
    /// Whether the healed cluster recorded its last signatures, which `auto` avoids for key files.
    pub(super) still_records_signatures: bool,
    pub(super) samples: Vec<Sample>,
    pub(super) fired_alerts: BTreeSet<Alert>,
    /// The alerts that were still pending or firing at the end.
    pub(super) unresolved_alerts: BTreeSet<Alert>,
    /// What is wrong with the history.
    pub(super) violations: Vec<String>,
}

impl Observations {
    /// Describes each target that was missed.
    pub(super) fn failures(&self) -> Vec<String> {
        let mut failures = self.violations.clone();
        if self.refused_conflicts == 0 {
            failures.push("No conflicting request was refused".to_owned());
        }
        if self.still_records_signatures {
            failures.push("Signatures were still being recorded in `auto` mode".to_owned());
        }

        for (number, episode) in (1_usize..).zip(&self.episodes) {
            let name = format!("Fault {number} ({}; {})", episode.fault, episode.details);
            let lost = count_lost(&episode.levels);
            if lost > episode.fault.kind.lost_levels_max() {
                failures.push(format!(
                    "{name} lost {lost} of {} levels",
                    episode.levels.len()
                ));
            }
            for problem in &episode.problems {
                failures.push(format!("{name} left a problem: {problem}"));
            }
        }

        let lost = count_lost(&self.quiet_levels);
        if lost > 0 {
            failures.push(format!("Levels lost without a fault: {lost}"));
        }

        failures.extend(
            RESOURCES
                .iter()
                .filter_map(|resource| resource.failure(&self.samples)),
        );
        failures.extend(self.alert_failures());
        failures
    }

    fn alert_failures(&self) -> Vec<String> {
        let mut failures = Vec::new();
        if !self
            .fired_alerts
            .iter()
            .any(|alert| alert.name == CONFLICT_ALERT)
        {
            failures.push(format!(
                "The conflicting requests never fired `{CONFLICT_ALERT}`"
            ));
        }

        for Alert { name, severity } in &self.fired_alerts {
            if *severity == AlertSeverity::Page && name != CONFLICT_ALERT {
                failures.push(format!("`{name}` paged the operator"));
            }
        }
        for Alert { name, .. } in &self.unresolved_alerts {
            failures.push(format!("`{name}` did not resolve"));
        }
        failures
    }
}

pub(super) fn count_lost(levels: &[LevelResult]) -> usize {
    levels.iter().filter(|level| level.error.is_some()).count()
}

#[cfg(test)]
mod tests {
    use super::super::plan::{FaultKind, LONG_LIVED};
    use super::super::resources::Usage;
    use super::*;

    fn passes(change: impl FnOnce(&mut Observations)) -> bool {
        let mut run = Observations {
            refused_conflicts: 1,
            fired_alerts: [alert(CONFLICT_ALERT, AlertSeverity::Page)].into(),
            ..Observations::default()
        };
        change(&mut run);
        run.failures().is_empty()
    }

    fn alert(name: &str, severity: AlertSeverity) -> Alert {
        Alert {
            name: name.to_owned(),
            severity,
        }
    }

    fn lost_levels(count: usize) -> Vec<LevelResult> {
        vec![
            LevelResult {
                error: Some("late".to_owned()),
                ..LevelResult::default()
            };
            count
        ]
    }

    fn episode(kind: FaultKind, lost: usize) -> Episode {
        Episode {
            fault: Fault {
                kind,
                on_leader: true,
            },
            details: String::new(),
            levels: lost_levels(lost),
            recovery: Duration::ZERO,
            problems: Vec::new(),
        }
    }

    /// `usage` maps a level to a machine's memory, file descriptors and disk use.
    fn usage_passes(machine: u64, duration: u64, usage: fn(u64) -> [u64; 3]) -> bool {
        let samples = (0..duration).step_by(6).map(|levels| {
            let [memory_kib, descriptors, disk_kib] = usage(levels);
            Sample {
                levels,
                machines: [(
                    machine,
                    Usage {
                        memory_kib,
                        descriptors,
                        disk_kib,
                    },
                )]
                .into(),
            }
        });
        passes(|run| run.samples = samples.collect())
    }

    #[test]
    fn each_fault_has_its_own_allowance_of_lost_levels() {
        for (kind, allowed) in [
            (FaultKind::Upgrade, 0),
            (FaultKind::Restart, 0),
            (FaultKind::Kill, 0),
            (FaultKind::PowerCut, 0),
            (FaultKind::Replacement, 0),
            (FaultKind::FailedLink, 0),
            (FaultKind::LowSpace, 0),
            (FaultKind::SlowLink, 1),
            (FaultKind::SlowDisk, 1),
            (FaultKind::Stalls, 1),
            (FaultKind::SlowFirstNode, 3),
            (FaultKind::ReplayedApply, 0),
            (FaultKind::NewerVersion, 0),
            (FaultKind::JointPowerCut, 1),
        ] {
            assert!(passes(|run| run.episodes = vec![episode(kind, allowed)]));
            // One fault can't use the allowance of another.
            let episodes = vec![episode(kind, 0), episode(kind, allowed + 1)];
            assert!(!passes(|run| run.episodes = episodes), "{kind:?}");
        }
        assert!(!passes(|run| run.quiet_levels = lost_levels(1)));
    }

    #[test]
    fn a_violation_or_a_run_without_conflicts_fails() {
        assert!(!passes(|run| run.violations.push("I1".to_owned())));
        assert!(!passes(|run| run.refused_conflicts = 0));
    }

    #[test]
    fn a_run_that_keeps_recording_signatures_fails() {
        assert!(!passes(|run| run.still_records_signatures = true));
    }

    #[test]
    fn an_unresolved_problem_fails() {
        let mut episode = episode(FaultKind::SlowDisk, 0);
        episode.problems.push("disk_slow".to_owned());
        assert!(!passes(|run| run.episodes.push(episode)));
    }

    #[test]
    fn only_conflicts_may_page_and_every_alert_must_resolve() {
        let page = || [alert("QuorateNoLeader", AlertSeverity::Page)];
        let ticket = || [alert("QuorateManyElections", AlertSeverity::Ticket)];

        assert!(passes(|run| run.fired_alerts.extend(ticket())));
        assert!(!passes(|run| run.fired_alerts.extend(page())));
        assert!(!passes(|run| run.unresolved_alerts.extend(ticket())));
        assert!(!passes(|run| run.fired_alerts.clear()));
    }

    #[test]
    fn versions_may_differ_only_during_the_upgrade() {
        assert!(is_expected(Code::VersionsDiffer, true));
        assert!(!is_expected(Code::VersionsDiffer, false));
        assert!(!is_expected(Code::NodeSilent, true));
    }

    #[test]
    fn warm_up_spikes_and_a_filling_log_are_not_leaks() {
        let hour_passes = |usage| usage_passes(LONG_LIVED, 600, usage);
        assert!(hour_passes(|level| [level.min(100) * 300, 40, 0]));
        assert!(hour_passes(|level| [
            0,
            if level > 570 { 90 } else { 40 },
            0
        ]));
        assert!(hour_passes(|level| [level * 4, 40, level * 4]));
        assert!(hour_passes(|level| [
            level % 120 * 100,
            40,
            level % 120 * 100
        ]));
    }

    #[test]
    fn a_leak_fails_even_under_a_sawtooth() {
        let hour_passes = |usage| usage_passes(LONG_LIVED, 600, usage);
        assert!(!hour_passes(|level| [
            0,
            40,
            level % 120 * 100 + level * 25
        ]));
        assert!(!hour_passes(|level| [0, 40 + level / 40, 0]));
        assert!(!hour_passes(|level| [0, 40, level * 15]));
    }

    #[test]
    fn the_log_does_not_excuse_growth_forever() {
        assert!(!usage_passes(LONG_LIVED, 28_800, |level| [
            0,
            40,
            level * 3
        ]));
    }

    #[test]
    fn a_step_of_the_allocator_passes_but_a_memory_leak_fails() {
        let hour_passes = |usage| usage_passes(LONG_LIVED, 600, usage);
        assert!(hour_passes(|level| [12_000 + level / 400 * 6_000, 40, 0]));
        assert!(!hour_passes(|level| [12_000 + level * 50, 40, 0]));
    }

    #[test]
    fn nodes_that_restart_must_stay_below_the_ceilings() {
        assert!(usage_passes(1, 600, |_| [20_000, 40, 75_000]));
        assert!(!usage_passes(1, 600, |_| [20_000, 40, 120_000]));
    }
}

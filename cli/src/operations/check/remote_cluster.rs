//! Brings the cluster's own headline and problems into the report on a baker host.
//!
//! More serious severities compare as smaller.
//! `report.is_connecting` is set when these checks run at the end of `quorate connect`.

use status::{Code, Outlook, Problem, Severity};

use super::finding::{Finding, LocalCode};
use super::report::Report;
use crate::baker_host::health::{Health, View, unreachable_headline};
use crate::baker_host::record::ConnectionRecord;

#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Strictness {
    /// Serious problems and missed attestations fail the check.
    Strict,
    /// The cluster's problems are listed, but never fail the check.
    Advisory,
}

pub(super) async fn check(report: &mut Report, record: &ConnectionRecord, strictness: Strictness) {
    let Some(health) = Health::fetch(record).await else {
        report.set_headline(unreachable_headline());
        return;
    };

    match health.view {
        View::Overview(overview) => {
            if overview.problems.is_empty() && overview.headline.outlook == Outlook::Good {
                report.record("the cluster reports no problems", None);
            }
            report.set_headline(overview.headline);
            for problem in overview.problems {
                add_problem(report, problem, strictness);
            }
        }
        // We can't decode this node's problem list.
        View::Basic(basic) => {
            report.set_headline(basic.headline());
            if basic.is_alerting && !report.is_connecting {
                let diagnosis = format!("{} reports an urgent problem", health.source.name);
                let mut finding = Finding::new(LocalCode::ClusterAlert, Severity::Now, diagnosis)
                    .with_command("On a node, run", "quorate check");
                finding.is_advisory = strictness == Strictness::Advisory;
                report.add(finding);
            }
        }
    }
    report.note(format!("Status page: {}", health.source.page_url()));
}

fn add_problem(report: &mut Report, problem: Problem, strictness: Strictness) {
    // Until the baker is connected, the cluster naturally complains about its silence.
    let prevents_signing =
        problem.stops_baking() && matches!(problem.code, Code::KeyMissing | Code::KeyDisabled);
    if report.is_connecting && !prevents_signing {
        return;
    }

    // `missed` stands for several losses. Only the node knows which, so its advice stays there.
    let mut finding = Finding::from(problem);
    if finding.problem.code == Code::BakerNotReady {
        finding = finding.with_fix(
            "If those keys are for this host's baker, fix what the rest of this report says about \
             it, and check again.",
        );
    } else if finding.problem.code == Code::BakerSilent {
        finding = finding.with_fix(
            "Fix any other problems listed here. If levels are still being missed, run \
             `quorate status` on a node for details, including any failed or refused requests. If \
             there are none, read your baker's log and check its octez-node.",
        );
    }

    // A loss starts out with a low severity, but only so that a restart triggers no alert. It
    // therefore fails the check unless the node has marked it as advisory.
    if !finding.problem.is_missing_attestations() {
        finding.is_advisory = finding.problem.severity > Severity::Soon;
    }
    finding.is_advisory |= strictness == Strictness::Advisory;
    report.add(finding);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checking_a_url_lists_cluster_problems_without_failing() {
        for code in [Code::BakerSilent, Code::Missed, Code::KeyDisabled] {
            for severity in [Severity::Stake, Severity::Now, Severity::Later] {
                let mut report = Report::default();
                add_problem(
                    &mut report,
                    Problem::new(code, severity, "A problem"),
                    Strictness::Advisory,
                );

                report.outcome().unwrap();
                assert_eq!(report.to_json()["findings"][0]["code"], code.name());
            }
        }
    }

    #[test]
    fn a_loss_keeps_its_advice_and_passes_the_check_only_if_it_is_advisory() {
        for is_advisory in [true, false] {
            let mut problem = Problem::new(Code::Missed, Severity::Soon, "A loss").with_fix("Ask.");
            problem.is_advisory = is_advisory;

            let mut report = Report::default();
            add_problem(&mut report, problem, Strictness::Strict);
            assert_eq!(report.outcome().is_ok(), is_advisory);
            assert_eq!(report.to_json()["findings"][0]["next"], "Ask.");
        }
    }

    #[test]
    fn missed_attestations_fail_the_check_before_they_trigger_an_alert() {
        for (code, fails) in [
            (Code::BakerSilent, true),
            (Code::Missed, true),
            (Code::DiskSlow, false),
        ] {
            let problem = Problem::new(code, Severity::Later, "A problem");

            let mut report = Report::default();
            add_problem(&mut report, problem.clone(), Strictness::Strict);
            assert_eq!(report.outcome().is_err(), fails, "{code:?}");
            assert_eq!(report.to_json()["findings"][0]["code"], code.name());

            let mut report = Report::for_connect();
            add_problem(&mut report, problem, Strictness::Strict);
            report.outcome().unwrap();
        }
    }
}

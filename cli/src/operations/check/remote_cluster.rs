//! Brings the cluster's own headline and problems into the report on a baker host.

use status::{Code, Cost, Outlook, Problem};

use super::finding::{Finding, LocalCode};
use super::report::Report;
use crate::baker_host::health::{Health, View, unreachable_headline};
use crate::baker_host::record::Record;

/// Problems that are less serious than `threshold` are listed, but don't fail the check.
pub(super) async fn check(report: &mut Report, record: &Record, threshold: Cost) {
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
                add_problem(report, problem, threshold);
            }
        }
        View::Legacy(legacy) => {
            report.set_headline(legacy.headline());
            if legacy.is_alerting && !report.is_connecting {
                let diagnosis = format!("{} reports an urgent problem", health.source.name);
                report.add(
                    Finding::new(LocalCode::ClusterAlert, Cost::Now, diagnosis)
                        .with_command("On a node, run", "quorate check"),
                );
            }
        }
    }
    report.note(format!("Status page: {}", health.source.page_url()));
}

fn add_problem(report: &mut Report, problem: Problem, threshold: Cost) {
    // Until the baker is connected, the cluster naturally complains about its silence.
    let prevents_signing =
        problem.stops_baking() && matches!(problem.code, Code::KeyMissing | Code::KeyDisabled);
    if report.is_connecting && !prevents_signing {
        return;
    }

    // Missed attestations start out with a low cost, but only so that a restart triggers no alert.
    let mut finding = Finding::from(problem);
    if finding.problem.is_missing_attestations() {
        finding = finding.with_fix(
            "Fix any other problems listed here, then read your baker's log and check its \
             octez-node. `quorate status` on a node shows whether requests were refused.",
        );
    } else {
        finding.is_advisory = finding.problem.cost > threshold;
    }
    report.add(finding);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missed_attestations_fail_the_check_before_they_trigger_an_alert() {
        for (code, fails) in [
            (Code::BakerSilent, true),
            (Code::Missed, true),
            (Code::DiskSlow, false),
        ] {
            let problem = Problem::new(code, Cost::Later, "A problem");

            let mut report = Report::default();
            add_problem(&mut report, problem.clone(), Cost::Soon);
            assert_eq!(report.outcome().is_err(), fails, "{code:?}");
            assert_eq!(report.to_json()["findings"][0]["code"], code.name());

            let mut report = Report::for_connect();
            add_problem(&mut report, problem, Cost::Soon);
            report.outcome().unwrap();
        }
    }
}

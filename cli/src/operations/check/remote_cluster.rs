//! Brings the cluster's own headline and problems into the report on a baker host.
//!
//! More serious severities compare as smaller.
//! `report.is_connecting` is set when these checks run at the end of `quorate connect`.

use std::collections::BTreeSet;

use node::facts::RosterKey;
use rules::state::KeyRole;
use status::{Code, Outlook, Problem, Severity};
use tezos::PublicKeyHash;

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

/// Lets the check pass despite the problems of bakers that this host doesn't run. `is_ours` says whether
/// one of its wallets has or needs a key. If we can't tell whose a problem is, it still fails.
pub(super) fn excuse_other_bakers(
    report: &mut Report,
    cluster_keys: &[&RosterKey],
    is_ours: impl Fn(PublicKeyHash) -> bool,
) {
    let own_bakers: Option<BTreeSet<_>> = cluster_keys
        .iter()
        .filter(|key| key.role != KeyRole::Companion && !key.never_attests && is_ours(key.key))
        .map(|key| Some(key.delegate.as_ref()?.address))
        .collect();
    let Some(own_bakers) = own_bakers.filter(|bakers| !bakers.is_empty()) else {
        return;
    };

    // The roster has no disabled keys, so a problem's own key can show that a further baker is ours.
    report.excuse(|problem| {
        problem
            .delegate
            .is_some_and(|baker| !own_bakers.contains(&baker))
            && !problem.key.is_some_and(&is_ours)
    });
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
    use serde_json::json;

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
    fn only_a_problem_that_is_known_to_be_another_bakers_passes_the_check() {
        let hash = |curve| PublicKeyHash::from_bytes(&[curve; PublicKeyHash::LEN]).unwrap();
        let [our_key, our_baker, other_baker] = [1, 2, 3].map(hash);

        for (known_baker, about, problem_key, passes) in [
            (Some(our_baker), Some(other_baker), None, true),
            (Some(our_baker), Some(our_baker), None, false),
            (Some(our_baker), None, None, false),
            (Some(our_baker), Some(other_baker), Some(our_key), false),
            (None, Some(other_baker), None, false),
        ] {
            let delegate = known_baker
                .map(|address| json!({ "address": address, "keys": [], "is_deactivated": false }));
            let key = json!({
                "key": our_key, "role": "consensus", "delegate": delegate, "authorized_keys": [],
                "bakers": {}, "shared": false, "signs_text": false, "never_attests": false, "attested": [],
            });
            let key: RosterKey = serde_json::from_value(key).unwrap();
            let mut problem = Problem::new(Code::BakerSilent, Severity::Now, "A problem");
            (problem.delegate, problem.key) = (about, problem_key);

            let mut report = Report::default();
            add_problem(&mut report, problem, Strictness::Strict);
            excuse_other_bakers(&mut report, &[&key], |key| key == our_key);
            assert_eq!(
                report.outcome().is_ok(),
                passes,
                "{known_baker:?}, {about:?}"
            );
            let outlook = &report.to_json()["headline"]["outlook"];
            assert_eq!(outlook == "bad", !passes);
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

//! Collects and presents the results of the checks.

use node::exit::ExitError;
use node::input::without_secrets;
use serde_json::{Value, json};
use status::phrasing::join_with_and;
use status::{Code, Headline, Outlook, Problem, Severity};
use tezos::PublicKeyHash;

use super::finding::{Finding, LocalCode};
use crate::Result;
use crate::local::shell_command::NotInspected;
use crate::ui::prompt::singular_or_plural;
use crate::ui::{Screen, Style, Text};

const FOREIGN_ADVICE: &str = "This concerns another baker in the cluster, so it doesn't fail this check. \
     For advice, run `quorate status` on a node.";

/// The results for one cluster.
#[derive(Default)]
pub(crate) struct Report {
    /// The load balancer that was checked, if any.
    pub(crate) signer_url: Option<String>,
    /// The cluster's headline, which doesn't account for our own findings.
    headline: Option<Headline>,
    /// Whether this is the report with which `quorate connect` ends.
    pub(super) is_connecting: bool,
    /// Most serious first.
    findings: Vec<Finding>,
    notes: Vec<String>,
    passed: Vec<&'static str>,
}

/// How a report shows the checks that have passed.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum PassedChecks {
    Listed,
    Counted,
}

impl Report {
    pub(crate) fn for_connect() -> Self {
        Self {
            is_connecting: true,
            ..Self::default()
        }
    }

    /// Returns the severity for a problem that should fail `check`, but doesn't stand in the way of
    /// `connect`.
    pub(super) const fn unless_connecting(&self, severity: Severity) -> Severity {
        if self.is_connecting {
            Severity::Nothing
        } else {
            severity
        }
    }

    /// Records a check. It has passed, and `claim` is true, if there are no findings.
    pub(crate) fn record(
        &mut self,
        claim: &'static str,
        findings: impl IntoIterator<Item = Finding>,
    ) {
        let mut findings = findings.into_iter().peekable();
        if findings.peek().is_none() && !self.passed.contains(&claim) {
            self.passed.push(claim);
        }
        for finding in findings {
            self.insert(finding);
        }
    }

    /// Like `record`, for a claim that a search has found nothing. It can't pass if the search had
    /// `gaps`.
    pub(super) fn record_search(
        &mut self,
        claim: &'static str,
        findings: impl IntoIterator<Item = Finding>,
        gaps: &[NotInspected],
    ) {
        if gaps.is_empty() {
            return self.record(claim, findings);
        }
        self.extend(findings);
        self.extend(gaps.iter().map(Finding::not_inspected));
    }

    /// Adds a finding, unless the same diagnosis is already listed.
    pub(crate) fn add(&mut self, finding: Finding) {
        let is_listed = self
            .findings
            .iter()
            .any(|listed| listed.problem.diagnosis == finding.problem.diagnosis);
        if !is_listed {
            self.insert(finding);
        }
    }

    pub(crate) fn extend(&mut self, findings: impl IntoIterator<Item = Finding>) {
        for finding in findings {
            self.add(finding);
        }
    }

    pub(super) fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// Drops a problem of the cluster that this check has just solved.
    pub(super) fn resolve(&mut self, code: Code, key: PublicKeyHash) {
        self.findings
            .retain(|finding| finding.problem.code != code || finding.problem.key != Some(key));
    }

    /// Lets the check pass despite the findings with these codes.
    pub(super) fn make_advisory(&mut self, codes: &[LocalCode]) {
        for finding in &mut self.findings {
            finding.is_advisory |= finding.local_code.is_some_and(|code| codes.contains(&code));
        }
    }

    /// Lets the check pass despite the cluster's problems with other bakers.
    pub(super) fn excuse(&mut self, is_foreign: impl Fn(&Problem) -> bool) {
        for finding in &mut self.findings {
            if is_foreign(&finding.problem) {
                finding.is_foreign = true;
                // The cluster's advice is about that baker's host.
                finding.problem.fix = FOREIGN_ADVICE.to_owned();
                finding.problem.commands.clear();
            }
        }
    }

    /// Adds a sentence that is neither good nor bad news.
    pub(crate) fn note(&mut self, text: impl AsRef<str>) {
        self.notes.push(without_secrets(text.as_ref()));
    }

    /// A host that is both a node and a baker host gets two headlines. The worse one wins.
    pub(super) fn set_headline(&mut self, mut headline: Headline) {
        headline.reason = without_secrets(&headline.reason);
        if self
            .headline
            .as_ref()
            .is_none_or(|current| headline.outlook > current.outlook)
        {
            self.headline = Some(headline);
        }
    }

    fn headline(&self) -> Headline {
        let mut headline = self.headline.clone().unwrap_or_else(|| {
            Headline::new(
                Outlook::Warning,
                "the cluster's health was not checked",
                "run `quorate status` on a node to see whether it is signing",
            )
        });

        // The cluster's headline follows its worst problem, and would call that baker ours.
        if let Some(worst) = self.findings.first()
            && worst.is_foreign
            && worst.problem.is_warning_or_worse()
        {
            headline = match self.findings.iter().find(|finding| finding.fails_check()) {
                Some(own) => Headline::new(
                    Outlook::Warning,
                    "your baker needs your attention",
                    &own.problem.diagnosis,
                ),
                None => Headline::new(
                    Outlook::Warning,
                    "another baker in this cluster has a problem",
                    "",
                ),
            };
        }
        if let Some(worst) = self.findings.iter().find(|finding| !finding.is_foreign) {
            headline.include(&worst.problem);
        }
        headline
    }

    fn insert(&mut self, mut finding: Finding) {
        // Findings quote errors and logs, and standard output isn't redacted for us.
        let problem = &mut finding.problem;
        for text in [&mut problem.diagnosis, &mut problem.fix]
            .into_iter()
            .chain(&mut problem.commands)
        {
            *text = without_secrets(text);
        }

        self.findings.push(finding);
        self.findings
            .sort_by_key(|finding| (finding.problem.display_severity(), finding.problem.code));
    }

    /// Fails if any finding does. The error has no message, because the report explains it.
    pub(crate) fn outcome(&self) -> Result<()> {
        if self.findings.iter().any(Finding::fails_check) {
            return Err(ExitError::failed(""));
        }
        Ok(())
    }

    pub(crate) fn to_json(&self) -> Value {
        let findings: Vec<_> = self.findings.iter().map(Finding::to_json).collect();
        json!({
            "signer_url": self.signer_url,
            "headline": self.headline(),
            "findings": findings,
            "notes": self.notes,
            "passed": self.passed,
        })
    }

    pub(crate) fn render(&self, screen: &mut Screen, passed: PassedChecks) {
        let problems: Vec<_> = self
            .findings
            .iter()
            .map(|finding| &finding.problem)
            .collect();
        // Right after `connect`, the headline would still describe the time before it.
        if !self.is_connecting {
            screen.headline(&self.headline(), problems.first().copied());
        }
        screen.problems(problems);

        screen.blank_line();
        for note in &self.notes {
            screen.text(&Text::plain(note));
        }

        self.render_passed(screen, passed);
        self.render_verdict(screen);
    }

    fn render_passed(&self, screen: &mut Screen, passed: PassedChecks) {
        let count = self.passed.len();
        if passed == PassedChecks::Listed || count < 2 {
            for claim in &self.passed {
                screen.item(&Text::new(Style::Success, "ok: "), &Text::plain(*claim));
            }
        } else {
            let other = if self.findings.is_empty() {
                ""
            } else {
                " other"
            };
            let summary =
                format!("{count}{other} checks passed. `quorate check --all` lists them.");
            screen.text(&Text::new(Style::Dim, summary));
        }
    }

    /// Names the problems that fail the check, because their labels don't show that.
    fn render_verdict(&self, screen: &mut Screen) {
        let failing: Vec<_> = (1_usize..)
            .zip(&self.findings)
            .filter(|(_, finding)| finding.fails_check())
            .map(|(number, _)| number)
            .collect();
        if !failing.is_empty() && !self.is_connecting {
            let noun = singular_or_plural(failing.len(), "problem", "problems");
            let numbers = join_with_and(failing);
            let verdict = format!("The check failed because of {noun} {numbers}.");
            screen.text(&Text::new(Style::Warning, verdict));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::LocalCode;
    use super::*;

    #[test]
    fn a_local_slashing_risk_overrides_a_healthy_cluster() {
        let mut report = Report::default();
        report.set_headline(Headline::new(Outlook::Good, "Quorate is signing", ""));
        report.add(Finding::new(
            LocalCode::SecretInBackup,
            Severity::Nothing,
            "A hint",
        ));
        report.outcome().unwrap();
        assert_eq!(report.to_json()["headline"]["outlook"], "good");

        report.add(Finding::new(
            LocalCode::OldSigner,
            Severity::Stake,
            "A signer at http://user:hunter2@localhost",
        ));
        report.outcome().unwrap_err();

        let json = report.to_json();
        assert_eq!(json["headline"]["outlook"], "bad");
        assert_eq!(json["findings"][0]["code"], "old_signer");
        assert_eq!(json["findings"][1]["fails"], false);
        assert!(!json.to_string().contains("hunter2"), "{json}");
    }

    #[test]
    fn a_failed_check_ends_by_naming_the_problem_that_failed_it() {
        let mut report = Report::default();
        let mut advisory = Finding::new(LocalCode::ClusterAlert, Severity::Now, "An alert");
        advisory.is_advisory = true;
        report.add(advisory);

        let mut screen = Screen::new(None);
        report.render(&mut screen, PassedChecks::Counted);
        assert!(!screen.lines().last().unwrap().contains("failed"));

        report.add(Finding::new(
            LocalCode::BakerDisabled,
            Severity::Later,
            "A problem",
        ));
        report.render(&mut screen, PassedChecks::Counted);
        assert!(
            screen
                .lines()
                .last()
                .unwrap()
                .contains("failed because of problem 2.")
        );
    }
}

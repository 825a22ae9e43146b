//! Collects and presents the results of the checks.

use node::exit::ExitError;
use node::input::without_secrets;
use status::Cost;

use super::finding::Finding;
use crate::Result;
use crate::ui::output;

/// The results for one cluster.
#[derive(Default)]
pub(crate) struct Report {
    pub(crate) title: Option<String>,
    /// Whether this is the report with which `quorate connect` ends.
    pub(super) is_connecting: bool,
    /// Most serious first.
    findings: Vec<Finding>,
    notes: Vec<String>,
    passed: Vec<&'static str>,
}

impl Report {
    pub(crate) fn for_connect() -> Self {
        Self {
            is_connecting: true,
            ..Self::default()
        }
    }

    /// Returns the cost for a problem that should fail `check`, but doesn't stand in the way of
    /// `connect`.
    pub(super) const fn unless_connecting(&self, cost: Cost) -> Cost {
        if self.is_connecting {
            Cost::Nothing
        } else {
            cost
        }
    }

    /// Records a check. It has passed, and `claim` is true, if there are no findings.
    pub(crate) fn record(
        &mut self,
        claim: &'static str,
        findings: impl IntoIterator<Item = Finding>,
    ) {
        let mut findings = findings.into_iter().peekable();
        if findings.peek().is_none() {
            self.passed.push(claim);
        }
        for finding in findings {
            self.insert(finding);
        }
    }

    /// Adds a finding, unless the same diagnosis is already listed.
    pub(crate) fn add(&mut self, finding: Finding) {
        let is_listed = self
            .findings
            .iter()
            .any(|listed| listed.problem.what == finding.problem.what);
        if !is_listed {
            self.insert(finding);
        }
    }

    pub(crate) fn extend(&mut self, findings: impl IntoIterator<Item = Finding>) {
        for finding in findings {
            self.add(finding);
        }
    }

    /// Adds a sentence that is neither good nor bad news.
    pub(crate) fn note(&mut self, text: impl AsRef<str>) {
        self.notes.push(without_secrets(text.as_ref()));
    }

    fn insert(&mut self, mut finding: Finding) {
        // Findings quote errors and logs, and standard output isn't redacted for us.
        let problem = &mut finding.problem;
        for text in [&mut problem.what, &mut problem.next]
            .into_iter()
            .chain(&mut problem.commands)
        {
            *text = without_secrets(text);
        }

        self.findings.push(finding);
        self.findings
            .sort_by_key(|finding| (finding.problem.cost, finding.problem.code));
    }

    /// Fails if any finding does. The error has no message, because the report explains it.
    pub(crate) fn outcome(&self) -> Result<()> {
        if self.findings.iter().any(Finding::fails_check) {
            return Err(ExitError::failed(""));
        }
        Ok(())
    }

    pub(crate) fn print(&self, list_passed: bool) {
        if let Some(title) = &self.title {
            output::line(&format!("{title}\n"));
        }
        let problems: Vec<_> = self
            .findings
            .iter()
            .map(|finding| finding.problem.clone())
            .collect();
        output::line(&(status::numbered(&problems) + &self.notes.join("\n")));

        if list_passed || self.passed.len() < 2 {
            for claim in &self.passed {
                output::line(&format!("ok: {claim}"));
            }
        } else {
            output::line(&format!(
                "{} checks passed. `quorate check --all` lists them.",
                self.passed.len()
            ));
        }
    }
}

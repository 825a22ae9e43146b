//! Renders the results as Markdown: a full report, and the shorter page that `make chaos` copies to
//! `docs/dev/reliability.md`.

use std::collections::BTreeMap;

use crate::results::{Results, ScenarioOutcome, ScenarioResult, Summary, ViolationRecord};

const PAGE_INTRODUCTION: &str = "\
`make chaos` generates this page. [Fault injection](fault-injection.md) explains the method, the
invariants and what the tests can't show. The tests run a debug build on a busy machine, so see
[Benchmarks](benchmarks.md) for representative latency and failover times. Each scenario's figures
and the simulator's seeds are in `target/chaos/report.md`.";

const FULL_INTRODUCTION: &str = "\
`docs/dev/fault-injection.md` explains the method, the invariants and what the tests can't show.
History hashes, coverage and the result for each mutant are in the results files.";

const SCENARIOS: &str = "\
Each scenario runs three nodes on disks that can lose unsynced writes, while two bakers send
conflicting requests. Refusals and failures are therefore expected.

- **Refused:** Quorate declined to sign, almost always because it had signed the other baker's
  message for that level and round.
- **Failed:** Quorate couldn't reach a decision, so the baker retried.
- **Lost:** the message was neither signed nor refused, despite retries.
- **Longest gap:** the longest time without a signature while a baker was waiting.
- **Recovery:** the time from healing all faults to the first signature of a new message.";

/// How many violations of one run are listed. `quorate-chaos check` lists all.
const VIOLATIONS_MAX: usize = 5;

/// Renders the report with all of its figures.
pub fn full(results: &Results) -> String {
    let sections = [
        ("Failures", failures(results)),
        ("Scenarios with real nodes", scenarios(&results.scenarios)),
        ("Failover under load", gaps(&results.scenarios)),
        ("Simulation", simulations(results)),
        ("Test environment", environment(results)),
        ("Disk and network latency", latencies(results)),
    ];
    render(results, FULL_INTRODUCTION, sections)
}

/// Renders the page for the manual, which has the summary, any failures and each scenario's result.
pub fn page(results: &Results) -> String {
    let sections = [
        ("Failures", failures(results)),
        ("Scenarios with real nodes", outcomes(&results.scenarios)),
        ("Test environment", environment(results)),
    ];
    render(results, PAGE_INTRODUCTION, sections)
}

/// Renders the summary and the sections, omitting those that have no results.
fn render(
    results: &Results,
    introduction: &str,
    sections: impl IntoIterator<Item = (&'static str, Option<String>)>,
) -> String {
    let summary = Summary::of(results);
    let sentences = summary.sentences.iter().map(|text| format!("- {text}"));
    let sections = sections
        .into_iter()
        .filter_map(|(title, text)| Some(format!("\n## {title}\n\n{}\n", text?)));

    format!(
        "# Reliability report\n\n**{}**\n\n{}\n\n{introduction}\n{}",
        summary.headline,
        sentences.collect::<Vec<_>>().join("\n"),
        sections.collect::<String>()
    )
}

fn failures(results: &Results) -> Option<String> {
    let mut rows = Vec::new();
    for scenario in &results.scenarios {
        let failure = match &scenario.outcome {
            ScenarioOutcome::Held | ScenarioOutcome::FoundAsExpected(_) => continue,
            ScenarioOutcome::Broken => list_violations(&scenario.violations),
            ScenarioOutcome::Failed(reason) | ScenarioOutcome::Skipped(reason) => reason.clone(),
        };
        rows.push([scenario.name.clone(), failure, code(&scenario.reproduce)]);
    }

    for failing in results.simulations.iter().flat_map(|range| &range.failing) {
        rows.push([
            format!("seed {}", failing.seed),
            list_violations(&failing.violations),
            code(&failing.reproduce),
        ]);
    }

    for mutant in results.mutants.iter().filter(|mutant| mutant.caught == 0) {
        rows.push([
            mutant.name.clone(),
            "the mutant was not caught".to_owned(),
            code(&mutant.reproduce),
        ]);
    }

    table(
        ["Test", "Failure", "Command to reproduce"],
        rows.into_iter(),
    )
}

fn list_violations(violations: &[ViolationRecord]) -> String {
    let descriptions: Vec<_> = violations
        .iter()
        .take(VIOLATIONS_MAX)
        .map(|violation| {
            format!(
                "{} at {} ms: {}",
                violation.invariant, violation.at_ms, violation.text
            )
        })
        .collect();
    descriptions.join("; ")
}

const fn describe(outcome: &ScenarioOutcome) -> &'static str {
    match outcome {
        ScenarioOutcome::Held => "passed",
        ScenarioOutcome::FoundAsExpected(_) => "expected violation",
        ScenarioOutcome::Broken => "**violation**",
        ScenarioOutcome::Failed(_) => "**failed to run**",
        ScenarioOutcome::Skipped(_) => "skipped",
    }
}

fn outcomes(scenarios: &[ScenarioResult]) -> Option<String> {
    let rows = scenarios.iter().map(|scenario| {
        [
            scenario.name.clone(),
            describe(&scenario.outcome).to_owned(),
        ]
    });
    table(["Scenario", "Result"], rows)
}

fn scenarios(scenarios: &[ScenarioResult]) -> Option<String> {
    let rows = scenarios.iter().map(|scenario| {
        let figures = &scenario.figures;
        [
            scenario.name.clone(),
            figures.faults.len().to_string(),
            describe(&scenario.outcome).to_owned(),
            figures.signed.to_string(),
            figures.refused.to_string(),
            figures.failed.to_string(),
            figures.lost.to_string(),
            ms(Some(figures.worst_gap_ms())),
            ms(figures.recovery_ms),
        ]
    });

    let headers = [
        "Scenario",
        "Faults",
        "Result",
        "Signed",
        "Refused",
        "Failed",
        "Lost",
        "Longest gap",
        "Recovery",
    ];
    Some(format!("{SCENARIOS}\n\n{}", table(headers, rows)?))
}

fn gaps(scenarios: &[ScenarioResult]) -> Option<String> {
    let mut by_fault = BTreeMap::<&str, Vec<u64>>::new();
    for gap in scenarios.iter().flat_map(|scenario| &scenario.figures.gaps) {
        by_fault.entry(&gap.fault).or_default().push(gap.ms);
    }

    let rows = by_fault.into_iter().map(|(fault, mut times)| {
        times.sort_unstable();
        let median = times.get(times.len() / 2);
        let longest = times.last();
        [
            fault.to_owned(),
            times.len().to_string(),
            ms(median.copied()),
            ms(longest.copied()),
        ]
    });
    table(
        [
            "Event",
            "Samples",
            "Median signing gap",
            "Longest signing gap",
        ],
        rows,
    )
}

fn simulations(results: &Results) -> Option<String> {
    let ranges = results.simulations.iter().map(|range| {
        [
            code(&range.reproduce),
            range.seeds.to_string(),
            range.failing.len().to_string(),
        ]
    });
    table(["Command", "Schedules", "Failed"], ranges)
}

fn environment(results: &Results) -> Option<String> {
    let origin = results.origins.last()?;
    let versions = &origin.versions;
    let machine = &origin.machine;

    Some(format!(
        "{}, Quorate {} at commit {},\nopenraft {}, rocksdb {}.\n{} on {}, {} cores.",
        origin.date(),
        versions.quorate,
        origin.commit.as_deref().unwrap_or("unknown"),
        versions.openraft,
        versions.rocksdb,
        machine.kernel,
        machine.architecture,
        machine.cores,
    ))
}

fn latencies(results: &Results) -> Option<String> {
    let rows = results.measured.iter().map(|measured| {
        [
            measured.what.clone(),
            format!("{} us", measured.p50_us),
            format!("{} us", measured.p99_us),
        ]
    });
    table(
        ["Measured under test load", "Median", "99th percentile"],
        rows,
    )
}

/// Returns a table, unless it has no rows.
pub(crate) fn table<const N: usize>(
    headers: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> Option<String> {
    let cell = |text: String| text.replace('|', "\\|").replace('\n', " ");
    let rows: String = rows
        .map(|row| format!("\n| {} |", row.map(cell).join(" | ")))
        .collect();
    if rows.is_empty() {
        return None;
    }

    let header = headers.join(" | ");
    let separator = "|---".repeat(N);
    Some(format!("| {header} |\n{separator}|{rows}"))
}

fn code(text: &str) -> String {
    format!("`{text}`")
}

fn ms(time: Option<u64>) -> String {
    time.map_or_else(String::new, |time| format!("{time} ms"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::{Figures, GapAfter, KILL_LEADER};

    fn results(outcome: ScenarioOutcome, invariant: &str) -> Results {
        let gap = |ms| GapAfter {
            fault: KILL_LEADER.to_owned(),
            ms,
        };
        let scenario = ScenarioResult {
            name: "power cut".to_owned(),
            text: String::new(),
            seed: 1,
            outcome,
            violations: vec![ViolationRecord {
                invariant: invariant.to_owned(),
                at_ms: 7,
                text: "a | b\nc".to_owned(),
            }],
            figures: Figures {
                signed: 11,
                refused: 12,
                failed: 13,
                lost: 14,
                gaps: vec![gap(90), gap(10), gap(20)],
                ..Figures::default()
            },
            wall_ms: 0,
            reproduce: "again".to_owned(),
            history: None,
        };

        Results {
            scenarios: vec![scenario],
            ..Results::default()
        }
    }

    #[test]
    fn headline_reflects_the_outcome() {
        let both = "Quorate did not double sign, but another";
        for (outcome, invariant, headline) in [
            (ScenarioOutcome::Broken, "I1", "Quorate double signed."),
            (ScenarioOutcome::Broken, "I7", "Quorate double signed."),
            (ScenarioOutcome::Broken, "I5", both),
            (
                ScenarioOutcome::Held,
                "",
                "All invariants held, but not all tests ran.",
            ),
            (
                ScenarioOutcome::Failed(String::new()),
                "",
                "Nothing was tested",
            ),
            (
                ScenarioOutcome::Skipped(String::new()),
                "",
                "Nothing was tested",
            ),
        ] {
            let report = page(&results(outcome, invariant));
            assert!(report.contains(&format!("\n**{headline}")), "{report}");
        }
    }

    #[test]
    fn failure_is_reported_with_reason_figures_and_command() {
        let report = full(&results(ScenarioOutcome::Broken, "I1"));

        for row in [
            "| power cut | I1 at 7 ms: a \\| b c | `again` |",
            "| power cut | 0 | **violation** | 11 | 12 | 13 | 14 | 0 ms |  |",
            "| 3 | 20 ms | 90 ms |",
        ] {
            assert!(report.contains(row), "{row} is not in {report}");
        }
        assert!(!report.contains("## Simulation"), "{report}");
    }

    #[test]
    fn page_lists_failures_and_results_without_figures() {
        let report = page(&results(ScenarioOutcome::Broken, "I1"));

        let failure = "| power cut | I1 at 7 ms: a \\| b c | `again` |";
        assert!(report.contains(failure), "{report}");
        let last_table = "| Scenario | Result |\n|---|---|\n| power cut | **violation** |\n";
        assert!(report.ends_with(last_table), "{report}");
    }
}

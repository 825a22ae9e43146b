//! Renders the soak test's section of `docs/dev/reliability.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use status::phrasing::join_with_and;

use super::prometheus::AlertSeverity;
use super::resources::RESOURCES;
use super::verdict::{Episode, Observations, count_lost};
use crate::baker::LevelResult;
use crate::report::table;
use crate::results::Origin;

/// `chaos/faults.mk` finds the section by this heading.
const HEADING: &str = "## Soak test";

const LEVELS: &str = "\
A level is lost unless the baker receives all of its signatures within 5 s. The wait is the total
time that the baker spent on one level's requests, and recovery is the time from clearing a fault
until the nodes stopped reporting problems and fast failover was on. For a joint power cut, only the
levels that start once the machines are back count.";

const USAGE: &str = "\
Early and late usage are the lowest samples in the second and the last quarter of the run, on the
node that never restarts. The peak is the highest sample on any node. The Raft log takes hours to
fill, so disk use has an empirical allowance for growth. Memory only has a ceiling. Staying within
these limits rules out a fast leak, but doesn't show that usage is flat.";

pub(super) fn render(
    observed: &Observations,
    origin: &Origin,
    seed: u64,
    elapsed: Duration,
) -> String {
    let failures = observed.failures();
    let has_trends = RESOURCES
        .iter()
        .any(|resource| resource.trend(&observed.samples).is_some());
    let verdict = if !failures.is_empty() {
        format!("**The soak test failed.**\n\n- {}", failures.join("\n- "))
    } else if has_trends {
        "**The soak test passed.**".to_owned()
    } else {
        "**The soak test found no failure, but was too short to check for leaks.**".to_owned()
    };

    let summary = format!(
        "`make chaos-long SOAK=yes` generates this section; see [the method](fault-injection.md#soak-test).\n\
         One cluster was upgraded from {} to {} and ran for {} minutes with seed {seed}, including the\n\
         final wait for alerts to resolve. It went through {} faults, and refused {} requests to\n\
         double sign after the upgrade.",
        observed.earlier_version,
        observed.version,
        elapsed.as_secs() / 60,
        observed.episodes.len(),
        observed.refused_conflicts,
    );
    let environment = format!(
        "{}, commit {}. {} on {}, {} cores.\n",
        origin.date(),
        origin.commit.as_deref().unwrap_or("unknown"),
        origin.machine.kernel,
        origin.machine.architecture,
        origin.machine.cores,
    );
    [
        HEADING,
        &verdict,
        &summary,
        LEVELS,
        &levels(observed),
        &alerts(observed),
        USAGE,
        &usage(observed),
        &environment,
    ]
    .join("\n\n")
}

fn levels(observed: &Observations) -> String {
    let mut by_fault = BTreeMap::<_, Vec<&Episode>>::new();
    for episode in &observed.episodes {
        by_fault.entry(episode.fault).or_default().push(episode);
    }

    let row = |name: String, episodes: &[&Episode], levels: &[LevelResult]| {
        [
            name,
            episodes.len().to_string(),
            levels.len().to_string(),
            count_lost(levels).to_string(),
            longest(levels.iter().map(|level| level.waited)),
            longest(episodes.iter().map(|episode| episode.recovery)),
        ]
    };
    let rows = by_fault.into_iter().map(|(fault, episodes)| {
        let levels: Vec<_> = episodes
            .iter()
            .flat_map(|episode| episode.levels.clone())
            .collect();
        row(fault.to_string(), &episodes, &levels)
    });
    let quiet = row("none".to_owned(), &[], &observed.quiet_levels);

    let headers = [
        "Fault",
        "Count",
        "Levels",
        "Lost levels",
        "Longest wait",
        "Longest recovery",
    ];
    table(headers, rows.chain([quiet])).unwrap_or_default()
}

fn alerts(observed: &Observations) -> String {
    let names = |severity| {
        let mut fired = Vec::from_iter(&observed.fired_alerts);
        fired.retain(|alert| alert.severity == severity);
        if fired.is_empty() {
            return "none".to_owned();
        }
        join_with_and(fired.iter().map(|alert| format!("`{}`", alert.name)))
    };

    format!(
        "Prometheus fired these alerts with the shipped rules:\n\n- Pages: {}\n- Tickets: {}",
        names(AlertSeverity::Page),
        names(AlertSeverity::Ticket)
    )
}

fn usage(observed: &Observations) -> String {
    let rows = RESOURCES.iter().map(|resource| {
        let [early, late, allowed_growth] = match resource.trend(&observed.samples) {
            Some(trend) => {
                [trend.early, trend.late, trend.allowed_growth].map(|value| value.to_string())
            }
            None => Default::default(),
        };
        let peak = resource.peak(&observed.samples).to_string();
        [
            resource.name.to_owned(),
            early,
            late,
            allowed_growth,
            peak,
            resource.ceiling.to_string(),
        ]
    });
    table(
        [
            "Resource",
            "Early",
            "Late",
            "Allowed growth",
            "Peak",
            "Allowed peak",
        ],
        rows,
    )
    .unwrap_or_default()
}

fn longest(times: impl Iterator<Item = Duration>) -> String {
    times
        .max()
        .map_or_else(String::new, |time| format!("{:.1} s", time.as_secs_f64()))
}

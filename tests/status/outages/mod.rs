//! The alerts in `deploy/quorate.rules.yaml`, with recordings of real nodes in real outages.
//!
//! `make recordings` records them again.

#![expect(
    clippy::indexing_slicing,
    reason = "a test ends at the first thing that is not as it should be"
)]

mod recorder;
mod recording;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;
use std::thread;

use node::http_client;
use tezos::Curve;

use crate::support::world::{World, attestation, directory, level_round};
use recording::{MINUTE, Recording};

const RULES: &str = include_str!("../../../deploy/quorate.rules.yaml");
const MONITORING_PAGE: &str = include_str!("../../../docs/watching.md");

/// The scrapes at which each outage starts and ends, and the last one.
const START: usize = 6;
const REPAIR: usize = START + 9;
const END: usize = REPAIR + 5;

/// The last scrape if nothing happens: a quarter of an hour.
const QUARTER: usize = 60;

/// A scrape at which a new key still waits for its first level.
const WAITS: usize = START + 6;

/// The minutes by which each recording is stretched at `START`, and at `REPAIR`, or at `WAITS` if a key
/// waits. The rules look at the last hour, and the recordings are shorter.
const LONGER: usize = 65;

/// What happens to a cluster of three nodes with a baker and HAProxy.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Outage {
    None,
    Upgrade,
    OneOff,
    NodeReplaced,
    KeyEnrolled,
    KeyChanged,
    KeyDisabled,
    FollowerLeft,
    LeaderLeft,
    BalancerMissing,
    AllOff,
    BakerStopped,
    BalancerWrong,
    NewProtocol,
    SecondBaker,
    SmallFaults,
}

/// Each outage, what happens, the alert that wakes the operator, and the alerts that can wait.
const OUTAGES: [(Outage, &str, Option<&str>, &[&str]); 16] = [
    (Outage::None, "nothing happens", None, &[]),
    (Outage::Upgrade, "each node is restarted once", None, &[]),
    (
        Outage::OneOff,
        "one node is off",
        None,
        &["QuorateNodeDown", "QuorateNoNodeMayFail"],
    ),
    (
        Outage::NodeReplaced,
        "a node was replaced, and Prometheus still has the old one",
        None,
        &["QuorateNotMonitored"],
    ),
    (
        Outage::KeyEnrolled,
        "a first key waits for its first level, then signs",
        None,
        &[],
    ),
    (
        Outage::KeyChanged,
        "the baker changes to a new key, which waits for its first level",
        None,
        &[],
    ),
    (
        Outage::KeyDisabled,
        "The key is disabled",
        Some("QuorateSignsNothing"),
        &[],
    ),
    (
        Outage::FollowerLeft,
        "Two nodes are down, and a follower remains",
        Some("QuorateNoLeader"),
        ONE_LEFT,
    ),
    (
        Outage::LeaderLeft,
        "Two nodes are down, and the leader remains",
        Some("QuorateNoLeader"),
        ONE_LEFT,
    ),
    (
        Outage::BalancerMissing,
        "Two nodes are down, and the baker connects directly to the third",
        Some("QuorateNoLeader"),
        ONE_LEFT,
    ),
    (
        Outage::AllOff,
        "All nodes are down",
        Some("QuorateNoLeader"),
        &["QuorateNodeDown"],
    ),
    (
        Outage::BakerStopped,
        "The baker is down",
        Some("QuorateBakerStopped"),
        &[],
    ),
    (
        Outage::BalancerWrong,
        "The load balancer has wrong addresses",
        Some("QuorateBakerStopped"),
        &[],
    ),
    (
        Outage::NewProtocol,
        "A new protocol changes the message format",
        Some("QuorateUnknownMessage"),
        &[],
    ),
    (
        Outage::SecondBaker,
        "Another baker uses the same key",
        Some("QuorateConflict"),
        &[],
    ),
    (
        Outage::SmallFaults,
        "one node has a battery, one hides it, and one lacks a key and cannot write its audit file",
        None,
        &[
            "QuorateAuditLinesLost",
            "QuorateKeyMissing",
            "QuorateOnBattery",
            "QuoratePowerUnknown",
        ],
    ),
];
const ONE_LEFT: &[&str] = &["QuorateNodeDown", "QuorateNodeNotReady"];

/// When an alert fired.
#[derive(Clone, Copy, Debug)]
struct Firing {
    /// Seconds from the outage to the first evaluation that fires.
    after: i64,
    /// Seconds from the repair to the last one.
    until: i64,
    /// Whether it ended in between, so that the phone rings again.
    has_gap: bool,
}

/// Returns whether this alert fires in a recording.
pub(crate) fn has(alert: &str) -> bool {
    let mut outages = OUTAGES.iter();
    outages.any(|(.., page, tickets)| *page == Some(alert) || tickets.contains(&alert))
}

/// Returns the file with the recording of an outage.
fn path(outage: Outage) -> PathBuf {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/status/outages");
    PathBuf::from(dir).join(format!("{outage:?}.txt"))
}

/// Returns the metrics of Quorate that the rules use, and `up`.
fn metrics_in_rules() -> BTreeSet<&'static str> {
    let is_name = |char: char| char.is_ascii_alphanumeric() || char == '_';
    let names = RULES.split(|char| !is_name(char));
    names.filter(|name| name.starts_with("quorate_")).collect()
}

/// Runs the rules on all recordings, with every n-th scrape. Returns the alerts that fired in each.
fn alerts(every: usize) -> BTreeMap<String, BTreeMap<String, Firing>> {
    let dir = directory();
    let file = dir.path().join("test.yaml");
    let mut text = format!(
        "rule_files: ['{}/../deploy/quorate.rules.yaml']\nevaluation_interval: 15s\n\
         tests:\n  - interval: 15s\n    input_series:\n",
        env!("CARGO_MANIFEST_DIR"),
    );
    for (outage, ..) in OUTAGES {
        let mut recording = Recording::parse(&fs::read_to_string(path(outage)).unwrap());
        let waits = matches!(outage, Outage::KeyEnrolled | Outage::KeyChanged);
        recording.stretch(if waits { WAITS } else { REPAIR }, LONGER);
        recording.stretch(START, LONGER);
        text += &recording.input(&job(outage), every);
    }
    text += "    promql_expr_test:\n";
    let end = (END + 2 * LONGER * MINUTE) * 15;
    for function in ["min_over_time", "max_over_time", "count_over_time"] {
        let query = format!("{function}(timestamp(ALERTS{{alertstate=\"firing\"}})[1d:15s])");
        writeln!(text, "      - {{ expr: '{query}', eval_time: {end}s }}").unwrap();
    }
    fs::write(&file, text).unwrap();
    let mut promtool = test_kit::command("promtool");
    let output = promtool.args(["test", "rules"]).arg(&file).output();
    // The file expects no results, so promtool prints all of them:
    // `got: {alertname="QuorateNoLeader", job="quorate AllOff"} 1.5E+01, {...`
    let text = String::from_utf8(output.unwrap().stderr).unwrap();
    let results = text
        .split("got: ")
        .skip(1)
        .filter_map(|rest| rest.lines().next());
    let results = results.flat_map(|line| line.split('{').skip(1));
    let mut found = BTreeMap::<_, Vec<i64>>::new();
    for result in results {
        let (labels, value) = result.split_once("} ").unwrap();
        let value: f64 = value.split(',').next().unwrap().parse().unwrap();
        let values = found.entry(labels).or_default();
        values.push(format!("{value:.0}").parse().unwrap());
    }
    let mut alerts = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (labels, values) in found {
        let [first, last, count] = values[..] else {
            panic!("{labels}: {values:?}");
        };
        let firing = Firing {
            // The outage started in the middle between this scrape and the one before.
            after: first - seconds(START + LONGER * MINUTE) + 8,
            until: last - seconds(REPAIR + 2 * LONGER * MINUTE),
            has_gap: last - first != (count - 1) * 15,
        };
        let job = labels
            .split("job=\"")
            .nth(1)
            .unwrap()
            .split('"')
            .next()
            .unwrap()
            .to_owned();
        let alerts = alerts.entry(job).or_default();
        alerts.insert(labels.to_owned(), firing);
    }
    alerts
}

/// Returns the job of Prometheus for the cluster of an outage.
fn job(outage: Outage) -> String {
    format!("quorate {outage:?}")
}

fn seconds(scrapes: usize) -> i64 {
    i64::try_from(scrapes * 15).unwrap()
}

#[test]
#[ignore = "needs promtool"]
fn each_outage_wakes_the_operator_once_and_soon() {
    let found = thread::scope(|scope| {
        let runs = [1, MINUTE].map(|every| scope.spawn(move || alerts(every)));
        runs.map(|run| run.join().unwrap())
    });
    let mut table = "| Outage | Alert | 15 s scrape interval | 60 s scrape interval |\n".to_owned();
    table += "|---|---|---|---|\n";
    for (outage, event, page, tickets) in OUTAGES {
        let rings = found.each_ref().map(|found| {
            let found = found.get(&job(outage)).cloned().unwrap_or_default();
            check(outage, page, tickets, &found)
        });
        if let (Some(page), [Some(quarter), Some(minute)]) = (page, rings) {
            writeln!(table, "| {event} | {page} | {quarter} s | {minute} s |").unwrap();
        }
    }
    println!("{table}");
    assert!(
        MONITORING_PAGE.contains(&table),
        "docs/watching.md needs this table:\n{table}"
    );
}

/// Checks the alerts of an outage. Returns after how many seconds the phone rings.
fn check(
    outage: Outage,
    page: Option<&str>,
    tickets: &[&str],
    found: &BTreeMap<String, Firing>,
) -> Option<i64> {
    let name = |labels: &String| labels.split('"').nth(1).unwrap().to_owned();
    let names: BTreeSet<String> = found.keys().map(name).collect();
    let expected = page.iter().chain(tickets).map(|name| (*name).to_owned());
    assert_eq!(names, expected.collect(), "{outage:?}: {found:#?}");
    let mut pages = found
        .iter()
        .filter(|(labels, _)| labels.contains("\"page\""));
    let (_, ring) = pages.next()?;
    assert!(pages.next().is_none(), "{outage:?}: {found:#?}");
    // These two are about everything in the last minutes.
    let ends_late = page == Some("QuorateConflict") || page == Some("QuorateUnknownMessage");
    let ends = ring.until >= -15 && (ring.until <= 60 || ends_late);
    assert!(ends && !ring.has_gap, "{outage:?}: {ring:?}");
    let limit = match page {
        Some("QuorateBakerStopped") => 360,
        _ => 120,
    };
    assert!((1..=limit).contains(&ring.after), "{outage:?}: {ring:?}");
    Some(ring.after)
}

/// With `QUORATE_RECORD=all`, this replaces the recordings first. That takes 20 minutes.
#[tokio::test]
async fn the_recordings_have_the_series_of_real_nodes() {
    if let Ok(names) = std::env::var("QUORATE_RECORD") {
        recorder::record(&names).await;
    }
    let world = World::with(&[Curve::Ed25519], "deterministic", recorder::SETTINGS).await;
    let key = world.key(Curve::Ed25519);
    let message = attestation(&key, level_round(1, 0), 0);
    world.ask(&[1], &key, &message).await.signature();
    let backups = world.dir().join("backups").display().to_string();
    let export = ["watermarks", "export", "--out", &backups];
    world.quorate(1, &export).await;
    let http = http_client::builder().build().unwrap();
    let series = recorder::series_of(&http, &world.node(1).ops_url()).await;
    let real = series.unwrap().into_iter();
    let real: BTreeSet<String> = real.map(|(name, _)| comparable(&name)).collect();
    for (outage, ..) in OUTAGES {
        let recording = Recording::parse(&fs::read_to_string(path(outage)).unwrap());
        for series in recording.series().filter(|name| *name != "up") {
            assert!(
                real.contains(&comparable(series)),
                "{outage:?}: no {series} in {real:#?}"
            );
        }
    }
}

/// Removes the values that differ between clusters and versions.
fn comparable(series: &str) -> String {
    let (name, labels) = series.split_once('{').unwrap_or((series, ""));
    let differs =
        |label: &&str| ["key", "version", "peer"].contains(&label.split('=').next().unwrap());
    let labels: Vec<_> = labels.split(',').filter(|label| !differs(label)).collect();
    format!("{name}{{{}", labels.join(","))
}

//! Tests the alerts in `deploy/quorate.rules.yaml` against metrics recorded during real outages.
//!
//! `make recordings` regenerates the recordings.

#![expect(
    clippy::indexing_slicing,
    reason = "tests report failures by panicking"
)]

mod chain;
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

const RULES: &str = include_str!("../../deploy/quorate.rules.yaml");

/// The scrapes at which each outage starts and ends, and the last one.
const START: usize = 6;
const REPAIR: usize = START + 9;
const END: usize = REPAIR + 5;

/// The last scrape if nothing needs a repair: a quarter of an hour.
const BASELINE_END: usize = 60;

/// A scrape at which a new key still waits for its first level.
const KEY_PENDING: usize = START + 6;

/// The minutes by which each recording is stretched at `START`, and again at its next steady
/// state. The rules look at the last hour, and the recordings are shorter.
const STRETCH_MINUTES: usize = 65;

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
    ShortReboot,
    RareRights,
}

impl Outage {
    /// Returns whether the outage ends by itself, so that the replay must not prolong it.
    const fn is_brief(self) -> bool {
        matches!(self, Self::ShortReboot | Self::RareRights)
    }
}

/// An outage and the alerts that it must trigger.
struct Case {
    outage: Outage,
    description: &'static str,
    /// The alert that pages the operator.
    page: Option<&'static str>,
    /// The alerts that can wait.
    tickets: &'static [&'static str],
}

const OUTAGES: [Case; 18] = [
    Case {
        outage: Outage::None,
        description: "nothing happens",
        page: None,
        tickets: &[],
    },
    Case {
        outage: Outage::Upgrade,
        description: "each node is restarted once",
        page: None,
        tickets: &[],
    },
    Case {
        outage: Outage::OneOff,
        description: "one node is off",
        page: None,
        tickets: &["QuorateNodeDown", "QuorateNoNodeMayFail"],
    },
    Case {
        outage: Outage::NodeReplaced,
        description: "a node was replaced, and Prometheus still has the old one",
        page: None,
        tickets: &["QuorateNotMonitored"],
    },
    Case {
        outage: Outage::KeyEnrolled,
        description: "a first key waits for its first level, then signs",
        page: None,
        tickets: &[],
    },
    Case {
        outage: Outage::KeyChanged,
        description: "the baker changes to a new key, which waits for its first level",
        page: None,
        tickets: &[],
    },
    Case {
        outage: Outage::KeyDisabled,
        description: "The key is disabled",
        page: Some("QuorateSignsNothing"),
        tickets: &[],
    },
    Case {
        outage: Outage::FollowerLeft,
        description: "Two nodes are down, and a follower remains",
        page: Some("QuorateNoLeader"),
        tickets: ONE_LEFT,
    },
    Case {
        outage: Outage::LeaderLeft,
        description: "Two nodes are down, and the leader remains",
        page: Some("QuorateNoLeader"),
        tickets: ONE_LEFT,
    },
    Case {
        outage: Outage::BalancerMissing,
        description: "Two nodes are down, and the baker connects directly to the third",
        page: Some("QuorateNoLeader"),
        tickets: ONE_LEFT,
    },
    Case {
        outage: Outage::AllOff,
        description: "All nodes are down",
        page: Some("QuorateNoLeader"),
        tickets: &["QuorateNodeDown"],
    },
    Case {
        outage: Outage::BakerStopped,
        description: "The baker is down",
        page: Some("QuorateBakerStopped"),
        tickets: &[],
    },
    Case {
        outage: Outage::BalancerWrong,
        description: "The load balancer has wrong addresses",
        page: Some("QuorateBakerStopped"),
        tickets: &[],
    },
    Case {
        outage: Outage::NewProtocol,
        description: "A new protocol changes the message format",
        page: Some("QuorateUnknownMessage"),
        tickets: &[],
    },
    Case {
        outage: Outage::SecondBaker,
        description: "Another baker uses the same key",
        page: Some("QuorateConflict"),
        tickets: &[],
    },
    Case {
        outage: Outage::SmallFaults,
        description: "battery power, unknown power, a missing key and a full audit disk",
        page: None,
        tickets: &[
            "QuorateAuditLinesLost",
            "QuorateKeyMissing",
            "QuorateOnBattery",
            "QuoratePowerUnknown",
        ],
    },
    Case {
        outage: Outage::ShortReboot,
        description: "the baker host reboots for 3.5 minutes, and an attestation is lost now and then",
        page: None,
        tickets: &["QuorateMissesAttestations"],
    },
    Case {
        outage: Outage::RareRights,
        description: "a baker with rights at one level in six has none for six minutes",
        page: None,
        tickets: &[],
    },
];

const ONE_LEFT: &[&str] = &["QuorateNodeDown", "QuorateNodeNotReady"];

/// When an alert fired.
#[derive(Clone, Copy, Debug)]
struct Firing {
    /// Seconds from the outage to the first evaluation that fires.
    after: i64,
    /// Seconds from the repair to the last one.
    until: i64,
    /// Whether the alert resolved in between, which would page the operator twice.
    has_gap: bool,
}

/// Returns whether this alert fires in a recording.
pub(crate) fn covers_alert(alert: &str) -> bool {
    OUTAGES
        .iter()
        .any(|case| case.page == Some(alert) || case.tickets.contains(&alert))
}

/// Returns the file with the recording of an outage.
fn path(outage: Outage) -> PathBuf {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/status/outages");
    PathBuf::from(dir).join(format!("{outage:?}.txt"))
}

/// Returns the Quorate metrics that the specific rules refer to. The general rules are tested
/// against every problem instead, in `status/tests/screens/alerts.rs`.
fn metrics_in_rules() -> BTreeSet<&'static str> {
    let is_name = |char: char| char.is_ascii_alphanumeric() || char == '_';
    let names = RULES.split(|char| !is_name(char));
    names
        .filter(|name| name.starts_with("quorate_") && *name != "quorate_problem_severity")
        .collect()
}

/// Evaluates the rules on all recordings, keeping one in `every` scrapes. Returns the alerts that
/// fired, by job and then by label set.
fn alerts(every: usize) -> BTreeMap<String, BTreeMap<String, Firing>> {
    let dir = directory();
    let file = dir.path().join("test.yaml");
    fs::write(&file, promtool_test(every)).unwrap();

    let output = test_kit::command("promtool")
        .args(["test", "rules"])
        .arg(&file)
        .output()
        .unwrap();
    parse_alerts(&String::from_utf8(output.stderr).unwrap())
}

/// Generates a test file that queries when each alert first and last fired, and how often. The file
/// expects no results, so `promtool` fails and prints the actual ones.
fn promtool_test(every: usize) -> String {
    let mut text = format!(
        "rule_files: ['{}/../deploy/quorate.rules.yaml']\nevaluation_interval: 15s\n\
         tests:\n  - interval: 15s\n    input_series:\n",
        env!("CARGO_MANIFEST_DIR"),
    );
    for Case { outage, .. } in OUTAGES {
        let mut recording = Recording::parse(&fs::read_to_string(path(outage)).unwrap());
        let steady_at = match outage {
            Outage::KeyEnrolled | Outage::KeyChanged => KEY_PENDING,
            _ if outage.is_brief() => BASELINE_END,
            _ => REPAIR,
        };
        recording.stretch(steady_at, STRETCH_MINUTES);
        recording.stretch(START, STRETCH_MINUTES);
        text += &recording.input(&job(outage), every);
    }

    text += "    promql_expr_test:\n";
    let end = (END + 2 * STRETCH_MINUTES * MINUTE) * 15;
    for function in ["min_over_time", "max_over_time", "count_over_time"] {
        let query = format!("{function}(timestamp(ALERTS{{alertstate=\"firing\"}})[1d:15s])");
        writeln!(text, "      - {{ expr: '{query}', eval_time: {end}s }}").unwrap();
    }
    text
}

/// Parses lines such as `got: {alertname="QuorateNoLeader", job="quorate AllOff"} 1.5E+01, {...`.
fn parse_alerts(text: &str) -> BTreeMap<String, BTreeMap<String, Firing>> {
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
            after: first - seconds(START + STRETCH_MINUTES * MINUTE) + 8,
            until: last - seconds(REPAIR + 2 * STRETCH_MINUTES * MINUTE),
            has_gap: last - first != (count - 1) * 15,
        };

        let (_, rest) = labels.split_once("job=\"").unwrap();
        let (job, _) = rest.split_once('"').unwrap();
        let alerts = alerts.entry(job.to_owned()).or_default();
        alerts.insert(labels.to_owned(), firing);
    }
    alerts
}

/// Returns the Prometheus job name for an outage's cluster.
fn job(outage: Outage) -> String {
    format!("quorate {outage:?}")
}

fn seconds(scrapes: usize) -> i64 {
    i64::try_from(scrapes * 15).unwrap()
}

#[test]
#[ignore = "needs promtool"]
fn each_outage_fires_the_expected_alerts_promptly() {
    let found = thread::scope(|scope| {
        let runs = [1, MINUTE].map(|every| scope.spawn(move || alerts(every)));
        runs.map(|run| run.join().unwrap())
    });

    // These are the delays that `docs/setups/prometheus.md` promises for each scrape interval.
    for (found, usual_limit_s) in found.iter().zip([60, 120]) {
        for case in &OUTAGES {
            let found = found.get(&job(case.outage)).cloned().unwrap_or_default();
            let Some(delay_s) = check_alerts(case, &found) else {
                continue;
            };
            let limit_s = match case.page {
                Some("QuorateBakerStopped") => 310,
                _ => usual_limit_s,
            };
            assert!(
                (1..=limit_s).contains(&delay_s),
                "{}: {delay_s} s",
                case.description
            );
        }
    }
}

/// Checks that exactly the expected alerts fired. Returns the seconds until the page, if any.
fn check_alerts(case: &Case, found: &BTreeMap<String, Firing>) -> Option<i64> {
    let Case {
        outage,
        page,
        tickets,
        ..
    } = *case;

    let name = |labels: &String| labels.split('"').nth(1).unwrap().to_owned();
    let names: BTreeSet<String> = found.keys().map(name).collect();
    let expected = page.iter().chain(tickets).map(|name| (*name).to_owned());
    assert_eq!(names, expected.collect(), "{outage:?}: {found:#?}");

    let mut pages = found
        .iter()
        .filter(|(labels, _)| labels.contains("\"page\""));
    assert_eq!(
        pages.clone().count(),
        page.iter().count(),
        "{outage:?}: {found:#?}"
    );
    let (_, firing) = pages.next()?;

    // These alerts look back several minutes, so they outlast the repair.
    let resolves_late = matches!(page, Some("QuorateConflict" | "QuorateUnknownMessage"));
    let resolves_on_time = firing.until >= -15 && (firing.until <= 60 || resolves_late);
    assert!(
        resolves_on_time && !firing.has_gap,
        "{outage:?}: {firing:?}"
    );

    Some(firing.after)
}

/// With `QUORATE_RECORD=all`, this replaces the recordings first. That takes 20 minutes.
#[tokio::test]
async fn the_recordings_have_the_series_of_real_nodes() {
    if let Ok(names) = std::env::var("QUORATE_RECORD") {
        recorder::record(&names).await;
    }

    let world = World::with(&[Curve::Ed25519], recorder::SETTINGS).await;
    let key = world.key(Curve::Ed25519);
    let message = attestation(&key, level_round(1, 0), 0);
    world.try_sign(&[1], &key, &message).await.signature();
    let backups = world.dir().join("backups").display().to_string();
    let export = ["watermarks", "export", "--out", &backups];
    world.quorate(1, &export).await;

    let http = http_client::builder().build().unwrap();
    let series = recorder::series_of(&http, &world.node(1).ops_url()).await;
    let real = series.unwrap().into_iter();
    let real: BTreeSet<String> = real.map(|(name, _)| comparable(&name)).collect();

    for Case { outage, .. } in OUTAGES {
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

//! Prints the figures as a table, and as one line of JSON.

use std::time::Duration;

use serde_json::json;

use super::failover::Failover;
use super::footprint::Footprint;
use super::{OTHER, Row, percentile};
use crate::real::distance::Times;
use crate::screen;

const HEADER: &str = "\
Times in milliseconds.

                            |       | one request after another     |                               | processor time
                            |       | to the leader | to a follower | 16 connections 64 connections | per signature
keystore signatures    key  | limit |   p50     p99 |   p50     p99 |   per s    p50   per s    p50 | leader follower";

pub(super) const DISTANCE_HEADER: &str = "\
Times in milliseconds: median / longest.

| round trip | `deterministic` | `recorded` | shared key | through a follower | failed | elections | after a pulled cable |
|---|---|---|---|---|---|---|---|";

/// Returns the row for one round trip. `other` names another build.
pub(super) fn distance(round_trip: u64, times: &Times, other: &str) -> String {
    let spread = |times: &Vec<Duration>| {
        let times: Vec<_> = times
            .iter()
            .map(|time| time.as_secs_f64() * 1_000.0)
            .collect();
        format!(
            "{:.0} / {:.0}",
            percentile(&times, 50),
            percentile(&times, 100)
        )
        .replace("NaN / NaN", "none")
    };
    let signatures = times.signatures.each_ref().map(spread).join(" | ");
    let (failed, elections, pauses) = (times.failed, times.elections, spread(&times.pauses));
    format!("| {round_trip} | {signatures} | {failed} | {elections} | {pauses} | {other}")
}

/// Prints everything to standard output.
pub(super) fn print(rows: &[Row], failovers: &[Failover], footprints: &[Footprint]) {
    screen::line(HEADER);
    for row in rows {
        let [leader, follower, few, many] = &row.loads;
        let lower_bound = row.lower_bound.total();
        let name = format!("tz{}", row.curve.code().saturating_add(1));
        let sequential = [leader, follower].map(|load| {
            let p50 = load.latency_ms(50);
            format!(
                "{p50:5.2} {:4.1} x {:5.2}",
                p50 / lower_bound,
                load.latency_ms(99)
            )
        });
        let parallel = [few, many]
            .map(|load| format!("{:7.0} {:6.2}", load.per_second(), load.latency_ms(50)));
        let [of_leader, of_follower] = leader.cpu_times();
        screen::line(
            &format!(
                "{:8} {:13} {name:4} | {lower_bound:5.2} | {} | {} | {of_leader:6.2} {of_follower:8.2} {}",
                row.keystore,
                row.signatures,
                sequential.join(" | "),
                parallel.join(" "),
                row.other.as_deref().unwrap_or_default(),
            )
            .replace("NaN x", "     ")
            .replace("NaN", "   "),
        );
    }
    rows.iter()
        .flat_map(|row| ratios(row, rows))
        .for_each(|line| screen::line(&line));
    for failover in failovers {
        screen::line(&format!(
            "no signature after {}: p50 {:.0} ms, longest {:.0} ms; limit {:.1} ms {}",
            failover.name,
            failover.time(50),
            failover.time(100),
            failover.lower_bound(),
            failover.other.as_deref().unwrap_or_default()
        ));
    }
    for footprint in footprints {
        screen::line(&format!(
            "per day, {}: disk writes per node {}, cluster traffic {:.0} MB, wake-ups per node {:.1} million {}",
            footprint.activity,
            footprint.disk_mb.map_or_else(
                || "unknown".to_owned(),
                |megabytes| format!("{megabytes:.0} MB")
            ),
            footprint.traffic_mb,
            footprint.wake_ups / 1e6,
            footprint.other.as_deref().unwrap_or_default()
        ));
    }
    screen::line(&json(rows, failovers, footprints).to_string());
}

/// Compares a row of the program to measure with those of others for the same kind of key.
fn ratios<'a>(own: &'a Row, rows: &'a [Row]) -> impl Iterator<Item = String> + 'a {
    let figures = |row: &Row| {
        let [one, _, _, many] = &row.loads;
        let [processor, _] = one.cpu_times();
        [one.latency_ms(50), many.per_second(), processor]
    };
    rows.iter().filter_map(move |row| {
        let other = row.other.as_ref().filter(|_| own.other.is_none() && row.curve == own.curve)?;
        let is_alike = (row.keystore, row.signatures) == (own.keystore, own.signatures);
        let ([p50, per_second, processor], [its_p50, its_per_second, its_processor]) = (figures(own), figures(row));
        let line = format!(
            "{} {} {}, divided by {other}: p50 {:.2}, per s with 64 connections {:.2}, processor time of the leader {:.2}",
            own.keystore,
            own.signatures,
            own.curve,
            p50 / its_p50,
            per_second / its_per_second,
            processor / its_processor
        );
        (is_alike || row.keystore == OTHER).then(|| line.replace("NaN", "-"))
    })
}

fn json(rows: &[Row], failovers: &[Failover], footprints: &[Footprint]) -> serde_json::Value {
    let rows = rows.iter().map(|row| {
        let loads =
            row.loads
                .iter()
                .zip(["leader", "follower", "connections_16", "connections_64"]);
        let loads = loads.map(|(load, name)| {
            let figures = json!({
                "p50_ms": load.latency_ms(50),
                "p99_ms": load.latency_ms(99),
                "per_second": load.per_second(),
                "processor_ms": load.cpu_times(),
            });
            (name.to_owned(), figures)
        });
        json!({
            "other": row.other,
            "keystore": row.keystore,
            "signatures": row.signatures,
            "curve": row.curve.to_string(),
            "limit_ms": row.lower_bound.total(),
            "loads": loads.collect::<serde_json::Map<_, _>>(),
        })
    });
    let failovers = failovers.iter().map(|failover| {
        json!({
            "other": failover.other,
            "leader_ended_by": failover.name,
            "p50_ms": failover.time(50),
            "p99_ms": failover.time(99),
            "longest_ms": failover.time(100),
            "limit_ms": failover.lower_bound(),
        })
    });
    json!({ "keys": rows.collect::<Vec<_>>(), "failovers": failovers.collect::<Vec<_>>(), "per_day": footprints })
}

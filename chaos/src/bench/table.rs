//! Prints the figures as a table, and as one line of JSON.

use std::time::Duration;

use serde_json::json;

use super::burst::Burst;
use super::failover::Failover;
use super::footprint::Footprint;
use super::percentile;
use super::signing::{ETCD, OTHER, Row};
use crate::baker::{LAN_BUDGET, budget};
use crate::real::distance::LatencyResults;
use crate::real::levels::Situation;
use crate::screen;

const HEADER: &str = "\
Times in milliseconds. The ratio is p50 divided by the lower bound.

                            |       | one request after another               |                               | CPU time
                            |       | to the leader      | to a follower      | 16 connections 64 connections | per signature
keystore signatures    key  | bound |   p50  ratio   p99 |   p50  ratio   p99 |   per s    p50   per s    p50 | leader follower";

pub(super) const DISTANCE_HEADER: &str = "\
Times in milliseconds: median / longest.

| round trip | `auto` | `recorded` | threshold key | through a follower | failed | elections | after a pulled cable |
|---|---|---|---|---|---|---|---|";

pub(super) const LEVELS_HEADER: &str = "\
Milliseconds that one level of a tz4 baker waits for the signer, through HAProxy: median / longest.
A level is lost after 4 s on a LAN, and otherwise after 5 s.

| round trip | situation | lower bound | wait | lost |
|---|---|---|---|---|";

/// Returns the row for one situation. `other` names another build.
pub(super) fn situation(round_trip: u64, situation: &Situation, other: &str) -> String {
    let levels = &situation.levels;
    let waits: Vec<_> = levels.iter().map(|level| level.waited).collect();
    let lost = levels
        .iter()
        .filter(|level| level.is_lost(budget(round_trip)))
        .count();

    format!(
        "| {round_trip} | {} | {:.1} | {} | {lost} of {} | {other}",
        situation.name,
        situation.lower_bound.as_secs_f64() * 1_000.0,
        spread(&waits),
        levels.len()
    )
}

/// Formats the median and the longest time, in milliseconds.
fn spread(times: &[Duration]) -> String {
    if times.is_empty() {
        return "none".to_owned();
    }

    let times: Vec<_> = times
        .iter()
        .map(|time| time.as_secs_f64() * 1_000.0)
        .collect();
    format!(
        "{:.0} / {:.0}",
        percentile(&times, 50),
        percentile(&times, 100)
    )
}

pub(super) const BURST_HEADER: &str = "\
All delegates vote at once. Times are in milliseconds (median / longest), and resources are the leader's.

| tz4 keys | CPU limit | lower bound | whole level | CPU per signature | threads | peak MB | retries | delegates late or failed | elections |
|---|---|---|---|---|---|---|---|---|---|";

pub(super) fn burst(burst: &Burst, other: &str) -> String {
    let limit = match burst.cpu_percent {
        Some(percent) => format!("{percent}%"),
        None => "none".to_owned(),
    };
    format!(
        "| {} | {limit} | {:.0} | {} | {:.2} | {} | {:.0} | {} | {} of {} | {} | {other}",
        burst.keys,
        burst.lower_bound_ms,
        spread(&burst.level_times),
        burst.cpu_ms_per_signature,
        burst.threads,
        burst.peak_memory_mb,
        burst.retries,
        burst
            .results
            .iter()
            .filter(|level| level.is_lost(LAN_BUDGET))
            .count(),
        burst.results.len(),
        burst.elections
    )
}

/// Returns the row for one round trip. `other` names another build.
pub(super) fn distance(round_trip: u64, times: &LatencyResults, other: &str) -> String {
    let signatures = times
        .signatures
        .each_ref()
        .map(|times| spread(times))
        .join(" | ");
    let failed = times.failed;
    let elections = times.elections;
    let failovers = spread(&times.failovers);
    format!("| {round_trip} | {signatures} | {failed} | {elections} | {failovers} | {other}")
}

/// Prints everything to standard output.
pub(super) fn print(rows: &[Row], failovers: &[Failover], footprints: &[Footprint]) {
    screen::line(HEADER);
    for row in rows {
        screen::line(&format_row(row));
    }
    if rows.iter().any(|row| row.keystore == ETCD) {
        screen::line("etcd signs nothing. It replicates a put of 100 bytes, and gets tz1's bound.");
    }

    for own in rows.iter().filter(|row| row.other.is_none()) {
        for line in rows.iter().filter_map(|baseline| ratios(own, baseline)) {
            screen::line(&line);
        }
    }

    for failover in failovers {
        screen::line(&format!(
            "no signature after {}: p50 {:.0} ms, longest {:.0} ms; lower bound {:.1} ms {}",
            failover.name,
            failover.time(50),
            failover.time(100),
            failover.lower_bound(),
            failover.other.as_deref().unwrap_or_default()
        ));
    }

    for footprint in footprints {
        screen::line(&format!(
            "per day, {}: disk writes per node {}, flushes per node {}, CPU time per node {:.0} s, \
             cluster traffic {:.0} MB, wake-ups per node {:.1} million {}",
            footprint.activity,
            if_known(footprint.disk_mb, " MB"),
            if_known(footprint.flushes, ""),
            footprint.cpu_s,
            footprint.traffic_mb,
            footprint.wake_ups / 1e6,
            footprint.other.as_deref().unwrap_or_default()
        ));
    }

    screen::line(&json(rows, failovers, footprints).to_string());
}

fn if_known(figure: Option<f64>, unit: &str) -> String {
    match figure {
        Some(figure) => format!("{figure:.0}{unit}"),
        None => "unknown".to_owned(),
    }
}

fn format_row(row: &Row) -> String {
    let [leader, follower, few, many] = &row.loads;
    let lower_bound = row.lower_bound.total();
    let name = match row.keystore {
        ETCD => "put".to_owned(),
        _ => format!("tz{}", row.curve.code().saturating_add(1)),
    };

    let sequential = [leader, follower].map(|load| {
        let p50 = load.latency_ms(50);
        let p99 = load.latency_ms(99);
        format!("{p50:5.2} {:4.1} x {p99:5.2}", p50 / lower_bound)
    });
    let parallel =
        [few, many].map(|load| format!("{:7.0} {:6.2}", load.per_second(), load.latency_ms(50)));
    let [leader_cpu, follower_cpu] = leader.cpu_times();

    let line = format!(
        "{:8} {:13} {name:4} | {lower_bound:5.2} | {} | {} | \
         {leader_cpu:6.2} {follower_cpu:8.2} {}",
        row.keystore,
        row.signatures,
        sequential.join(" | "),
        parallel.join(" "),
        row.other.as_deref().unwrap_or_default(),
    );
    // Blank out the figures that weren't measured.
    line.replace("NaN x", "     ").replace("NaN", "   ")
}

/// Compares `own` with `baseline`, if that is another build or signer with the same kind of key.
fn ratios(own: &Row, baseline: &Row) -> Option<String> {
    let other = baseline.other.as_ref()?;
    let has_same_setup = baseline.keystore == own.keystore && baseline.signatures == own.signatures;
    let is_comparable = baseline.curve == own.curve
        && (has_same_setup || [OTHER, ETCD].contains(&baseline.keystore));
    if !is_comparable {
        return None;
    }

    let figures = |row: &Row| {
        let [sequential, _, _, parallel] = &row.loads;
        let [leader_cpu, _] = sequential.cpu_times();
        [sequential.latency_ms(50), parallel.per_second(), leader_cpu]
    };
    let [p50, per_second, cpu] = figures(own);
    let [baseline_p50, baseline_per_second, baseline_cpu] = figures(baseline);

    let line = format!(
        "{} {} {}, divided by {other}: p50 {:.2}, per s with 64 connections {:.2}, \
         CPU time of the leader {:.2}",
        own.keystore,
        own.signatures,
        own.curve,
        p50 / baseline_p50,
        per_second / baseline_per_second,
        cpu / baseline_cpu
    );
    Some(line.replace("NaN", "-"))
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

    json!({
        "keys": rows.collect::<Vec<_>>(),
        "failovers": failovers.collect::<Vec<_>>(),
        "per_day": footprints,
    })
}

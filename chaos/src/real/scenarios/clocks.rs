//! Faults of a node's wall clock. Signing must not depend on it (R16).
//!
//! `libfaketime` changes the wall clock only, not the monotonic clock. The times in the audit file
//! prove that it had an effect.

use std::fs;
use std::path::{Path, PathBuf};

use cli::dev::deadline::wait_for;
use jiff::Timestamp;
use node::run::audit::monotonic_us;
use raft_store::disk;
use raft_store::replica::system_clock;
use serde::Deserialize;

use crate::real::config::Settings;
use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::machine::{DiskKind, NODES};
use crate::real::requirement::Requirement;
use crate::real::scenario::{SCENARIO_TIMEOUT, Scenario};
use crate::real::world::STEP_TIMEOUT;

/// The path in Debian's package `libfaketime`.
const LIBRARY: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1";

pub(crate) const ALL: &[Scenario] = &[Scenario {
    name: "wall clocks jump and drift",
    text: "The wall clocks of the leader and a follower jump an hour forward and back, then run \
           ten times too fast. The cluster keeps signing, and the watermarks are unaffected (R16).",
    needs: &[Requirement::File(LIBRARY, "libfaketime")],
    expects_violation: false,
    limit: SCENARIO_TIMEOUT,
    run: |context| Box::pin(jump_and_drift(context)),
}];

const HOUR_S: i64 = 3_600;

/// The smallest clock offset that counts as an effect.
const MIN_OFFSET_S: i64 = 60;

#[derive(Clone, Copy)]
struct ClockFault {
    name: &'static str,
    /// The offset and speed, in `libfaketime` syntax.
    spec: &'static str,
    /// The offset that the clock must reach to prove that the fault had an effect.
    offset_s: i64,
}

const CLOCK_FAULTS: [ClockFault; 3] = [
    ClockFault {
        name: "wall clock an hour ahead",
        spec: "+3600",
        offset_s: HOUR_S - MIN_OFFSET_S,
    },
    ClockFault {
        name: "wall clock an hour behind",
        spec: "-3600",
        offset_s: MIN_OFFSET_S - HOUR_S,
    },
    ClockFault {
        name: "wall clock ten times too fast",
        spec: "+0 x10",
        offset_s: MIN_OFFSET_S,
    },
];

const CORRECT_TIME: &str = "+0";

async fn jump_and_drift(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    start_faketime_cluster(context).await?;

    for clock in CLOCK_FAULTS {
        let (leader, followers) = context.world()?.leader_and_followers().await?;
        let nodes = [leader, context.pick_node(&followers)?];

        let began_us = monotonic_us();
        for node in nodes {
            set_clock(context, node, clock.spec)?;
        }

        let mut proof = Vec::new();
        for node in nodes {
            let offset_s = wait_for_offset(context, node, clock, began_us).await?;
            proof.push(format!("the clock of node {node} was off by {offset_s} s"));
        }
        context.wait_for_signatures(3).await?;
        let fault = context.record_fault(began_us, clock.name, &nodes, &proof.join("; "));

        for node in nodes {
            set_clock(context, node, CORRECT_TIME)?;
        }
        context.record_fault_end(fault);
        context.wait_for_signatures(2).await?;
    }
    Ok(())
}

/// Creates a cluster whose nodes read the wall clock from `libfaketime`.
async fn start_faketime_cluster(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.create_machines(DiskKind::Plain, &Settings::default())?;
    for node in NODES {
        set_clock(context, node, CORRECT_TIME)?;
        let file = faketime_file(context.world()?.machine(node)?.directory());

        let process = context.world_mut()?.process_mut(node)?;
        process.env("LD_PRELOAD", LIBRARY);
        process.env("FAKETIME_TIMESTAMP_FILE", file.to_string_lossy());
        // Read the file again each time, so that the clock can jump while the node is running.
        process.env("FAKETIME_NO_CACHE", "1");
        process.env("DONT_FAKE_MONOTONIC", "1");
    }

    context.create_cluster().await
}

fn faketime_file(directory: &Path) -> PathBuf {
    directory.join("time-of-day")
}

fn set_clock(context: &ScenarioContext, node: u64, spec: &str) -> Result<(), ScenarioError> {
    let file = faketime_file(context.world()?.machine(node)?.directory());
    disk::write_atomically(&file, &[spec.as_bytes()]).map_err(ScenarioError::file(&file))
}

/// Waits until a node's clock reaches the fault's offset, and returns the actual offset in seconds.
async fn wait_for_offset(
    context: &ScenarioContext,
    node: u64,
    clock: ClockFault,
    since_us: u64,
) -> Result<i64, ScenarioError> {
    let audit = context.world()?.machine(node)?.audit();
    let check = || async {
        let offset_s = read_offset_s(&audit, since_us).ok_or("no new audit events")?;
        let is_reached = if clock.offset_s >= 0 {
            offset_s >= clock.offset_s
        } else {
            offset_s <= clock.offset_s
        };
        if !is_reached {
            return Err(format!("the clock is off by {offset_s} s"));
        }
        Ok(offset_s)
    };

    wait_for("a clock offset", STEP_TIMEOUT, check)
        .await
        .map_err(|error| ScenarioError::no_effect(clock.name, error))
}

#[derive(Deserialize)]
struct AuditTimestamps {
    at_us: u64,
    time: String,
}

/// Derives a node's clock offset from its last audit event, if that is newer than `since_us`.
fn read_offset_s(audit: &Path, since_us: u64) -> Option<i64> {
    let text = fs::read_to_string(audit).ok()?;
    let (complete, _) = text.rsplit_once('\n')?;
    let last: AuditTimestamps = serde_json::from_str(complete.lines().next_back()?).ok()?;
    if last.at_us <= since_us {
        return None;
    }

    let age_us = monotonic_us().checked_sub(last.at_us)?;
    let age_s = i64::try_from(age_us / 1_000_000).ok()?;
    let now_s = system_clock()().as_secs().cast_signed();

    let actual_s = now_s.checked_sub(age_s)?;
    let reported_s = unix_seconds(&last.time)?;
    Some(reported_s.saturating_sub(actual_s))
}

fn unix_seconds(rfc3339: &str) -> Option<i64> {
    rfc3339.parse().ok().map(Timestamp::as_second)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_parsed_as_seconds() {
        for (text, expected) in [
            ("1970-01-01T00:00:00Z", 0),
            ("2000-02-29T12:00:00Z", 951_825_600),
            ("2024-12-31T23:59:59.999999Z", 1_735_689_599),
            ("2026-11-21T11:00:00.5Z", 1_795_258_800),
        ] {
            assert_eq!(unix_seconds(text), Some(expected), "{text}");
        }

        for invalid in ["", "2026-11-21", "2026-11-21T11:00:00", "now"] {
            assert_eq!(unix_seconds(invalid), None, "{invalid}");
        }
    }
}

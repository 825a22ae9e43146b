//! Faults of a node's wall clock. Signing must not depend on it (R16).
//!
//! `libfaketime` changes the wall clock only, not the monotonic clock. The times in the audit file
//! prove that it had an effect.

use std::fs;
use std::path::{Path, PathBuf};

use chrono::DateTime;
use cli::dev::deadline::wait_for;
use raft_store::disk;
use raft_store::replica::system_clock;
use serde::Deserialize;

use crate::real::config::Settings;
use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::machine::DiskKind;
use crate::real::scenario::{LIMIT, Need, Scenario};
use crate::real::world::{NODES, PATIENCE};
use node::run::audit::monotonic_us;

/// The path in Debian's package `libfaketime`.
const LIBRARY: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1";

pub(crate) const ALL: &[Scenario] = &[Scenario {
    name: "wall clocks jump and drift",
    text: "The wall clocks of the leader and a follower jump by an hour, forward and back, and run ten times too fast. \
            The cluster keeps signing, and no watermark changes because of it (R16).",
    needs: &[Need::File(LIBRARY, "libfaketime")],
    must_fail: false,
    limit: LIMIT,
    run: |context| Box::pin(jump_and_drift(context)),
}];

const HOUR_S: i64 = 3_600;

/// The minimum difference in seconds that counts as an effect.
const OFF_S: i64 = 60;

/// A fault of a wall clock.
#[derive(Clone, Copy)]
struct Clock {
    name: &'static str,
    text: &'static str,
    /// The difference that proves the fault, in seconds.
    off_s: i64,
}

const CLOCKS: [Clock; 3] = [
    Clock {
        name: "wall clock an hour ahead",
        text: "+3600",
        off_s: HOUR_S - OFF_S,
    },
    Clock {
        name: "wall clock an hour behind",
        text: "-3600",
        off_s: OFF_S - HOUR_S,
    },
    Clock {
        name: "wall clock ten times too fast",
        text: "+0 x10",
        off_s: OFF_S,
    },
];

const RIGHT: &str = "+0";

async fn jump_and_drift(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    with_clocks(context).await?;
    for clock in CLOCKS {
        let (leader, followers) = context.world()?.roles().await?;
        let nodes = [leader, context.one_of(&followers)?];
        let began_us = monotonic_us();
        let mut proof = Vec::new();
        for node in nodes {
            set(context, node, clock.text)?;
        }
        for node in nodes {
            let off_s = is_off(context, node, clock, began_us).await?;
            proof.push(format!("the clock of node {node} was off by {off_s} s"));
        }
        context.wait_for_signatures(3).await?;
        let fault = context.fault(began_us, clock.name, &nodes, &proof.join("; "));
        for node in nodes {
            set(context, node, RIGHT)?;
        }
        context.fault_ended(fault);
        context.wait_for_signatures(2).await?;
    }
    Ok(())
}

/// Creates a cluster whose nodes read the wall clock from `libfaketime`.
async fn with_clocks(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.machines(DiskKind::Plain, &Settings::default())?;
    for node in NODES {
        set(context, node, RIGHT)?;
        let file = file(context.world()?.machine(node)?.directory());
        let process = context.world_mut()?.process_mut(node)?;
        process.env("LD_PRELOAD", LIBRARY);
        process.env("FAKETIME_TIMESTAMP_FILE", file.to_string_lossy());
        // Read the file again each time, so that the clock can jump while the node is running.
        process.env("FAKETIME_NO_CACHE", "1");
        process.env("DONT_FAKE_MONOTONIC", "1");
    }
    context.create_cluster().await
}

fn file(directory: &Path) -> PathBuf {
    directory.join("time-of-day")
}

fn set(context: &ScenarioContext, node: u64, text: &str) -> Result<(), ScenarioError> {
    let file = file(context.world()?.machine(node)?.directory());
    disk::write_atomically(&file, &[text.as_bytes()]).map_err(ScenarioError::file(&file))
}

/// Waits until the clock of a node is wrong enough. Returns the difference in seconds.
async fn is_off(
    context: &ScenarioContext,
    node: u64,
    clock: Clock,
    since_us: u64,
) -> Result<i64, ScenarioError> {
    let audit = context.world()?.machine(node)?.audit();
    let look = || async {
        let off_s = off_s(&audit, since_us).ok_or("it wrote nothing since")?;
        let is_enough = match clock.off_s {
            ahead @ 0.. => off_s >= ahead,
            behind => off_s <= behind,
        };
        match is_enough {
            true => Ok(off_s),
            false => Err(format!("it is off by {off_s} s")),
        }
    };
    let off = wait_for("a clock to be off", PATIENCE, look).await;
    off.map_err(|error| ScenarioError::no_effect(clock.name, error))
}

#[derive(Deserialize)]
struct Written {
    at_us: u64,
    time: String,
}

/// Returns the clock's difference in seconds, from the last line of an audit file. `None` if that
/// line is older than `since_us`.
fn off_s(audit: &Path, since_us: u64) -> Option<i64> {
    let text = fs::read_to_string(audit).ok()?;
    let whole = text.rsplit_once('\n')?.0;
    let last: Written = serde_json::from_str(whole.lines().next_back()?).ok()?;
    let ago_us = monotonic_us().checked_sub(last.at_us)?;
    let ago_s = i64::try_from(ago_us / 1_000_000).ok()?;
    let said = unix_seconds(&last.time)?;
    let right = system_clock()()
        .as_secs()
        .cast_signed()
        .checked_sub(ago_s)?;
    (last.at_us > since_us).then(|| said.saturating_sub(right))
}

fn unix_seconds(rfc3339: &str) -> Option<i64> {
    DateTime::parse_from_rfc3339(rfc3339)
        .ok()
        .map(|time| time.timestamp())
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
        for wrong in ["", "2026-11-21", "2026-11-21T11:00Z", "now"] {
            assert_eq!(unix_seconds(wrong), None, "{wrong}");
        }
    }
}

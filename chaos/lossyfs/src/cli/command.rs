//! Parses and executes the commands that arrive on the control socket.

use std::{num::ParseIntError, time::Duration};

use serde_json::json;

use crate::{
    control::{Control, TimeoutError},
    fault::{AfterEio, CutTiming, FsyncDelay, PowerCut},
    survival::{ParseSurvivalError, Survival},
};

/// The command list in `lossyfs ctl --help`.
pub(super) const HELP: &str = "\
Commands:
  cut                          Cut the power now
  cut-at-fsync N before|after  Cut the power at the Nth fsync (1 is the next)
  cut-at-op N                  Cut the power just before the Nth operation
  wait-cut SECONDS             Wait for a scheduled power cut
  reboot MODE SEED             Restore power. MODE selects the unsynced changes
                               that survive: drop, keep, prefix, torn or random
  eio-fsync N [COUNT]          Fail COUNT fsyncs (default 1), starting with the
                               Nth, and discard their data
  after-eio cached|evicted     Read back new or old data after a failed fsync
  enospc BYTES                 Limit the free space
  space                        Remove the space limit
  slow MS | slow MIN MAX       Delay each fsync (0 turns the delay off)
  stalls MS RARE_MS PER_MILLE  Delay PER_MILLE out of 1,000 fsyncs by RARE_MS,
                               and the rest by MS
  lie on|off                   Make fsyncs succeed without persisting anything
  heal                         Clear all faults except a power cut
  stats                        Print operation and fault counts as JSON
  stop                         Unmount the file system and exit

A command waits up to 5 seconds for lossyfs to start. Any response means that
the file system is mounted.";

#[derive(Debug, thiserror::Error)]
pub(super) enum CommandError {
    #[error("unknown command {0:?}; see `lossyfs ctl --help`")]
    Unknown(String),
    #[error("not a number: {0}")]
    Number(#[from] ParseIntError),
    #[error("fsyncs and operations are counted from 1")]
    Zero,
    #[error("the minimum of {low} ms exceeds the maximum of {high} ms; use `slow MIN MAX`")]
    Bounds { low: u128, high: u128 },
    #[error(transparent)]
    Survival(#[from] ParseSurvivalError),
    #[error(transparent)]
    Timeout(#[from] TimeoutError),
}

pub(super) enum Response {
    /// A line to send to the client.
    Text(String),
    /// The caller must acknowledge the command and unmount the file system.
    Stop,
}

pub(super) fn execute(line: &str, control: &Control) -> Result<Response, CommandError> {
    let words: Vec<&str> = line.split_whitespace().collect();
    match words.as_slice() {
        ["cut"] => return Ok(describe_cut(control.cut_power())),
        ["cut-at-fsync", n, "before"] => {
            control.cut_at_fsync(parse_positive(n)?, CutTiming::Before)
        }
        ["cut-at-fsync", n, "after"] => control.cut_at_fsync(parse_positive(n)?, CutTiming::After),
        ["cut-at-op", n] => control.cut_at_op(parse_positive(n)?),
        ["wait-cut", seconds] => {
            let timeout = Duration::from_secs(seconds.parse()?);
            return Ok(describe_cut(control.wait_for_power_cut(timeout)?));
        }
        ["reboot", survival, seed] => {
            let report = control.reboot(survival.parse::<Survival>()?, seed.parse()?);
            return Ok(Response::Text(json!(report).to_string()));
        }
        ["eio-fsync", n] => control.eio_at_fsync(parse_positive(n)?),
        ["eio-fsync", n, count] => {
            control.eio_at_fsyncs(parse_positive(n)?, parse_positive(count)?)
        }
        ["after-eio", "cached"] => control.after_eio(AfterEio::Cached),
        ["after-eio", "evicted"] => control.after_eio(AfterEio::Evicted),
        ["enospc", bytes] => control.enospc_after(bytes.parse()?),
        ["space"] => control.clear_space_limit(),
        ["slow", "0"] => control.set_fsync_delay(FsyncDelay::Not),
        ["slow", delay] => control.set_fsync_delay(FsyncDelay::Fixed(parse_millis(delay)?)),
        ["slow", low, high] => {
            let low = parse_millis(low)?;
            let high = parse_millis(high)?;
            if low > high {
                return Err(CommandError::Bounds {
                    low: low.as_millis(),
                    high: high.as_millis(),
                });
            }
            control.set_fsync_delay(FsyncDelay::Between(low, high));
        }
        ["stalls", usual, rare, per_mille] => control.set_fsync_delay(FsyncDelay::Stalls {
            usual: parse_millis(usual)?,
            rare: parse_millis(rare)?,
            per_mille: per_mille.parse()?,
        }),
        ["lie", "on"] => control.set_fsync_ignored(true),
        ["lie", "off"] => control.set_fsync_ignored(false),
        ["heal"] => control.heal(),
        ["stats"] => return Ok(Response::Text(json!(control.stats()).to_string())),
        ["stop"] => return Ok(Response::Stop),
        _ => return Err(CommandError::Unknown(line.to_owned())),
    }

    Ok(Response::Text("ok".to_owned()))
}

fn describe_cut(cut: PowerCut) -> Response {
    let mut description = json!(cut.trigger);
    if let Some(fields) = description.as_object_mut() {
        fields.insert("ops".to_owned(), json!(cut.ops));
        fields.insert("fsyncs".to_owned(), json!(cut.fsyncs));
    }
    Response::Text(description.to_string())
}

fn parse_positive(word: &str) -> Result<u64, CommandError> {
    match word.parse()? {
        0 => Err(CommandError::Zero),
        number => Ok(number),
    }
}

fn parse_millis(word: &str) -> Result<Duration, ParseIntError> {
    word.parse().map(Duration::from_millis)
}

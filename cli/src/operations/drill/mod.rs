//! Freezes this node, and checks that the other nodes keep signing.
//!
//! A frozen node is the hardest failure for the others: its ports still accept connections.
//!
//! **Invariant:** a separate process freezes the node and wakes it, when this one ends in any way or its time is over.

mod replies;
mod tally;

use std::io::{self, Read as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use futures_util::StreamExt as _;
use node::exit::ExitError;
use rustix::process::{Pid, Signal, kill_process};
use status::{Cost, NodeReport, Status, numbered};
use tezos::PublicKeyHash;
use tokio::time::{Instant, sleep};

use self::tally::{LONGEST, Tally};
use crate::Result;
use crate::local::machine::Machine;
use crate::ui::Prompt;
use crate::ui::output::{self, note};

/// Freezes the process `$0` until its input ends, at most for `$1` seconds.
const GUARDIAN: &str = r#"trap '' HUP INT QUIT TERM TSTP PIPE; kill -STOP "$0" || exit; echo; timeout -s KILL "$1" cat; kill -CONT "$0""#;

/// How long to wait for an attestation before the drill, and for the node after it.
const PATIENCE: Duration = Duration::from_secs(60);

/// How long the resumed node needs to receive current status messages from its peers.
const STATUS_REFRESH: Duration = Duration::from_secs(1);

/// How long to wait before reporting a lost key, because a device check may have timed out during the freeze.
const KEY_RECOVERY: Duration = Duration::from_secs(5);

pub(crate) async fn run(machine: &Machine, prompt: Prompt) -> Result<()> {
    let status = machine.status().await?;
    check_may_fail(&status)?;
    let name = status.own_name();
    let question = format!(
        "This freezes {name} for three levels. If the others cannot take over, you lose an attestation, or a block\n\
         if one is due."
    );
    prompt.confirm(&question)?;

    let (own, mut others) = replies::subscribe(machine, &status).await?;
    note("Waiting for the next attestation of your baker...");
    let attested_at = replies::next_attestation(machine, own, &mut others).await?;

    // The cluster may have changed since the prompt. Waiting for it to settle would run into the next level.
    check_may_fail(&machine.node()?.status().await?)?;
    let roster = machine.node()?.roster().await?;
    let frozen = PausedNode::new(
        machine
            .pid()?
            .ok_or_else(|| ExitError::failed("this node has stopped"))?,
    )?;
    note(&format!("{name} is frozen. Ctrl-C wakes it."));

    let start = Instant::now();
    let mut tally = Tally::new(&roster, attested_at.elapsed());
    let verdict = loop {
        let verdict = match others.next().await {
            Some((_, Ok(answer))) => tally.add(answer, start.elapsed()),
            Some((other, Err(_))) => Some(Err(format!("{other} does not answer either"))),
            None => Some(Err("no other node answers".to_owned())),
        };
        if let Some(verdict) = verdict {
            break verdict;
        }
    };
    drop(frozen);
    let seconds = start.elapsed().as_secs();

    let back = wait_for_recovery(machine, &status).await?;
    let after = machine.node()?.roster().await?;
    let verdict = verdict.and_then(|()| tally.check_start(&after));
    output::line(&format!("{name} was out for {seconds} seconds. {tally}"));
    machine
        .node()?
        .note_drill(verdict.is_err() || back.may_fail < status.may_fail)
        .await?;

    if let Some((node, key)) = lost_keys(&status, &back)
        .next()
        .filter(|_| back.may_fail < status.may_fail)
    {
        let reason = verdict
            .err()
            .unwrap_or_else(|| "fault tolerance has dropped".to_owned());
        return Err(ExitError::failed(format!(
            "the drill has failed: {reason}.\n{} can no longer sign with {key}. Run `quorate check` on that node.",
            node.name
        )));
    }
    if let Err(why) = verdict {
        return Err(ExitError::failed(format!(
            "the drill has failed: {why}.\nRun `quorate check` on the machine of your baker, and on another node.\nIf they find nothing, the chain may have been late; try again."
        )));
    } else if back.may_fail < status.may_fail {
        return Err(ExitError::failed(format!(
            "{name} is awake, but has not caught up. Run: quorate check"
        )));
    }
    output::line(&format!("{name} has passed. {}", back.summary()));

    let problems = back.problems();
    if !problems.is_empty() {
        note(&format!("\n{}", numbered(&problems).trim_end()));
    }
    Ok(())
}

/// Checks that the cluster tolerates the failure of this node, and that nothing else is wrong with baking.
fn check_may_fail(status: &Status) -> Result<()> {
    let mut problems = status.problems();
    problems.retain(|it| {
        it.cost <= Cost::Now || matches!(it.code, status::Code::Balancer) && it.cost == Cost::Soon
    });
    let why = match status.may_fail {
        None | Some(0) => {
            "no node may fail now, so there is no drill. Run: quorate check".to_owned()
        }
        Some(_) if problems.is_empty() => return Ok(()),
        Some(_) => format!(
            "there is no drill before this is repaired:\n\n{}",
            numbered(&problems).trim_end()
        ),
    };
    Err(ExitError::failed(why))
}

/// Waits until fault tolerance is restored, unless a node has lost a key: waiting won't repair a failed device.
async fn wait_for_recovery(machine: &Machine, before: &Status) -> Result<Status> {
    let resumed_at = Instant::now();
    sleep(STATUS_REFRESH).await;

    let is_conclusive = |now: &Status| {
        let has_lost_key =
            resumed_at.elapsed() > KEY_RECOVERY && lost_keys(before, now).next().is_some();
        has_lost_key || (now.may_fail >= before.may_fail && !now.settling)
    };
    machine.status_when(PATIENCE, is_conclusive).await
}

/// Returns the keys that a reachable node could sign with before the drill, but can't now.
fn lost_keys<'a>(
    before: &'a Status,
    now: &'a Status,
) -> impl Iterator<Item = (&'a NodeReport, &'a PublicKeyHash)> {
    now.nodes
        .iter()
        .filter(|node| node.answers())
        .flat_map(|node| {
            let earlier = before.nodes.iter().filter(|earlier| earlier.id == node.id);
            earlier
                .flat_map(|earlier| &earlier.can_sign)
                .filter(|(key, could_sign)| **could_sign && node.can_sign.get(*key) == Some(&false))
                .map(move |(key, _)| (node, key))
        })
}

/// A node that is frozen until this is dropped.
struct PausedNode {
    node: Pid,
    guardian: Child,
}

impl PausedNode {
    fn new(node: Pid) -> Result<Self> {
        let failed =
            |why: io::Error| ExitError::failed(format!("this node cannot be frozen: {why}"));
        // In a container, the first process ignores the signal.
        if node.is_init() {
            return Err(failed(io::Error::other(
                "it is the first process of its container",
            )));
        }
        let mut command = Command::new("sh");
        command.args([
            "-c",
            GUARDIAN,
            &node.as_raw_nonzero().to_string(),
            &LONGEST.as_secs().saturating_add(1).to_string(),
        ]);
        let guardian = command
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn();
        let mut frozen = Self {
            node,
            guardian: guardian.map_err(failed)?,
        };
        frozen
            .guardian
            .stdout
            .take()
            .map_or(Ok(()), |mut said| said.read_exact(&mut [0]))
            .map_err(failed)?;
        Ok(frozen)
    }
}

impl Drop for PausedNode {
    fn drop(&mut self) {
        // Somebody may have killed the guardian.
        kill_process(self.node, Signal::CONT).ok();
        self.guardian.wait().ok();
    }
}

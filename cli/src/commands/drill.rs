//! `quorate drill`: freezes this node for three levels, and watches from the other nodes what the baker gets.
//!
//! A frozen node is the hardest failure for the others: its ports still accept connections.
//!
//! **Invariant:** a separate process freezes the node and wakes it, when this one ends in any way or its time is over.

mod tally;

use std::io::{self, Read as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use node::exit::ExitError;
use node::facts::Roster;
use node::peers::drill::Answers;
use raft_store::data_dir::DataDir;
use rustix::process::{Pid, Signal, kill_process};
use status::{Cost, Status, numbered};
use tokio::time::{Instant, sleep};

use self::tally::{LONGEST, Tally};
use crate::local::machine::{Machine, PAUSE};
use crate::local::output::{self, note};

/// Freezes the process `$0` until its input ends, at most for `$1` seconds.
const GUARDIAN: &str =
    r#"trap '' HUP INT QUIT TERM TSTP PIPE; kill -STOP "$0" || exit; echo; timeout -s KILL "$1" cat; kill -CONT "$0""#;

/// How long to wait for an attestation before the drill, and for the node after it.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub(super) struct Drill {
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl Drill {
    pub(super) async fn run(&self, machine: &Machine) -> Result<(), ExitError> {
        let status = may_fail(machine).await?;
        let name = status.own_name();
        let question = format!(
            "This freezes {name} for three levels. If the others cannot take over, you lose an attestation, or a block\n\
             if one is due."
        );
        output::confirm(&question, self.yes)?;
        let key = DataDir::identity_at(&machine.config()?.data_dir);
        let key = key.ok_or_else(|| ExitError::failed("the key of this node cannot be read; run: quorate check"))?;
        note("Waiting for the next attestation of your baker...");
        next_attestation(machine).await?;
        let mut others = Vec::new();
        for node in status.nodes.iter().filter(|node| node.votes && status.me != Some(node.id) && node.answers()) {
            others.push(async {
                let answers = Answers::of(node, key.key()).await.map_err(|_closed| {
                    ExitError::failed(format!(
                        "another node may be in a drill: {} does not say what it signs.\nTry again in a minute. All nodes must run this version.",
                        node.describe()
                    ))
                })?;
                let next = async |mut answers: Answers| Some(((&*node.name, answers.next().await), answers));
                Ok::<_, ExitError>(Box::pin(stream::unfold(answers, next)))
            });
        }
        let mut others = stream::select_all(futures_util::future::try_join_all(others).await?);
        // The question may have been open for long.
        may_fail(machine).await?;
        let roster = machine.node()?.roster().await?;
        let frozen = Frozen::new(machine.pid()?.ok_or_else(|| ExitError::failed("this node has stopped"))?)?;
        note(&format!("{name} is frozen. Ctrl-C wakes it."));
        let (mut tally, start) = (Tally::new(&roster), Instant::now());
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
        let back = machine.status_when(PATIENCE, |now| now.may_fail >= status.may_fail && !now.settling).await?;
        let after = machine.node()?.roster().await?;
        let verdict = verdict.and_then(|()| tally.check_start(&after));
        output::line(&format!("{name} was out for {seconds} seconds. {tally}"));
        machine.node()?.note_drill(verdict.is_err() || back.may_fail < status.may_fail).await?;
        if let Err(why) = verdict {
            return Err(ExitError::failed(format!(
                "the drill has failed: {why}.\nRun `quorate check` on the machine of your baker, and on another node.\nIf they find nothing, the chain may have been late; try again."
            )));
        } else if back.may_fail < status.may_fail {
            return Err(ExitError::failed(format!("{name} is awake, but has not caught up. Run: quorate check")));
        }
        output::line(&format!("{name} has passed. {}", back.summary()));

        let problems = back.problems();
        if !problems.is_empty() {
            note(&format!("\n{}", numbered(&problems).trim_end()));
        }
        Ok(())
    }
}

/// Returns the status, if this node may fail and nothing else is wrong with the baking.
async fn may_fail(machine: &Machine) -> Result<Status, ExitError> {
    let status = machine.status().await?;
    let mut problems = status.problems();
    problems.retain(|it| it.cost <= Cost::Now || matches!(it.code, status::Code::Balancer) && it.cost == Cost::Soon);
    let why = match status.may_fail {
        None | Some(0) => "no node may fail now, so there is no drill. Run: quorate check".to_owned(),
        Some(_) if problems.is_empty() => return Ok(status),
        Some(_) => format!("there is no drill before this is repaired:\n\n{}", numbered(&problems).trim_end()),
    };
    Err(ExitError::failed(why))
}

/// Waits until a level is done. The others then have most of a level to notice the failure, so it costs no reward.
async fn next_attestation(machine: &Machine) -> Result<(), ExitError> {
    let (node, start) = (machine.node()?, Instant::now());
    let highest = |roster: &Roster| roster.keys.iter().filter_map(|key| key.attested.first()).max().copied();
    let before = highest(&node.roster().await?);
    while start.elapsed() < PATIENCE {
        sleep(PAUSE).await;
        if highest(&node.roster().await?) > before {
            // A companion signs second.
            sleep(PAUSE.saturating_mul(3)).await;
            return Ok(());
        }
    }
    Err(ExitError::failed(
        "your baker got no attestation in a minute, so a drill would show nothing. Run: quorate check",
    ))
}

/// A node that is frozen until this is dropped.
struct Frozen {
    node: Pid,
    guardian: Child,
}

impl Frozen {
    fn new(node: Pid) -> Result<Self, ExitError> {
        let failed = |why: io::Error| ExitError::failed(format!("this node cannot be frozen: {why}"));
        // In a container, the first process ignores the signal.
        if node.is_init() {
            return Err(failed(io::Error::other("it is the first process of its container")));
        }
        let mut command = Command::new("sh");
        command.args([
            "-c",
            GUARDIAN,
            &node.as_raw_nonzero().to_string(),
            &LONGEST.as_secs().saturating_add(1).to_string(),
        ]);
        let guardian =
            command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        let mut frozen = Self { node, guardian: guardian.map_err(failed)? };
        frozen.guardian.stdout.take().map_or(Ok(()), |mut said| said.read_exact(&mut [0])).map_err(failed)?;
        Ok(frozen)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // Somebody may have killed the guardian.
        kill_process(self.node, Signal::CONT).ok();
        self.guardian.wait().ok();
    }
}

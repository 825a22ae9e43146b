//! How guided commands end: with the cluster's own list of problems, and the operator's next step.
//!
//! **Invariant:** no command judges the cluster's health itself, so none can contradict `quorate cluster status`.

use std::time::Duration;

use node::exit::ExitError;
use node::octez_node::OctezNode;
use status::{Cost, Problem, Status, numbered};
use tezos::PublicKeyHash;

use super::backups;
use super::key::enrolled;
use crate::Result;
use crate::local::machine::Machine;
use crate::ui::output::note;

/// How long the nodes may take to tell each other about a change, such as a new key.
const SETTLING: Duration = Duration::from_secs(10);

/// Ends `quorate setup` for a cluster that has all its nodes.
pub(crate) async fn show_ready(machine: &Machine, count: &str) -> Result<()> {
    let (keys, _) = enrolled::enabled(machine).await?;
    let first = match machine.config()?.octez_node {
        Some(chain) => enrolled::first_level(machine, &chain, &keys).await,
        None => None,
    };
    let from = first
        .map(|(level, _)| format!(", and sign from level {level}"))
        .unwrap_or_default();

    // These are the problems that suspend the monitoring pings, either now or after a while.
    let status = settled_status(machine).await?;
    if status
        .problems()
        .iter()
        .any(|problem| problem.cost <= Cost::Soon)
    {
        note(&format!(
            "\nAll {count} machines have joined{from}, but the cluster needs your attention."
        ));
    } else {
        note(&format!("\nAll {count} machines are ready{from}."));
    }
    show_status(machine, &status)
}

/// Waits for a change to take effect, and then does the same as [`show_status`].
pub(crate) async fn show_health(machine: &Machine) -> Result<()> {
    show_status(machine, &settled_status(machine).await?)
}

/// Lists the cluster's problems and its fault tolerance. Fails if there is no quorum.
pub(crate) fn show_status(machine: &Machine, status: &Status) -> Result<()> {
    if status.may_fail.is_none() {
        return Err(no_quorum(status));
    }

    show_problems(machine, &status.problems())?;
    note(&status.summary());
    Ok(())
}

/// Lists only the problems that can't wait for the end of the command.
pub(crate) async fn show_urgent_problems(machine: &Machine) -> Result<()> {
    let mut problems = machine.status().await?.problems();
    problems.retain(Problem::stops_baking);
    show_problems(machine, &problems)
}

/// Returns the error for a node without a quorum, with the node's own diagnosis of the cause.
pub(crate) fn no_quorum(status: &Status) -> ExitError {
    let problems = numbered(&status.problems());
    ExitError::failed(format!(
        "this node has no quorum, so it is not signing.\n\n{}",
        problems.trim_end()
    ))
}

fn show_problems(machine: &Machine, problems: &[Problem]) -> Result<()> {
    if problems.is_empty() {
        return Ok(());
    }
    note(&format!("\n{}\n", numbered(problems).trim_end()));

    // The list is sorted by cost, so these problems come first.
    let urgent = match problems
        .iter()
        .filter(|problem| problem.stops_baking())
        .count()
    {
        0 => return Ok(()),
        1 => "problem 1".to_owned(),
        count => format!("the first {count} problems"),
    };
    if machine.config()?.heartbeat_url.is_some() {
        note(&format!(
            "Monitoring pings are off until you fix {urgent}, so a new outage would raise no new alert."
        ));
    }
    Ok(())
}

async fn settled_status(machine: &Machine) -> Result<Status> {
    let is_fully_redundant =
        |status: &Status| !status.settling && status.may_fail == Some(status.nodes.len() / 2);
    machine.status_when(SETTLING, is_fully_redundant).await
}

/// Shows the line for the baker's machine, with these options.
pub(crate) fn show_baker(machine: &Machine, when: &str, options: &str) -> Result<()> {
    let config = machine.config()?;
    note(&match config.signer.tls {
        Some(_) => {
            format!("\n{when} connect your baker, as /usr/share/doc/quorate/by-hand.md says.")
        }
        None => format!(
            "\n{when} connect your baker. On its machine, as root:\n\n    {}{options}",
            config.connect_command()
        ),
    });
    Ok(())
}

/// Says where the data of this machine's previous node has been moved.
pub(crate) fn show_put_aside(dir: &std::path::Path) {
    note(&format!(
        "The old node of this machine can never return. Its data is now in\n{}.",
        dir.display()
    ));
}

/// Says when keys that were just enrolled begin to sign, and backs up their policies.
pub(crate) async fn show_first_level(
    machine: &Machine,
    chain: &OctezNode,
    keys: &[PublicKeyHash],
) -> Result<()> {
    if let Some((first, minutes)) = enrolled::first_level(machine, chain, keys).await {
        note(&format!(
            "This machine signs from level {first}, in about {minutes} minutes."
        ));
    }
    backups::back_up(machine).await;
    machine.status().await.map(drop)
}

//! How guided commands end: with the cluster's own list of problems, and the operator's next step.
//!
//! More serious severities compare as smaller.
//!
//! **Invariant:** no command judges the cluster's health itself, so none can contradict
//! `quorate status`.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use node::exit::ExitError;
use node::octez_node::OctezNode;
use node::peers::invitation::JoiningNode;
use status::phrasing::explain_withheld_keys;
use status::{Problem, Severity, Status, manual, numbered_list};
use tezos::PublicKeyHash;

use super::key::enrolled;
use super::with_progress;
use crate::Result;
use crate::local::machine::Machine;
use crate::recovery::backups;
use crate::ui::{Progress, Style, Text, output};

/// How long the nodes can take to tell each other about a change, such as a new key.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Ends `quorate setup` for a cluster that has all its nodes, and says when `keys` start signing.
pub(crate) async fn show_ready(machine: &Machine, keys: &[PublicKeyHash]) -> Result<()> {
    let start = match machine.config()?.octez_node {
        Some(octez_node) => describe_start(machine, &octez_node, keys).await,
        None => None,
    };

    // These are the problems that suspend the monitoring pings, either now or after a while.
    let status = settled_status(machine).await?;
    let needs_attention = status
        .problems()
        .iter()
        .any(|problem| problem.severity <= Severity::Soon);

    let count = status.nodes.len();
    let headline = if needs_attention {
        Text::new(
            Style::Warning,
            format!("\nAll {count} nodes have joined, but the cluster needs your attention."),
        )
    } else {
        Text::new(Style::Success, format!("\nAll {count} nodes are ready."))
    };
    output::eprint(&headline);
    if let Some(start) = start {
        output::paragraph(&start);
    }
    show_status(machine, &status)
}

/// Says when newly enrolled keys start signing, and backs up their policies.
pub(crate) async fn finish_enrollment(
    machine: &Machine,
    octez_node: &OctezNode,
    keys: &[PublicKeyHash],
) -> Result<()> {
    if let Some(start) = describe_start(machine, octez_node, keys).await {
        output::paragraph(&start);
    }
    backups::back_up(machine).await;

    // This waits until the nodes have reported on the new keys.
    machine.status().await?;
    Ok(())
}

/// Describes when the keys start signing, unless the chain is already past their first level.
async fn describe_start(
    machine: &Machine,
    octez_node: &OctezNode,
    keys: &[PublicKeyHash],
) -> Option<String> {
    let first_level = enrolled::first_level(machine, octez_node, keys);
    let start = with_progress("Querying octez-node", first_level).await?;
    let delay = match start.minutes_left {
        0 => "less than a minute".to_owned(),
        1 => "about a minute".to_owned(),
        minutes => format!("about {minutes} minutes"),
    };
    Some(format!(
        "Signing starts at level {}, in {delay}.",
        start.level
    ))
}

/// Leaves it to the operator to decide about each new node whose role is unknown.
pub(crate) fn show_withheld_keys(new_nodes: &[JoiningNode]) {
    for node in new_nodes.iter().filter(|node| node.is_role_unknown) {
        output::danger(&explain_withheld_keys(&node.name));
    }
}

/// Waits for a change to take effect, and then does the same as [`show_status`].
pub(crate) async fn show_health(machine: &Machine) -> Result<()> {
    show_status(machine, &settled_status(machine).await?)
}

/// Lists the cluster's problems and its fault tolerance. Fails if there is no quorum.
pub(crate) fn show_status(machine: &Machine, status: &Status) -> Result<()> {
    if status.fault_tolerance.is_none() {
        return Err(no_quorum(status));
    }

    show_problems(machine, &status.problems())?;
    output::eprint(&fault_tolerance(status));
    Ok(())
}

pub(crate) fn fault_tolerance(status: &Status) -> Text {
    let style = match status.fault_tolerance {
        None => Style::Error,
        Some(0) => Style::Warning,
        Some(_) => Style::Plain,
    };
    Text::new(style, status.fault_tolerance_summary())
}

/// Lists only the problems that can't wait for the end of the command.
pub(crate) async fn show_urgent_problems(machine: &Machine) -> Result<()> {
    let mut problems = machine.status().await?.problems();
    problems.retain(Problem::stops_baking);
    show_problems(machine, &problems)
}

/// Returns the error for a node without a quorum, with the node's own diagnosis of the cause.
pub(crate) fn no_quorum(status: &Status) -> ExitError {
    let problems = numbered_list(&status.problems());
    ExitError::failed(format!(
        "this node has no quorum, so it is not signing.\n\n{}",
        problems.trim_end()
    ))
}

fn show_problems(machine: &Machine, problems: &[Problem]) -> Result<()> {
    if problems.is_empty() {
        return Ok(());
    }
    output::paragraph(&format!("\n{}\n", numbered_list(problems).trim_end()));

    // The list is sorted by severity, so these problems come first.
    let urgent_count = problems
        .iter()
        .filter(|problem| problem.stops_baking())
        .count();
    let urgent = match urgent_count {
        0 => return Ok(()),
        1 => "problem 1".to_owned(),
        count => format!("the first {count} problems"),
    };
    if machine.config()?.heartbeat_url.is_some() {
        output::paragraph(&format!(
            "Monitoring pings are off until you fix {urgent}, so a new outage would raise no new \
             alert."
        ));
    }
    Ok(())
}

async fn settled_status(machine: &Machine) -> Result<Status> {
    let _progress = Progress::start("Checking the cluster");
    let is_fully_redundant = |status: &Status| {
        let largest_minority = status.nodes.len() / 2;
        !status.settling && status.fault_tolerance == Some(largest_minority)
    };
    machine
        .wait_for_status(SETTLE_TIMEOUT, is_fully_redundant)
        .await
}

/// Explains how to connect the baker, and add `keys` to its wallet. `when` opens the sentence.
pub(crate) fn show_connect(machine: &Machine, when: &str, keys: &[PublicKeyHash]) -> Result<()> {
    let config = machine.config()?;
    if config.signer.tls.is_some() {
        output::paragraph(&format!(
            "\n{when} connect your baker as described in {}.",
            manual::page("manual-install")
        ));
        return Ok(());
    }

    let mut command = config.connect_command();
    for key in keys {
        command.push_str(&format!(" --key {key}"));
    }
    output::command(
        &format!("\n{when} connect your baker. On the baker host, run as root:"),
        &command,
    );
    Ok(())
}

/// Explains how the baker's load balancer learns about new addresses.
pub(crate) fn show_balancer_update(machine: &Machine, addresses: &str) -> Result<()> {
    let config = machine.config()?;
    if config.signer.tls.is_some() {
        output::paragraph(&format!(
            "\nAdd {addresses} to the configuration of your baker's load balancer."
        ));
        return Ok(());
    }

    let introduction = format!(
        "\nYour baker's load balancer needs to know {addresses}. If you manage it yourself, update \
         it. Otherwise, run `quorate check` on the baker host. If it hasn't followed the change, \
         run there:"
    );
    output::command(&introduction, &config.connect_command());
    Ok(())
}

/// Prints the URL of this node's status page.
pub(crate) fn show_status_page(machine: &Machine) -> Result<()> {
    let config = machine.config()?;
    let url = status_page_url(config.ops_listen, config.signer_address().host());
    output::eprint(&Text::plain("\nStatus page: ").then(Style::Command, url));
    Ok(())
}

fn status_page_url(listen: SocketAddr, advertised_host: &str) -> String {
    if listen.ip().is_unspecified() {
        return format!("http://{advertised_host}:{}/", listen.port());
    }
    format!("http://{listen}/")
}

/// Says where the data of this machine's previous node has been moved.
pub(crate) fn show_retired_node(dir: &Path) {
    output::paragraph(&format!(
        "The old node has been retired permanently. Its data is now in {}.",
        dir.display()
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_page_url_never_contains_a_wildcard_address() {
        for (listen, url) in [
            ("10.0.0.1:7201", "http://10.0.0.1:7201/"),
            ("[fd00::1]:7201", "http://[fd00::1]:7201/"),
            ("0.0.0.0:9000", "http://paris:9000/"),
            ("[::]:7201", "http://paris:7201/"),
        ] {
            assert_eq!(status_page_url(listen.parse().unwrap(), "paris"), url);
        }
    }
}

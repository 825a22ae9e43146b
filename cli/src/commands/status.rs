//! `quorate status` and `quorate cluster status`.

use std::path::Path;
use std::time::Duration;

use node::admin::{NodeReport, Status, duration};
use node::exit::ExitError;
use raft_store::hello::Power;
use rules::state::NodeStatus;
use tokio::time::{Instant, sleep};

use crate::local::{AdminClient, output, with_node};

/// Prints the status of this node, or also that of all `nodes`.
pub(super) fn run(file: &Path, nodes: bool, json: bool) -> Result<(), ExitError> {
    let status = with_node(file, async |node| settled(&node).await)?;
    if json {
        return output::json(&status);
    }
    // A node of 0.1.0 that still runs does not say this.
    if nodes && status.me.is_some() && !status.signing.title.is_empty() {
        output::line(&status.signing.to_string());
    }
    print_node(&status);
    if nodes {
        print_table(&status.nodes);
        for key in &status.keys {
            output::line(&format!("{}  {}", key.key, key.text));
        }
        if let Some(reason) = &status.not_watched {
            output::line(&format!("nobody looks for another signer: {reason}"));
        }
    }
    for warning in &status.warnings {
        output::line(&format!("warning: {warning}"));
    }
    if nodes && !status.unsigned.is_empty() {
        output::line("requests that were not signed:");
        let unsigned = status.unsigned.iter();
        unsigned.for_each(|unsigned| output::line(&format!("  {unsigned}")));
    }
    if nodes && status.me.is_some() {
        if let Some(age) = status.backup_age_s {
            output::line(&format!("last backup: {} ago", duration(age)));
        }
        status.advice().iter().for_each(|line| output::line(line));
        output::line(&status.conclusion());
    }
    Ok(())
}

/// How long to wait for nodes that still connect, or check a new key.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(6);
/// The interval at which to ask the node again.
const INTERVAL: Duration = Duration::from_millis(100);

/// Returns the status as soon as the nodes have reported what they can do. Right after a start or a
/// new key, it would look worse than it is.
pub(super) async fn settled(node: &AdminClient) -> Result<Status, ExitError> {
    let started = Instant::now();
    loop {
        let status = node.status().await?;
        if !status.settling || started.elapsed() > SETTLE_TIMEOUT {
            return Ok(status);
        }
        sleep(INTERVAL).await;
    }
}

fn print_node(status: &Status) {
    let (member, version) = (&status.member, &status.version);
    let Some(me) = status.me else {
        let next = match status.joining {
            true => "next: `quorate cluster replace` or `add` with this line, on a node of the cluster",
            false if !status.rivals.is_empty() => "next: see the warning",
            false => "next: `quorate cluster bootstrap` with the member lines of all nodes",
        };
        output::line(&format!("not in a cluster yet, quorate {version}\nmember: {member}\n{next}"));
        return;
    };
    let cluster = status.cluster_id.as_deref().unwrap_or("?");
    let leader = match status.leader {
        Some(leader) if leader == me => "this node".to_owned(),
        Some(leader) => format!("node {leader}"),
        None => "none".to_owned(),
    };
    output::line(&format!(
        "node {me} of cluster {cluster}, quorate {version}\nmember: {member}\nleader: {leader}, term {}",
        status.term
    ));
    if let Some(fsync) = status.fsync_us.map(Duration::from_micros) {
        output::line(&format!("last fsync: {fsync:.1?}"));
    }
}

fn print_table(nodes: &[NodeReport]) {
    let head =
        ["node", "address", "role", "applied", "starts", "last hello", "keys", "version", "log format", "name", ""];
    let mut rows = vec![head.map(str::to_owned)];
    rows.extend(nodes.iter().map(row));
    let mut widths = [0; 11];
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().max(*width);
        }
    }
    for row in &rows {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}"));
        output::line(cells.collect::<Vec<_>>().join("  ").trim_end());
    }
}

fn row(node: &NodeReport) -> [String; 11] {
    let number = |value: Option<u64>| value.map_or_else(|| "-".to_owned(), |value| value.to_string());
    let usable = node.can_sign.values().filter(|can_sign| **can_sign).count();
    let formats: Vec<String> = node.formats.iter().map(ToString::to_string).collect();
    let mut notes = Vec::new();
    match node.status {
        NodeStatus::Joining => notes.push("joining".to_owned()),
        NodeStatus::Leaving => notes.push("leaving".to_owned()),
        NodeStatus::Voter | NodeStatus::Removed => {}
    }
    notes.extend(node.draining.then(|| "shutting down".to_owned()));
    notes.extend(match node.power {
        Power::Battery => Some("on battery".to_owned()),
        Power::LowBattery => Some("battery almost empty".to_owned()),
        Power::Mains | Power::Unknown => None,
    });
    let untrusted = node.untrusted_because.as_ref();
    notes.extend(untrusted.map(|why| format!("not trusted: {why}")));
    [
        node.id.to_string(),
        node.address.clone(),
        node.role.clone(),
        number(node.applied),
        number(node.boot),
        node.hello_ms.map_or_else(|| "-".to_owned(), |ms| format!("{ms} ms ago")),
        format!("{usable} of {}", node.can_sign.len()),
        node.version.clone().unwrap_or_else(|| "-".to_owned()),
        formats.join(","),
        node.name.clone(),
        notes.join(", "),
    ]
}

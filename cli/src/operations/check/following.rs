//! Checks that a load balancer has the cluster's current nodes, and will keep up with them.
//!
//! The [follower](crate::baker_host::connection) updates the load balancer when the nodes change.
//! It accepts a node list only from a majority of the trusted nodes, which are those in this host's
//! record of the cluster. A [roster](Roster), in contrast, is unauthenticated. A node's `signer` is
//! the address of its signer API.

use nix::unistd::Uid;
use node::exit::ExitError;
use node::facts::{Roster, RosterNode};
use rules::names::NodeName;
use status::Severity;
use status::phrasing::join_with_and;
use tezos::sanitize::shell_quote;

use super::finding::{Finding, LocalCode};
use super::generated_files;
use super::report::Report;
use crate::baker_host::connection::Connection;
use crate::baker_host::record::Node;
use crate::baker_host::services::{self, FOLLOWER_UNIT};
use crate::baker_host::trust::{self, NoMajority};
use crate::baker_host::{addresses, nodes, reload};
use crate::local::machine::Machine;
use crate::local::shell_command::Inspection;
use crate::local::systemd::Unit;

/// Returns the roster with the nodes that the load balancer should have. Those are the ones that a
/// majority has signed for, if there is such a list.
pub(super) async fn check_node_list(
    report: &mut Report,
    connection: &Connection,
    reported: &Roster,
) -> Roster {
    let mut roster = reported.clone();
    let Ok(responses) = nodes::signed_lists(&connection.record).await else {
        // This host couldn't generate a nonce, so no node was asked and there is nothing to judge.
        // Unreachable nodes aren't an error: they appear in the responses.
        return roster;
    };

    let claim = "a majority of the trusted nodes confirm the node list";
    let list = match trust::decide(&connection.record, &responses) {
        Ok(list) => list,
        Err(refusal) => {
            let finding = stalled(report, &refusal);
            report.record(claim, Some(finding));
            return roster;
        }
    };
    report.record(claim, None);

    // The list keeps a node's old address until this host has reached it at the new one. Nodes that
    // are down are skipped, because their advertised address is only their peers' guess.
    for advertised in reported.nodes.iter().filter(|node| node.answers) {
        let kept = list.nodes.iter().find(|node| {
            node.fingerprint == advertised.fingerprint && node.signer != advertised.signer
        });
        report.extend(kept.map(|kept| unusable_address(advertised, kept)));
    }
    nodes::set_nodes(&mut roster, &list.nodes);
    roster
}

fn unusable_address(advertised: &RosterNode, kept: &Node) -> Finding {
    let diagnosis = format!(
        "{} advertises {}, which this host can't reach",
        advertised.name, advertised.signer
    );
    Finding::new(LocalCode::AddressUnusable, Severity::Nothing, diagnosis).with_fix(format!(
        "The load balancer keeps using {}. If the node has moved, check the route and the firewall \
         for its new address.",
        kept.signer
    ))
}

/// Checks that the load balancer lists every node, and that the follower is running. Returns the
/// listed nodes under their HAProxy server names, by which a probe selects them.
pub(super) async fn check(
    report: &mut Report,
    machine: &Machine,
    connection: &Connection,
    roster: &Roster,
) -> Vec<Node> {
    let servers = connection.servers();
    let mut known = Vec::new();
    let mut unknown = Vec::new();
    for node in roster.nodes.iter().map(Node::from) {
        // A `server` line contains either the node's host name or its IP address.
        let resolved = addresses::server_for(&node, &servers).await;
        match servers
            .iter()
            .find(|server| server.signer == node.signer || server.signer == resolved.signer)
        {
            Some(server) => known.push(Node {
                name: server.name.clone(),
                ..node
            }),
            None => unknown.push(node.name),
        }
    }

    let failed_reload = failed_reload(connection);
    if failed_reload.is_some() {
        // HAProxy may not know these names, so probing them would blame healthy nodes.
        known.clear();
    }
    report.record(
        "the load balancer knows all nodes",
        failed_reload.or_else(|| outdated(&unknown)),
    );

    if connection.config.is_some() {
        report.record(
            "HAProxy can load its configuration",
            unusable_config(machine, connection),
        );
    }
    report.extend(generated_files::hints(machine, connection, roster));

    let stopped = if services::uses_systemd(machine) {
        report.record(
            "the load balancer starts at boot",
            or_not_inspected(disabled_haproxy(connection)),
        );
        or_not_inspected(stopped_follower_unit(report))
    } else {
        stopped_follower_process(machine)
    };
    report.record("the load balancer is updated automatically", stopped);
    known
}

fn unusable_config(machine: &Machine, connection: &Connection) -> Option<Finding> {
    let Err(error) = services::check_can_reload(machine, &connection.slot) else {
        // HAProxy finds some mistakes only when it loads the file, so an actual failure wins.
        let error = reload::last_outcome(&connection.slot).err()?;
        let diagnosis = "The load balancer may not start again with its current configuration";
        return Some(invalid_config(diagnosis, &error));
    };
    if !Uid::effective().is_root() && services::uses_systemd(machine) {
        // HAProxy starts as root, and may be able to read files that this user can't.
        let diagnosis = "This user cannot validate the load balancer's configuration";
        let finding = Finding::new(LocalCode::NotInspected, Severity::Nothing, diagnosis);
        return Some(finding.with_fix("Run this command as root."));
    }

    let diagnosis = "The load balancer won't start again with its current configuration";
    Some(invalid_config(diagnosis, &error))
}

fn invalid_config(diagnosis: &str, error: &ExitError) -> Finding {
    Finding::new(LocalCode::ConfigInvalid, Severity::Soon, diagnosis).with_command(
        format!("{error}\nFix that, and then run"),
        "quorate connect",
    )
}

fn failed_reload(connection: &Connection) -> Option<Finding> {
    let error = reload::last_outcome(&connection.slot).err()?;

    let diagnosis = "The load balancer has not loaded its current configuration";
    let fix = format!(
        "{error}.\nFix that, or undo your changes to {} or {}. To try again, run",
        connection.slot.haproxy_file("cfg").display(),
        connection.slot.additions_file().display()
    );
    Some(
        Finding::new(LocalCode::BalancerOutdated, Severity::Soon, diagnosis)
            .with_command(fix, "quorate connect"),
    )
}

fn outdated(unknown: &[NodeName]) -> Option<Finding> {
    if unknown.is_empty() {
        return None;
    }

    let diagnosis = format!("The load balancer does not know {}", join_with_and(unknown));
    Some(
        Finding::new(LocalCode::BalancerOutdated, Severity::Soon, diagnosis)
            .with_command("To update it, run", "quorate connect"),
    )
}

fn stalled(report: &Report, refusal: &NoMajority) -> Finding {
    let diagnosis = format!("The load balancer can't follow the cluster: {refusal}");
    let severity = report.unless_connecting(Severity::Soon);
    Finding::new(LocalCode::NodeListUnconfirmed, severity, diagnosis).with_fix(
        "It keeps its current nodes. If they are down, start them. Only if you have recovered the \
         cluster, or replaced or moved most of its nodes at once, run `quorate connect ADDRESS` \
         with the address of a current node.",
    )
}

fn disabled_haproxy(connection: &Connection) -> Inspection<Option<Finding>> {
    if Unit::system(&connection.slot.unit_name()).is_enabled()? {
        return Ok(None);
    }

    let diagnosis = "The load balancer won't start after a reboot";
    Ok(Some(
        Finding::new(LocalCode::BalancerDisabled, Severity::Later, diagnosis)
            .with_command("To enable it, run", "quorate connect"),
    ))
}

fn stopped_follower_unit(report: &Report) -> Inspection<Option<Finding>> {
    let unit = Unit::system(FOLLOWER_UNIT);
    if unit.is_active()? && unit.is_enabled()? {
        return Ok(None);
    }

    if services::is_follower_masked() {
        return Ok(Some(not_following(Severity::Nothing).with_fix(format!(
            "{FOLLOWER_UNIT} is masked, so run `quorate connect` now, and whenever the nodes or \
             this host's name server change."
        ))));
    }

    // An adopted configuration has no such unit until the operator runs `connect`.
    if !unit.exists()? {
        return Ok(Some(not_following(Severity::Nothing).with_command(
            format!("To install {FOLLOWER_UNIT}, run"),
            "quorate connect",
        )));
    }
    Ok(Some(
        not_following(report.unless_connecting(Severity::Later))
            .with_command("Run", unit.systemctl("enable --now").text()),
    ))
}

fn or_not_inspected(result: Inspection<Option<Finding>>) -> Option<Finding> {
    result.unwrap_or_else(|gap| Some(Finding::not_inspected(&gap)))
}

fn stopped_follower_process(machine: &Machine) -> Option<Finding> {
    if services::is_follower_running(machine) {
        return None;
    }

    let command = if machine.uses_standard_paths() {
        "quorate connect --follow".to_owned()
    } else {
        format!(
            "quorate --config {} connect --follow",
            shell_quote(&machine.config_file)
        )
    };
    Some(not_following(Severity::Nothing).with_command(
        "Keep this command running, and start it at boot. It also starts HAProxy",
        command,
    ))
}

fn not_following(severity: Severity) -> Finding {
    Finding::new(
        LocalCode::FollowerStopped,
        severity,
        "Nothing updates the load balancer when the nodes or their addresses change",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_majority_the_advice_is_to_start_the_nodes() {
        let refusal = NoMajority(vec!["n2 is unreachable".to_owned()]);
        let problem = stalled(&Report::default(), &refusal).problem;

        assert!(problem.fix.contains("start them"), "{}", problem.fix);
        assert!(problem.commands.is_empty());
    }
}

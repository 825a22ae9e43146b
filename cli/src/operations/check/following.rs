//! Checks that a load balancer has the cluster's current nodes, and will keep up with them.

use node::facts::Roster;
use status::words::and;
use status::{Cost, Problem};
use tezos::printed::shell;

use super::findings::{Findings, found};
use crate::baker_host::connection::Connection;
use crate::baker_host::nodes;
use crate::baker_host::record::Node;
use crate::baker_host::services::{self, FOLLOWER_UNIT};
use crate::baker_host::trust::{self, Refusal};
use crate::local::machine::Machine;
use crate::local::systemd::Unit;

/// Returns the cluster's nodes that the load balancer knows.
pub(super) async fn check(
    findings: &mut Findings,
    machine: &Machine,
    connection: &Connection,
    roster: &Roster,
) -> Vec<Node> {
    let servers = connection.servers();
    let mut known = Vec::new();
    let mut unknown = Vec::new();
    for node in roster.nodes.iter().map(Node::from) {
        let resolved = nodes::server_for(&node, &servers).await;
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
    let outdated = found(
        Cost::Soon,
        format!("The load balancer does not know {}", and(&unknown)),
    )
    .run("Run", "quorate connect");
    findings.add(
        "the load balancer knows all nodes",
        (!unknown.is_empty()).then_some(outdated),
    );

    if let Ok(responses) = nodes::signed_lists(&connection.record).await {
        let refusal = trust::decide(&connection.record, &responses)
            .err()
            .map(|refusal| stalled(findings, &refusal));
        findings.add(
            "a majority of the trusted nodes confirm the node list",
            refusal,
        );
    }
    follower(findings, machine, connection);
    known
}

fn stalled(findings: &Findings, refusal: &Refusal) -> Problem {
    let what = format!("The load balancer can't follow the cluster: {refusal}");
    match refusal {
        Refusal::OldVersion => found(Cost::Nothing, what).next(
            "Until you upgrade them, run `quorate connect ADDRESS` whenever the nodes change.",
        ),
        Refusal::NoMajority(_) => {
            let next = "It keeps its current nodes. If you have recovered the cluster, or replaced or moved most of its nodes\n\
                        at once, run this with the address of a current node";
            found(findings.advisory(Cost::Soon), what).run(next, "quorate connect ADDRESS")
        }
    }
}

fn follower(findings: &mut Findings, machine: &Machine, connection: &Connection) {
    const FINE: &str = "the load balancer is updated automatically";
    const STOPPED: &str = "Nothing updates the load balancer when the nodes change";

    if !services::uses_systemd(machine) {
        let option = if machine.is_installed() {
            String::new()
        } else {
            format!(" --config {}", shell(&machine.file))
        };
        let next = "Keep this command running, and start it at boot. It also starts HAProxy";
        let hint =
            found(Cost::Nothing, STOPPED).run(next, format!("quorate{option} connect --follow"));
        findings.add(
            FINE,
            (!services::is_follower_running(machine)).then_some(hint),
        );
        return;
    }

    let haproxy = Unit::system(&connection.slot.unit_name());
    let disabled = found(Cost::Later, "The load balancer won't start after a reboot")
        .run("Run", "quorate connect");
    findings.add(
        "the load balancer starts at boot",
        (!haproxy.is_enabled()).then_some(disabled),
    );

    let unit = Unit::system(FOLLOWER_UNIT);
    let problem = (!unit.is_active() || !unit.is_enabled()).then(|| match unit.exists() {
        true => found(findings.advisory(Cost::Later), STOPPED)
            .run("Run", unit.systemctl("enable --now").text()),
        // The operator has masked the unit, or hasn't run `connect` since version 0.7.0.
        false => found(Cost::Nothing, STOPPED).run(
            format!("To install {FOLLOWER_UNIT}, run"),
            "quorate connect",
        ),
    });
    findings.add(FINE, problem);
}

//! Checks the path from the baker host to each node.

use std::time::Duration;

use futures_util::future::join_all;
use node::facts::{Roster, Server};
use node::request::reply::UNKNOWN_KEY_MARK;
use rules::names::Address;
use status::words::and;
use status::{Cost, Problem};
use tokio::net::lookup_host;
use tokio::time::{Instant, sleep};

use super::findings::found;
use crate::baker_host::nodes::try_ports;
use crate::local::http::get;
use crate::local::machine::PAUSE;
use crate::local::network::address_towards;
use crate::local::old_signer::NO_KEY;

/// How long HAProxy may take to notice a node.
const PATIENCE: Duration = Duration::from_secs(3);

/// Returns each node with its round-trip time, or with its unreachable ports.
pub(crate) async fn try_all(roster: &Roster) -> Vec<(&Server, Result<Duration, Vec<u16>>)> {
    join_all(
        roster
            .nodes
            .iter()
            .map(async |node| (node, try_ports(&node.into()).await)),
    )
    .await
}

/// Names the nodes that are off, and gives the firewall rules for the others once.
pub(crate) async fn closed(tried: &[(&Server, Result<Duration, Vec<u16>>)]) -> Vec<Problem> {
    let failed = tried
        .iter()
        .filter(|(_, trip)| trip.is_err())
        .map(|(node, _)| *node);
    let (hidden, off): (Vec<_>, Vec<_>) = failed.partition(|node| node.answers);
    let names = |nodes: &[&Server]| {
        and(nodes
            .iter()
            .map(|it| format!("{} ({})", it.name, it.signer.bare_host())))
    };
    let mut problems = Vec::new();
    if !off.is_empty() {
        let problem = found(
            Cost::Soon,
            format!(
                "{} cannot be reached from here, nor by the other nodes",
                names(&off)
            ),
        );
        problems.push(problem.run("On a node that works, run", "quorate check"));
    }
    if !hidden.is_empty() {
        let ports = tried
            .iter()
            .filter(|(node, _)| node.answers)
            .filter_map(|(_, trip)| trip.as_ref().err())
            .flatten();
        let ports = and(std::collections::BTreeSet::from_iter(ports));
        let what = format!(
            "This machine cannot reach {} on port {ports}",
            names(&hidden)
        );
        let next = "Your baker stops if the other nodes fail. If they have a firewall, run on each of them:";
        let mut commands =
            join_all(hidden.iter().map(|it| firewall(&it.signer, it.ops_port))).await;
        commands.sort();
        commands.dedup();
        problems.push(Problem {
            commands,
            ..found(Cost::Soon, what).next(next)
        });
    }
    problems
}

/// Returns the rule that lets this machine reach a node.
pub(crate) async fn firewall(signer: &Address, ops_port: u16) -> String {
    let own = lookup_host(&**signer)
        .await
        .ok()
        .and_then(|mut all| all.find_map(address_towards));
    let own = own.map_or_else(|| "THIS_MACHINE".to_owned(), |own| own.to_string());
    format!(
        "ufw allow proto tcp from {own} to any port {},{ops_port}",
        signer.port()
    )
}

/// Asks one node for a key that nobody has. The load balancer takes that there only if the node is ready.
pub(crate) async fn through(url: &str, name: &str) -> Option<Problem> {
    let start = Instant::now();
    let why = loop {
        let why = match get(&format!("{url}/keys/{NO_KEY}"), Some(name)).await {
            Ok(response) if response.node.as_deref() != Some(name) => {
                "is not ready, so the load balancer does not use it".to_owned()
            }
            Ok(response) if response.body.contains(UNKNOWN_KEY_MARK) => return None,
            Ok(response) => format!(
                "answers {} through the load balancer: {:.200}",
                response.status,
                format!("{:?}", response.body)
            ),
            Err(error) => format!("does not answer through the load balancer: {error}"),
        };
        if start.elapsed() > PATIENCE {
            break why;
        }
        sleep(PAUSE).await;
    };
    Some(found(Cost::Soon, format!("{name} {why}")).run(format!("On {name}, run"), "quorate check"))
}

//! The checks on the machine of the baker: they ask as octez does, through the load balancer. Nothing is signed.

use std::time::Duration;

use futures_util::future::join_all;
use node::exit::{Exit, ExitError};
use node::facts::{Roster, Server};
use node::request::reply::UNKNOWN_KEY_MARK;
use reqwest::Url;
use rules::names::Address;
use status::words::and;
use status::{Cost, Problem};
use tezos::PublicKeyHash;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep, timeout};

use super::findings::{Findings, found};
use super::wallets;
use crate::local::balancer::{Balancer, get};
use crate::local::machine::{Machine, PAUSE};
use crate::local::network::address_towards;
use crate::local::old_signer::NO_KEY;

/// How long a port may take to answer, and HAProxy to notice a node.
const PATIENCE: Duration = Duration::from_secs(3);

/// Checks the signer at a typed address.
pub(super) async fn look_at(findings: &mut Findings, machine: &Machine, typed: &str) -> Result<(), ExitError> {
    let full = if typed.contains("://") { typed.to_owned() } else { format!("http://{typed}") };
    let full = full.trim_end_matches('/').replace("//localhost:", "//127.0.0.1:");
    // The address in a wallet ends with its key.
    let with_key = full.rsplit_once('/').and_then(|(base, key)| Some((base, Some(key.parse::<PublicKeyHash>().ok()?))));
    let (base, given) = with_key.unwrap_or((&full, None));
    if !Url::parse(base).is_ok_and(|url| url.scheme().starts_with("http")) {
        let what = "this is no address of a signer; write one such as http://127.0.0.1:6732";
        return Err(ExitError::new(Exit::Config, what));
    }
    let next = "If you have no cluster yet, run `quorate setup` on its first machine. Otherwise start your load balancer,\n\
                or get one with the address of a node";
    if answers(findings, base, (next, "quorate connect ADDRESS")).await {
        wallets::look(findings, machine, base, given, &[]).await;
    }
    Ok(())
}

/// Checks the load balancer of `quorate connect`, and the way to each node.
pub(in crate::commands) async fn look(
    findings: &mut Findings,
    machine: &Machine,
    balancer: &Balancer,
    roster: Option<&Roster>,
) {
    if roster.is_some_and(|it| it.keys.is_empty()) {
        let next = "If you have moved back to another signer, that is right. Otherwise, finish what you have begun on a node.\n\
                    `quorate check` there says what is next.";
        findings.add("", [found(Cost::Now, "The cluster signs with no key").next(next)]);
        // One node has said that, so the wallets count if the others say otherwise.
        if get(&format!("{}/keys/{NO_KEY}", balancer.url()), None)
            .await
            .is_ok_and(|it| it.body.contains(UNKNOWN_KEY_MARK))
        {
            wallets::look(findings, machine, &balancer.url(), None, &[]).await;
        }
        return;
    }
    let (url, known) = (balancer.url(), balancer.nodes());
    let is_up = answers(findings, &url, ("Run", "quorate connect")).await;
    if let Some(roster) = roster {
        let new = Vec::from_iter(roster.nodes.iter().filter(|node| known.iter().all(|it| it.signer != node.signer)));
        let unknown =
            found(Cost::Soon, format!("The load balancer does not know {}", and(new.iter().map(|it| &it.name))));
        findings
            .add("the load balancer knows all nodes", (!new.is_empty()).then(|| unknown.run("Run", "quorate connect")));
        let tried = join_all(roster.nodes.iter().map(async |node| (node, try_ports(node).await))).await;
        findings.add("both ports of each node are open to this machine", closed(&tried).await);
        let open = known.iter().filter(|node| tried.iter().any(|(it, trip)| it.signer == node.signer && trip.is_ok()));
        if is_up {
            let problems = join_all(open.map(|node| through(&url, node))).await;
            findings.add("each node within reach answers through the load balancer", problems.into_iter().flatten());
        }
    } else {
        let problem = found(Cost::Now, "No node that the load balancer knows says which nodes the cluster has");
        let next = "Run `quorate check` on a node. If that works, run here, with its address";
        findings.add("", [problem.run(next, "quorate connect ADDRESS")]);
    }
    if is_up {
        wallets::look(findings, machine, &url, None, roster.map_or(&[], |it| &it.keys)).await;
    }
}

/// Returns whether Quorate answers at an address. `start` says how to start what is there.
async fn answers(findings: &mut Findings, base: &str, start: (&str, &str)) -> bool {
    let shown = Url::parse(base).map(|url| url.origin().ascii_serialization()).unwrap_or_default();
    let none = |why: String| found(Cost::Now, format!("Your baker gets no signatures: {why}"));
    let problem = match get(&format!("{base}/keys/{NO_KEY}"), None).await {
        Err(error) => Some(none(format!("nothing answers at {shown} ({error})")).run(start.0, start.1)),
        Ok(got) if (502..=504).contains(&got.status) => {
            Some(none(format!("{shown} reaches no node that is ready")).run("On a node, run", "quorate check"))
        }
        Ok(got) if got.body.contains(UNKNOWN_KEY_MARK) => None,
        Ok(got) => Some(
            found(Cost::Now, format!("{shown} does not answer as Quorate does: {:.200}", format!("{:?}", got.body)))
                .run(format!("If that is your old signer, stop it for good. {}", start.0), start.1),
        ),
    };
    let answers = problem.is_none();
    findings.add("Quorate answers at this address", problem);
    if answers {
        findings
            .title
            .get_or_insert_with(|| format!("Quorate answers at {shown}. `quorate check` on a node says more."));
    }
    answers
}

/// Returns the round trip to a node, or its ports that do not answer.
pub(in crate::commands) async fn try_ports(node: &Server) -> Result<Duration, Vec<u16>> {
    let ports = [node.signer.port(), node.ops_port];
    // Resolve the name first, so that slow DNS isn't mistaken for a firewall or for network latency.
    let Ok(addresses) = lookup_host(&*node.signer).await.map(Vec::from_iter) else {
        return Err(ports.to_vec());
    };

    let start = Instant::now();
    let connect = async |port| {
        let mut addresses = addresses.clone();
        addresses.iter_mut().for_each(|address| address.set_port(port));
        timeout(PATIENCE, TcpStream::connect(addresses.as_slice())).await
    };
    let closed = join_all(ports.map(async |port| (!matches!(connect(port).await, Ok(Ok(_)))).then_some(port))).await;
    let closed = Vec::from_iter(closed.into_iter().flatten());
    if closed.is_empty() { Ok(start.elapsed()) } else { Err(closed) }
}

/// Names the nodes that are off, and gives the firewall rules for the others once.
pub(in crate::commands) async fn closed(tried: &[(&Server, Result<Duration, Vec<u16>>)]) -> Vec<Problem> {
    let failed = tried.iter().filter(|(_, trip)| trip.is_err()).map(|(node, _)| *node);
    let (hidden, off): (Vec<_>, Vec<_>) = failed.partition(|node| node.answers);
    let names = |nodes: &[&Server]| and(nodes.iter().map(|it| format!("{} ({})", it.name, it.signer.bare_host())));
    let mut problems = Vec::new();
    if !off.is_empty() {
        let problem = found(Cost::Soon, format!("{} cannot be reached from here, nor by the other nodes", names(&off)));
        problems.push(problem.run("On a node that works, run", "quorate check"));
    }
    if !hidden.is_empty() {
        let ports = tried.iter().filter(|(node, _)| node.answers).filter_map(|(_, trip)| trip.as_ref().err()).flatten();
        let ports = and(std::collections::BTreeSet::from_iter(ports));
        let what = format!("This machine cannot reach {} on port {ports}", names(&hidden));
        let next = "Your baker stops if the other nodes fail. If they have a firewall, run on each of them:";
        let mut commands = join_all(hidden.iter().map(|it| firewall(&it.signer, it.ops_port))).await;
        commands.sort();
        commands.dedup();
        problems.push(Problem { commands, ..found(Cost::Soon, what).next(next) });
    }
    problems
}

/// Returns the rule that lets this machine reach a node.
pub(in crate::commands) async fn firewall(signer: &Address, ops_port: u16) -> String {
    let own = lookup_host(&**signer).await.ok().and_then(|mut all| all.find_map(address_towards));
    let own = own.map_or_else(|| "THIS_MACHINE".to_owned(), |own| own.to_string());
    format!("ufw allow proto tcp from {own} to any port {},{ops_port}", signer.port())
}

/// Asks one node for a key that nobody has. The load balancer takes that there only if the node is ready.
pub(in crate::commands) async fn through(url: &str, node: &Server) -> Option<Problem> {
    let (name, start) = (&*node.name, Instant::now());
    let why = loop {
        let why = match get(&format!("{url}/keys/{NO_KEY}"), Some(name)).await {
            Ok(got) if got.node.as_deref() != Some(name) => {
                "is not ready, so the load balancer does not use it".to_owned()
            }
            Ok(got) if got.body.contains(UNKNOWN_KEY_MARK) => return None,
            Ok(got) => format!("answers {} through the load balancer: {:.200}", got.status, format!("{:?}", got.body)),
            Err(error) => format!("does not answer through the load balancer: {error}"),
        };
        if start.elapsed() > PATIENCE {
            break why;
        }
        sleep(PAUSE).await;
    };
    Some(found(Cost::Soon, format!("{name} {why}")).run(format!("On {name}, run"), "quorate check"))
}

//! Checks that a load balancer is running and can reach every node.

use std::time::Duration;

use futures_util::future::join_all;
use node::facts::Roster;
use node::request::reply::UNKNOWN_KEY_MARKER;
use reqwest::Url;
use status::phrasing::join_with_and;
use status::{Code, Severity};
use tokio::time::{Instant, sleep};

use super::finding::{Finding, LocalCode};
use super::following;
use super::ports::Reachability;
use super::report::Report;
use crate::baker_host::connection::Connection;
use crate::baker_host::frontend::DEFAULT_ADDRESS;
use crate::baker_host::nodes::NoRoster;
use crate::baker_host::services;
use crate::local::http::get;
use crate::local::machine::{Machine, POLL_INTERVAL};
use crate::local::old_signer::NO_KEY;

/// How long HAProxy may take to notice that a node is ready.
const HEALTH_CHECK_DELAY: Duration = Duration::from_secs(3);

/// Who set up a load balancer, which determines how to start it.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum ManagedBy {
    Quorate,
    Operator,
}

/// Returns whether Quorate responds at the load balancer.
///
/// The checks narrow down from the frontend to the node list, the ports and each node's readiness.
/// The last step skips the nodes that are unreachable or missing from the load balancer, so that
/// each cause is reported once.
pub(super) async fn check(
    report: &mut Report,
    machine: &Machine,
    connection: &Connection,
    roster: Result<&Roster, &NoRoster>,
) -> bool {
    let url = connection.frontend().url;

    if roster.is_ok_and(|roster| roster.keys.is_empty()) {
        report.add(
            Finding::cluster(Code::NoKey, Severity::Now, "The cluster has no enabled key")
                .with_fix(
                    "This is expected if you have migrated to another signer. Otherwise, run \
                 `quorate status` on a node to see the next step.",
                ),
        );
        // We have only one node's word for that, so the wallets are still worth checking.
        return probe(&url, ManagedBy::Quorate).await.is_ok();
    }

    let is_up = check_frontend(report, &url, ManagedBy::Quorate).await;
    let roster = match roster {
        // From here on, prefer the node list that a majority has signed to one node's roster.
        Ok(roster) => &following::check_node_list(report, connection, roster).await,
        Err(reason) => {
            report.add(cluster_unreachable(machine, connection, reason, is_up));
            return is_up;
        }
    };

    let reachability = Reachability::probe(roster).await;
    report.record(
        "this host can reach both ports on every node",
        reachability.findings().await,
    );

    let mut servers = following::check(report, machine, connection, roster).await;
    servers.retain(|server| reachability.reaches(&server.signer));
    if is_up && !servers.is_empty() {
        let probes = join_all(servers.iter().map(|server| probe_node(&url, &server.name))).await;
        report.record(
            "every reachable node responds through the load balancer",
            probes.into_iter().filter_map(Result::err),
        );
    }
    is_up
}

/// Records the result of [`probe`], and returns whether it succeeded.
pub(super) async fn check_frontend(report: &mut Report, url: &str, managed_by: ManagedBy) -> bool {
    let result = probe(url, managed_by).await;
    let is_up = result.is_ok();
    report.record("Quorate responds at the signer URL", result.err());
    is_up
}

/// Tests whether Quorate is behind `url` by requesting a key that doesn't exist, because its reply
/// to that is distinctive.
#[expect(clippy::result_large_err, reason = "returned once per request")]
pub(crate) async fn probe(url: &str, managed_by: ManagedBy) -> Result<(), Finding> {
    let origin = origin(url);
    let (fix, command) = if managed_by == ManagedBy::Quorate {
        (
            "To start the load balancer, run",
            "quorate connect".to_owned(),
        )
    } else if lacks_port(url) {
        (
            "The address has no port, so port 80 was tried. To check Quorate's default port, run",
            format!("quorate check {origin}:{}", DEFAULT_ADDRESS.port()),
        )
    } else {
        (
            "Start your load balancer, or create one by running this with a node's address",
            "quorate connect ADDRESS".to_owned(),
        )
    };

    let response = get(&format!("{url}/keys/{NO_KEY}"), None)
        .await
        .map_err(|error| {
            let diagnosis = format!("No signer is responding at {origin} ({error})");
            Finding::new(LocalCode::BalancerDown, Severity::Now, diagnosis)
                .with_command(fix, command.as_str())
        })?;

    let is_gateway_error = (502..=504).contains(&response.status);
    if is_gateway_error {
        let diagnosis =
            format!("The load balancer at {origin} cannot reach any node that is ready");
        return Err(
            Finding::new(LocalCode::NoReadyNode, Severity::Now, diagnosis).with_command(
                "Your baker cannot get signatures. On a node, run",
                "quorate status",
            ),
        );
    }
    if !response.body.contains(UNKNOWN_KEY_MARKER) {
        let diagnosis = format!(
            "The server at {origin} does not look like Quorate: {}",
            excerpt(&response.body)
        );
        return Err(
            Finding::new(LocalCode::NotQuorate, Severity::Now, diagnosis).with_command(
                format!(
                    "If it is a signer whose key is enrolled in Quorate, stop and disable it, or \
                     you can be slashed. Otherwise, leave it running. {fix}"
                ),
                command,
            ),
        );
    }
    Ok(())
}

/// Sends a request to one node through the load balancer, which complies only if that node is
/// ready.
#[expect(clippy::result_large_err, reason = "returned once per request")]
pub(crate) async fn probe_node(url: &str, name: &str) -> Result<(), Finding> {
    let started = Instant::now();
    loop {
        let diagnosis = match get(&format!("{url}/keys/{NO_KEY}"), Some(name)).await {
            Ok(response) if response.node.as_deref() != Some(name) => {
                format!("{name} is not ready, so the load balancer is not using it")
            }
            Ok(response) if response.body.contains(UNKNOWN_KEY_MARKER) => return Ok(()),
            Ok(response) => format!(
                "{name} returned HTTP {} through the load balancer: {}",
                response.status,
                excerpt(&response.body)
            ),
            Err(error) => format!("{name} is not responding through the load balancer ({error})"),
        };

        if started.elapsed() > HEALTH_CHECK_DELAY {
            return Err(
                Finding::new(LocalCode::NodeNotReady, Severity::Soon, diagnosis)
                    .with_command(format!("On {name}, run"), "quorate status"),
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// `is_up` says whether Quorate still responds at the load balancer. Disconnecting would then stop
/// the baker, so we don't suggest it.
pub(crate) fn cluster_unreachable(
    machine: &Machine,
    connection: &Connection,
    reason: &NoRoster,
    is_up: bool,
) -> Finding {
    if let NoRoster::OtherCluster(address) = reason {
        let diagnosis = format!("{address} now belongs to another cluster");
        return Finding::new(LocalCode::ClusterReplaced, Severity::Now, diagnosis).with_command(
            "After a recovery, run",
            format!("quorate connect {address}"),
        );
    }

    let names = connection
        .record
        .nodes
        .iter()
        .map(|node| format!("{} ({})", node.name, node.signer.bare_host()));
    let diagnosis = format!("The cluster is not responding at {}", join_with_and(names));
    let mut fix = String::from(
        "Run `quorate status` on a node. If that node is healthy, run `quorate connect ADDRESS` \
         here with its address.",
    );
    if !is_up {
        fix.push('\n');
        fix.push_str(&services::how_to_disconnect(&connection.slot, machine));
    }
    Finding::new(LocalCode::ClusterUnreachable, Severity::Now, diagnosis).with_fix(fix)
}

/// Strips the path and any credentials from a URL.
pub(super) fn origin(url: &str) -> String {
    Url::parse(url).map_or_default(|url| url.origin().ascii_serialization())
}

fn lacks_port(url: &str) -> bool {
    Url::parse(url).is_ok_and(|url| url.scheme() == "http" && url.port().is_none())
}

fn excerpt(body: &str) -> String {
    format!("{body:?}").chars().take(200).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_wrong_address_gets_advice_that_cannot_create_a_second_cluster() {
        for (url, command) in [
            ("http://127.0.0.1", "quorate check http://127.0.0.1:6732"),
            ("http://127.0.0.1:1", "quorate connect ADDRESS"),
        ] {
            let problem = probe(url, ManagedBy::Operator).await.unwrap_err().problem;
            assert_eq!(problem.commands, [command]);
            assert!(!problem.fix.contains("setup"), "{}", problem.fix);
        }
    }
}

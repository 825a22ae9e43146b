//! Network partitions, latency and packet loss. All requests go through a load balancer, which may
//! not reach the same nodes as the leader does.

use node::peers::transport::PACKET_MAX;
use node::run::audit::monotonic_us;

use crate::real::config::Settings;
use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::machine::{DiskKind, NODES};
use crate::real::network::{LOAD_BALANCER, NEEDS, Network, Routing};
use crate::real::scenario::{SCENARIO_TIMEOUT, Scenario};

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "partial partition behind HAProxy",
        text: "HAProxy can only reach one follower, whose link to the leader is cut in one or both \
               directions.",
        needs: NEEDS,
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(partial_partition(context)),
    },
    Scenario {
        name: "bad network",
        text: "The network loses 5% of all packets, and delays the others.",
        needs: NEEDS,
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(packet_loss(context)),
    },
    Scenario {
        name: "high network latency",
        text: "The cluster starts with a round-trip time of 120 ms. That rises to 300 ms, \
               including to the load balancer, and the leader is then disconnected under 2% packet \
               loss.",
        needs: NEEDS,
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(high_latency(context)),
    },
];

/// How many signatures to wait for with each key during a fault.
const SIGNATURES_PER_FAULT: usize = 5;

const HOSTS: [u64; 4] = [NODES[0], NODES[1], NODES[2], LOAD_BALANCER];

/// Once a minute, a node opens a connection to watch each peer.
const CONNECTIONS_MAX: u64 = 1;

/// The bytes of a packet before its TCP options and data.
const HEADER_BYTES: usize = 40;

async fn partial_partition(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    start_balanced_cluster(context, 0).await?;

    for (to_follower, to_leader) in [(true, true), (true, false), (false, true)] {
        let (leader, followers) = context.world()?.leader_and_followers().await?;
        let follower = context.pick_node(&followers)?;

        let began_us = monotonic_us();
        let network = context.network()?;
        for node in NODES.into_iter().filter(|node| *node != follower) {
            network.cut(LOAD_BALANCER, node);
        }
        if to_follower {
            network.cut(leader, follower);
        }
        if to_leader {
            network.cut(follower, leader);
        }

        context.wait_for_signatures(SIGNATURES_PER_FAULT).await?;
        heal_network(context, began_us, "network cut", &[leader, follower]).await?;
    }
    Ok(())
}

async fn packet_loss(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    start_balanced_cluster(context, 0).await?;

    let began_us = monotonic_us();
    context.network()?.set_latency_and_loss(&HOSTS, 20, 5.0);

    context.wait_for_signatures(SIGNATURES_PER_FAULT).await?;
    context.network()?.set_latency_and_loss(&[], 0, 0.0);
    heal_network(context, began_us, "bad network", &NODES).await
}

async fn high_latency(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    start_balanced_cluster(context, 120).await?;
    let network = context.network()?;

    network.conditions().connections.clear();
    network.set_latency_and_loss(&HOSTS, 300, 0.0);
    context.wait_for_signatures(2).await?;
    check_peer_traffic(network)?;

    network.set_latency_and_loss(&HOSTS, 300, 2.0);
    let leader = context.world()?.leader().await?;
    let began_us = monotonic_us();
    network.isolate(leader);
    context.wait_for_signatures(2).await?;

    network.set_latency_and_loss(&NODES, 120, 0.0);
    heal_network(context, began_us, "pulled cable of a far leader", &[leader]).await
}

/// Checks that the nodes reused their peer connections and respected the packet size limit.
fn check_peer_traffic(network: &Network) -> Result<(), ScenarioError> {
    let is_peer_link = |(from, to): &(u64, u64)| NODES.contains(from) && NODES.contains(to);

    let mut connections = network.conditions().connections.clone();
    connections.retain(|link, count| is_peer_link(link) && *count > CONNECTIONS_MAX);

    let bytes_max = usize::from(PACKET_MAX).saturating_add(HEADER_BYTES);
    let mut oversized = network.conditions().largest_packet.clone();
    oversized.retain(|link, bytes| is_peer_link(link) && *bytes > bytes_max);

    if connections.is_empty() && oversized.is_empty() {
        return Ok(());
    }
    Err(ScenarioError::step(format!(
        "the nodes reconnected ({connections:?}) or sent oversized packets ({oversized:?})"
    )))
}

/// Starts a cluster behind a load balancer, with a network namespace for each node.
async fn start_balanced_cluster(
    context: &mut ScenarioContext,
    round_trip_ms: u64,
) -> Result<(), ScenarioError> {
    let settings = Settings {
        // Every partition requires a leadership transfer, so allow them in quick succession.
        lines: vec!["times.transfer_interval_ms = 1000".to_owned()],
        ..Settings::default()
    };

    context.create_machines(DiskKind::Plain, &settings)?;
    context.connect(Routing::Balanced)?;
    context
        .network()?
        .set_latency_and_loss(&NODES, round_trip_ms, 0.0);
    context.create_cluster().await
}

/// Repairs the network, and waits until all nodes are ready again.
async fn heal_network(
    context: &mut ScenarioContext,
    began_us: u64,
    name: &str,
    nodes: &[u64],
) -> Result<(), ScenarioError> {
    let dropped = context.network()?.heal();
    if dropped == 0 {
        return Err(ScenarioError::no_effect(name, "no packet was dropped"));
    }

    let proof = format!("{dropped} packets were dropped");
    let fault = context.record_fault(began_us, name, nodes, &proof);
    context.record_fault_end(fault);

    context.world_mut()?.wait_until_ready(&NODES).await?;
    context.wait_for_signatures(2).await
}

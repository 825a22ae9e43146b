//! A node of a lost cluster that rejects our announcement is presumed to be signing (R39).

use std::sync::Arc;
use std::time::Duration;

use rules::command::OperatorCommand;
use rules::lost_cluster::{LostCluster, LostNode};
use rules::member::Member;
use rules::{ClusterId, NodeId};
use status::Verdict;
use tezos::{Curve, SecretKey};
use tokio::time::{Instant, sleep};

use super::simulated::{bootstrapped, enroll};
use super::simulation::{TIMEOUT, World, address, key, lock};

const LOST_NODES: [NodeId; 3] = [NodeId(7), NodeId(8), NodeId(9)];

fn lost_cluster() -> OperatorCommand {
    let nodes = LOST_NODES.map(|id| {
        let member = Member {
            address: address(id).parse().unwrap(),
            fingerprint: key(id),
        };
        let stopped = false;
        (id, LostNode { member, stopped })
    });

    OperatorCommand::LostCluster {
        id: ClusterId([7; 16]),
        add: Box::new(LostCluster {
            nodes: nodes.into(),
            ..LostCluster::default()
        }),
        signed: Vec::new(),
    }
}

#[tokio::test(start_paused = true)]
async fn lost_nodes_that_reject_announcements_suspend_signing_once_they_have_a_quorum_r39() {
    let world = Arc::<World>::default();
    let nodes = bootstrapped(&world).await;
    let node = &nodes[&NodeId(1)];
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    enroll(node, secret.public_key().clone()).await;
    let proposal = node
        .cluster
        .propose(lost_cluster(), Instant::now() + TIMEOUT);
    node.process.run(proposal).await.unwrap();

    for (id, running, suspends) in [(LOST_NODES[0], 1, false), (LOST_NODES[1], 2, true)] {
        lock(&world.strangers).insert(address(id), key(id));
        sleep(Duration::from_secs(3)).await;

        let old_nodes = node.cluster.old_nodes();
        let reported = old_nodes.iter().filter(|old| old.runs.is_some());
        assert_eq!(reported.count(), running, "{old_nodes:?}");

        let rivals = node.cluster.rivals();
        let is_held_back = rivals.iter().any(|rival| rival.verdict >= Verdict::GiveWay);
        assert_eq!(is_held_back, suspends, "{rivals:?}");
    }
}

//! Wiped, restored and copied data directories (R10, R11).

use std::time::Duration;

use raft_store::data_dir::{DataDir, DataDirError};
use raft_store::replica::GrantDecision;
use rules::NodeId;
use tokio::time::timeout;

use super::world::{TIMEOUT, World, increment_boot_counter};
use crate::cluster::{Cluster, View};
use crate::exit::{Exit, ExitError};

const ANY_PORT: &str = "127.0.0.1:0";

async fn exit_error(node: &Cluster) -> ExitError {
    timeout(TIMEOUT, node.wait_for_fatal_error())
        .await
        .expect("the node must stop")
}

/// Nodes 1 and 2 commit a watermark without node 3. Then node 1 stops and node 2 is wiped. Nodes 2
/// and 3 do not know the watermark, so they must not elect a leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_node_neither_votes_nor_wins_r10() {
    let mut world = World::enrolled().await;
    world.stop(NodeId(3)).await;
    world.assert_granted(100, 1).await;

    world.stop(NodeId(1)).await;
    world.stop(NodeId(2)).await;
    world.wipe(NodeId(2));
    let new_key = DataDir::create(&world.directory(NodeId(2))).unwrap();
    world.start(NodeId(2)).await;
    world.start(NodeId(3)).await;

    // The operator even bootstraps the wiped node with its new key.
    let wiped = format!("{}#{new_key}", world.address(NodeId(2)))
        .parse()
        .unwrap();
    let members = [world.members[0].clone(), wiped, world.members[2].clone()];
    world.nodes[&NodeId(2)].bootstrap(&members).await.unwrap();

    let view = world.wait_for_view(NodeId(3), "the error of node 2", |view| {
        view.peers[&NodeId(2)]
            .call_error
            .as_ref()
            .is_some_and(|text| text.to_string().contains("is pinned to"))
    });
    let error = view.await.peers[&NodeId(2)]
        .call_error
        .clone()
        .unwrap()
        .to_string();
    assert!(
        error.contains(&new_key.to_string()),
        "the error must name the new key: {error}"
    );

    // Wait for several election timeouts. If the wiped node's vote counted, there would be a leader
    // by then.
    let elected = timeout(Duration::from_secs(4), async {
        let mut two = world.nodes[&NodeId(2)].view();
        let mut three = world.nodes[&NodeId(3)].view();
        tokio::select! {
            _ = two.wait_for(|view| view.is_leader) => {}
            _ = three.wait_for(|view| view.is_leader) => {}
        }
    });
    assert!(elected.await.is_err(), "a wiped node voted");
    assert!(world.try_request_grant(NodeId(3), 100, 2).await.is_err());

    world.stop(NodeId(2)).await;
    world.start(NodeId(1)).await;

    // Node 1 knows the watermark.
    world.assert_refused(100, 2).await;
}

/// A copy of a data directory is started while the original runs (R11).
#[tokio::test(flavor = "multi_thread")]
async fn a_clone_of_a_running_node_is_not_trusted_r11() {
    let mut world = World::enrolled().await;

    // A copy without the last entries would be refused for that reason.
    let has_enrollment = |_: &View| {
        !world.nodes[&NodeId(3)]
            .replica()
            .unwrap()
            .state()
            .keys
            .is_empty()
    };
    world
        .wait_for_view(NodeId(3), "all entries", has_enrollment)
        .await;
    world.stop(NodeId(3)).await;
    let copy = world.copy(NodeId(3), "copy");
    let second_copy = world.copy(NodeId(3), "second copy");
    world.start(NodeId(3)).await;
    world.leader().await;
    world.wait_until_trusted(NodeId(3), 2).await;

    // The first clone has the same boot counter as the original, but a different nonce.
    let clone = world.start_copy(&copy, ANY_PORT.parse().unwrap()).await;
    let error = exit_error(&clone).await;
    assert_eq!(error.exit, Exit::Damaged);
    // On a busy machine, the idle leader has added an empty entry by now, which the copy lacks.
    let reasons = [
        "two processes have boot counter",
        "its data directory was restored",
    ];
    assert!(
        reasons.iter().any(|reason| error.message.contains(reason)),
        "{error}"
    );
    drop(clone);
    world.stop_copies().await;

    // The rejection is permanent, so it holds even with no peer around to repeat it.
    let refused = DataDir::open(&copy, None).unwrap_err();
    std::assert_matches!(refused, DataDirError::Outdated(_));

    // The second clone has a higher boot counter than the original.
    increment_boot_counter(&second_copy).unwrap();
    let clone = world
        .start_copy(&second_copy, ANY_PORT.parse().unwrap())
        .await;
    world
        .wait_for_view(NodeId(1), "a second process", |view| {
            let reason = view.peers[&NodeId(3)].untrusted_because.as_deref();
            reason.is_some_and(|text| text.contains("a copy of its data directory may be running"))
        })
        .await;
    let error = exit_error(&clone).await;
    assert_eq!(error.exit, Exit::Identity, "{error}");
    drop(clone);
    world.stop_copies().await;

    world.assert_granted(5, 1).await;
    // This includes the original node 3, which is still a working member.
    world.wait_for_watermark(5).await;
}

/// An older copy of a data directory is started in place of the original (R11).
#[tokio::test(flavor = "multi_thread")]
async fn a_restored_older_copy_is_not_trusted_r11() {
    let mut world = World::enrolled().await;
    world.stop(NodeId(3)).await;
    let copy = world.copy(NodeId(3), "copy");
    world.start(NodeId(3)).await;
    world.wait_until_trusted(NodeId(3), 2).await;

    let GrantDecision::Grant(grant) = world.request_grant(5, 1).await else {
        panic!("level 5 is free")
    };

    // The leader knows what node 3 acknowledged, even without a later hello.
    let leader = world.leader().await;
    let granted = Some(grant.entry().index);
    let acknowledged =
        |view: &View| view.peers[&NodeId(3)].acked.map(|acked| acked.last.index) >= granted;
    world
        .wait_for_view(leader, "an acknowledgement", acknowledged)
        .await;
    world.stop(NodeId(3)).await;

    // Raise the copy's boot counter above the original's, so that only its shorter log gives it
    // away.
    for _ in 0..5 {
        increment_boot_counter(&copy).unwrap();
    }
    let restored = world.start_copy(&copy, world.address(NodeId(3))).await;
    let error = exit_error(&restored).await;
    assert_eq!(error.exit, Exit::Damaged);
    // The leader and the follower have different reasons, and either may come first.
    assert!(error.message.contains("log ends at"), "{error}");
    assert!(error.message.contains("was restored"), "{error}");

    let untrusted = |view: &View| view.peers[&NodeId(3)].untrusted_because.is_some();
    world
        .wait_for_view(leader, "an untrusted peer", untrusted)
        .await;
    drop(restored);
    world.stop_copies().await;

    // The other two nodes keep signing.
    world.assert_granted(6, 1).await;
}

//! The leader activates a log format that the stored state already needs.

use rules::command::{ApplyOutcome, OperatorCommand, REDUNDANT_BAKERS_FORMAT};
use test_kit::wait_for;
use tezos::{Curve, SecretKey};

use super::world::{TIMEOUT, World, deadline};

#[tokio::test(flavor = "multi_thread")]
async fn stored_redundant_bakers_activate_their_format_r36() {
    let world = World::bootstrapped().await;
    let mut command = world.enrollment();
    let OperatorCommand::Enroll(enrollment) = &mut command else {
        panic!("expected an enrollment");
    };
    for _ in 0..2 {
        let baker = SecretKey::generate(Curve::Ed25519).unwrap();
        let authorized_keys = &mut enrollment.policy.authorized_keys;
        authorized_keys.push(baker.public_key().clone());
    }

    // `Cluster::propose` would activate the format first, which a stored log may not have done.
    let replica = world.nodes[&world.leader().await].replica().unwrap();
    let committed = replica.propose(command, deadline()).await.unwrap();
    assert_eq!(committed.outcome, ApplyOutcome::Applied { generation: 1 });

    let is_active = || async {
        let mut replicas = world.nodes.values().map(|node| node.replica().unwrap());
        replicas.all(|replica| replica.state().format == REDUNDANT_BAKERS_FORMAT)
    };
    wait_for("log format 3", TIMEOUT, is_active).await.unwrap();
}

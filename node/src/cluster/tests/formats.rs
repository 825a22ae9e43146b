//! The leader keeps entries that a member can't read out of the log.

use raft_store::replica::CommitError;
use rules::ClusterId;
use rules::command::OperatorCommand;
use tezos::{Curve, SecretKey};

use super::world::{World, deadline};
use crate::cluster::state::log_format::activate_format_for_forwarded;

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_command_is_proposed_only_if_every_member_can_read_it() {
    let world = World::bootstrapped().await;
    let leader = world.leader().await;
    let [outdated, _] = world.peers_of(leader);
    let mut view = world
        .wait_for_view(leader, "the peer's hello", |view| {
            let peer = view.peers.get(&outdated);
            view.voters.contains(&outdated) && peer.is_some_and(|peer| peer.hello.is_some())
        })
        .await;
    let peer = view.peers.get_mut(&outdated).unwrap();
    peer.hello.as_mut().unwrap().formats = vec![1];

    // Stop the background tasks, which would overwrite the edited view.
    let node = &world.nodes[&leader];
    let context = &node.0.context;
    context.tasks.shutdown().await;
    context.view.send_replace(view);
    let replica = node.replica().unwrap();

    // Redundant bakers call for format 3, but format 1 can express the command.
    let mut readable = world.enrollment();
    let OperatorCommand::Enroll(enrollment) = &mut readable else {
        panic!("expected an enrollment");
    };
    for _ in 0..2 {
        let baker = SecretKey::generate(Curve::Ed25519).unwrap();
        enrollment
            .policy
            .authorized_keys
            .push(baker.public_key().clone());
    }
    assert_eq!(
        activate_format_for_forwarded(context, replica, &readable, deadline()).await,
        Ok(())
    );

    let unreadable = OperatorCommand::LostCluster {
        id: ClusterId([7; 16]),
        add: Box::default(),
        signed: Vec::new(),
    };
    assert_eq!(
        activate_format_for_forwarded(context, replica, &unreadable, deadline()).await,
        Err(CommitError::NotLeader { leader: None })
    );
}

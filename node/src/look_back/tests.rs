use std::collections::BTreeSet;

use rules::change::look_back::Gap;
use rules::command::{Edit, OperatorCommand};
use rules::state::{Chains, EnrolledKey, SignatureMode};
use tezos::{ChainId, Curve, SecretKey};

use super::attempt::ReadError;
use super::*;
use crate::cluster::tests::simulation::TIMEOUT;
use crate::sign::tests::signer::TestSigner;
use crate::sign::tests::world::World;
use crate::sign::tests::{attestation, signature};

fn level(level: u32) -> Level {
    Level::new(level).unwrap()
}

fn outage_until(resumed_at: u32) -> Gap {
    Gap {
        start: level(1),
        resumed_at: level(resumed_at),
        ended_by: Kind::Attestation,
        follows_own_attestation: true,
    }
}

fn new_key() -> EnrolledKey {
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    let policy = Edit::default().into_new_policy(Chains::Any {
        first_level: Level::ZERO,
    });
    EnrolledKey {
        enabled: true,
        ..EnrolledKey::new(secret.public_key().clone(), policy, 0)
    }
}

fn finding(lookups: &mut Lookups, key: &EnrolledKey, attempt: &Attempt) -> Finding {
    lookups
        .of(key.public_key.hash())
        .finding(key, ChainId::MAINNET, attempt)
}

#[test]
fn only_the_last_two_levels_can_be_skipped_and_only_if_their_blocks_do_not_exist_yet() {
    let no_block = ReadError::NoBlockYet {
        node: "octez-node".to_owned(),
        block: 0,
    };
    let refused = ReadError::Failed("401".to_owned());

    for (unread, error, is_clean) in [
        (98..100, &no_block, true),
        (97..100, &no_block, false),
        (99..100, &refused, false),
    ] {
        let key = new_key();
        let mut lookups = Lookups::default();
        let gap = outage_until(100);
        lookups
            .of(key.public_key.hash())
            .follow_attestations(Some(gap));

        let mut attempt = Attempt::default();
        for wanted in gap.last_levels() {
            if unread.contains(&wanted.get()) {
                attempt.skip(wanted, error.clone());
            } else {
                lookups.record(wanted, &BTreeSet::new());
            }
        }
        let expected = if is_clean {
            Finding::Clean
        } else {
            Finding::Unreadable(error.to_string())
        };
        assert_eq!(finding(&mut lookups, &key, &attempt), expected);

        // The next attempt still wants them.
        assert_eq!(
            finding(&mut lookups, &key, &Attempt::default()),
            Finding::Unread(unread.map(level).collect())
        );
    }
}

#[test]
fn one_block_serves_all_keys_and_counts_only_against_those_that_it_names() {
    let [attesting, quiet] = [new_key(), new_key()];
    let gap = outage_until(100);
    let mut lookups = Lookups::default();
    for key in [&attesting, &quiet] {
        lookups
            .of(key.public_key.hash())
            .follow_attestations(Some(gap));
    }
    lookups.record(level(99), &[attesting.public_key.hash()].into());

    let attempt = Attempt::default();
    let other_signer = Finding::OtherSigner {
        gap,
        attested_level: level(99),
    };
    assert_eq!(finding(&mut lookups, &attesting, &attempt), other_signer);
    assert_eq!(
        finding(&mut lookups, &quiet, &attempt),
        Finding::Unread((90..99).map(level).collect())
    );
}

#[tokio::test(start_paused = true)]
async fn an_edit_that_an_operator_overtakes_is_judged_again_r24() {
    let enable: fn(_) -> _ = |key| OperatorCommand::Enable { key, generation: 1 };
    let disable: fn(_) -> _ = |key| OperatorCommand::Disable { key, generation: 1 };
    for (command, expected) in [(enable, (3, 130)), (disable, (2, 0))] {
        let signer = TestSigner::deterministic(Curve::Ed25519);
        let hash = signer.key().hash();
        let world = World::start(3, &[signer.shared()]).await;
        world.enroll(&signer.key(), SignatureMode::Auto).await;
        let leader = world.leader().await;
        signature(&world.sign(leader, &signer, attestation(100, 1)).await);

        let node = &world.nodes[&leader].node;
        let replica = node.cluster.replica().unwrap();
        let octez_node = "127.0.0.1:1".parse().unwrap();
        let look_back = LookBack::new(node.cluster.clone(), octez_node, Times::default());
        let attempt = Attempt::default();
        look_back.examine(replica, hash, None, &attempt);
        look_back.lookups.lock().record(level(99), &[hash].into());

        let operating = node.cluster.propose(command(hash), after(TIMEOUT));
        let pause = || look_back.pause(replica, hash, None, &attempt);
        let race = async { tokio::join!(biased; operating, pause()) };
        node.process.run(Box::pin(race)).await.0.unwrap();

        for _ in 0..2 {
            node.process.run(pause()).await;
            let key = &replica.state().keys[&hash];
            let first_level = key.policy.chains.first_level(ChainId::MAINNET).unwrap();
            assert_eq!((key.generation, first_level.get()), expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_recorded_attestation_ends_a_gap_only_once_it_is_signed_r24() {
    let signer = TestSigner::deterministic(Curve::Ed25519);
    let hash = signer.key().hash();
    let mut world = World::start(1, &[signer.shared()]).await;
    world.enroll(&signer.key(), SignatureMode::Recorded).await;
    let leader = world.leader().await;
    signature(&world.sign(leader, &signer, attestation(10, 1)).await);

    signer.set_failing(true);
    for unsigned in [30, 50] {
        let reply = world.sign(leader, &signer, attestation(unsigned, 1)).await;
        assert_eq!(reply.outcome(), "failed");
    }
    world.cut_power(&[signer.shared()]).await;
    signer.set_failing(false);
    world.leader().await;

    let replica = world.nodes[&leader].path.replica();
    let chain = ChainId::MAINNET;
    let start = |gap: Option<Gap>| gap.map(|gap| gap.start.get());
    let gap_starts = || {
        let state = replica.state();
        let before_block = state.gap_before_block(hash, chain, level(52));
        (start(state.unsettled_gap(hash, chain)), start(before_block))
    };
    assert_eq!(gap_starts(), (None, Some(11)));

    signature(&world.sign(leader, &signer, attestation(51, 1)).await);
    assert_eq!(gap_starts(), (Some(11), None));
}

use std::sync::atomic::{AtomicU32, Ordering};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rules::change::look_back::Gap;
use rules::command::OperatorCommand;
use rules::health::ChainAccess;
use rules::state::SignatureMode;
use tezos::{ChainId, Curve};

use super::blocks::{Evidence, ReadError};
use super::*;
use crate::cluster::tests::simulation::TIMEOUT;
use crate::sign::tests::signer::TestSigner;
use crate::sign::tests::world::World;
use crate::sign::tests::{attestation, signature};

const MINUTE: Duration = Duration::from_mins(1);

fn level(level: u32) -> Level {
    Level::new(level).unwrap()
}

fn gaps_until(levels: &[u32]) -> UnreadGaps {
    let gap = |resumed_at: &u32| Gap {
        start: level(resumed_at.saturating_sub(10)),
        resumed_at: level(*resumed_at),
    };
    UnreadGaps {
        gaps: levels.iter().map(gap).collect(),
        overflow: None,
    }
}

/// A chain at level 100, in which the same keys attest every level.
#[derive(Debug, Default)]
struct FixedChain {
    attesters: Attesters,
    reads: Arc<AtomicU32>,
    has_just_lost_sync: bool,
}

impl Chain for FixedChain {
    fn id(&self) -> ChainId {
        ChainId::MAINNET
    }

    fn name(&self) -> String {
        "octez-node".to_owned()
    }

    fn was_current(&self) -> bool {
        true
    }

    fn is_current(&self) -> BoxFuture<'_, bool> {
        async { !self.has_just_lost_sync }.boxed()
    }

    fn head(&self) -> BoxFuture<'_, Result<Level, String>> {
        async { Ok(level(100)) }.boxed()
    }

    fn attesters_in(&self, _block: u32) -> BoxFuture<'_, Result<Option<Attesters>, String>> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        async { Ok(Some(self.attesters.clone())) }.boxed()
    }
}

#[test]
fn only_pending_levels_can_go_unread_and_only_if_their_blocks_do_not_exist_yet() {
    let node = || "octez-node".to_owned();
    let no_block = ReadError::NoBlockYet {
        node: node(),
        block: 0,
    };
    let missing_for = |seconds| ReadError::Missing {
        node: node(),
        block: 0,
        duration: Duration::from_secs(seconds),
    };
    let clean: fn(String) -> Finding = |_| Finding::Clean;

    for (unread, error, expected) in [
        (98..100, no_block.clone(), clean),
        (97..100, no_block, Finding::Unreadable),
        (99..100, ReadError::Failed(node()), Finding::Unreadable),
        (99..100, missing_for(59), Finding::Unreadable),
        (90..91, missing_for(60), Finding::Lost),
    ] {
        let evidence = |level: Level| {
            if unread.contains(&level.get()) {
                return Evidence::Unreadable(error.clone());
            }
            Evidence::NotAttested
        };
        let finding = judge(&gaps_until(&[100]), evidence, MINUTE);
        assert_eq!(finding, expected(error.to_string()), "{unread:?}");
    }
}

#[test]
fn the_newest_gap_is_read_first_and_an_overflow_is_never_clean() {
    let mut unread = gaps_until(&[100, 200]);
    assert_eq!(
        judge(&unread, |_| Evidence::Untried, MINUTE),
        Finding::Untried((190..200).rev().map(level).collect())
    );

    unread.overflow = unread.gaps.pop();
    let finding = judge(&unread, |_| Evidence::NotAttested, MINUTE);
    std::assert_matches!(finding, Finding::Lost(_));
}

#[tokio::test(start_paused = true)]
async fn one_block_serves_all_keys_and_counts_only_against_those_that_it_names_r24() {
    let signers = [(); 3].map(|()| TestSigner::deterministic(Curve::Ed25519));
    let world = World::start(1, &signers.each_ref().map(TestSigner::shared)).await;
    let leader = world.leader().await;
    for signer in &signers {
        world.enroll(&signer.key(), SignatureMode::Auto).await;
        signature(&world.sign(leader, signer, attestation(100, 1)).await);
    }

    let chain = FixedChain {
        attesters: [signers[1].key().hash()].into(),
        ..FixedChain::default()
    };
    let reads = Arc::clone(&chain.reads);
    let node = &world.nodes[&leader].node;
    let look_back = LookBack::new(node.cluster.clone(), chain, Times::default());
    node.process
        .run(timeout(MINUTE, look_back.run()))
        .await
        .ok();

    let state = node.cluster.replica().unwrap().state();
    let outcomes = signers.map(|signer| {
        let key = signer.key().hash();
        let first_level = state.keys[&key].policy.chains.first_level(ChainId::MAINNET);
        let unread = state.unread_gaps(key, ChainId::MAINNET);
        (first_level.unwrap().get(), unread.gaps.len())
    });
    assert_eq!(outcomes, [(0, 0), (130, 0), (0, 0)]);
    assert_eq!(reads.load(Ordering::Relaxed), 10);
}

#[tokio::test(start_paused = true)]
async fn a_follower_does_not_vouch_for_its_octez_node_on_the_basis_of_an_old_poll_r24() {
    let world = World::start(1, &[]).await;
    let cluster = &world.nodes[&world.leader().await].node.cluster;
    for has_just_lost_sync in [false, true] {
        let chain = FixedChain {
            has_just_lost_sync,
            ..FixedChain::default()
        };
        let look_back = LookBack::new(cluster.clone(), chain, Times::default());
        let trial = look_back.could_look_back(cluster.replica().unwrap(), ChainAccess::Working);
        assert_eq!(trial.await, !has_just_lost_sync);
    }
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
        let chain = FixedChain {
            attesters: [hash].into(),
            ..FixedChain::default()
        };
        let look_back = LookBack::new(node.cluster.clone(), chain, Times::default());
        let mut attempt = Attempt::default();
        look_back.read_gaps(replica, hash, None, &mut attempt).await;

        let operating = node.cluster.propose(command(hash), after(TIMEOUT));
        let pause = || look_back.pause(replica, hash, None, &attempt, after(TIMEOUT));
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
    let gaps = || {
        let state = replica.state();
        let before_block = state.gap_before_block(hash, chain, level(52));
        (state.unread_gaps(hash, chain), before_block.is_some())
    };
    assert_eq!(gaps(), (gaps_until(&[]), true));

    signature(&world.sign(leader, &signer, attestation(51, 1)).await);
    assert_eq!(gaps(), (gaps_until(&[51]), false));
}

//! Two redundant bakers, each with its own authorized key, bake through the same cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tezos::Curve;
use tezos::Kind::{Attestation, Block, Preattestation};
use tokio::time::sleep;

use crate::support::baker::Baker;
use crate::support::ops_port::wait_for_page;
use crate::support::world::World;

async fn start(signatures: &'static str) -> (World, [Baker; 2]) {
    let world = World::in_mode(&[Curve::Bls12_381], signatures).await;
    let bakers = Baker::authorized_pair(&world, Curve::Bls12_381).await;
    (world, bakers)
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn no_attestation_is_lost_with_a_baker_or_a_leader() {
    for signatures in ["auto", "recorded"] {
        let (mut world, bakers) = start(signatures).await;
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let mut leaders = BTreeSet::new();
        let mut interrupted_bakers = 0;

        for level in 1..=40 {
            for round in 0..random.random_range(1..=3) {
                let leader = world.leader().await;
                leaders.insert(leader);

                let mut tasks = Vec::new();
                for (baker, block) in bakers.iter().zip(0..) {
                    tasks.push(tokio::spawn(baker.clone().bake((level, round), block)));
                }

                // Kill one baker partway through the round, and sometimes the leader too.
                sleep(Duration::from_micros(random.random_range(0..20_000))).await;
                let victim = tasks.remove(random.random_range(0..2));
                victim.abort();
                let loses_leader = level % 12 == 0 && round == 0;
                if loses_leader {
                    world.kill(leader);
                }

                let survivor = tasks.remove(0);
                survivor.await.unwrap().signature();
                let victim_result = victim.await;
                if victim_result.is_err_and(|error| error.is_cancelled()) {
                    interrupted_bakers += 1;
                }

                if loses_leader {
                    world.start(leader);
                    world.ready().await;
                }
            }
        }

        assert!(
            leaders.len() > 1 && interrupted_bakers > 0,
            "{leaders:?} {interrupted_bakers}"
        );
        let no_conflicts = "quorate_refusals_total{reason=\"conflict\"} 0";
        for id in 1..=3 {
            wait_for_page(&world, id, "/metrics", no_conflicts).await;
        }
    }
}

#[tokio::test]
async fn a_new_leader_knows_who_may_be_locked_r47() {
    let (mut world, [a, b]) = start("recorded").await;
    assert_eq!(
        a.sign(Attestation, (1, 0), 0).await.signature(),
        b.sign(Attestation, (1, 0), 0).await.signature()
    );
    b.sign(Preattestation, (1, 1), 1).await.conflict();

    let leader = world.leader().await;
    let follower = world.followers().await[0];
    world.kill(leader);

    a.sign(Preattestation, (1, 1), 1).await.signature();
    let text = b.sign(Preattestation, (1, 2), 2).await.conflict();
    assert!(
        text.contains(&format!("waits for baker {}", a.authorized_key.hash())),
        "{text}"
    );

    // The command that the refusal suggests must unblock the baker.
    let suggestion = text.split('`').nth(1).unwrap();
    let mut args: Vec<_> = suggestion.split(' ').skip(1).collect();
    args.push("--yes");
    world.quorate(follower, &args).await;
    b.sign(Preattestation, (1, 2), 2).await.signature();
}

#[tokio::test]
async fn each_node_shows_both_bakers_and_no_false_alarm() {
    let (world, [a, b]) = start("auto").await;

    a.clone().bake((1, 0), 0).await.signature();
    b.clone().bake((1, 0), 1).await.signature();
    let refusal = b.sign(Block, (1, 0), 1).await.conflict();
    assert!(refusal.ends_with("went to your other baker; no action is needed"));
    for id in 1..=3 {
        wait_for_page(&world, id, "/", "2 of 2 bakers active").await;
        let status = world.cluster.status(id).await.unwrap();
        assert!(
            status.unsigned.is_empty() && status.not_baking.is_none(),
            "{status:?}"
        );
    }

    // The second baker falls behind.
    for level in [60, 61] {
        a.clone().bake((level, 0), 0).await.signature();
    }
    for id in 1..=3 {
        wait_for_page(&world, id, "/", "Start it before the next cycle begins").await;
        let gauge = format!(
            "quorate_baker_level{{key=\"{}\",baker=\"{}\"}} 1\n",
            b.key.hash(),
            b.authorized_key.hash()
        );
        wait_for_page(&world, id, "/metrics", &gauge).await;
        assert_eq!(world.cluster.status(id).await.unwrap().not_baking, None);
    }

    // A conflict under the same authorized key is a real alarm: another host is using that key.
    let refusal = a.sign(Block, (61, 0), 1).await.conflict();
    assert!(refusal.contains("already signed with different data"));
    wait_for_page(&world, 2, "/baking", "conflicting block").await;
}

use std::sync::Arc;

use rules::NodeId;
use rules::command::{Edit, OperatorCommand};
use rules::state::{Chains, EnrolledKey};
use tezos::{Curve, SecretKey};

use super::*;
use crate::cluster::tests::simulated::{bootstrapped, enroll};
use crate::cluster::tests::simulation::TIMEOUT;

fn outage_until(level: u32) -> Gap {
    Gap {
        resumed_at: Level::new(level).unwrap(),
        follows_own_attestation: true,
    }
}

#[tokio::test(start_paused = true)]
async fn a_block_is_wanted_until_it_has_been_read_or_its_lookup_has_expired() {
    const LIFETIME: Duration = Duration::from_secs(60);

    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    let hash = secret.public_key().hash();
    let policy = Edit::default().into_new_policy(Chains::Any {
        first_level: Level::ZERO,
    });
    let key = EnrolledKey {
        enabled: true,
        ..EnrolledKey::new(secret.public_key().clone(), policy, 0)
    };
    let mut state = State::default();
    state.keys.insert(hash, key);

    let count_wanted = |lookups: &mut Lookups, resumed_at| {
        lookups.add_new([(hash, outage_until(resumed_at))].into_iter());
        lookups.expire(LIFETIME);
        lookups.wanted_levels(&state, ChainId::MAINNET).len()
    };

    let mut lookups = Lookups::default();
    assert_eq!(count_wanted(&mut lookups, 100), 10);
    lookups.record(Level::new(95).unwrap(), &BTreeSet::new());
    assert_eq!(count_wanted(&mut lookups, 100), 9);

    // A small baker's next gap must not displace an unfinished lookup.
    for expected in [19, 10, 0, 0] {
        tokio::time::advance(LIFETIME / 2).await;
        assert_eq!(count_wanted(&mut lookups, 200), expected);
    }
}

#[test]
fn one_block_serves_all_keys_and_counts_only_against_those_that_it_names() {
    let keys = [(); 2].map(|()| SecretKey::generate(Curve::Ed25519).unwrap());
    let [attesting, quiet] = keys.map(|secret| secret.public_key().hash());
    let gap = outage_until(100);
    let level = Level::new(99).unwrap();

    let mut lookups = Lookups::default();
    lookups.add_new([(attesting, gap), (quiet, gap)].into_iter());
    lookups.record(level, &[attesting].into());

    let results = lookups
        .recent
        .iter()
        .map(|lookup| (lookup.unread_levels.len(), lookup.attested_level));
    assert_eq!(Vec::from_iter(results), [(9, Some(level)), (9, None)]);
}

#[tokio::test(start_paused = true)]
async fn an_edit_that_an_operator_overtakes_is_judged_again_r24() {
    let nodes = bootstrapped(&Arc::default()).await;
    let view = nodes[&NodeId(1)].sees(|view| view.leader.is_some()).await;
    let node = &nodes[&view.leader.unwrap()];
    let leader = Leader {
        monitor: &ChainMonitor::default(),
        cluster: &node.cluster,
        replica: node.cluster.replica().unwrap(),
        node: &"127.0.0.1:1".parse().unwrap(),
        times: &Times::default(),
    };

    let enable: fn(_) -> _ = |key| OperatorCommand::Enable { key, generation: 1 };
    let disable: fn(_) -> _ = |key| OperatorCommand::Disable { key, generation: 1 };
    for (command, expected) in [(enable, (3, 130)), (disable, (2, 0))] {
        let secret = SecretKey::generate(Curve::Ed25519).unwrap();
        let hash = secret.public_key().hash();
        enroll(node, secret.public_key().clone()).await;
        let generation_and_first_level = || {
            let key = &leader.replica.state().keys[&hash];
            let first_level = key.policy.chains.first_level(ChainId::MAINNET).unwrap();
            (key.generation, first_level.get())
        };

        let mut lookups = Lookups::default();
        lookups.add_new([(hash, outage_until(100))].into_iter());
        lookups.record(Level::new(99).unwrap(), &[hash].into());

        let operating = node.cluster.propose(command(hash), after(TIMEOUT));
        let race = async { tokio::join!(biased; operating, leader.start_periods(&lookups)) };
        node.process.run(Box::pin(race)).await.0.unwrap();
        assert_eq!(generation_and_first_level(), (2, 0));

        for _ in 0..2 {
            node.process.run(leader.start_periods(&lookups)).await;
            assert_eq!(generation_and_first_level(), expected);
        }
    }
}

//! R55: restarting all nodes makes the chain monitor forget each key's delegate, which must neither
//! raise an alert nor end one.

use std::time::Duration;

use serde_json::json;
use status::{Code, KeyCycleStats, Problem, Severity};
use test_kit::octez_node::MockOctezNode;
use tezos::{Curve, Kind, PublicKey, PublicKeyHash, SecretKey};
use tokio::time::sleep;

use crate::support::bakery::{Bakery, monitoring_plan, store_keys};
use crate::support::raw;
use crate::support::world::{CHAIN, World, attestation, level_round};

const BAKER: &str = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";
const SECOND_BAKER: &str = "tz1gjaF81ZRRvdzjobyfVNsAeSC6PScjfQwN";

/// Just over five of the fixture's minutes, after which a quiet key can be presumed to have stopped.
const LONG_PAUSE: Duration = Duration::from_secs(7);

/// A cluster with two consensus keys in its keystores. The fixture's own key is the older one.
struct Rotation {
    bakery: Bakery,
    new_key: PublicKey,
}

impl Rotation {
    async fn start(settings: &str) -> Self {
        let chain = MockOctezNode::start(CHAIN, 100);
        let secrets = [(); 2].map(|()| SecretKey::generate(Curve::Ed25519).unwrap());
        let plan = monitoring_plan(&chain, 100, settings);
        let world = World::create(plan, |node| store_keys(node, &secrets)).await;

        let [secret, new_secret] = secrets;
        let key = secret.public_key().clone();
        let rotation = Self {
            new_key: new_secret.public_key().clone(),
            bakery: Bakery {
                hash: key.hash().to_string(),
                world,
                chain,
                secret,
                key,
            },
        };
        rotation.register(BAKER.parse().unwrap(), None);
        rotation.enroll(&rotation.bakery.key).await;
        rotation
    }

    async fn enroll(&self, key: &PublicKey) {
        let Bakery { world, chain, .. } = &self.bakery;
        // The preflight check reads the last ten blocks.
        let oldest_block = std::mem::take(&mut chain.facts().oldest_block);
        let level = chain.facts().level;
        let command = format!("key enroll {key} --role consensus --chain {CHAIN}={level} --yes");
        world.quorate(1, &Vec::from_iter(command.split(' '))).await;
        chain.facts().oldest_block = oldest_block;

        let ready = format!(
            "PUT /baker_ready/{} HTTP/1.1\r\nhost: quorate\r\n\r\n",
            key.hash()
        );
        assert_eq!(
            raw::exchange(world.port(1), ready.as_bytes()).await.status,
            200
        );
    }

    fn register(&self, active: PublicKeyHash, pending: Option<PublicKeyHash>) {
        let mut facts = self.bakery.chain.facts();
        facts.baker = Some((BAKER.parse().unwrap(), active));
        facts.keys = Some((active, pending));
    }

    /// Prunes every block so far, and then lets `active` attest a level.
    async fn prune(&self, active: Option<&PublicKey>) {
        let Bakery { world, chain, .. } = &self.bakery;
        let level = chain.facts().level + 20;
        chain.facts().level = level + 1;
        // The look-back needs these blocks before a key's first attestation.
        chain.facts().oldest_block = level - 9;

        if let Some(key) = active {
            let message = attestation(key, level_round(level, 0), 0);
            world.sign_with_retry(&[1], key, &message).await.signature();
        }
    }

    async fn assert_healthy_after_restart(&mut self, phase: &str) {
        println!("restarting while {phase}");
        sleep(LONG_PAUSE).await;
        self.bakery.restart_all().await;
        self.bakery
            .chain
            .wait_for_requests("current_level", 4)
            .await;

        for id in 1..=3 {
            self.bakery
                .status(id, |status| {
                    let problems = status.problems();
                    problems.iter().all(|problem| {
                        problem.severity > Severity::Soon && !problem.is_missing_attestations()
                    })
                })
                .await;
        }
    }
}

async fn restart_in_each_phase(settings: &str) {
    let mut rotation = Rotation::start(settings).await;
    let manager = BAKER.parse().unwrap();
    let old = rotation.bakery.key.clone();
    let new = rotation.new_key.clone();

    for (phase, active, pending) in [
        ("the first key is unregistered", None, None),
        ("the first key is pending", None, Some(&old)),
        ("the first key is active", Some(&old), None),
        ("the second key is unregistered", Some(&old), None),
        ("the second key is pending", Some(&old), Some(&new)),
        ("the first key is retired", Some(&new), None),
    ] {
        if phase == "the second key is unregistered" {
            rotation.enroll(&new).await;
        }
        rotation.register(
            active.map_or(manager, PublicKey::hash),
            pending.map(PublicKey::hash),
        );
        rotation.prune(active).await;
        rotation.assert_healthy_after_restart(phase).await;
    }

    assert!(rotation.bakery.key("disable", &[]).await.0);
    rotation
        .assert_healthy_after_restart("the first key is disabled")
        .await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_restart_raises_no_alert_in_any_phase_of_a_migration_or_rotation_r55() {
    restart_in_each_phase(&format!("baker = '{BAKER}'")).await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_restart_raises_no_alert_without_a_configured_baker_either_r55() {
    restart_in_each_phase("").await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_second_baker_that_has_stopped_still_alerts_after_a_restart_r55() {
    let Rotation { mut bakery, .. } = Rotation::start(&format!("baker = '{BAKER}'")).await;
    let chain = bakery.chain.clone();
    chain.facts().baker = Some((SECOND_BAKER.parse().unwrap(), bakery.key.hash()));
    let keys = json!({ "active": { "pkh": bakery.hash } });
    chain.stub(&format!("{SECOND_BAKER}/consensus_key"), keys);

    // Its last attestation never reached a block.
    chain.stub("blocks/102/operations/0", "[]");
    for level in [100, 101] {
        bakery.bake(level, &[Kind::Attestation]).await;
    }
    chain.facts().missed_at = (101..160).collect();
    chain.facts().level = 160;
    sleep(LONG_PAUSE).await;
    bakery.restart_all().await;

    bakery
        .status(1, |status| {
            let is_counting = status.keys.iter().any(|key| key.missed == Some(59));
            let problems = status.problems();
            is_counting
                && problems
                    .iter()
                    .any(|problem| problem.code == Code::BakerSilent && problem.stops_baking())
        })
        .await;
}

#[tokio::test]
async fn a_second_baker_that_never_loads_its_new_key_alerts_r55() {
    let rotation = Rotation::start(&format!("baker = '{BAKER}'")).await;
    let Rotation { bakery, new_key } = &rotation;
    let register = |active: PublicKeyHash| {
        bakery.chain.facts().baker = Some((SECOND_BAKER.parse().unwrap(), active));
        let keys = json!({ "active": { "pkh": active } });
        bakery
            .chain
            .stub(&format!("{SECOND_BAKER}/consensus_key"), keys);
    };
    let new_key_says = async |text: &str| {
        let is_expected =
            |key: &KeyCycleStats| key.key == new_key.hash() && key.text.contains(text);
        bakery
            .status(1, |status| status.keys.iter().any(is_expected))
            .await;
    };

    register(bakery.key.hash());
    for level in [100, 101] {
        bakery.bake(level, &[Kind::Attestation]).await;
    }
    rotation.enroll(new_key).await;
    new_key_says("its baker is unknown").await;

    register(new_key.hash());
    new_key_says("0 missed").await;
    bakery.chain.facts().missed_at = (110..160).collect();
    bakery.chain.facts().level = 160;

    let is_alert =
        |problem: &Problem| problem.key == Some(new_key.hash()) && problem.stops_baking();
    bakery
        .status(1, |status| status.problems().iter().any(is_alert))
        .await;
}

//! R53: a stranger's request never chooses the status or its advice.
//!
//! `status/tests/screens/strangers.rs` covers the cases that depend on the chain or on time.

use std::time::Duration;

use cli::dev::message::consensus;
use status::{Code, Severity, Status};
use test_kit::wait_for;
use tezos::{Curve, Kind, PublicKey, SecretKey};

use crate::support::raw;
use crate::support::requests::{
    TEZ, authorize, drain, edit_policy, failing_noop, request, signing_path, staking,
};
use crate::support::world::{CHAIN, PATIENCE, World, attestation, level_round, quoted};

/// A cluster whose key requires authentication. Requests go to a follower, which has to work out
/// who sent them.
struct Guarded {
    world: World,
    key: PublicKey,
    baker: SecretKey,
    follower: u64,
}

impl Guarded {
    async fn start(authorized_curve: Curve) -> Self {
        let world = World::of(&[Curve::Ed25519]).await;
        let key = world.key(Curve::Ed25519);
        edit_policy(&world, &key, "--operation failing_noop").await;
        Self {
            baker: authorize(&world, &key, authorized_curve).await,
            follower: world.followers().await[0],
            world,
            key,
        }
    }

    fn port(&self) -> u16 {
        self.world.port(self.follower)
    }

    fn vote(&self, level: u32, variant: u64) -> Vec<u8> {
        attestation(&self.key, level_round(level, 0), variant)
    }

    async fn send_as_baker(&self, message: &[u8]) -> raw::Response {
        request(self.port(), &self.key, message, Some(&self.baker)).await
    }

    /// Sends every kind of unwanted request three times, and checks its released HTTP status.
    async fn send_junk(&self) {
        let stranger = SecretKey::generate(Curve::Ed25519).unwrap();
        let unknown = stranger.public_key();
        let block = consensus(Curve::Ed25519, Kind::Block, CHAIN, level_round(900, 0), 0);

        for (client, unauthorized) in [(None, 401), (Some(&stranger), 403)] {
            for (key, message, expected) in [
                (&self.key, vec![0x11], 400),
                (&self.key, vec![0x12, 1], 400),
                (&self.key, vec![0x13, 1], 400),
                (&self.key, vec![0x77], 400),
                (&self.key, block.clone(), unauthorized),
                (&self.key, self.vote(900, 0), unauthorized),
                (&self.key, failing_noop(), unauthorized),
                (unknown, self.vote(900, 0), 404),
                (&self.key, staking(&self.key, &[1]), 403),
                (&self.key, drain(&self.key), 403),
            ] {
                for _ in 0..3 {
                    let response = request(self.port(), key, &message, client).await;
                    assert_eq!(response.status, expected, "{response:?}");
                }
            }
        }
    }

    async fn status(&self) -> Status {
        self.world.cluster.status(self.follower).await.unwrap()
    }

    /// Waits until every node reports a problem with this code and severity.
    async fn expect_problem(&self, code: &str, severity: Severity) {
        for id in 1..=3 {
            let is_reported = || async {
                let problems = self.world.cluster.status(id).await.unwrap().problems();
                problems
                    .iter()
                    .find(|problem| problem.code.name() == code && problem.severity == severity)
                    .map(drop)
                    .ok_or_else(|| format!("{problems:?}"))
            };
            wait_for(code, PATIENCE, is_reported).await.unwrap();
        }
    }
}

/// Returns how many of a node's rejections count toward the Prometheus alerts.
async fn alerting_rejections(world: &World, id: u64) -> u64 {
    let metrics = raw::exchange(world.node(id).ports().ops, &raw::get("/metrics")).await;
    metrics
        .body
        .lines()
        .filter(|line| line.starts_with("quorate_baker_rejections_total"))
        .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
        .sum()
}

#[track_caller]
fn assert_no_problem_about_requests(status: &Status) {
    assert_eq!(status.not_baking, None);
    for problem in status.problems() {
        assert!(
            problem.key.is_none() && problem.code != Code::NotSigned,
            "{problem}"
        );
    }
}

#[tokio::test]
async fn unauthenticated_requests_cause_no_problem_and_no_advice_r53() {
    let cluster = Guarded::start(Curve::Ed25519).await;
    cluster.send_as_baker(&cluster.vote(5, 0)).await.signature();
    cluster.send_junk().await;

    let status = cluster.status().await;
    assert_no_problem_about_requests(&status);
    assert!(!status.unsigned.is_empty());
    assert_eq!(
        alerting_rejections(&cluster.world, cluster.follower).await,
        0
    );
    for request in &status.unsigned {
        assert!(!request.text.contains("quorate "), "{request}");
    }
}

#[tokio::test]
async fn disabling_every_key_does_not_make_strangers_credible_r53() {
    let cluster = Guarded::start(Curve::Ed25519).await;
    let hash = cluster.key.hash().to_string();
    cluster
        .world
        .quorate(cluster.follower, &["key", "disable", &hash, "--yes"])
        .await;

    let unknown = SecretKey::generate(Curve::Ed25519).unwrap();
    request(
        cluster.port(),
        unknown.public_key(),
        &cluster.vote(5, 0),
        None,
    )
    .await;

    let text = &cluster.status().await.unsigned[0].text;
    assert!(!text.contains("quorate key"), "{text}");
}

#[tokio::test]
async fn unauthenticated_requests_cannot_crowd_out_a_conflict_r53() {
    let cluster = Guarded::start(Curve::Ed25519).await;
    cluster.send_as_baker(&cluster.vote(5, 0)).await.signature();
    assert_eq!(cluster.send_as_baker(&cluster.vote(5, 1)).await.status, 409);
    cluster.send_junk().await;

    cluster.expect_problem("conflict", Severity::Now).await;
}

#[tokio::test]
async fn a_baker_that_cannot_authenticate_raises_an_alarm_r53() {
    let cluster = Guarded::start(Curve::Ed25519).await;
    cluster.send_as_baker(&cluster.vote(5, 0)).await.signature();

    authorize(&cluster.world, &cluster.key, Curve::Ed25519).await;
    let keep_baking = async {
        for level in 6.. {
            assert_eq!(
                cluster.send_as_baker(&cluster.vote(level, 0)).await.status,
                403
            );
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    tokio::select! {
        () = keep_baking => {}
        () = cluster.expect_problem("refused", Severity::Now) => {}
    }
}

#[tokio::test]
async fn an_authenticated_baker_keeps_its_alarms_r53() {
    let cluster = Guarded::start(Curve::Bls12_381).await;
    let baker = Some(&cluster.baker);
    let unknown = SecretKey::generate(Curve::Ed25519).unwrap();
    let vote = cluster.vote(5, 0);
    let bad_query = signing_path(&cluster.key, &vote, baker).replace("version=3", "version=v4");

    for _ in 0..3 {
        request(cluster.port(), unknown.public_key(), &vote, baker).await;
        raw::exchange(cluster.port(), &raw::post(&bad_query, &quoted(&vote))).await;
    }
    cluster.expect_problem("refused", Severity::Now).await;
    cluster
        .expect_problem("unknown_message", Severity::Now)
        .await;
}

#[tokio::test]
async fn a_proxy_that_breaks_the_bakers_headers_raises_an_alarm_r53() {
    let cluster = Guarded::start(Curve::Ed25519).await;
    let vote = cluster.vote(5, 0);
    let path = signing_path(&cluster.key, &vote, Some(&cluster.baker));
    let intact = String::from_utf8(raw::post(&path, &quoted(&vote))).unwrap();
    let broken = intact.replace("application/json", "text/plain");

    for _ in 0..3 {
        assert_eq!(
            raw::exchange(cluster.port(), broken.as_bytes())
                .await
                .status,
            415
        );
    }
    cluster
        .expect_problem("unknown_message", Severity::Now)
        .await;
}

#[tokio::test]
async fn a_high_fee_and_what_no_policy_allows_count_as_attempts_to_spend_r53() {
    let cluster = Guarded::start(Curve::Ed25519).await;
    let origination = [&[0x03; 33][..], &[109]].concat();
    let for_stateful_account = [staking(&cluster.key, &[1]), vec![0xfe]].concat();

    for (allowed, message) in [
        ("stake", staking(&cluster.key, &[2 * TEZ])),
        ("none", origination),
        ("stake", for_stateful_account),
    ] {
        // Each edit also clears the previous warning.
        edit_policy(
            &cluster.world,
            &cluster.key,
            &format!("--operation {allowed}"),
        )
        .await;
        assert_no_problem_about_requests(&cluster.status().await);

        cluster.send_as_baker(&message).await;
        cluster
            .expect_problem("spending_refused", Severity::Later)
            .await;
    }
}

#[tokio::test]
async fn an_authenticated_drain_warns_without_paging_or_advising_it_r53() {
    let cluster = Guarded::start(Curve::Ed25519).await;
    cluster.send_as_baker(&cluster.vote(5, 0)).await.signature();

    let reply = cluster.send_as_baker(&drain(&cluster.key)).await.message();
    assert!(!reply.contains("-operation "), "{reply}");

    // An intruder can't cover up the attempt with other requests.
    cluster.send_as_baker(&staking(&cluster.key, &[1])).await;
    cluster.send_as_baker(&failing_noop()).await.signature();
    cluster.send_junk().await;
    cluster
        .expect_problem("spending_refused", Severity::Later)
        .await;

    let status = cluster.status().await;
    let screen = status.cluster_screen();
    assert_eq!(status.not_baking, None);
    assert!(
        status
            .warnings
            .iter()
            .any(|warning| warning.contains("drain_delegate")),
        "{screen}"
    );
    assert!(screen.contains("compromised-baker-host.md"), "{screen}");
    assert!(!screen.contains("-operation drain"), "{screen}");
    assert_eq!(
        alerting_rejections(&cluster.world, cluster.follower).await,
        0
    );
}

#[tokio::test]
async fn without_authentication_only_a_body_with_a_message_raises_an_alarm_r53() {
    let world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let path = signing_path(&key, &[], None);

    for body in [r#"{"probe": 1}"#, r#""""#, "ping"].repeat(3) {
        let response = raw::exchange_until_decided(world.port(1), &raw::post(&path, body)).await;
        assert_eq!(response.status, 400);
    }
    assert_no_problem_about_requests(&world.cluster.status(1).await.unwrap());

    request(world.port(1), &key, &[0x11], None).await;
    let status = world.cluster.status(1).await.unwrap();
    assert_eq!(status.problems()[0].code, Code::UnknownMessage);
    assert_ne!(alerting_rejections(&world, 1).await, 0);
}

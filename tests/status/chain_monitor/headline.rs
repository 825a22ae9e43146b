//! The headline follows the chain: it reports missed rights promptly, and nothing else as a miss.

use std::time::Duration;

use cli::dev::message::consensus;
use serde_json::Value;
use status::text::Screen;
use status::{Code, Outlook, Overview, Status};
use tezos::{ChainId, Curve, Kind};

use crate::support::bakery::Bakery;
use crate::support::world::{CHAIN, level_round};

const UNKNOWN_PROTOCOL: &str = "PtVersai9QapM5TGj1JpuVGkdxz5GykdnEvS6Rh8SUVrARvZLCY";

/// Starts a cluster at level 100, and waits until it tracks its delegate's misses.
async fn monitored_bakery(first_level: u32) -> Bakery {
    let bakery = Bakery::start(Curve::Ed25519, 100, "").await;
    let hash = bakery.key.hash();
    bakery.chain.facts().baker = Some((hash, hash));

    bakery
        .enroll(&["--chain", &format!("{CHAIN}={first_level}")])
        .await;
    wait_for_misses(&bakery, 1, 0).await;
    bakery
}

/// Returns the first status in which a node knows of exactly this many misses.
async fn wait_for_misses(bakery: &Bakery, id: u64, missed: u32) -> Status {
    bakery
        .status(id, |status| {
            status.keys.iter().any(|key| key.missed == Some(missed))
        })
        .await
}

/// Advances the chain to the block that counts `level` as missed.
fn miss(bakery: &Bakery, level: u32) {
    let mut chain = bakery.chain.facts();
    chain.missed_at.push(level);
    chain.level = level + 1;
}

fn has_problem(status: &Status, code: Code) -> bool {
    status.problems().iter().any(|problem| problem.code == code)
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn every_node_reports_the_first_right_that_passes_without_a_request() {
    let bakery = monitored_bakery(90).await;
    bakery.bake(100, &[Kind::Attestation]).await;

    // The delegate has no rights at the next three levels.
    bakery.chain.facts().level = 104;
    bakery.chain.wait_for_requests("participation", 12).await;
    assert!(!has_problem(
        &wait_for_misses(&bakery, 1, 0).await,
        Code::BakerSilent
    ));

    miss(&bakery, 104);
    for id in 1..=3 {
        let status = wait_for_misses(&bakery, id, 1).await;
        assert!(has_problem(&status, Code::BakerSilent), "{status:#?}");
        assert_eq!(status.signing.outlook, Outlook::Bad);
    }

    let json: Value = serde_json::from_str(&bakery.get(2, "/overview").await.body).unwrap();
    assert!(json["internals"].is_null(), "{json}");
    let overview: Overview = serde_json::from_value(json).unwrap();
    let mut screen = Screen::new(Some(80));
    overview.render(&mut screen, false);
    let text = screen.to_string();
    assert!(text.contains("levels up to 105"), "{text}");
    assert!(
        bakery
            .get(2, "/")
            .await
            .body
            .contains("up to 105, 1 missed")
    );

    bakery.bake(105, &[Kind::Attestation]).await;
    bakery
        .status(3, |status| !has_problem(status, Code::BakerSilent))
        .await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_quiet_key_is_checked_between_the_regular_polls() {
    let bakery = monitored_bakery(90).await;
    let before = bakery.chain.requests("participation");

    // Each regular poll requests the denunciations once.
    bakery.chain.wait_for_requests("denunciations", 4).await;
    assert!(bakery.chain.requests("participation") - before > 8);
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn observation_periods_and_late_attestations_are_not_mistaken_for_a_stopped_baker() {
    let bakery = monitored_bakery(103).await;
    miss(&bakery, 102);
    assert!(!has_problem(
        &wait_for_misses(&bakery, 1, 1).await,
        Code::BakerSilent
    ));

    // A lagging octez-node reports minutes later that this attestation wasn't included.
    bakery.bake(103, &[Kind::Attestation]).await;
    bakery.chain.wait_for_requests("denunciations", 3).await;
    miss(&bakery, 103);

    let status = wait_for_misses(&bakery, 1, 2).await;
    assert!(!has_problem(&status, Code::BakerSilent), "{status:#?}");
    assert_eq!(status.signing.outlook, Outlook::Warning);
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_user_activated_upgrade_is_reported_until_it_has_happened() {
    let bakery = monitored_bakery(90).await;
    // Mainnet's configuration still lists upgrades to protocols that predate Quorate.
    bakery.chain.facts().upgrades = vec![(28, "PsYLVpVv"), (150, UNKNOWN_PROTOCOL)];
    bakery
        .wait_for_text("PtVersai activates at level 151")
        .await;

    // An unusable response doesn't clear the warning.
    bakery.chain.stub("user_activated_upgrades", "<html>");
    bakery
        .chain
        .wait_for_requests("user_activated_upgrades", 1)
        .await;
    bakery.chain.wait_for_requests("denunciations", 2).await;
    assert!(has_problem(
        &wait_for_misses(&bakery, 1, 0).await,
        Code::NewProtocol
    ));

    bakery.chain.facts().level = 151;
    bakery
        .status(1, |status| !has_problem(status, Code::NewProtocol))
        .await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn the_warning_judges_the_protocol_that_overrides_the_voted_one() {
    const KNOWN_PROTOCOL: &str = "PsUshuai9QapM5TGj1JpuVGkdxz5GykdnEvS6Rh8SUVrARvZLCY";

    let bakery = monitored_bakery(90).await;
    let adopt = |voted, replacement| {
        let overrides = serde_json::json!([{ "replaced_protocol": voted, "replacement_protocol": replacement }]);
        bakery
            .chain
            .stub("user_activated_protocol_overrides", overrides);
        bakery.chain.facts().adoption = Some(voted);
    };

    adopt(KNOWN_PROTOCOL, UNKNOWN_PROTOCOL);
    bakery.wait_for_text("PtVersai activates at level").await;

    adopt(UNKNOWN_PROTOCOL, KNOWN_PROTOCOL);
    bakery
        .status(1, |status| !has_problem(status, Code::NewProtocol))
        .await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn attestations_on_another_chain_neither_hide_nor_revive_a_miss() {
    let other = ChainId([1, 2, 3, 4]);
    let bakery = Bakery::start(Curve::Ed25519, 100, "").await;
    let hash = bakery.key.hash();
    bakery.chain.facts().baker = Some((hash, hash));
    bakery
        .enroll(&[
            "--chain",
            &format!("{CHAIN}=90"),
            "--chain",
            &format!("{other}=1"),
        ])
        .await;
    wait_for_misses(&bakery, 1, 0).await;

    let attest_elsewhere = async |level: u32| {
        // Ages are in whole seconds, so let one pass to make this the newest signature.
        bakery.chain.wait_for_requests("denunciations", 2).await;
        let bytes = consensus(
            Curve::Ed25519,
            Kind::Attestation,
            other,
            level_round(level, 0),
            0,
        );
        bakery
            .world
            .sign_with_retry(&[1], &bakery.key, &bytes)
            .await
            .signature();
        bakery.chain.wait_for_requests("participation", 2).await;
    };

    miss(&bakery, 101);
    bakery.bake(102, &[Kind::Attestation]).await;
    attest_elsewhere(5).await;
    assert!(!has_problem(
        &wait_for_misses(&bakery, 1, 1).await,
        Code::BakerSilent
    ));

    attest_elsewhere(500).await;
    miss(&bakery, 103);
    assert!(has_problem(
        &wait_for_misses(&bakery, 1, 2).await,
        Code::BakerSilent
    ));
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_key_that_now_only_preattests_is_checked_between_the_regular_polls() {
    let bakery = monitored_bakery(90).await;
    bakery.bake(100, &[Kind::Attestation]).await;
    let checks = bakery.chain.requests("participation");
    let polls = bakery.chain.requests("denunciations");

    let mut levels = tokio::time::interval(Duration::from_millis(100));
    for level in 101..160 {
        levels.tick().await;
        bakery.bake(level, &[Kind::Preattestation]).await;
    }

    let checks = bakery.chain.requests("participation") - checks;
    let polls = bakery.chain.requests("denunciations") - polls;
    assert!(checks > 2 * polls, "{checks} checks in {polls} polls");
}

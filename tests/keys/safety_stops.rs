//! R49: repeating a command neither lifts a safety stop nor reopens another signer's levels.

use std::fs;

use test_kit::octez_node::{Fault, MockOctezNode};
use tezos::{ChainId, Curve};

use crate::support::bakery::Bakery;
use crate::support::playbook::{APPLY, MIGRATE, Playbook};
use crate::support::terminal::Terminal;
use crate::support::world::CHAIN;

#[tokio::test]
async fn provisioning_neither_lifts_the_monitors_stop_nor_clears_its_alarm_r49() {
    let mut playbook = Playbook::start().await;
    playbook.detect_other_signer(110).await;
    playbook
        .is_refused(1, APPLY, "another signer was using it")
        .await;

    // Each of these starts a new generation of the key.
    playbook
        .succeeds(1, "key edit $KEY --operation stake")
        .await;
    playbook
        .succeeds(2, "watermarks raise $KEY --chain $CHAIN --level 101")
        .await;
    playbook.declare("enabled = false");
    playbook.succeeds(3, APPLY).await;
    playbook.bakery.restart_all().await;

    playbook.declare("enabled = true");
    for command in [APPLY, MIGRATE, "key enroll $KEY --watermarks $CHAIN=110"] {
        playbook
            .is_refused(2, command, "another signer was using it")
            .await;
    }
    playbook.wait_for_alarm(true).await;

    // Acknowledging the alarm doesn't make a handover possible.
    playbook.succeeds(1, "key disable $KEY").await;
    playbook.wait_for_alarm(false).await;
    let handover = "key enroll $KEY --watermarks $CHAIN=110";
    playbook
        .is_refused(3, handover, "another signer was using it")
        .await;

    playbook.bakery.chain.facts().fault = Fault::Restarts;
    playbook.is_refused(2, "key enable $KEY", "--head").await;

    playbook.bakery.chain.facts().fault = Fault::None;
    playbook.succeeds(2, "key enable $KEY").await;
    playbook.attest(110).await.conflict();
    playbook.attest(140).await.signature();
}

#[tokio::test]
async fn enable_warns_about_another_signers_attestation_but_not_about_our_own() {
    const WARNING: &str = "If that was another signer";

    let playbook = Playbook::start().await;
    playbook.succeeds(1, "key disable $KEY").await;
    // The cluster has attested this very level and round.
    playbook.attest_elsewhere(100, 0);
    let output = playbook.succeeds(1, "key enable $KEY").await;
    assert!(!output.contains(WARNING), "{output}");

    playbook.succeeds(1, "key disable $KEY").await;
    playbook.attest_elsewhere(101, 0);
    let output = playbook.succeeds(1, "key enable $KEY").await;
    assert!(output.contains(WARNING), "{output}");
}

#[tokio::test]
async fn enable_refuses_before_it_asks_for_confirmation() {
    let playbook = Playbook::start().await;
    playbook.succeeds(1, "key disable $KEY").await;

    // Nobody answers, so a question would keep the command from exiting.
    let enable = format!("key enable {}", playbook.bakery.hash);
    let stale = format!("{enable} --generation 1");
    Terminal::on_node(&playbook.bakery.world, 1, &stale).exits_with(1, "... refused: ...");

    playbook.bakery.chain.facts().fault = Fault::Restarts;
    Terminal::on_node(&playbook.bakery.world, 1, &enable).exits_with(1, "... --head ...");
}

#[tokio::test]
async fn enable_warns_before_it_asks_if_nobody_would_watch_the_period() {
    let playbook = Playbook::start().await;
    playbook.succeeds(1, "key disable $KEY").await;
    playbook.bakery.chain.facts().fault = Fault::Restarts;

    let other = MockOctezNode::start(CHAIN, 170);
    let enable = format!("key enable {} --head {}", playbook.bakery.hash, other.url);
    Terminal::on_node(&playbook.bakery.world, 1, &enable)
        .exits_with(1, "... nobody is ... continue: «no» ...");
}

#[tokio::test]
async fn a_key_on_an_unmonitored_chain_does_not_resume_without_a_period_r49() {
    let playbook = Playbook::start().await;
    playbook.declare("enabled = false");
    playbook.succeeds(1, APPLY).await;

    let file = playbook.bakery.world.dir().join("keys.toml");
    let key = &playbook.bakery.key;
    let on_mainnet = format!("[[key]]\npublic_key = '{key}'\nchains.mainnet = 5\n");
    fs::write(&file, format!("{on_mainnet}enabled = false")).unwrap();
    playbook.succeeds(1, APPLY).await;

    fs::write(&file, on_mainnet).unwrap();
    for command in [APPLY, "key enable $KEY"] {
        playbook.is_refused(1, command, "doesn't sign on").await;
    }

    let mainnet = MockOctezNode::start(ChainId::MAINNET, 500);
    let enable = format!("key enable $KEY --head {}", mainnet.url);
    let output = playbook.succeeds(1, &enable).await;
    assert!(output.contains("530"), "{output}");
}

#[tokio::test]
async fn an_octez_node_on_another_chain_cannot_skip_the_observation_period_r49() {
    let playbook = Playbook::start().await;
    playbook.succeeds(1, "key disable $KEY").await;

    let elsewhere = MockOctezNode::start(ChainId([1, 2, 3, 4]), 100);
    let enable = format!("key enable $KEY --head {}", elsewhere.url);
    playbook.is_refused(1, &enable, "is on chain").await;
    let enable = format!("key enable $KEY --head {}", elsewhere.head());
    playbook.is_refused(1, &enable, "doesn't sign on").await;

    let enable = format!("key enable $KEY --head {}", playbook.bakery.chain.url);
    playbook.succeeds(1, &enable).await;
    playbook.attest(110).await.conflict();

    // Such a key's first level also applies to Mainnet, wherever it has signed so far.
    playbook.succeeds(1, "key disable $KEY").await;
    playbook
        .succeeds(1, "key edit $KEY --any-chain-from 200")
        .await;
    playbook.is_refused(1, &enable, "is on chain").await;
}

#[tokio::test]
async fn provisioning_does_not_lift_the_operators_stop_r49() {
    let playbook = Playbook::start().await;
    playbook.succeeds(2, "key disable $KEY").await;
    playbook
        .is_refused(1, "key enroll $KEY --head $HEAD", "--override-stop")
        .await;

    playbook.bakery.chain.facts().fault = Fault::Restarts;
    for command in [APPLY, MIGRATE, "key enroll $KEY --chain $CHAIN=500"] {
        playbook.is_refused(3, command, "--override-stop").await;
    }

    let enroll = "key enroll $KEY --chain $CHAIN=7 --override-stop";
    playbook.is_refused(3, enroll, "could not be checked").await;

    playbook.bakery.chain.facts().fault = Fault::None;
    let output = playbook.succeeds(3, enroll).await;
    assert!(output.contains("from level 100"), "{output}");
    assert!(!output.contains("from level 7"), "{output}");
    playbook.attest(101).await.signature();
}

#[tokio::test]
async fn apply_enables_only_a_key_that_it_disabled_itself_r49() {
    let mut playbook = Playbook::start().await;
    playbook.declare("enabled = false\noperations = ['stake']");
    playbook.succeeds(1, APPLY).await;
    playbook
        .succeeds(2, "key edit $KEY --operation unstake")
        .await;
    playbook.bakery.restart_all().await;

    playbook.declare("");
    playbook.succeeds(3, APPLY).await;
    assert!(playbook.bakery.policy().await.enabled);

    // A repeated import is no handover, so it doesn't wait for the cluster's own attestation to
    // age.
    playbook.declare("enabled = false");
    playbook.succeeds(1, APPLY).await;
    playbook.attest_elsewhere(100, 0);
    playbook.succeeds(1, MIGRATE).await;

    playbook.succeeds(1, APPLY).await;
    playbook.succeeds(2, "key disable $KEY").await;
    playbook.succeeds(1, APPLY).await;
    playbook.declare("");
    playbook.is_refused(1, APPLY, "--override-stop").await;
}

#[tokio::test]
async fn a_key_returns_only_with_the_final_watermarks_of_a_stopped_signer_r49() {
    let playbook = Playbook::start().await;
    playbook.succeeds(1, "key disable $KEY").await;
    playbook.attest_elsewhere(150, 1);

    for stale in ["99/0", "149", "150/0", "149 --override-stop"] {
        let enroll = format!("key enroll $KEY --watermarks $CHAIN={stale}");
        playbook
            .is_refused(1, &enroll, "sign that level again")
            .await;
    }

    // These watermarks are up to date, but the next block shows that their signer is still running.
    // Until then, the command keeps reading the head's operations.
    let chain = &playbook.bakery.chain;
    let keep_signing = async {
        chain.wait_for_requests("0", 3).await;
        playbook.attest_elsewhere(151, 0);
    };
    let enroll = "key enroll $KEY --watermarks $CHAIN=150/1";
    tokio::join!(
        playbook.is_refused(2, enroll, "seems to be running"),
        keep_signing
    );

    let stay_quiet = async {
        chain.wait_for_requests("0", 3).await;
        chain.facts().level = 162;
    };
    let enroll = "key enroll $KEY --watermarks $CHAIN=151/0";
    tokio::join!(playbook.succeeds(3, enroll), stay_quiet);
    playbook.attest(151).await.conflict();
    playbook.attest(162).await.signature();
}

#[tokio::test]
async fn an_edit_cannot_open_a_level_that_the_chain_shows_as_attested_r49() {
    let playbook = Playbook::start().await;
    playbook
        .succeeds(1, "key edit $KEY --chain mainnet=5")
        .await;
    playbook.attest_elsewhere(150, 0);

    for option in ["--add-chain $CHAIN=150", "--any-chain-from 5"] {
        let edit = format!("key edit $KEY {option}");
        playbook.is_refused(1, &edit, "sign that level again").await;
    }

    // A higher first level waits for ten blocks without an attestation.
    let chain = &playbook.bakery.chain;
    let stay_quiet = async {
        chain.wait_for_requests("0", 3).await;
        assert!(
            playbook
                .bakery
                .policy()
                .await
                .policy
                .chains
                .first_level(CHAIN)
                .is_none()
        );
        chain.facts().level = 161;
    };
    let edit = playbook.succeeds(1, "key edit $KEY --add-chain $CHAIN=155");
    tokio::join!(edit, stay_quiet);
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn no_command_starts_a_key_beside_an_attesting_signer_without_a_period_r49() {
    let playbook = Playbook::start().await;
    playbook
        .succeeds(1, "key edit $KEY --chain mainnet=5")
        .await;
    playbook.attest_elsewhere(150, 0);
    let file = playbook.bakery.world.dir().join("keys.toml");
    let declared = fs::read_to_string(&file).unwrap();
    fs::write(file, declared.replace("= 99", "= 153")).unwrap();

    let empty = Playbook {
        bakery: Bakery::start(Curve::Ed25519, 100, "").await,
    };
    empty.attest_elsewhere(150, 0);
    let new_key_is_refused = async |command| {
        let (succeeded, output) = empty.run(1, command).await;
        assert!(
            !succeeded && output.contains("seems to be running"),
            "{output}"
        );
    };

    // Each command waits for 90 seconds.
    let refusal = |command| playbook.is_refused(1, command, "seems to be running");
    tokio::join!(
        refusal("key edit $KEY --add-chain $CHAIN=153"),
        refusal(APPLY),
        new_key_is_refused("key enroll $KEY --chain $CHAIN=153"),
        new_key_is_refused("key enroll $KEY --watermarks $CHAIN=150"),
    );
}

#[tokio::test]
async fn an_outdated_keys_file_does_not_start_beside_a_running_signer_r49() {
    let playbook = Playbook::start().await;
    playbook
        .succeeds(1, "key edit $KEY --chain mainnet=5")
        .await;
    playbook.attest_elsewhere(150, 0);

    let output = playbook.succeeds(1, APPLY).await;
    assert!(output.contains("first level 181"), "{output}");
    playbook.attest(151).await.conflict();
}

#[tokio::test]
async fn closing_levels_far_above_the_head_needs_its_own_option_r49() {
    let playbook = Playbook::start().await;
    let raise = "watermarks raise $KEY --chain $CHAIN --level 80000000";
    playbook.is_refused(1, raise, "is at level 100,").await;

    // The head counts even if the local clock disagrees with it.
    playbook.bakery.chain.facts().fault = Fault::Stuck;
    playbook.is_refused(1, raise, "about 15 years").await;
    playbook.bakery.chain.facts().fault = Fault::None;

    // A first level can be corrected, but removing its chain would make it permanent.
    playbook
        .succeeds(1, "key edit $KEY --chain $CHAIN=1000")
        .await;
    playbook.succeeds(1, "key disable $KEY").await;
    for command in [
        "key edit $KEY --chain mainnet=5",
        "key enroll $KEY --watermarks $CHAIN=1000",
    ] {
        playbook.is_refused(1, command, "--allow-far-ahead").await;
    }

    playbook
        .succeeds(1, "watermarks raise $KEY --chain $CHAIN --level 200")
        .await;
    playbook
        .succeeds(1, &format!("{raise} --allow-far-ahead"))
        .await;
    let output = playbook.succeeds(1, "key enable $KEY").await;
    assert!(output.contains("at level 80000001"), "{output}");
    let output = playbook
        .succeeds(1, "key edit $KEY --chain $CHAIN=1001")
        .await;
    assert!(output.contains("only from level 80000001"), "{output}");
}

#[tokio::test]
async fn outdated_watermarks_are_refused_long_after_their_signer_has_paused_r49() {
    let playbook = Playbook::start().await;
    playbook.succeeds(1, "key disable $KEY").await;
    for level in 110..=140 {
        playbook.attest_elsewhere(level, 0);
    }
    playbook.bakery.chain.facts().level = 500;

    let stale = "key enroll $KEY --watermarks $CHAIN=115/0";
    playbook.is_refused(1, stale, "sign that level again").await;
    playbook
        .succeeds(1, "key enroll $KEY --watermarks $CHAIN=140/0")
        .await;
}

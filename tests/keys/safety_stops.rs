//! R49: repeating a command neither lifts a safety stop nor reopens another signer's levels.

use std::fs;

use serde_json::json;
use status::Status;
use test_kit::octez_node::Fault;
use test_kit::wait_for;
use tezos::{Curve, Kind};

use crate::status::chain_monitor::bakery::Bakery;
use crate::support::world::{CHAIN, Outcome, PATIENCE, attestation, level_round};

pub(crate) const APPLY: &str = "key apply $FILE";
pub(crate) const MIGRATE: &str = "key enroll $KEY --watermarks $CHAIN=99/0";

/// A cluster that has taken a key over at level 100, and a script's view of it.
pub(crate) struct Playbook(pub(crate) Bakery);

impl Playbook {
    pub(crate) async fn start() -> Self {
        let playbook = Self(Bakery::start(Curve::Ed25519, 100, "").await);
        playbook.declare("");

        // A gapless migration starts while the old signer's last attestation is in the head.
        playbook.attest_elsewhere(99, 0);
        playbook.succeeds(1, MIGRATE).await;
        playbook.0.bake(100, Kind::ALL).await;
        playbook
    }

    /// Writes the keys file, with these additional settings.
    pub(crate) fn declare(&self, settings: &str) {
        let key = &self.0.key;
        let text = format!("[[key]]\npublic_key = '{key}'\nchains.{CHAIN} = 99\n{settings}");
        fs::write(self.0.world.dir().join("keys.toml"), text).unwrap();
    }

    /// Advances the chain to the block that contains another signer's attestation.
    pub(crate) fn attest_elsewhere(&self, level: u32, round: u32) {
        let metadata = json!({ "consensus_key": self.0.hash, "delegate": self.0.hash });
        let content = json!({ "kind": "attestation", "round": round, "metadata": metadata });
        let path = format!("blocks/{}/operations/0", level + 1);
        self.0.chain.stub(&path, json!([{ "contents": [content] }]));
        self.0.chain.facts().level = level + 1;
    }

    pub(crate) async fn detect_other_signer(&self, level: u32) {
        self.0.wait_for_mempool_polls().await;
        self.0.other_signs(level);
        self.wait_for_alarm(true).await;
        self.wait_for_watermarks(level).await;
    }

    pub(crate) async fn wait_for_watermarks(&self, level: u32) {
        let are_there = || async {
            let watermarks = self.0.policy().await.watermarks;
            watermarks
                .iter()
                .all(|watermark| watermark.level.get() == level)
        };
        wait_for("the watermarks", PATIENCE, are_there)
            .await
            .unwrap();
    }

    pub(crate) async fn wait_for_alarm(&self, is_raised: bool) {
        let is_expected = |status: &Status| {
            let key = status.keys.first();
            key.is_some_and(|key| key.other_signer.is_some() == is_raised)
        };
        for id in 1..=3 {
            self.0.status(id, is_expected).await;
        }
    }

    pub(crate) fn arguments(&self, command: &str) -> Vec<String> {
        let file = self.0.world.dir().join("keys.toml");
        let expand = |word: &str| {
            word.replace("$KEY", &self.0.hash)
                .replace("$CHAIN", &CHAIN.to_string())
                .replace("$HEAD", &self.0.chain.head())
                .replace("$FILE", file.to_str().unwrap())
        };
        command.split(' ').chain(["--yes"]).map(expand).collect()
    }

    async fn run(&self, id: u64, command: &str) -> (bool, String) {
        let arguments = self.arguments(command);
        let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
        self.0.world.run_command(id, &arguments).await
    }

    pub(crate) async fn succeeds(&self, id: u64, command: &str) -> String {
        let (succeeded, output) = self.run(id, command).await;
        assert!(succeeded, "{command}: {output}");
        output
    }

    /// Checks that a command fails with `reason`, and leaves the key as it was.
    pub(crate) async fn is_refused(&self, id: u64, command: &str, reason: &str) {
        let before = self.0.policy().await;
        let (succeeded, output) = self.run(id, command).await;
        assert!(!succeeded && output.contains(reason), "{command}: {output}");
        assert_eq!(self.0.policy().await, before, "{command}");
    }

    pub(crate) async fn attest(&self, level: u32) -> Outcome {
        let message = attestation(&self.0.key, level_round(level, 0), 0);
        self.0
            .world
            .sign_with_retry(&[1], &self.0.key, &message)
            .await
    }
}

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
    playbook.0.restart_all().await;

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

    // The other signer's level stays closed after the alarm, even without an octez-node.
    playbook.0.chain.facts().fault = Fault::Restarts;
    let output = playbook.succeeds(2, "key enable $KEY").await;
    assert!(output.contains("from level 111"), "{output}");
    playbook.attest(110).await.conflict();
    playbook.attest(111).await.signature();
}

#[tokio::test]
async fn provisioning_does_not_lift_the_operators_stop_r49() {
    let playbook = Playbook::start().await;
    playbook.succeeds(2, "key disable $KEY").await;
    playbook
        .is_refused(1, "key enroll $KEY --head $HEAD", "--override-stop")
        .await;

    playbook.0.chain.facts().fault = Fault::Restarts;
    for command in [APPLY, MIGRATE, "key enroll $KEY --chain $CHAIN=500"] {
        playbook.is_refused(3, command, "--override-stop").await;
    }

    let enroll = "key enroll $KEY --chain $CHAIN=7 --override-stop";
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
    playbook.0.restart_all().await;

    playbook.declare("");
    playbook.succeeds(3, APPLY).await;
    assert!(playbook.0.policy().await.enabled);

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
    let chain = &playbook.0.chain;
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
    playbook
        .succeeds(1, "key edit $KEY --add-chain $CHAIN=155")
        .await;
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
    playbook.0.chain.facts().fault = Fault::Stuck;
    playbook.is_refused(1, raise, "about 15 years").await;
    playbook.0.chain.facts().fault = Fault::None;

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
    playbook.0.chain.facts().level = 500;

    let stale = "key enroll $KEY --watermarks $CHAIN=115/0";
    playbook.is_refused(1, stale, "sign that level again").await;
    playbook
        .succeeds(1, "key enroll $KEY --watermarks $CHAIN=140/0")
        .await;
}

//! Runs key commands as an unattended script does, against a cluster with a mock chain.

use std::fs;

use serde_json::json;
use status::Status;
use test_kit::wait_for;
use tezos::{Curve, Kind};

use crate::support::bakery::Bakery;
use crate::support::world::{CHAIN, Outcome, PATIENCE, attestation, level_round};

pub(crate) const APPLY: &str = "key apply $FILE";

pub(crate) const MIGRATE: &str = "key enroll $KEY --watermarks $CHAIN=99/0";

/// A cluster that has taken a key over at level 100, and a script's view of it.
pub(crate) struct Playbook {
    pub(crate) bakery: Bakery,
}

impl Playbook {
    pub(crate) async fn start() -> Self {
        let bakery = Bakery::start(Curve::Ed25519, 100, "").await;
        let playbook = Self { bakery };
        playbook.declare("");

        // The old signer's last attestation appears only afterward, or the command would wait.
        playbook.succeeds(1, MIGRATE).await;
        playbook.attest_elsewhere(99, 0);
        playbook.bakery.bake(100, Kind::ALL).await;
        playbook
    }

    /// Writes the keys file, with these additional settings.
    pub(crate) fn declare(&self, settings: &str) {
        let key = &self.bakery.key;
        let text = format!("[[key]]\npublic_key = '{key}'\nchains.{CHAIN} = 99\n{settings}");
        fs::write(self.bakery.world.dir().join("keys.toml"), text).unwrap();
    }

    /// Advances the chain to the block that contains another signer's attestation.
    pub(crate) fn attest_elsewhere(&self, level: u32, round: u32) {
        let metadata = json!({ "consensus_key": self.bakery.hash, "delegate": self.bakery.hash });
        let content = json!({ "kind": "attestation", "round": round, "metadata": metadata });
        let path = format!("blocks/{}/operations/0", level + 1);
        self.bakery
            .chain
            .stub(&path, json!([{ "contents": [content] }]));
        self.bakery.chain.facts().level = level + 1;
    }

    pub(crate) async fn detect_other_signer(&self, level: u32) {
        self.bakery.wait_for_mempool_polls().await;
        self.bakery.other_signs(level);
        self.wait_for_alarm(true).await;
        self.wait_for_watermarks(level).await;
    }

    pub(crate) async fn wait_for_watermarks(&self, level: u32) {
        let are_there = || async {
            let watermarks = self.bakery.policy().await.watermarks;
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
            self.bakery.status(id, is_expected).await;
        }
    }

    pub(crate) fn arguments(&self, command: &str) -> Vec<String> {
        let file = self.bakery.world.dir().join("keys.toml");
        let expand = |word: &str| {
            word.replace("$KEY", &self.bakery.hash)
                .replace("$CHAIN", &CHAIN.to_string())
                .replace("$HEAD", &self.bakery.chain.head())
                .replace("$FILE", file.to_str().unwrap())
        };
        command.split(' ').chain(["--yes"]).map(expand).collect()
    }

    pub(crate) async fn run(&self, id: u64, command: &str) -> (bool, String) {
        let arguments = self.arguments(command);
        let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
        self.bakery.world.run_command(id, &arguments).await
    }

    pub(crate) async fn succeeds(&self, id: u64, command: &str) -> String {
        let (succeeded, output) = self.run(id, command).await;
        assert!(succeeded, "{command}: {output}");
        output
    }

    /// Checks that a command fails with `reason`, and leaves the key as it was.
    pub(crate) async fn is_refused(&self, id: u64, command: &str, reason: &str) {
        let before = self.bakery.policy().await;
        let (succeeded, output) = self.run(id, command).await;
        assert!(!succeeded && output.contains(reason), "{command}: {output}");
        assert_eq!(self.bakery.policy().await, before, "{command}");
    }

    pub(crate) async fn attest(&self, level: u32) -> Outcome {
        let message = attestation(&self.bakery.key, level_round(level, 0), 0);
        self.bakery
            .world
            .sign_with_retry(&[1], &self.bakery.key, &message)
            .await
    }
}

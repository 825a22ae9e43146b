//! R49: a safety stop holds if either the CLI or the node is newer than 0.8.0.

use tokio::process::Command;

use super::builds::release_build;
use super::rolling::restart;
use crate::keys::safety_stops::{APPLY, MIGRATE, Playbook};

const VERSION_0_8_0: &str = "ee6df536";

#[tokio::test]
#[ignore = "in test-rest; needs earlier releases"]
async fn the_node_refuses_unsafe_commands_from_an_older_cli_r49() {
    let playbook = Playbook::start().await;
    let run = async |command: &str| {
        let output = Command::new(release_build(VERSION_0_8_0))
            .args(playbook.arguments(command))
            .arg("--config")
            .arg(playbook.0.world.node(2).config())
            .output()
            .await
            .unwrap();
        (
            output.status.success(),
            String::from_utf8(output.stderr).unwrap(),
        )
    };
    let is_refused = async |command: &str, reason: &str| {
        let (succeeded, output) = run(command).await;
        assert!(!succeeded && output.contains(reason), "{command}: {output}");
    };

    is_refused("key edit $KEY --add-chain mainnet=5", "preflight check").await;
    is_refused(
        "watermarks raise $KEY --chain $CHAIN --level 1000",
        "cannot be undone",
    )
    .await;

    playbook.detect_other_signer(110).await;
    is_refused(APPLY, "another signer was using it").await;
    playbook.wait_for_alarm(true).await;

    playbook.succeeds(1, "key enable $KEY").await;
    assert!(run("key disable $KEY").await.0);
    is_refused(APPLY, "safety stop").await;
    is_refused(MIGRATE, "safety stop").await;

    playbook.attest_elsewhere(150, 0);
    playbook.0.chain.facts().level = 161;
    is_refused(
        "key enroll $KEY --watermarks $CHAIN=149",
        "that level again",
    )
    .await;
    assert!(run("key enroll $KEY --watermarks $CHAIN=150").await.0);
}

#[tokio::test]
#[ignore = "in test-rest; needs earlier releases"]
async fn a_stop_survives_a_rollback_and_the_cli_enforces_it_r49() {
    let mut playbook = Playbook::start().await;
    playbook.detect_other_signer(110).await;

    for id in 1..=3 {
        restart(&mut playbook.0.world, id, &release_build(VERSION_0_8_0)).await;
        playbook.wait_for_alarm(true).await;
        playbook
            .is_refused(3, APPLY, "another signer was using it")
            .await;
    }

    playbook.succeeds(1, "key enable $KEY").await;
    assert!(playbook.0.policy().await.enabled);
}

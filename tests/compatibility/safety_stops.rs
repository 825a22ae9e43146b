//! R49: a safety stop holds across upgrades and rollbacks, and whichever program sends a command.

use std::fs;
use std::path::Path;

use node::http_client;
use rules::command::OperatorCommand;
use serde_json::Map;
use test_kit::wait_for;

use crate::support::builds::previous_release;
use crate::support::playbook::{APPLY, Playbook};
use crate::support::restart::{restart, shut_down};
use crate::support::world::{PATIENCE, quorate};

#[tokio::test]
async fn the_node_refuses_an_unreviewed_command_r49() {
    let playbook = Playbook::start().await;
    playbook.succeeds(1, "key disable $KEY").await;
    let before = playbook.bakery.policy().await;

    let socket = playbook.bakery.world.node(1).data_dir().join("admin.sock");
    let http = http_client::builder().unix_socket(socket).build().unwrap();
    let enable = OperatorCommand::Enable {
        key: playbook.bakery.key.hash(),
        generation: before.generation,
    };
    let request = http.post("http://admin/commands").json(&enable);
    let refusal = request.send().await.unwrap().text().await.unwrap();

    for reason in ["preflight check", "safety stop"] {
        assert!(refusal.contains(reason), "{refusal}");
    }
    assert_eq!(playbook.bakery.policy().await, before);
}

#[tokio::test]
async fn a_damaged_stop_without_a_checksum_stays_in_force_and_closes_only_its_true_level_r49() {
    let mut playbook = Playbook::start().await;
    playbook.detect_other_signer(110).await;

    // The first layout of the file had no checksum, so every node adopts the wrong level.
    let world = &mut playbook.bakery.world;
    for id in 1..=3 {
        let file = world.node(id).data_dir().join("stops.json");
        let is_saved = || async { file.exists() };
        wait_for("stops.json", PATIENCE, is_saved).await.unwrap();
    }
    for id in 1..=3 {
        shut_down(world, id).await;
    }
    for id in 1..=3 {
        let file = world.node(id).data_dir().join("stops.json");
        let stored = fs::read_to_string(&file).unwrap();
        assert!(stored.contains(":110,"), "{stored}");
        let mut damaged: Map<_, _> =
            serde_json::from_str(&stored.replace(":110,", ":510,")).unwrap();
        damaged.remove("checksum").unwrap();
        fs::write(&file, serde_json::to_vec(&damaged).unwrap()).unwrap();
        world.start(id);
    }
    world.ready().await;

    playbook.wait_for_watermarks(110).await;
    playbook.wait_for_alarm(true).await;
    playbook
        .is_refused(2, APPLY, "another signer was using it")
        .await;
    playbook.succeeds(1, "key enable $KEY").await;
    playbook.succeeds(1, APPLY).await;
    playbook.attest(140).await.signature();
}

#[tokio::test]
#[ignore = "needs the previous release"]
async fn the_reason_for_a_stop_survives_a_rollback_and_an_upgrade_r49() {
    let mut playbook = Playbook::start().await;

    // Once the alarm is acknowledged, only `stops.json` says who stopped the key.
    playbook.detect_other_signer(110).await;
    playbook.succeeds(1, "key disable $KEY").await;
    playbook.wait_for_alarm(false).await;
    let world = &mut playbook.bakery.world;
    for id in 1..=3 {
        shut_down(world, id).await;
    }
    for id in 1..=3 {
        world.cluster.node(id).unwrap().program = previous_release();
        world.start(id);
    }
    world.ready().await;
    playbook
        .is_refused(3, APPLY, "another signer was using it")
        .await;

    playbook.succeeds(1, "key enable $KEY").await;
    playbook.succeeds(1, "key disable $KEY").await;
    for id in 1..=3 {
        restart(&mut playbook.bakery.world, id, Path::new(quorate())).await;
    }
    playbook.is_refused(2, APPLY, "as a safety stop").await;
    playbook.attest_elsewhere(200, 0);
    playbook.bakery.chain.facts().level = 220;
    playbook
        .succeeds(2, "key enroll $KEY --watermarks $CHAIN=200")
        .await;
}

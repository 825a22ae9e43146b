//! Renders the status page in Chromium.

use std::path::Path;
use std::process::Stdio;

use cli::dev::config::Plan;
use test_kit::wait_for;
use tezos::Curve;
use tokio::process::Command;

use crate::support::world::{PATIENCE, World, attestation, directory, plan};

/// Loads a node's status page in a narrow window, and returns the DOM. Also saves a screenshot as
/// `<name>.png` for manual review.
pub(crate) async fn open(world: &World, id: u64, name: &str) -> String {
    let profile = directory();
    let screenshot = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}.png"));

    let mut chromium = Command::from(test_kit::command("chromium"));
    chromium.args([
        "--headless",
        "--disable-gpu",
        "--disable-background-networking",
        "--disable-component-update",
        "--disable-quic",
        "--disable-sync",
        "--no-first-run",
        "--enable-logging=stderr",
        "--window-size=500,1600",
        "--dump-dom",
    ]);
    // Chromium's sandbox does not work for root.
    if rustix::process::geteuid().is_root() {
        chromium.arg("--no-sandbox");
    }

    let output = chromium
        .arg(format!("--user-data-dir={}", profile.path().display()))
        .arg(format!("--screenshot={}", screenshot.display()))
        .arg(world.node(id).ops_url())
        .stdin(Stdio::null())
        .output()
        .await
        .unwrap();

    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    // Console messages reveal errors such as content security policy violations.
    assert!(!errors.contains("CONSOLE"), "{errors}");

    println!("{}", screenshot.display());
    String::from_utf8(output.stdout).unwrap()
}

/// Returns a node's status page once it contains `text`.
async fn wait_for_text(world: &World, id: u64, name: &str, text: &str) -> String {
    wait_for(text, PATIENCE, || async {
        let page = open(world, id, name).await;
        if page.contains(text) {
            Ok(page)
        } else {
            Err(page)
        }
    })
    .await
    .unwrap()
}

#[tokio::test]
#[ignore = "needs Chromium and SoftHSM"]
async fn the_page_says_whether_the_cluster_signs_and_what_to_do() {
    let plan = Plan {
        tokens: vec![1],
        ..plan(&[Curve::P256])
    };
    let mut world = World::create(plan, |_node| {}).await;
    let key = world.key(Curve::P256);
    let at = world.next_level_round();
    let message = |baker| attestation(&key, at, baker);

    world.try_sign(&[1], &key, &message(1)).await.signature();
    wait_for_text(&world, 1, "healthy", "Fault tolerance: 1 ").await;
    let page = wait_for_text(&world, 1, "healthy", "Last attestation: 1, ").await;
    let age = [" seconds ago. ", " 1 second ago. "];
    assert!(age.iter().any(|age| page.contains(age)), "{page}");
    let title = "Quorate is signing - Quorate";
    assert!(page.contains(title), "{page}");
    assert!(page.contains("Signed in the last hour: 1."), "{page}");
    assert!(page.contains(" UTC. This page refreshes"), "{page}");

    world.try_sign(&[1], &key, &message(2)).await.conflict();
    wait_for_text(&world, 1, "conflict", "already signed with different data").await;

    world.set_token_unplugged(1, true);
    let page = wait_for_text(&world, 2, "no-hsm", "cannot sign with 1 of 1 keys").await;
    assert!(page.contains("data-code=\"key_missing\""), "{page}");

    world.kill(3);
    world.start(3);
    wait_for_text(&world, 3, "restarted", "Last attestation: 1, ").await;

    world.kill(3);
    let next = attestation(&key, world.next_level_round(), 1);
    world.sign_with_retry(&[2], &key, &next).await.signature();
    wait_for_text(&world, 2, "one-dead", "data-code=\"node_silent\"").await;

    world.kill(1);
    let page = wait_for_text(&world, 2, "no-majority", "data-code=\"no_majority\"").await;
    assert!(page.contains("only 1 of 3 nodes"), "{page}");
}

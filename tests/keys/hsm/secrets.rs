//! The HSM PIN must not leak through command lines, the environment of child processes or logs.

use std::path::PathBuf;

use test_kit::contains;
use tezos::Curve;

use crate::support::shimmed::Shimmed;
use crate::support::world::attestation;

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn the_pin_is_in_no_argument_environment_or_log_r32() {
    let settings = "log.level = \"trace\"";
    let mut shimmed = Shimmed::with(&[1, 2, 3], &[Curve::P256], "recorded", settings).await;
    let world = &mut shimmed.world;

    // Pass the PIN in an environment variable, which child processes could inherit.
    let mut pins = Vec::new();
    for id in 1..=3 {
        let dir = world.dir().join(format!("node{id}"));
        let pin = std::fs::read_to_string(dir.join("pin")).unwrap();
        world.kill(id);

        let config = dir.join("node.toml");
        let text = std::fs::read_to_string(&config).unwrap();
        let from_variable = text.replace("pin_file = \"pin\"", "pin_variable = \"TOKEN_PIN\"");
        assert_ne!(text, from_variable);
        std::fs::write(&config, from_variable).unwrap();
        world
            .cluster
            .node(id)
            .unwrap()
            .env("TOKEN_PIN", pin.clone());
        std::fs::remove_file(dir.join("pin")).unwrap();

        world.start(id);
        pins.push(pin);
    }
    world.ready().await;

    let key = world.key(Curve::P256);
    let level_round = world.next_level_round();
    for id in 1..=3 {
        let keys = std::slice::from_ref(&key);
        world.wait_until_can_sign(id, keys).await;
    }
    let message = attestation(&key, level_round, 0);
    world
        .sign_with_retry(&[1, 2, 3], &key, &message)
        .await
        .signature();

    let mut children = 0;
    for id in 1..=3 {
        let node = world.cluster.node(id).unwrap().pid().unwrap();
        let child_pids = children_of(node);
        for process in child_pids.iter().copied().chain([node]) {
            let cmdline = read_proc_file(process, "cmdline");
            assert!(
                !contains_pin(&cmdline, &pins),
                "process {process} of node {id}"
            );
        }
        for child in &child_pids {
            assert!(
                !contains_pin(&read_proc_file(*child, "environ"), &pins),
                "child {child}"
            );
            let status = String::from_utf8(read_proc_file(*child, "status")).unwrap();
            assert!(status.contains("NoNewPrivs:\t1"), "{status}");
        }
        children += child_pids.len();
    }
    assert!(children >= 3, "each node has a process for its module");

    // This includes the token's own files, because SoftHSM doesn't store the PIN in plaintext.
    for path in files_under(world.dir()) {
        let content = std::fs::read(&path).unwrap_or_default();
        assert!(!contains_pin(&content, &pins), "{}", path.display());
    }
}

fn contains_pin(bytes: &[u8], pins: &[String]) -> bool {
    pins.iter()
        .any(|pin| contains(bytes, pin.as_bytes()) || contains(bytes, hex::encode(pin).as_bytes()))
}

fn read_proc_file(process: u32, file: &str) -> Vec<u8> {
    std::fs::read(format!("/proc/{process}/{file}")).unwrap_or_default()
}

/// Returns the child processes of all threads of a process.
fn children_of(process: u32) -> Vec<u32> {
    let threads = std::fs::read_dir(format!("/proc/{process}/task")).unwrap();

    let mut children = Vec::new();
    for thread in threads.flatten() {
        let list = std::fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        for pid in list.split_whitespace() {
            children.push(pid.parse().unwrap());
        }
    }
    children
}

fn files_under(dir: &std::path::Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap().flatten() {
        let path = entry.path();
        if path.is_dir() {
            files.extend(files_under(&path));
        } else {
            files.push(path);
        }
    }
    files
}

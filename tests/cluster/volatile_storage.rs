//! Tests that a node refuses to use storage whose writes don't survive a reboot.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use crate::support::new_node::configure;
use crate::support::world::{directory, quorate};

/// Runs a script in private user and mount namespaces, where it can mount file systems without
/// root. The returned output includes the exit code of each `quorate` command.
fn run_with_mounts(dir: &Path, script: &str) -> String {
    let shell = || {
        let mut unshare = test_kit::command("unshare");
        unshare.args(["--user", "--map-root-user", "--mount", "sh", "-euc"]);
        unshare
    };
    let probe = shell().arg("mount -t tmpfs memory /tmp").status().unwrap();
    test_kit::require("user namespaces", probe.success());

    let output = shell()
        .arg(format!(
            "quorate() {{ timeout 60 \"$QUORATE\" --config node1/node.toml \"$@\" && echo exit 0 || echo exit $?; }}\n{script}"
        ))
        .env("QUORATE", quorate())
        .current_dir(dir)
        .output()
        .unwrap();

    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8(text).unwrap();
    assert!(output.status.success(), "{text}");
    text
}

async fn init_node() -> TempDir {
    let dir = directory();
    configure(1, dir.path()).run(&["init"]).await.unwrap();
    dir
}

/// A live system's root is an overlay on a tmpfs that only its initramfs could see.
#[test]
#[ignore = "needs user namespaces"]
fn a_full_key_is_not_saved_on_an_overlay_with_a_hidden_layer() {
    let dir = directory();
    let text = run_with_mounts(
        dir.path(),
        "mkdir memory lower root
        mount -t tmpfs memory memory
        mkdir memory/upper memory/work
        mount -t overlay overlay -o lowerdir=lower,upperdir=$PWD/memory/upper,workdir=$PWD/memory/work root
        umount -l memory
        quorate key split --nodes 1,2,3 --whole-key root/whole.key 2>&1
        find root -type f | wc -l",
    );
    assert!(text.contains("may not survive a reboot"), "{text}");
    assert!(text.ends_with("exit 64\n0\n"), "{text}");
}

#[test]
#[ignore = "needs user namespaces"]
fn a_full_key_on_a_disk_that_cannot_be_identified_causes_a_warning() {
    let dir = directory();
    let text = run_with_mounts(
        dir.path(),
        "mount -t tmpfs hidden /sys/class/block
        quorate key split --nodes 1,2,3 --whole-key whole.key 2>&1",
    );
    assert!(text.contains("may not survive a reboot"), "{text}");
    assert!(text.ends_with("exit 0\n"), "{text}");
}

/// The Raspberry Pi's "Overlay File System" would roll the node back at every boot.
#[tokio::test]
#[ignore = "needs user namespaces"]
async fn a_node_on_an_overlay_in_memory_is_refused() {
    let dir = init_node().await;
    let overlay = "
        mkdir memory
        mount -t tmpfs memory memory
        mkdir memory/upper memory/work
        mount -t overlay overlay -o lowerdir=node1/data,upperdir=$PWD/memory/upper,workdir=$PWD/memory/work node1/data
        ";

    for command in ["node", "config check", "init", "init --again"] {
        let text = run_with_mounts(dir.path(), &format!("{overlay} quorate {command} 2>&1"));
        for expected in [
            "exit 66",
            "node1/data: ",
            "the overlay on ",
            "(tmpfs on ",
            "turn off the \"Overlay File System\" in `raspi-config`",
            "set `data_dir` to a path on another disk",
            "only stale copies",
        ] {
            assert!(text.contains(expected), "{command}: {expected:?}: {text}");
        }
        fs::remove_dir(dir.path().join("memory")).unwrap();
    }
}

#[tokio::test]
#[ignore = "needs user namespaces"]
async fn a_rollback_guard_in_memory_is_refused() {
    let dir = init_node().await;
    let config = dir.path().join("node1/node.toml");
    let settings = fs::read_to_string(&config).unwrap();
    fs::create_dir(dir.path().join("second")).unwrap();
    let settings = format!("rollback_guard_file = \"../second/guard\"\n{settings}");
    raft_store::disk::write_atomically(&config, &[settings.as_bytes()]).unwrap();

    let text = run_with_mounts(
        dir.path(),
        "quorate config check; mount -t tmpfs memory second; quorate node 2>&1",
    );

    assert!(
        text.contains("exit 0\n") && text.contains("exit 66"),
        "{text}"
    );
    assert!(
        text.contains("second/guard: ") && text.contains("is in memory, so files here"),
        "{text}"
    );
}

/// From inside a container, its writable layer looks as if it were on a persistent disk.
#[tokio::test]
#[ignore = "needs user namespaces"]
async fn container_layer_requires_an_explicit_setting() {
    let dir = init_node().await;
    let overlay = "
        mkdir -p upper work layer
        mount -t overlay overlay -o lowerdir=layer,upperdir=$PWD/upper,workdir=$PWD/work node1/data
        quorate init 2>&1
        sed -i '1i data_dir_survives_reboots = true' node1/node.toml
        quorate init";

    let text = run_with_mounts(dir.path(), overlay);

    let (refused, allowed) = text.split_once("exit 66").unwrap();
    assert!(
        refused.contains("`data_dir_survives_reboots = true`"),
        "{text}"
    );
    assert!(allowed.contains("exit 0"), "{text}");
}

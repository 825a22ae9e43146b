//! Tests reusing a machine for a new node, and running commands as root.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use cli::dev::process::NodeProcess;
use tempfile::TempDir;

use crate::support::new_node::{NewNode, configure};
use crate::support::world::{PATIENCE, directory, quorate};

/// The UID and GID of `nobody`.
const OTHER_USER: u32 = 65_534;

fn write_password(dir: &Path) {
    let password = dir.join("password");
    raft_store::disk::write_atomically(&password, &[b"a password"]).unwrap();
}

/// Creates a node with a key, but doesn't start it.
async fn init_node(dir: &Path) -> NewNode {
    let process = configure(1, dir);
    let member = process.run(&["init"]).await.unwrap();
    process.run(&["key", "generate", "p256"]).await.unwrap();
    NewNode { process, member }
}

/// Runs a command, and returns its exit code and its output.
fn run(node: &NodeProcess, command: &[&str]) -> (Option<i32>, String) {
    let quorate = Command::new(quorate())
        .args(command)
        .arg("--config")
        .arg(node.config())
        .stdin(Stdio::null())
        .output();
    code_and_output(quorate.unwrap())
}

fn code_and_output(output: Output) -> (Option<i32>, String) {
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).unwrap())
}

/// Returns `dir` and everything below it.
fn walk(dir: &Path) -> Vec<PathBuf> {
    let mut files = vec![dir.to_owned()];
    let mut next = 0;
    while let Some(path) = files.get(next).cloned() {
        next += 1;
        if path.is_dir() {
            files.extend(
                fs::read_dir(&path)
                    .unwrap()
                    .map(|file| file.unwrap().path()),
            );
        }
    }
    files
}

#[tokio::test]
async fn init_again_creates_a_new_node_and_keeps_the_old_data() {
    let dir = directory();
    write_password(dir.path());
    let mut node = init_node(dir.path()).await;
    let data = node.process.data_dir();

    let (code, text) = run(&node.process, &["init"]);
    assert_eq!(code, Some(66), "{text}");
    assert!(text.contains("`quorate init --again`"), "{text}");

    node.process.start().unwrap();
    node.run_with_retry(&["cluster", "bootstrap", "--single", &node.member])
        .await;
    let (code, text) = run(&node.process, &["init", "--again"]);
    assert_eq!(code, Some(74), "{text}");
    assert!(text.contains("stop that process first"), "{text}");
    node.process.kill().unwrap();

    let identity = fs::read(data.join("identity")).unwrap();
    let again = ["init", "--again", "--join", &node.member];
    let (code, text) = run(&node.process, &again);
    assert_eq!(code, Some(64), "a healthy node left its cluster: {text}");
    assert!(text.contains("use `--yes`"), "{text}");

    let (code, text) = run(&node.process, &[&again[..], &["--yes"]].concat());
    let old = data.join("old-node-1");
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains(old.to_str().unwrap()), "{text}");
    assert!(!text.lines().any(|line| line == node.member), "{text}");
    assert_eq!(fs::read(old.join("identity")).unwrap(), identity);
    assert!(old.join("db").is_dir() && !old.join("keys").exists());
    assert_eq!(fs::read_dir(data.join("keys")).unwrap().count(), 1);

    // The old watermarks are still there for `quorate cluster recover`.
    let old = old.to_str().unwrap();
    let (code, text) = run(&node.process, &["watermarks", "export", "--data-dir", old]);
    assert_eq!(code, Some(0), "{text}");

    node.process.start().unwrap();
    node.run_with_retry(&["status"]).await;
}

/// One machine is given a wrong fingerprint, so it waits for a cluster that never forms. Machine 0
/// is a special case, because it is the one that starts the cluster.
#[tokio::test]
async fn wrong_member_at_first_bootstrap_can_be_corrected() {
    for machine in [0, 2] {
        let dir = directory();
        write_password(dir.path());
        let keys = dir.path().join("keys");
        fs::create_dir(&keys).unwrap();

        let mut nodes = Vec::new();
        for id in 1..=3 {
            nodes.push(NewNode::start(id, dir.path(), &keys, &[]).await);
        }
        nodes.sort_by_key(|node| node.process.ports().peers);

        let mut members: Vec<_> = nodes.iter().map(|node| node.member.clone()).collect();
        let mut wrong = members.clone();
        let (address, _) = members[1].split_once('#').unwrap();
        wrong[1] = format!("{address}#sha256:{}", "0".repeat(64));

        let node = &mut nodes[machine];
        node.run_with_retry(&bootstrap_args(&wrong)).await;
        let (code, text) = run(&node.process, &bootstrap_args(&members));
        assert_eq!(code, Some(1), "{text}");
        assert!(text.contains("`quorate init --again`"), "{text}");

        node.process.kill().unwrap();
        let (code, text) = run(&node.process, &["init", "--again", "--yes"]);
        assert_eq!(code, Some(0), "{text}");
        let member = text.lines().find(|line| line.contains("#sha256:")).unwrap();

        // The node keeps its identity unless it has already voted.
        assert_eq!(member != node.member, machine == 0, "{text}");

        member.clone_into(&mut members[machine]);
        node.process.start().unwrap();
        for node in &nodes {
            node.run_with_retry(&bootstrap_args(&members)).await;
        }

        let ready = async || loop {
            let text = nodes[machine]
                .run_with_retry(&bootstrap_args(&members))
                .await;
            if text.contains("the cluster is ready") {
                return;
            }
        };
        tokio::time::timeout(PATIENCE, ready()).await.unwrap();
    }
}

fn bootstrap_args(members: &[String]) -> Vec<&str> {
    let members = members.iter().map(String::as_str);
    ["cluster", "bootstrap"]
        .into_iter()
        .chain(members)
        .collect()
}

/// Creates a directory in /tmp, because other users might not have access to the build directory.
fn public_directory() -> TempDir {
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    dir
}

#[tokio::test]
#[ignore = "needs root"]
async fn running_as_root_leaves_no_root_owned_files() {
    test_kit::require_root();
    let dir = public_directory();
    write_password(dir.path());
    let data = dir.path().join("node1/data");
    fs::create_dir_all(&data).unwrap();
    fs::set_permissions(&data, Permissions::from_mode(0o700)).unwrap();
    for file in [&data, &dir.path().join("password")] {
        chown(file, Some(OTHER_USER), Some(OTHER_USER)).unwrap();
    }

    // The umask could make the configuration unreadable for other users.
    configure(1, dir.path());
    for (name, mode) in [("node1", 0o755), ("node1/node.toml", 0o644)] {
        fs::set_permissions(dir.path().join(name), Permissions::from_mode(mode)).unwrap();
    }

    // The same goes for the executable.
    let program = dir.path().join("quorate");
    fs::copy(quorate(), &program).unwrap();
    fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();

    let mut node = init_node(dir.path()).await;
    node.process.start().unwrap();
    node.run_with_retry(&["cluster", "bootstrap", "--single", &node.member])
        .await;
    node.run_with_retry(&["key", "generate", "ed25519"]).await;

    for file in walk(&data) {
        // The database can delete a file after we have listed it.
        let owner = file
            .symlink_metadata()
            .map(|found| (found.uid(), found.gid()))
            .unwrap_or((OTHER_USER, OTHER_USER));
        assert_eq!(owner, (OTHER_USER, OTHER_USER), "{}", file.display());
    }

    for command in ["status", "node", "key generate p256"] {
        let run = Command::new("setpriv")
            .args([
                "--reuid=65533",
                "--regid=65533",
                "--clear-groups",
                "/proc/self/fd/0",
            ])
            .args(command.split(' '))
            .arg("--config")
            .arg(node.process.config())
            // /tmp may be in memory.
            .env("QUORATE_PARENT_PID", std::process::id().to_string())
            .stdin(File::open(&program).unwrap())
            .output();

        let (code, text) = code_and_output(run.unwrap());
        assert_ne!(code, Some(0), "{command}: {text}");
        assert!(
            text.contains("belongs to another user; run this command with `sudo`"),
            "{command}: {text}"
        );
    }
}

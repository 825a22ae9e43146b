//! Kills a process in the middle of each step that creates or converts a data directory.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};

use raft_store::audit::Auditor;
use raft_store::data_dir::DataDir;
use test_kit::releases::{releases, unpack};

use crate::archive::state;
use crate::{SERIAL, require_strace, start_with_fault};

#[tokio::test]
#[ignore = "in test-rest; needs strace"]
async fn an_interrupted_init_is_refused_and_then_completed_r9() {
    let _serial = SERIAL.lock().await;
    require_strace();

    let mut kills = 0;
    for call in ["fsync", "rename", "unlink"] {
        for when in 1.. {
            let temp = tempfile::tempdir().unwrap();
            let path = temp.path().join("data");
            let fault = format!("signal=SIGKILL:when={when}");
            let status = start_with_fault(&path, call, &fault, "create")
                .wait_with_output()
                .unwrap()
                .status;
            if status.success() {
                assert!(when > 1, "no {call} was ever made");
                break;
            }
            assert_eq!(status.signal(), Some(9), "{call} {when}");
            kills += 1;

            match DataDir::open(&path, None) {
                Ok(_) => assert!(
                    !path.join("creating").exists(),
                    "{call} {when}: an incomplete directory was opened"
                ),
                Err(error) => {
                    assert_eq!(error.exit_code(), 66, "{call} {when}: {error}");
                    DataDir::create(&path).unwrap();
                }
            }
            DataDir::open(&path, None)
                .unwrap()
                .open_store(&Auditor::default())
                .unwrap();
        }
    }

    println!("init killed at {kills} places");
}

/// Reads all of a node's files, excluding those staged by a conversion.
fn node_files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let names = [
        "boot",
        "guard",
        "rollback-guard",
        "identity",
        "peers",
        "snapshot",
    ];
    let files = names.map(|name| dir.join(name)).into_iter();
    let database = fs::read_dir(dir.join("db")).into_iter().flatten();

    let mut contents = BTreeMap::new();
    for file in files.chain(database.map(|entry| entry.unwrap().path())) {
        if let Ok(bytes) = fs::read(&file) {
            contents.insert(file.strip_prefix(dir).unwrap().to_owned(), bytes);
        }
    }
    contents
}

#[tokio::test]
#[ignore = "in test-rest; needs strace"]
async fn an_interrupted_conversion_resumes_r34() {
    let _serial = SERIAL.lock().await;
    require_strace();
    let temp = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();

    for release in releases() {
        if !release.ends_with("5d0fd31") && !release.ends_with("27e3e53") {
            // Later releases need no conversion.
            continue;
        }

        let fresh = || {
            let root = tempfile::tempdir_in(temp.path()).unwrap();
            unpack(&release, root.path());
            (root.path().join("node1/data"), root)
        };
        let (path, _root) = fresh();
        let old = node_files(&path);
        let expected = state(&path);

        for (call, step) in [("fsync", 7), ("rename", 1), ("unlink", 1), ("unlinkat", 5)] {
            for when in (1..).step_by(step) {
                let (path, _root) = fresh();
                let fault = format!("signal=SIGKILL:when={when}");
                let child = start_with_fault(&path, call, &fault, "open");
                let status = child.wait_with_output().unwrap().status;
                if status.success() {
                    assert!(when > 1, "no {call} was ever made");
                    break;
                }
                assert_eq!(status.signal(), Some(9), "{call} {when}");

                // The old version can start as long as its identity exists, so all of its files
                // must still be intact.
                let now = node_files(&path);
                let identity = Path::new("identity");
                if now.get(identity) == old.get(identity) {
                    assert!(now == old, "{call} {when}: an old file has changed");
                }
                assert_eq!(state(&path), expected, "{call} {when}");
            }
        }
    }
}

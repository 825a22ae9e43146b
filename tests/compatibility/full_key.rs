//! A `whole.key` from any release opens with the password file that created it.
//!
//! A release's `full-keys.tar.gz` has a directory for each kind of password file, with the
//! `whole.key` that `key split` wrote, the `password` file and the `public-key`.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::support::world::{directory, quorate};

#[test]
fn full_keys_of_earlier_releases_open_with_their_password_files_r34() {
    for (version, count) in [("0.6.0", 15), ("0.7.0", 7)] {
        let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/released");
        let archive = released.join(version).join("full-keys.tar.gz");
        let dir = directory();
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(archive).arg("-C").arg(dir.path());
        assert!(tar.status().unwrap().success());

        let cases: Vec<_> = fs::read_dir(dir.path()).unwrap().collect();
        assert_eq!(cases.len(), count, "{version}");
        for case in cases {
            assert_opens(version, &case.unwrap().path());
        }
    }
}

fn assert_opens(version: &str, case: &Path) {
    let split =
        "key split --nodes 1,2,3 --key whole.key --password-file password --out again --json";
    let output = Command::new(quorate())
        .args(split.split(' '))
        .current_dir(case)
        .output()
        .unwrap();
    assert!(output.status.success(), "{version} {case:?}: {output:?}");

    let reopened: Value = serde_json::from_slice(&output.stdout).unwrap();
    let public_key = fs::read_to_string(case.join("public-key")).unwrap();
    assert_eq!(reopened["public_key"], public_key.trim());
    assert!(case.join("again/node-1.share").exists());
}

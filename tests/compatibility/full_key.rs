//! A `whole.key` from any release opens with the password file that created it.

use std::path::Path;
use std::process::Command;

use node::peers::invitation::InvitationCode;
use raft_store::disk;
use serde_json::Value;

use crate::support::builds::release_build;
use crate::support::world::{directory, quorate};

#[test]
#[ignore = "in test-all; needs older releases"]
fn keys_from_0_6_0_and_0_7_0_open_with_ordinary_password_files() {
    let generated = InvitationCode::random().unwrap().to_string();
    let utf16: Vec<u8> = "\u{feff}offline for years\r\n"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();

    for password_file in [
        b"offline for years".as_slice(),
        b"\n\noffline for years\n\n",
        b"\xef\xbb\xbfoffline for years\r\n",
        &utf16,
        generated.as_bytes(),
        generated.to_lowercase().as_bytes(),
        format!("password: {generated}").as_bytes(),
    ] {
        assert_opens("0.6.0", password_file);
        assert_opens("0.7.0", password_file);
    }
}

#[test]
#[ignore = "in test-all; needs older releases"]
fn keys_from_0_6_0_open_with_password_files_that_0_7_0_rejected() {
    for password_file in [
        b"offline".as_slice(),
        b" ",
        b" offline for years \n",
        b"\"offline for years\"",
        b"offline for years\nnote: in the safe\n",
        b"offline f\xfcr Jahre",
        b"\x1f\x8b\x00\xff random bytes",
        "offline fu\u{308}r Jahre\u{a0}".as_bytes(),
    ] {
        assert_opens("0.6.0", password_file);
    }
}

fn assert_opens(version: &str, password_file: &[u8]) {
    let dir = directory();
    disk::write_atomically(&dir.path().join("password"), &[password_file]).unwrap();

    let split = |program: &Path, options: &[&str]| -> Value {
        let output = Command::new(program)
            .args([
                "key",
                "split",
                "--nodes",
                "1,2,3",
                "--password-file",
                "password",
                "--json",
            ])
            .args(options)
            .current_dir(dir.path())
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "key from {version}, password {}: {output:?}",
            password_file.escape_ascii()
        );
        serde_json::from_slice(&output.stdout).unwrap()
    };
    let original = split(&release_build(version), &[]);
    let reopened = split(
        quorate().as_ref(),
        &["--key", "split/whole.key", "--out", "again"],
    );

    assert_eq!(
        reopened["public_key"].as_str().unwrap(),
        original["public_key"]
    );
    assert!(dir.path().join("again/node-1.share").exists());
}

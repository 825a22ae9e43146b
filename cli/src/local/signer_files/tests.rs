//! Tests which watermark files are read, and which are refused.

use std::fs::{self, File};

use super::*;

const WATERMARKS: &str = r#"{ "NetXdQprcVkpaWU": {} }"#;

/// Writes a file that was last changed `age` seconds before `now`.
fn write_aged(path: &Path, text: &str, now: SystemTime, age: u64) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    #[expect(clippy::disallowed_methods, reason = "test files needn't be durable")]
    fs::write(path, text).unwrap();
    let changed = now.checked_sub(Duration::from_secs(age)).unwrap();
    File::options()
        .write(true)
        .open(path)
        .unwrap()
        .set_modified(changed)
        .unwrap();
}

/// R42. If a file still changes, its signer is running. Two running signers could sign two
/// different blocks.
#[test]
fn a_file_that_changed_in_the_last_minute_is_refused_r42() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("block_high_watermarks");
    let now = now();

    write_aged(&file, WATERMARKS, now, 61);
    assert_eq!(read_octez_signer(directory.path(), now).unwrap().len(), 1);

    write_aged(&file, WATERMARKS, now, 59);
    let error = read_octez_signer(directory.path(), now).unwrap_err();
    assert!(
        error.contains("the old signer may still be running"),
        "{error}"
    );
    assert!(error.contains("block_high_watermarks"), "{error}");

    let signatory = directory.path().join("watermark_v2/NetXdQprcVkpaWU.json");
    write_aged(&signatory, "{}", now, 3);
    let error = read_signatory(directory.path(), now).unwrap_err();
    assert!(error.contains("changed 3 seconds ago"), "{error}");
}

#[test]
fn a_file_from_the_future_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("block_high_watermarks");
    let now = now();

    write_aged(
        &file,
        WATERMARKS,
        now.checked_add(Duration::from_mins(15)).unwrap(),
        0,
    );
    assert!(
        read_octez_signer(directory.path(), now)
            .unwrap_err()
            .contains("run `touch ")
    );
}

#[test]
fn all_files_that_changed_are_listed() {
    let directory = tempfile::tempdir().unwrap();
    let now = now();
    for (name, _) in FILES {
        write_aged(&directory.path().join(name), WATERMARKS, now, 5);
    }
    assert_eq!(
        read_octez_signer(directory.path(), now)
            .unwrap_err()
            .lines()
            .count(),
        5
    );
}

#[test]
fn a_directory_or_one_file_can_be_read() {
    let directory = tempfile::tempdir().unwrap();
    let now = now();
    let file = directory.path().join("endorsement_high_watermarks");
    write_aged(&file, WATERMARKS, now, 90);
    let [(kind, found)] = &read_octez_signer(directory.path(), now).unwrap()[..] else {
        panic!("expected one file");
    };
    assert_eq!(
        (*kind, found.text.as_str()),
        (Kind::Attestation, WATERMARKS)
    );
    assert_eq!(read_octez_signer(&file, now).unwrap().len(), 1);

    let file = directory.path().join("watermark_v2/NetXdQprcVkpaWU.json");
    write_aged(&file, "{}", now, 90);
    for path in [directory.path(), file.parent().unwrap(), &file] {
        let [(chain, _)] = &read_signatory(path, now).unwrap()[..] else {
            panic!("expected one file");
        };
        assert_eq!(*chain, ChainId::MAINNET);
    }
}

#[test]
fn a_directory_without_watermarks_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let now = now();
    let error = read_octez_signer(directory.path(), now).unwrap_err();
    assert!(error.contains("has no *_high_watermarks"), "{error}");
    assert!(
        read_signatory(directory.path(), now)
            .unwrap_err()
            .contains("has no watermark_v2")
    );

    let gone = directory.path().join("gone");
    assert!(read_octez_signer(&gone, now).unwrap_err().contains("gone"));
    assert!(
        read_signatory(&gone, now)
            .unwrap_err()
            .contains("cannot be listed")
    );
}

/// A current version of Signatory converts these files itself.
#[test]
fn old_formats_of_signatory_are_refused() {
    for older in ["watermark", "watermark_v1"] {
        let directory = tempfile::tempdir().unwrap();
        write_aged(
            &directory.path().join(older).join("NetXdQprcVkpaWU.json"),
            "{}",
            now(),
            90,
        );
        let error = read_signatory(directory.path(), now()).unwrap_err();
        assert!(
            error.contains("start a current version of Signatory once"),
            "{error}"
        );
    }
}

/// An error about a wrong path must not print the content of the file.
#[test]
fn a_file_with_another_name_is_not_read() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("secret_keys");
    write_aged(
        &file,
        r#"[{"name": "baker", "value": "unencrypted:edsk"}]"#,
        now(),
        90,
    );

    for error in [
        read_octez_signer(&file, now()).unwrap_err(),
        read_signatory(&file, now()).unwrap_err(),
    ] {
        assert!(!error.contains("edsk"), "{error}");
        assert!(error.contains("secret_keys"), "{error}");
    }
}

/// R42. A broken link does not mean that nothing was signed: its disk may not be mounted.
#[test]
fn a_broken_link_is_refused_r42() {
    let directory = tempfile::tempdir().unwrap();
    let now = now();
    write_aged(
        &directory.path().join("block_high_watermarks"),
        WATERMARKS,
        now,
        61,
    );
    let link = directory.path().join("attestation_high_watermarks");
    std::os::unix::fs::symlink("/nowhere/attestation_high_watermarks", &link).unwrap();
    let error = read_octez_signer(directory.path(), now).unwrap_err();
    assert!(error.contains("attestation_high_watermarks"), "{error}");
}

/// R42. Octez v23 renamed two files but kept the old ones, whose watermarks are out of date.
#[test]
fn an_old_file_does_not_replace_a_missing_new_one_r42() {
    let directory = tempfile::tempdir().unwrap();
    let now = now();
    let kinds = || {
        let read = read_octez_signer(directory.path(), now).unwrap();
        read.into_iter().map(|(kind, _)| kind).collect::<Vec<_>>()
    };

    let older = [
        "block_high_watermarks",
        "preendorsement_high_watermarks",
        "endorsement_high_watermarks",
    ];
    for name in older {
        write_aged(&directory.path().join(name), WATERMARKS, now, 61);
    }
    assert_eq!(kinds().len(), 3, "a complete set from before v23");

    let newer = directory.path().join("preattestation_high_watermarks");
    write_aged(&newer, WATERMARKS, now, 61);
    let read = kinds();
    assert!(!read.contains(&Kind::Attestation), "{read:?}");
    assert_eq!(read.len(), 3, "{read:?}");
}

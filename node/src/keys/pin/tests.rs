//! Tests the on-disk records and locks that keep a node from locking its token.

use hsm::PinState;

use super::*;

fn token(serial: &str) -> Token {
    Token {
        label: "t".to_owned(),
        serial: serial.to_owned(),
        manufacturer: "m".to_owned(),
        model: "x".to_owned(),
        slot: 0,
        pin: PinState::Fine,
    }
}

fn source(data_dir: &Path) -> PinSource {
    PinSource::new(None, data_dir)
}

#[test]
fn a_pin_stays_rejected_after_a_restart_for_its_token_only() {
    let dir = tempfile::tempdir().unwrap();
    let first = token("1");
    let wrong = Pin::new(b"user:wrong");
    let right = Pin::new(b"user:right");

    let before = source(dir.path());
    assert_eq!(before.was_rejected(&first, &wrong), Ok(false));
    before.record_rejection(&first, &wrong).unwrap();

    let after = source(dir.path());
    assert_eq!(after.was_rejected(&first, &wrong), Ok(true));
    assert_eq!(after.was_rejected(&first, &right), Ok(false));
    assert_eq!(after.was_rejected(&token("2"), &wrong), Ok(false));

    let same_serial = Token {
        label: "other".to_owned(),
        ..first
    };
    assert_eq!(after.was_rejected(&same_serial, &wrong), Ok(false));
}

/// Uses a file that build 5d0fd31 wrote, at the path where the data directory migration puts it.
#[test]
fn a_pin_that_5d0fd31_saw_rejected_is_not_tried_again_r28() {
    let dir = tempfile::tempdir().unwrap();
    let token = Token {
        manufacturer: "SoftHSM project".to_owned(),
        ..token("070e7fe97eb0062d")
    };
    let text = r#"{ "format": 1, "serial": "070e7fe97eb0062d",
        "manufacturer": "SoftHSM project", "refused": [{
            "salt": "bb57c20d75314a7c88bd81cf8c4da999",
            "iterations": 600000,
            "hash": "e777f339596e1023d736fbce9e28d5d6807d986b307cb7a7182ff22c9ba1eddd" }] }"#;
    let folder = dir.path().join("rejected-pins");
    disk::create_dir(&folder).unwrap();
    let file = folder.join("1d4feb09176aeaa88dd62848.json");
    disk::write_atomically(&file, &[text.as_bytes()]).unwrap();

    let source = source(dir.path());
    assert_eq!(
        source.was_rejected(&token, &Pin::new(b"wrong-pin")),
        Ok(true)
    );
    assert_eq!(
        source.was_rejected(&token, &Pin::new(b"another")),
        Ok(false)
    );

    source.clear_rejected().unwrap();
    assert!(!file.exists());
}

#[test]
fn the_processes_of_a_node_share_one_lock_for_a_module() {
    let dir = tempfile::tempdir().unwrap();
    let open = |module: &str| source(dir.path()).module_lock(module.as_ref()).unwrap();
    let held = open("one.so");
    held.try_lock().unwrap();

    open("one.so").try_lock_shared().unwrap_err();
    open("two.so").try_lock_shared().unwrap();
}

/// File locks belong to the open file, so two sources in one process contend like two processes.
#[test]
fn only_one_process_at_a_time_logs_in_to_a_token_r28() {
    let dir = tempfile::tempdir().unwrap();
    let node = source(dir.path());
    let command = source(dir.path());

    let held = node.lock_login(&token("1")).unwrap();
    std::assert_matches!(held, LoginLock::Acquired(_));
    let own = format!("process {}", std::process::id());
    match command.lock_login(&token("1")).unwrap() {
        LoginLock::HeldBy(owner) => assert_eq!(owner, own),
        LoginLock::Acquired(_) => panic!("two log in at the same time"),
    }

    let free = |serial| {
        let login = command.lock_login(&token(serial)).unwrap();
        matches!(login, LoginLock::Acquired(_))
    };
    assert!(free("2"));
    drop(held);
    assert!(free("1"));
}

#[test]
fn an_operator_can_allow_one_more_try() {
    let dir = tempfile::tempdir().unwrap();
    let token = token("1");
    let pin = Pin::new(b"1234");
    let source = source(dir.path());
    source.record_rejection(&token, &pin).unwrap();

    source.clear_rejected().unwrap();
    assert_eq!(source.was_rejected(&token, &pin), Ok(false));
}

#[test]
fn a_damaged_record_blocks_logins_and_is_named_in_the_error() {
    let dir = tempfile::tempdir().unwrap();
    let token = token("1");
    let pin = Pin::new(b"1234");
    let source = source(dir.path());
    source.record_rejection(&token, &pin).unwrap();

    let file = source.path_for(&token.id(), "json");
    disk::write_atomically(&file, &[b"{"]).unwrap();
    let error = source.was_rejected(&token, &pin).unwrap_err();
    assert!(error.contains(&file.display().to_string()), "{error}");
    assert!(error.contains("quorate key reload"), "{error}");
}

#[test]
fn a_rejected_pin_is_not_stored_in_plaintext_r32() {
    let dir = tempfile::tempdir().unwrap();
    let source = source(dir.path());
    source
        .record_rejection(&token("1"), &Pin::new(b"secret-pin"))
        .unwrap();

    let text = std::fs::read_to_string(source.path_for(&token("1").id(), "json")).unwrap();
    assert!(!text.contains("secret-pin"));
    assert!(!text.contains(&hex::encode("secret-pin")));
}

#[test]
fn a_pin_counts_as_accepted_until_its_file_changes_r28() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("pin");
    let hsm = token("1");
    let restarted = || {
        let source = PinSource::new(Some(PasswordSource::File(file.clone())), dir.path());
        source.read().unwrap();
        source
    };

    disk::write_atomically(&file, &[b"1234"]).unwrap();
    let first = restarted();
    assert!(!first.was_accepted(&hsm));
    for accepted in [true, false, true] {
        first.set_accepted(&hsm, accepted).unwrap();
        assert_eq!(restarted().was_accepted(&hsm), accepted);
    }
    assert!(!restarted().was_accepted(&token("2")));

    // Rewriting the file invalidates the marker even if the PIN is the same. `first` read the
    // earlier version, so it can't vouch for the new one.
    disk::write_atomically(&file, &[b"1234"]).unwrap();
    first.set_accepted(&hsm, true).unwrap();
    assert!(!restarted().was_accepted(&hsm));
}

//! Tests loading key files and passwords into a keyring.

mod shares;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use rules::state::SignatureMode;
use tempfile::TempDir;
use tezos::{Curve, PublicKey, SecretKey};

use super::*;
use crate::config::{KeystoreConfig, PasswordSource};
use crate::exit::{Exit, ExitError};

const PASSWORD: &str = "correct horse battery staple";

/// A key directory with a password file beside it.
struct TestKeys {
    dir: TempDir,
}

impl TestKeys {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let keys = Self { dir };
        fs::create_dir(keys.key_dir()).unwrap();
        set_mode(&keys.key_dir(), 0o700);
        keys.write(
            &keys.password(),
            &format!("{PASSWORD}\nnot this line\n"),
            0o600,
        );
        keys
    }

    fn key_dir(&self) -> PathBuf {
        self.dir.path().join("keys")
    }

    fn password(&self) -> PathBuf {
        self.dir.path().join("password")
    }

    fn write(&self, path: &Path, text: &str, mode: u32) {
        raft_store::disk::write_atomically(path, &[text.as_bytes()]).unwrap();
        set_mode(path, mode);
    }

    /// Creates a key file with this password.
    fn key(&self, curve: Curve, password: &str) -> (PublicKey, PathBuf) {
        let secret = SecretKey::generate(curve).unwrap();
        let public_key = secret.public_key().clone();
        let encrypted = secret.encrypt(password.as_bytes()).unwrap();
        let path = file::write(&self.key_dir(), &public_key, &encrypted).unwrap();
        (public_key, path)
    }

    fn sources(&self) -> Vec<KeystoreConfig> {
        let password = PasswordSource::File(self.password());
        vec![KeystoreConfig::File {
            dir: self.key_dir(),
            password,
        }]
    }

    fn load(&self) -> Result<Keyring, ExitError> {
        Keyring::load(&self.sources())
    }

    /// Returns the exit code and the text of the error.
    fn load_error(&self) -> (Exit, String) {
        let error = self.load().unwrap_err();
        (error.exit, error.message)
    }
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

#[test]
fn one_directory_can_have_keys_on_all_curves() {
    let keys = TestKeys::new();
    let mut public_keys: Vec<PublicKey> = Curve::ALL
        .iter()
        .map(|curve| keys.key(*curve, PASSWORD).0)
        .collect();

    let keyring = keys.load().unwrap();
    for key in &public_keys {
        let signer = keyring
            .signer(&key.hash(), SignatureMode::Deterministic)
            .unwrap();
        assert_eq!(signer.public_key(), key);
        assert_eq!(
            keyring.status(&[key.hash()], None)[0].deterministic,
            Some(true)
        );
    }

    public_keys.sort_by_key(PublicKey::hash);
    assert_eq!(keyring.public_keys(), public_keys);
}

#[test]
fn only_its_owner_can_access_a_key_file() {
    let keys = TestKeys::new();
    let (_key, path) = keys.key(Curve::Ed25519, PASSWORD);

    let mode = fs::metadata(&path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode, 0o600);
    assert!(
        fs::read_to_string(&path)
            .unwrap()
            .starts_with("encrypted:edesk")
    );

    drop(keys);
    assert!(!path.exists());
}

#[test]
fn a_wrong_password_gives_exit_77_and_the_file_name() {
    let keys = TestKeys::new();
    let (_key, path) = keys.key(Curve::P256, "another");

    let (exit, text) = keys.load_error();
    assert_eq!(exit, Exit::Password);
    assert!(text.contains(&path.display().to_string()), "{text}");
    assert!(
        !text.contains(PASSWORD) && !text.contains("another"),
        "{text}"
    );
}

#[test]
fn files_that_other_users_can_access_are_an_error_r32() {
    for mode in [0o640, 0o604, 0o660, 0o610] {
        let keys = TestKeys::new();
        let (_key, path) = keys.key(Curve::Ed25519, PASSWORD);
        set_mode(&path, mode);
        let (exit, text) = keys.load_error();
        assert_eq!(exit, Exit::Config, "{mode:o}");
        assert!(text.contains("chmod go-rwx"), "{text}");

        set_mode(&path, 0o600);
        assert!(keys.load().is_ok());

        set_mode(&keys.password(), mode);
        assert_eq!(keys.load_error().0, Exit::Config, "{mode:o}");
    }

    let keys = TestKeys::new();
    set_mode(&keys.key_dir(), 0o770);
    assert_eq!(keys.load_error().0, Exit::Config);
}

#[test]
fn an_invalid_key_file_is_an_error_without_its_content_r32() {
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    let keys = TestKeys::new();
    let (key, path) = keys.key(Curve::Ed25519, PASSWORD);
    let good = fs::read_to_string(&path).unwrap();
    let mut flipped = good.trim_end().to_owned();
    let last = flipped.pop().unwrap();
    flipped.push(if last == '1' { '2' } else { '1' });
    let plain = format!("unencrypted:{}", *secret.reveal());

    for (text, exit) in [
        (flipped.as_str(), Exit::Damaged),
        ("", Exit::Damaged),
        (&good[..40], Exit::Damaged),
        (plain.as_str(), Exit::Config),
        (&secret.reveal(), Exit::Damaged),
    ] {
        keys.write(&path, text, 0o600);
        let (found, text) = keys.load_error();
        assert_eq!(found, exit, "{text}");
        assert!(!text.contains(&**secret.reveal()), "{text}");
    }

    keys.write(&path, &"x".repeat(2_000), 0o600);
    assert_eq!(keys.load_error().0, Exit::Damaged);

    fs::remove_file(&path).unwrap();
    let other = keys.key_dir().join("tz1other.key");
    keys.write(&other, &good, 0o600);
    let (exit, text) = keys.load_error();
    assert_eq!(exit, Exit::Damaged);
    assert!(text.contains(&key.hash().to_string()), "{text}");
}

#[test]
fn loading_returns_all_errors() {
    let keys = TestKeys::new();
    keys.key(Curve::Ed25519, "another");
    keys.key(Curve::P256, "another");
    let (_key, exposed) = keys.key(Curve::Secp256k1, PASSWORD);
    set_mode(&exposed, 0o644);

    let (exit, text) = keys.load_error();
    assert_eq!(text.lines().count(), 3, "{text}");
    assert_eq!(exit, Exit::Password);
}

#[test]
fn only_an_empty_directory_needs_no_password() {
    let keys = TestKeys::new();
    fs::remove_file(keys.password()).unwrap();
    assert!(keys.load().is_ok());

    keys.key(Curve::Ed25519, PASSWORD);
    assert_eq!(keys.load_error().0, Exit::Io);

    keys.write(&keys.password(), "\n", 0o600);
    assert_eq!(keys.load_error().0, Exit::Password);

    fs::remove_dir_all(keys.key_dir()).unwrap();
    assert_eq!(keys.load_error().0, Exit::Config);
}

/// No test here waits for a token.
const TIMEOUT: std::time::Duration = std::time::Duration::ZERO;

#[test]
fn a_failed_reload_keeps_the_loaded_keys() {
    let keys = TestKeys::new();
    let (first, _path) = keys.key(Curve::Ed25519, PASSWORD);
    let keyring = keys.load().unwrap();

    let (second, path) = keys.key(Curve::P256, PASSWORD);
    set_mode(&path, 0o644);
    assert!(keyring.reload(PastFailures::Keep, TIMEOUT).is_err());
    assert_eq!(keyring.public_keys(), std::slice::from_ref(&first));

    set_mode(&path, 0o600);
    keyring.reload(PastFailures::Keep, TIMEOUT).unwrap();
    assert_eq!(keyring.public_keys(), [first, second]);
}

#[test]
fn a_password_is_not_printed_r32() {
    let keys = TestKeys::new();
    let password = PasswordSource::File(keys.password()).read().unwrap();
    assert_eq!(
        password.as_bytes(),
        PASSWORD.as_bytes(),
        "the first line only"
    );
    assert_eq!(format!("{password:?}"), "Password(..)");
}

/// Older versions treated a byte order mark as part of the password, and their key files must still
/// open.
#[test]
fn a_password_is_the_same_however_it_was_saved_r34() {
    let keys = TestKeys::new();
    keys.key(Curve::Ed25519, PASSWORD);

    let utf16 =
        |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_le_bytes).collect() };
    for saved in [
        format!("\u{feff}{PASSWORD}\r\n").into_bytes(),
        [vec![0xff, 0xfe], utf16(&format!("{PASSWORD}\r\n"))].concat(),
    ] {
        raft_store::disk::write_atomically(&keys.password(), &[&saved]).unwrap();
        keys.load().unwrap();
    }

    keys.write(&keys.password(), &format!("\u{feff}{PASSWORD}\r\n"), 0o600);
    keys.key(Curve::P256, &format!("\u{feff}{PASSWORD}"));
    keys.load().unwrap();

    keys.write(&keys.password(), &format!("{PASSWORD} \n"), 0o600);
    let (exit, text) = keys.load_error();
    assert_eq!(exit, Exit::Password);
    assert!(text.contains("a trailing space"), "{text}");
}

/// Keys are encrypted with the decoded password, so none of these results may ever change.
#[test]
fn every_password_file_keeps_its_meaning_r34() {
    for (saved, password) in [
        (&b"Zo\xc3\xab\n"[..], &b"Zo\xc3\xab"[..]),
        (b"\xef\xbb\xbfZo\xc3\xab\r\n", b"Zo\xc3\xab"),
        (b"\xff\xfeZ\0o\0\xeb\0\n\0", b"Zo\xc3\xab"),
        (b"\xfe\xff\0Z\0o\0\xeb\0\n", b"Zo\xc3\xab"),
        (b"Z\0o\0\xeb\0\n\0", b"Zo\xc3\xab"),
        (b"\0Z\0o\0\xeb\0\n", b"Zo\xc3\xab"),
        (b"Zo\xeb\n", b"Zo\xeb"),
        (b"\xef\xbb\xbfZo\xeb\n", b"Zo\xeb"),
        (b"\xef\xbb\xbf\xef\xbb\xbfZ", b"\xef\xbb\xbfZ"),
        (b"\xff\xfeZ\0o", b"\xff\xfeZ\0o"),
        (b"\xff\xfe\0\xd8Z\0", b"\xff\xfe\0\xd8Z\0"),
        (b"\x1f\x8b\x08", b"\x1f\x8b\x08"),
    ] {
        let read = password::Password::first_line(saved, "the file").unwrap();
        assert_eq!(read.as_bytes(), password, "{saved:?}");
    }
}

#[test]
fn a_password_may_look_like_another_kind_of_file_r34() {
    for password in ["BZh91AY", "a\0b", "a\0b\0"] {
        let keys = TestKeys::new();
        keys.write(&keys.password(), password, 0o600);
        keys.key(Curve::Ed25519, password);
        keys.load().unwrap();
    }
}

/// An HSM counts wrong PINs, and the operator is unlikely to have noticed these characters.
#[test]
fn a_pin_with_stray_characters_is_not_tried_r28() {
    use hsm::parent::PinStore as _;

    let keys = TestKeys::new();
    let source = pin::PinSource::new(Some(PasswordSource::File(keys.password())), keys.dir.path());

    for (saved, hint) in [
        ("12345678\n", None),
        ("\u{feff}12345678\r\n", None),
        ("user:pass word\n", None),
        ("12345678 \n", Some("trailing space")),
        ("\t12345678\n", Some("invisible character")),
        ("1234\u{200b}5678\n", Some("invisible character")),
        ("1234\u{a0}5678\n", Some("invisible character")),
        ("\"12345678\"\n", Some("quotes around it")),
    ] {
        keys.write(&keys.password(), saved, 0o600);
        match (source.read(), hint) {
            (Ok(_), None) => {}
            (Err(error), Some(hint)) => {
                assert!(error.contains(hint) && !error.contains("1234"), "{error}");
            }
            (read, _) => panic!("{saved:?}: {read:?}"),
        }
    }
}

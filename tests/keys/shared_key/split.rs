//! Operator mistakes with `quorate key split` and the files it writes. These tests start no nodes.

use std::fs;
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;
use tezos::{Curve, SecretKey};

use super::SETTINGS;
use crate::support::world::{directory, quorate};

const SPLIT: &str = "key split --password-file password";

/// A working directory in which to run `quorate` offline.
struct Computer(TempDir);

impl Computer {
    fn new() -> Self {
        let computer = Self(directory());
        computer.write("password", b"offline");
        computer
    }

    fn write(&self, name: &str, bytes: &[u8]) {
        raft_store::disk::write_atomically(&self.0.path().join(name), &[bytes]).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    fn output(&self, words: &str) -> Output {
        let mut command = Command::new(quorate());
        command
            .args(["--config", "node.toml"])
            .args(words.split(' '));
        command.current_dir(self.0.path()).output().unwrap()
    }

    /// Runs a command that must succeed, and returns its standard error.
    fn said(&self, words: &str) -> String {
        let output = self.output(words);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    /// Returns the standard output of a command, or its error.
    fn run(&self, words: &str) -> Result<String, String> {
        let output = self.output(words);
        if !output.status.success() {
            return Err(String::from_utf8(output.stderr).unwrap());
        }
        Ok(String::from_utf8(output.stdout).unwrap())
    }

    /// Asserts that a command fails with `reason`, without printing an encrypted secret key.
    #[track_caller]
    fn refuses(&self, words: &str, why: &str) {
        let error = self.run(words).unwrap_err();
        assert!(
            error.contains(why) && !error.contains("BLesk"),
            "{words}: {error}"
        );
    }
}

#[test]
fn a_wrong_split_writes_nothing_and_replaces_nothing() {
    let computer = Computer::new();
    let tz1 = SecretKey::generate(Curve::Ed25519).unwrap();
    computer.write("tz1", tz1.reveal().as_bytes());

    for (options, why) in [
        ("--nodes 1,2", "three or five nodes"),
        ("--nodes 1,2,2", "listed twice"),
        ("--nodes n1,n2,n3", "numeric node IDs"),
        ("--nodes 0,1,2", "start at 1"),
        ("--nodes 1,2,3 --threshold 1", "must be a majority"),
        ("--nodes 1,2,3 --threshold 3", "tolerate a node failure"),
        ("--nodes 1,2,3,4,5 --threshold 2", "must be a majority"),
        ("--nodes 1,2,3 --key tz1", "only a tz4 key"),
        ("--nodes 1,2,3 --key missing", "cannot read"),
    ] {
        computer.refuses(&format!("{SPLIT} {options}"), why);
    }
    computer.refuses("key split --nodes 1,2,3", "--password-file");
    computer.refuses("key split --nodes 1,2,3", "--whole-key FILE");
    computer.refuses(
        "key split --nodes 1,2,3 --whole-key ./split/whole.key",
        "outside `--out`",
    );
    computer.refuses("key split --nodes 1,2,3 --whole-key tz1", "already exists");
    assert!(!computer.0.path().join("split").exists());

    let five = computer.run(&format!("{SPLIT} --nodes 5,4,3,2,9")).unwrap();
    assert!(
        five.contains("any 3 of nodes 2, 3, 4, 5 and 9 can sign"),
        "{five}"
    );

    let whole = computer.read("split/whole.key");
    computer.refuses(&format!("{SPLIT} --nodes 1,2,3"), "is not empty");
    assert_eq!(computer.read("split/whole.key"), whole);

    // A share's secret is encoded like a full key, but must not be accepted as one.
    computer.refuses(
        &format!("{SPLIT} --nodes 1,2,3 --out b --key split/node-2.share"),
        "not a full key",
    );
}

#[test]
fn a_poor_password_causes_a_warning_and_opens_the_key_again() {
    for (contents, warning) in [
        (b"a".as_slice(), "fewer than 12"),
        (b"aaaaaaaaaaaaaaaab", "too few different"),
        (b"offline for years ", "a trailing space"),
        (
            "offline for years\u{a0}".as_bytes(),
            "an invisible character",
        ),
        (b"\"offline for years\"", "quotes around it"),
        (
            b"# the password of whole.key\noffline for years",
            "several lines",
        ),
        (b"offline f\xfcr Jahre", "not saved as UTF-8"),
        ("offline fu\u{308}r Jahre".as_bytes(), "an accent"),
        (b"{\\rtf1 offline for years}", "RTF"),
    ] {
        let computer = Computer::new();
        computer.write("password", contents);
        let notes = computer.said(&format!("{SPLIT} --nodes 1,2,3"));
        assert!(notes.contains(warning), "{notes}");

        let first_line = contents.split(|byte| *byte == b'\n').next().unwrap();
        computer.write("password", first_line);
        computer
            .run(&format!(
                "{SPLIT} --nodes 1,2,3 --out again --key split/whole.key"
            ))
            .unwrap();
    }
}

#[test]
fn a_share_is_imported_as_people_save_it_and_never_as_a_key() {
    let computer = Computer::new();
    let made = computer
        .run(&format!("{SPLIT} --nodes 1,2,3 --json"))
        .unwrap();
    let made: Value = serde_json::from_str(&made).unwrap();
    let hash = made["public_key_hash"].as_str().unwrap();
    let password = |index: usize| {
        made["shares"][index]["password"]
            .as_str()
            .unwrap()
            .as_bytes()
    };

    let node = "data_dir = 'data'\npeers.address = 'n1:7101'\n[[keystore]]\nbackend = 'file'\npassword_file = 'password'";
    let configure = |more: &str| computer.write("node.toml", format!("{more}\n{node}").as_bytes());
    configure("");
    computer.run("init").unwrap();

    let import = "key import --file copy --password-file typed";
    let share = computer.read("split/node-1.share");
    computer.write("copy", share.as_bytes());
    computer.write("typed", password(1));
    computer.refuses(import, "--authorized-key PUBLIC_KEY");

    // Another share's password is reported differently from a typo.
    configure(SETTINGS);
    computer.refuses(import, "wrong password for this share: it has no typos");
    computer.write("typed", &[&password(0)[..13], &password(0)[14..]].concat());
    computer.refuses(import, "typo in group 3 of 4");

    // A share's secret is encoded like a full key, but must not be accepted as one.
    computer.write("typed", password(0));
    let fields: Value = serde_json::from_str(&share).unwrap();
    computer.write("secret", fields["secret"].as_str().unwrap().as_bytes());
    computer.refuses(
        "key import --file secret --password-file typed",
        "not a full key",
    );
    computer.refuses(
        "key split --nodes 1,2,3 --out b --key secret --password-file typed",
        "not a full key",
    );
    computer.refuses("key import --file split", "several nodes");

    // From here on, use the password as someone might copy it from paper.
    let by_hand = String::from_utf8_lossy(password(0))
        .to_lowercase()
        .replace('-', " ")
        .replace('0', "O");
    computer.write("typed", by_hand.as_bytes());

    let lines: Vec<_> = share.lines().collect();
    let no_end = lines[..lines.len() - 1].join("\n");
    let no_start = lines[lines.len() - 2..].join("\n");
    for damaged in [
        no_end,
        no_start,
        share.replace("\"holder\": 1", "\"holder\": 2"),
    ] {
        computer.write("copy", damaged.as_bytes());
        computer.refuses(import, "this share is damaged");
    }
    let stored = || {
        fs::read_dir(computer.0.path().join("data/keys"))
            .unwrap()
            .count()
    };
    assert_eq!(stored(), 0);

    // Editors, mail clients and terminals change the text in ways that the import must tolerate.
    let utf16 = format!("\u{feff}{share}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let windows = format!("\u{feff}{}", share.replace('\n', "\r\n")).into_bytes();
    let wrapped = share
        .replace('\n', "")
        .as_bytes()
        .chunks(80)
        .collect::<Vec<_>>()
        .join(&b'\n');
    let pretty = share.replace('"', "”").replace(' ', "\u{a0}").into_bytes();
    for saved in [
        utf16,
        windows,
        wrapped,
        pretty,
        format!("$ cat node-1.share\n{share}$ ").into_bytes(),
    ] {
        computer.write("copy", &saved);
        assert!(computer.run(import).unwrap().starts_with(hash));
    }
    assert_eq!(stored(), 1);

    import_beside_a_share(&computer, hash);

    computer.run("config check").unwrap();
    configure("");
    computer.refuses("config check", "quorate key trust");
}

#[test]
fn a_whole_key_of_format_1_opens_and_counts_its_splits() {
    let computer = Computer::new();
    let golden = include_str!("whole-format-1.key");
    computer.write("whole.key", golden.as_bytes());
    computer.write("typed", include_bytes!("whole-format-1.password"));

    let made = computer
        .run("key split --nodes 1,2,4 --key whole.key --password-file typed --json")
        .unwrap();
    let made: Value = serde_json::from_str(&made).unwrap();

    assert_eq!(
        computer.read("whole.key"),
        golden.replace(r#""splits": 1"#, r#""splits": 2"#)
    );
    for key in [&made, &made["companion"]] {
        assert!(golden.contains(key["public_key"].as_str().unwrap()));
        let share = computer.read(&format!(
            "split/node-4/{}.share",
            key["public_key_hash"].as_str().unwrap()
        ));
        assert!(share.contains(r#""number": 2"#), "{share}");
    }

    // The encrypted secret can't be decrypted outside its file, even with the right password.
    let secret = golden.split('"').find(|part| part.contains("BLesk"));
    computer.write("secret", secret.unwrap().as_bytes());
    computer.refuses(
        "key split --nodes 1,2,3 --out b --key secret --password-file typed",
        "wrong password",
    );
}

fn import_beside_a_share(computer: &Computer, hash: &str) {
    computer.refuses("key import --file split/whole.key", "must stay offline");
    let near = computer.said("key import --file split/node-1.share --password-file typed");
    assert!(
        near.contains("split/whole.key contains a full key") && !near.contains("elete"),
        "{near}"
    );

    let stored: Value =
        serde_json::from_str(&computer.read(&format!("data/keys/{hash}.share"))).unwrap();
    computer.write("secret", stored["secret"].as_str().unwrap().as_bytes());
    computer.refuses("key import --file secret", "not a full key");

    let new_password = computer.said(&format!("key import --file data/keys/{hash}.share"));
    assert!(
        !new_password.to_lowercase().contains("delete"),
        "{new_password}"
    );

    let other = SecretKey::generate(Curve::Ed25519).unwrap().reveal();
    computer.write("other", format!(r#"{{"secret":"{}"}}"#, *other).as_bytes());
    computer.run("key import --file other").unwrap();
}

#[test]
fn a_whole_key_may_come_from_a_pipe() {
    let computer = Computer::new();
    computer.run(&format!("{SPLIT} --nodes 1,2,3")).unwrap();

    let line = format!(
        "cat split/whole.key | {} {SPLIT} --nodes 1,2,4 --out again --key /dev/fd/0",
        tezos::printed::shell(quorate())
    );
    let output = Command::new("sh")
        .args(["-c", &line])
        .current_dir(computer.0.path())
        .output()
        .unwrap();

    assert!(
        output.status.success() && test_kit::contains(&output.stderr, b"add `--number 3`"),
        "{output:?}"
    );
}

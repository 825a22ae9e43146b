//! Operator mistakes with `quorate key split` and the files it writes. These tests start no nodes.

use std::fs;
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;
use tezos::{ChainId, Curve, PublicKey, SecretKey};

use super::SETTINGS;
use crate::support::registration::{DELEGATE, is_registration_proof};
use crate::support::world::{CHAIN, directory, quorate};

const SPLIT: &str = "key split --password-file password";

/// A working directory in which to run `quorate` offline.
struct Workdir(TempDir);

impl Workdir {
    fn new() -> Self {
        let workdir = Self(directory());
        workdir.write("password", b"offline for years");
        workdir
    }

    fn write(&self, name: &str, bytes: &[u8]) {
        raft_store::disk::write_atomically(&self.0.path().join(name), &[bytes]).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    fn output(&self, args: &str) -> Output {
        let mut command = Command::new(quorate());
        command
            .args(["--config", "node.toml"])
            .args(args.split(' '));
        command.current_dir(self.0.path()).output().unwrap()
    }

    /// Runs a command that must succeed, and returns its standard error.
    fn stderr(&self, args: &str) -> String {
        let output = self.output(args);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    /// Returns the standard output of a command, or its error.
    fn run(&self, args: &str) -> Result<String, String> {
        let output = self.output(args);
        if !output.status.success() {
            return Err(String::from_utf8(output.stderr).unwrap());
        }
        Ok(String::from_utf8(output.stdout).unwrap())
    }

    /// Asserts that a command fails with `reason`, without printing an encrypted secret key.
    #[track_caller]
    fn assert_fails(&self, args: &str, reason: &str) {
        let error = self.run(args).unwrap_err();
        assert!(
            error.contains(reason) && !error.contains("BLesk"),
            "{args}: {error}"
        );
    }
}

#[test]
#[ignore = "in test-rest"]
fn a_rejected_split_creates_and_overwrites_no_files() {
    let workdir = Workdir::new();
    let tz1 = SecretKey::generate(Curve::Ed25519).unwrap();
    workdir.write("tz1", tz1.reveal().as_bytes());

    for (options, reason) in [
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
        workdir.assert_fails(&format!("{SPLIT} {options}"), reason);
    }
    workdir.assert_fails("key split --nodes 1,2,3", "--password-file");
    workdir.assert_fails("key split --nodes 1,2,3", "--whole-key FILE");
    workdir.assert_fails(
        "key split --nodes 1,2,3 --whole-key ./split/whole.key",
        "outside `--out`",
    );
    workdir.assert_fails("key split --nodes 1,2,3 --whole-key tz1", "already exists");
    assert!(!workdir.0.path().join("split").exists());

    let five = workdir.run(&format!("{SPLIT} --nodes 5,4,3,2,9")).unwrap();
    assert!(
        five.contains("any 3 of nodes 2, 3, 4, 5 and 9 can sign"),
        "{five}"
    );

    let full_key = workdir.read("split/whole.key");
    workdir.assert_fails(&format!("{SPLIT} --nodes 1,2,3"), "is not empty");
    assert_eq!(workdir.read("split/whole.key"), full_key);

    // A share's secret is encoded like a full key, but must not be accepted as one.
    workdir.assert_fails(
        &format!("{SPLIT} --nodes 1,2,3 --out b --key split/node-2.share"),
        "not a full key",
    );
}

#[test]
fn a_weak_password_is_refused() {
    for password in [
        "a",
        "Xk3-pQ9-zT4",
        "aaaaaaaaaaaaaaaab",
        // Each of these has enough bytes, and enough different ones.
        "пароль",
        "我的密码我的密码我的密码",
    ] {
        let workdir = Workdir::new();
        workdir.write("password", password.as_bytes());
        workdir.assert_fails(&format!("{SPLIT} --nodes 1,2,3"), "at least 12 characters");
    }
}

#[test]
#[ignore = "in test-rest"]
fn an_odd_password_causes_a_warning_but_still_decrypts_the_key() {
    for (contents, warning) in [
        (b"offline for years ".as_slice(), "a trailing space"),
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
        let workdir = Workdir::new();
        workdir.write("password", contents);
        let stderr = workdir.stderr(&format!("{SPLIT} --nodes 1,2,3"));
        assert!(stderr.contains(warning), "{stderr}");

        let first_line = contents.split(|byte| *byte == b'\n').next().unwrap();
        workdir.write("password", first_line);
        workdir
            .run(&format!(
                "{SPLIT} --nodes 1,2,3 --out again --key split/whole.key"
            ))
            .unwrap();
    }
}

#[test]
#[ignore = "in test-rest"]
fn import_accepts_reformatted_shares_but_never_as_full_keys() {
    let workdir = Workdir::new();
    let report = workdir
        .run(&format!("{SPLIT} --nodes 1,2,3 --json"))
        .unwrap();
    let report: Value = serde_json::from_str(&report).unwrap();
    let hash = report["public_key_hash"].as_str().unwrap();
    let password = |index: usize| {
        report["shares"][index]["password"]
            .as_str()
            .unwrap()
            .as_bytes()
    };

    let node = "data_dir = 'data'\npeers.address = 'n1:7101'\n[[keystore]]\nbackend = 'file'\npassword_file = 'password'";
    let configure =
        |settings: &str| workdir.write("node.toml", format!("{settings}\n{node}").as_bytes());
    configure("");
    workdir.run("init").unwrap();

    let import = "key import --file copy --password-file typed";
    let share = workdir.read("split/node-1.share");
    workdir.write("copy", share.as_bytes());
    workdir.write("typed", password(1));
    workdir.assert_fails(import, "--authorized-key PUBLIC_KEY");

    // Another share's password is reported differently from a typo.
    configure(SETTINGS);
    workdir.assert_fails(import, "wrong password for this share: it has no typos");
    workdir.write("typed", &[&password(0)[..13], &password(0)[14..]].concat());
    workdir.assert_fails(import, "typo in group 3 of 4");

    // A share's secret is encoded like a full key, but must not be accepted as one.
    workdir.write("typed", password(0));
    let fields: Value = serde_json::from_str(&share).unwrap();
    workdir.write("secret", fields["secret"].as_str().unwrap().as_bytes());
    workdir.assert_fails(
        "key import --file secret --password-file typed",
        "not a full key",
    );
    workdir.assert_fails(
        "key split --nodes 1,2,3 --out b --key secret --password-file typed",
        "not a full key",
    );
    workdir.assert_fails("key import --file split", "several nodes");

    // From here on, use the password as someone might copy it from paper.
    let transcribed = String::from_utf8_lossy(password(0))
        .to_lowercase()
        .replace('-', " ")
        .replace('0', "O");
    workdir.write("typed", transcribed.as_bytes());

    let lines: Vec<_> = share.lines().collect();
    let no_end = lines[..lines.len() - 1].join("\n");
    let no_start = lines[lines.len() - 2..].join("\n");
    for damaged in [
        no_end,
        no_start,
        share.replace("\"holder\": 1", "\"holder\": 2"),
    ] {
        workdir.write("copy", damaged.as_bytes());
        workdir.assert_fails(import, "this share is damaged");
    }
    let stored = || {
        fs::read_dir(workdir.0.path().join("data/keys"))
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
    let smart_quotes = share.replace('"', "”").replace(' ', "\u{a0}").into_bytes();
    for saved in [
        utf16,
        windows,
        wrapped,
        smart_quotes,
        format!("$ cat node-1.share\n{share}$ ").into_bytes(),
    ] {
        workdir.write("copy", &saved);
        assert!(workdir.run(import).unwrap().starts_with(hash));
    }
    assert_eq!(stored(), 1);

    check_imports_with_a_stored_share(&workdir, hash);

    workdir.run("config check").unwrap();
    configure("");
    workdir.assert_fails("config check", "quorate key trust");
}

#[test]
#[ignore = "in test-rest"]
fn a_full_key_file_of_format_1_opens_and_counts_its_splits() {
    let workdir = Workdir::new();
    let golden = include_str!("whole-format-1.key");
    workdir.write("whole.key", golden.as_bytes());
    workdir.write("typed", include_bytes!("whole-format-1.password"));

    let report = workdir
        .run("key split --nodes 1,2,4 --key whole.key --password-file typed --json")
        .unwrap();
    let report: Value = serde_json::from_str(&report).unwrap();

    assert_eq!(
        workdir.read("whole.key"),
        golden.replace(r#""splits": 1"#, r#""splits": 2"#)
    );
    for key in [&report, &report["companion"]] {
        assert!(golden.contains(key["public_key"].as_str().unwrap()));
        let share = workdir.read(&format!(
            "split/node-4/{}.share",
            key["public_key_hash"].as_str().unwrap()
        ));
        assert!(share.contains(r#""number": 2"#), "{share}");
    }

    // The encrypted secret can't be decrypted outside its file, even with the right password.
    let secret = golden.split('"').find(|part| part.contains("BLesk"));
    workdir.write("secret", secret.unwrap().as_bytes());
    workdir.assert_fails(
        "key split --nodes 1,2,3 --out b --key secret --password-file typed",
        "wrong password",
    );
}

fn check_imports_with_a_stored_share(workdir: &Workdir, hash: &str) {
    workdir.assert_fails("key import --file split/whole.key", "must stay offline");
    let warning = workdir.stderr("key import --file split/node-1.share --password-file typed");
    assert!(
        warning.contains("split/whole.key contains a full key") && !warning.contains("elete"),
        "{warning}"
    );

    let stored: Value =
        serde_json::from_str(&workdir.read(&format!("data/keys/{hash}.share"))).unwrap();
    workdir.write("secret", stored["secret"].as_str().unwrap().as_bytes());
    workdir.assert_fails("key import --file secret", "not a full key");

    let new_password = workdir.stderr(&format!("key import --file data/keys/{hash}.share"));
    assert!(
        !new_password.to_lowercase().contains("delete"),
        "{new_password}"
    );

    let other = SecretKey::generate(Curve::Ed25519).unwrap().reveal();
    workdir.write("other", format!(r#"{{"secret":"{}"}}"#, *other).as_bytes());
    workdir.run("key import --file other").unwrap();
}

#[test]
#[ignore = "in test-rest"]
fn a_full_key_can_be_read_from_a_pipe() {
    let workdir = Workdir::new();
    workdir.run(&format!("{SPLIT} --nodes 1,2,3")).unwrap();

    let line = format!(
        "cat split/whole.key | {} {SPLIT} --nodes 1,2,4 --out again --key /dev/fd/0 \
         --baker {DELEGATE}",
        tezos::sanitize::shell_quote(quorate())
    );
    let output = Command::new("sh")
        .args(["-c", &line])
        .current_dir(workdir.0.path())
        .output()
        .unwrap();

    assert!(
        output.status.success() && test_kit::contains(&output.stderr, b"add `--number 3`"),
        "{output:?}"
    );
    assert!(
        test_kit::contains(&output.stderr, b"set consensus key")
            && !test_kit::contains(&output.stderr, b".txt"),
        "{output:?}"
    );
}

#[test]
#[ignore = "in test-rest"]
fn splitting_again_for_a_baker_saves_the_commands_for_both_protocols() {
    let workdir = Workdir::new();
    let first = workdir.output("key split --nodes 1,2,3 --companion --whole-key whole.key --json");
    assert!(str::from_utf8(&first.stderr).unwrap().contains("`--baker`"));
    let report: Value = serde_json::from_slice(&first.stdout).unwrap();
    let password = report["whole_key_password"].as_str().unwrap();
    workdir.write("password", password.as_bytes());
    let first_commands = workdir.read("whole.key.txt");

    // The commands belong next to the full key itself, even if it is reached through a link.
    std::os::unix::fs::symlink("whole.key", workdir.0.path().join("link")).unwrap();
    let again = format!("{SPLIT} --nodes 1,2,3 --key link --baker {DELEGATE}");
    for (options, file, chain, label) in [
        ("--out a", "whole.key.2.txt", ChainId::MAINNET, "Mainnet"),
        // The pair's roles don't depend on which of its keys the operator has in mind.
        (
            &format!("--out b --role companion --chain {CHAIN}"),
            "whole.key.3.txt",
            CHAIN,
            &CHAIN.to_string(),
        ),
    ] {
        let printed = workdir.stderr(&format!("{again} {options}"));
        let saved = workdir.read(file);
        assert!(
            printed.contains(file) && printed.contains(&saved),
            "{printed}"
        );
        let (up_to_026, from_027) = saved.split_once("protocol 027").unwrap();
        assert!(from_027.contains(label), "{saved}");

        for (role, key) in [("consensus", &report), ("companion", &report["companion"])] {
            let public: PublicKey = key["public_key"].as_str().unwrap().parse().unwrap();
            let command = format!(
                "set {role} key for {DELEGATE} to text:unencrypted:{public} --{role}-key-pop "
            );
            let [plain, registration] = [up_to_026, from_027]
                .map(|text| text.split_once(&command).unwrap().1.lines().next().unwrap());

            assert_eq!(plain, key["proof_of_possession"]);
            assert!(is_registration_proof(
                registration,
                &public,
                chain,
                DELEGATE
            ));
        }
    }
    assert_eq!(workdir.read("whole.key.txt"), first_commands);
}

//! Tests argument parsing, and its compatibility with released versions.

mod help_text;

use std::collections::BTreeSet;
use std::path::Path;

use test_kit::releases::releases;

use super::*;

fn parses(line: &str) -> bool {
    Cli::try_parse_from(line.split(' ')).is_ok()
}

#[test]
fn the_command_line_is_valid() {
    Cli::command().debug_assert();
}

#[test]
fn every_command_is_accepted() {
    let member = format!("n1:7101#sha256:{}", "0a".repeat(32));
    let key = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";

    for line in [
        "quorate dev --demo".to_owned(),
        "quorate init --config a.toml".to_owned(),
        "quorate --config a.toml node".to_owned(),
        format!("quorate cluster bootstrap {member} {member} {member}"),
        "quorate cluster status --json".to_owned(),
        format!("quorate init --join {member} --join {member}"),
        format!("quorate cluster replace 3 {member} 2 {member} --yes"),
        format!("quorate cluster add {member} {member}"),
        "quorate cluster remove 4 5 --yes".to_owned(),
        "quorate cluster address 3 n3:7101".to_owned(),
        "quorate cluster recover --watermarks a.json b.json --head http://127.0.0.1:8732"
            .to_owned(),
        "quorate watermarks export --out a --keep 30".to_owned(),
        "quorate watermarks export --data-dir a --out b".to_owned(),
        "quorate key generate bls12-381 --json".to_owned(),
        "quorate key import --file a --password-file b".to_owned(),
        "quorate key reload".to_owned(),
        format!(
            "quorate key enroll {key} --role baker --signatures deterministic --any-chain-from 0"
        ),
        format!("quorate key enroll {key} --chain NetXdQprcVkpaWU=7 --kind block,attestation"),
        format!(
            "quorate key enroll {key} --chain NetXdQprcVkpaWU=7 --watermarks NetXdQprcVkpaWU=6/2"
        ),
        format!(
            "quorate key enroll {key} --watermarks octez:/a --watermarks signatory:b \
             --watermarks dynamodb:c.json"
        ),
        "quorate watermarks export".to_owned(),
        format!("quorate watermarks export {key} --format octez --out a --include-enabled"),
        format!(
            "quorate key enroll {key} --chain NetXdQprcVkpaWU=7 --operation reveal --ballot yay"
        ),
        format!("quorate key edit {key} --authorized-key none --operation none"),
        format!("quorate key disable {key} --yes"),
        format!("quorate key enable {key} --generation 3"),
        format!("quorate watermarks raise {key} --chain NetXdQprcVkpaWU --level 9 --kind block"),
        "quorate key list --json".to_owned(),
        format!("quorate key prove-possession {key}"),
        "quorate key apply keys.toml --yes".to_owned(),
        "quorate config check".to_owned(),
        "quorate status".to_owned(),
    ] {
        assert!(parses(&line), "{line}");
    }
}

#[test]
fn invalid_arguments_are_refused() {
    let key = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";

    for line in [
        "quorate cluster bootstrap n1:7101".to_owned(),
        "quorate key generate rsa".to_owned(),
        "quorate key enroll tz1x --any-chain-from 0".to_owned(),
        format!("quorate key enroll {key} --chain NetXdQprcVkpaWU"),
        format!("quorate key enroll {key} --chain NetXdQprcVkpaWU=2147483648"),
        format!("quorate key enroll {key} --chain NetXdQprcVkpaWU=1 --any-chain-from 0"),
        format!("quorate key enroll {key} --any-chain-from 0 --signatures sometimes"),
        format!("quorate key enroll {key} --any-chain-from 0 --kind endorsement"),
        format!("quorate watermarks raise {key} --level 9"),
        format!("quorate key enroll {key} --watermarks ledger:/a"),
        "quorate watermarks export --format octez".to_owned(),
        "quorate node --password x".to_owned(),
    ] {
        assert!(!parses(&line), "{line}");
    }
}

/// R32. An argument may name a file with a secret, but must not be a secret.
#[test]
fn no_argument_is_a_secret_r32() {
    fn collect_argument_ids(command: &clap::Command, found: &mut Vec<String>) {
        found.extend(
            command
                .get_arguments()
                .map(|argument| argument.get_id().to_string()),
        );
        command
            .get_subcommands()
            .for_each(|command| collect_argument_ids(command, found));
    }

    let mut found = Vec::new();
    collect_argument_ids(&Cli::command(), &mut found);
    assert!(found.len() > 30, "{found:?}");

    let sounds_secret = |name: &&String| {
        ["secret", "password", "pin", "passphrase"]
            .iter()
            .any(|word| name.contains(word))
    };
    let named: BTreeSet<&str> = found
        .iter()
        .filter(sounds_secret)
        .map(String::as_str)
        .collect();
    let harmless = BTreeSet::from(["password_file", "secret_key_file", "ask_password"]);
    assert_eq!(named, harmless, "only paths and flags can refer to secrets");
}

/// Lists every command and option, in the form `quorate key enroll --ballot`.
fn collect_interface(command: &clap::Command, path: &str, found: &mut BTreeSet<String>) {
    found.insert(path.to_owned());
    for argument in command.get_arguments() {
        found.extend(argument.get_long().map(|name| format!("{path} --{name}")));
    }

    for command in command.get_subcommands() {
        collect_interface(command, &format!("{path} {}", command.get_name()), found);
    }
}

/// The folders of `tests/released` never change. `make released` adds one for a new version.
#[test]
fn every_released_command_and_option_exists_r34() {
    let mut found = BTreeSet::new();
    collect_interface(&Cli::command(), "quorate", &mut found);

    for release in releases() {
        let text = std::fs::read_to_string(release.join("commands.txt")).unwrap_or_default();
        let missing: Vec<&str> = text.lines().filter(|line| !found.contains(*line)).collect();
        assert!(missing.is_empty(), "{} had {missing:#?}", release.display());
    }

    if let Some(folder) = env::var_os("QUORATE_RELEASED") {
        let text: String = found.iter().map(|line| format!("{line}\n")).collect();
        let file = Path::new(&folder).join("commands.txt");
        raft_store::disk::write_atomically(&file, &[text.as_bytes()]).unwrap();
    }
}

#[test]
fn the_keys_file_of_every_released_version_is_read_r34() {
    let keys: Vec<_> = releases()
        .into_iter()
        .map(|release| release.join("keys.toml"))
        .filter(|file| file.exists())
        .map(|file| std::fs::read_to_string(file).unwrap())
        .map(|text| crate::keys_file::parse(&text).unwrap())
        .collect();

    // Every file describes the same keys, in its own version's syntax.
    assert!(
        keys.len() >= 2 && keys.iter().all(|other| *other == keys[0]),
        "{keys:?}"
    );
}

/// Copying from a web page, a Windows script or another terminal picks up surrounding characters.
#[test]
fn pasted_arguments_parse_like_clean_ones() {
    let key = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";
    let chain = "NetXdQprcVkpaWU=7";
    let member = |id: u8| format!("n{id}:7101#sha256:{}", hex::encode([id; 32]));
    let clean = |words: &[&str]| format!("{:?}", Cli::try_parse_from(words).unwrap());
    let pasted = |words: &[String]| {
        let words = words.iter().map(OsString::from);
        let cli = Cli::try_parse_from(pasted::clean_arguments(words));
        format!("{:?}", cli.unwrap_or_else(|error| panic!("{error}")))
    };

    for words in [
        &[
            "quorate", "key", "enroll", key, "--chain", chain, "--role", "baker",
        ][..],
        &[
            "quorate",
            "key",
            "edit",
            key,
            "--operation",
            "reveal",
            "--yes",
        ],
        &[
            "quorate",
            "key",
            "enroll",
            key,
            "--head",
            "mainnet=http://a:8732",
        ],
        &[
            "quorate",
            "--config",
            "/a b/c.toml",
            "watermarks",
            "export",
            "--out",
            "/d",
        ],
        &["quorate", "cluster", "address", "3", "n3:7101"],
        &["quorate", "key", "generate", "p256", "--label", "my key"],
    ] {
        for (start, end) in [
            ("", "\r"),
            (" ", " "),
            ("\u{a0}", "\u{200b}"),
            ("“", "”"),
            ("\"", "\""),
        ] {
            let around = words.iter().map(|word| format!("{start}{word}{end}"));
            assert_eq!(pasted(&around.collect::<Vec<_>>()), clean(words));
        }
    }

    let members = [member(1), member(2), member(3)];
    let bootstrap = ["quorate", "cluster", "bootstrap"];
    let expected = clean(&[&bootstrap[..], &members.each_ref().map(String::as_str)].concat());
    for separator in [" ", ", ", ",", "\r\n", "\n"] {
        let words = [
            &bootstrap.map(str::to_owned)[..],
            &[members.join(separator)],
        ]
        .concat();
        assert_eq!(pasted(&words), expected);
    }
}

#[test]
fn every_path_expands_a_tilde_and_rejects_shell_variables() {
    let shell = std::process::Command::new("sh")
        .args(["-c", "echo ~root"])
        .output();
    let home = String::from_utf8(shell.unwrap().stdout).unwrap();
    let key = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";

    for line in [
        "status --config=",
        "dev --dir=",
        "key apply ",
        "key import --file=",
        "key seal --password-file=",
        "watermarks export --out=",
        "watermarks export --data-dir=",
        "cluster recover --watermarks=",
        &format!("key enroll {key} --watermarks=octez-baker:"),
    ] {
        let read = |path: &str| {
            format!(
                "{:?}",
                Cli::try_parse_from(format!("quorate {line}{path}").split(' '))
            )
        };
        assert_eq!(
            read("~/a"),
            read(&format!("{}/a", env::var("HOME").unwrap()))
        );
        assert_eq!(read("~root/a"), read(&format!("{}/a", home.trim())));
        assert!(read("$HOME/a").contains("shell variable"), "{line}");
    }
}

//! Checks the resolver against the precedence in Octez's source.

use std::path::Path;

use nix::unistd::Uid;

use super::arguments::Arguments;
use super::command_line::{Invocation, Kind, parse_environment};
use super::settings::{Settings, resolve, signer_address};

const FILES: [(&str, &str); 5] = [
    ("/copy/config", r#"{"base_dir": "/original"}"#),
    ("/original/config", r#"{"base_dir": "/elsewhere"}"#),
    (
        "/srv/baker.json",
        r#"{"base_dir": "keys", "endpoint": "http://file:1", "remote_signer": "tcp://file:2"}"#,
    ),
    (
        "/old/config",
        r#"{"base_dir": "/old", "node_addr": "::1", "node_port": 9, "tls": true}"#,
    ),
    ("/broken/config", r#"{"node_port": "hunter2"}"#),
];

/// Reads a shell line with leading assignments, which runs in `/srv`.
fn invocation(line: &str) -> Invocation {
    let is_assignment = |word: &&str| word.contains('=');
    Invocation {
        argv: line
            .split_whitespace()
            .skip_while(is_assignment)
            .map(str::to_owned)
            .collect(),
        environment: parse_environment(line.split_whitespace().take_while(is_assignment)),
        user: Uid::effective(),
        working_dir: "/srv".into(),
    }
}

fn settings(line: &str) -> Result<Settings, String> {
    let invocation = invocation(line);
    let kind = Kind::detect(&invocation.argv, invocation.argv.iter()).unwrap();
    resolve(kind, &invocation, |path| {
        if path.starts_with("/private") {
            return Err("permission denied".to_owned());
        }
        let file = FILES.iter().find(|(name, _)| Path::new(name) == path);
        Ok(file.map(|(_, text)| (*text).to_owned()))
    })
}

fn baker(start: &str) -> Result<Settings, String> {
    settings(&format!("{start} run remotely -P /run/baker.pid"))
}

#[test]
fn the_configuration_file_has_the_last_word_on_the_wallet() {
    for (start, wallet) in [
        ("octez-baker", "/root/.tezos-client"),
        ("HOME=/home octez-baker", "/home/.tezos-client"),
        ("HOME=/home TEZOS_CLIENT_DIR=/env octez-baker", "/env"),
        ("TEZOS_CLIENT_DIR=/env octez-baker -l -d ./own", "/srv/own"),
        ("TEZOS_CLIENT_DIR=/copy octez-baker", "/original"),
        ("octez-baker --base-dir /copy", "/original"),
        (
            "octez-baker -d /copy --config-file /srv/baker.json",
            "/srv/keys",
        ),
        ("/bin/sh -c /usr/bin/octez-baker -c baker.json", "/srv/keys"),
        ("su baker -c octez-baker -d /var/baker", "/var/baker"),
        ("/bin/sh -c /opt/renamed -d /own", "/own"),
        ("/opt/renamed -d /var/baker", "/var/baker"),
        ("/opt/renamed -c /srv/baker.json", "/srv/keys"),
    ] {
        assert_eq!(baker(start).unwrap().wallet, Path::new(wallet), "{start}");
    }
}

#[test]
fn an_unusable_configuration_file_leaves_the_wallet_unknown() {
    for (start, reason) in [
        ("octez-baker -d /own -c /gone", "/gone does not exist"),
        ("octez-baker -d /private", "permission denied"),
        (
            "octez-baker -d /broken",
            "/broken/config is not a valid Octez configuration (line 1)",
        ),
    ] {
        assert_eq!(baker(start).unwrap_err(), reason);
    }
}

#[test]
fn options_override_the_endpoint_in_the_file() {
    for (start, endpoint) in [
        ("octez-baker", "http://127.0.0.1:8732"),
        ("octez-baker -c baker.json", "http://file:1"),
        (
            "octez-baker -c baker.json -E http://option:1",
            "http://option:1",
        ),
        ("octez-baker -d /old", "https://[::1]:9"),
        ("octez-baker -d /old -P 10", "https://[::1]:10"),
        ("sudo -E octez-baker -S -A node", "https://node:8732"),
    ] {
        assert_eq!(baker(start).unwrap().endpoint, endpoint, "{start}");
    }
}

#[test]
fn the_remote_signer_comes_from_the_option_then_the_environment_then_the_file() {
    assert_eq!(baker("octez-baker").unwrap().remote_signer, None);

    for (variables, option, url) in [
        ("", "", "tcp://file:2"),
        ("TEZOS_SIGNER_HTTP_HOST=env", "", "http://env:6732"),
        (
            "TEZOS_SIGNER_TCP_HOST=env TEZOS_SIGNER_TCP_PORT=3",
            "",
            "tcp://env:3",
        ),
        ("TEZOS_SIGNER_UNIX_PATH=/socket", "", "unix:/socket"),
        (
            "TEZOS_SIGNER_HTTPS_HOST=env",
            "-R http://option",
            "http://option",
        ),
    ] {
        let settings = baker(&format!("{variables} octez-baker -c baker.json {option}")).unwrap();
        assert_eq!(settings.remote_signer.unwrap().url, url);
    }
}

#[test]
fn the_values_of_options_are_not_keys() {
    for (command, keys) in [
        ("run with local node /node --votefile votes", ""),
        ("run with local node /node a --dal-node url b", "a b"),
        (
            "run remotely --without-dal a -K alias:b text:tz1",
            "a b tz1",
        ),
        ("run remotely --new-switch --new-option value a", "a"),
    ] {
        let settings = settings(&format!("octez-baker -d wallet {command}")).unwrap();
        assert_eq!(settings.named_keys.join(" "), keys, "{command}");
    }
}

#[test]
fn a_signer_has_its_own_defaults_and_no_configuration_file() {
    for (line, wallet, address) in [
        (
            "TEZOS_CLIENT_DIR=/env octez-signer launch local signer",
            "/root/.tezos-signer",
            "unix:/root/.tezos-signer/socket",
        ),
        (
            "TEZOS_SIGNER_TCP_PORT=1 octez-signer -A -d /copy launch socket signer",
            "/copy",
            "http://localhost:1",
        ),
        (
            "TEZOS_SIGNER_HTTP_HOST=env octez-signer -d /own launch http signer -a ::1",
            "/own",
            "http://[::1]:6732",
        ),
    ] {
        let wallet = Path::new(wallet);
        assert_eq!(settings(line).unwrap().wallet, wallet);
        assert_eq!(
            signer_address(&invocation(line), Some(wallet)).unwrap(),
            address
        );
    }
}

#[test]
fn a_launcher_can_hide_the_wallet_unless_its_path_is_absolute() {
    for (start, is_hidden) in [
        ("env TEZOS_CLIENT_DIR=/own octez-baker", true),
        ("su baker -c octez-baker", true),
        ("su baker -c octez-baker -d /root/.tezos-client", true),
        ("sudo -u tezos renamed", true),
        ("sh -c cd /var && octez-baker -d own", true),
        ("sh -c cd /opt && ./octez-baker", false),
        ("env octez-baker -d own", false),
        ("sudo -u baker octez-baker -c /etc/baker.json", false),
    ] {
        let argv = invocation(&format!("{start} run remotely")).argv;
        assert_eq!(
            Arguments::new(&argv).launcher_selects_wallet(),
            is_hidden,
            "{start}"
        );
    }
}

#[test]
fn an_environment_file_can_have_spaces_around_the_equals_sign() {
    for line in ["DIR=/a b", "DIR = /a b", " DIR\t= \"/a b\" ", "DIR ='/a b'"] {
        let environment = parse_environment([line].into_iter());
        assert_eq!(environment.get("DIR").unwrap(), "/a b", "{line}");
    }
}

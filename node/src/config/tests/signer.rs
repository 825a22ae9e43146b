//! The settings of `backend = "signer"`.

use std::path::Path;

use crate::config::Config;

const KEYS: &str = "keys = ['tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx']";

fn table(address: &str) -> String {
    format!("[[keystore]]\nbackend = 'signer'\naddress = '{address}'\n{KEYS}\n")
}

fn parse(extra: &str) -> Result<Config, String> {
    let text = format!("data_dir = '/data'\npeers.address = 'n1:7101'\n{extra}");
    Config::parse(&text, Path::new("/node.toml")).map_err(|error| error.to_string())
}

#[test]
fn an_upstream_signer_must_be_local_and_avoid_default_ports() {
    for (written, read) in [
        (" HTTP://localhost:20190/ ", "http://127.0.0.1:20190"),
        ("tcp://[::1]:20190", "tcp://[::1]:20190"),
        ("tcp://169.254.1.1:7732", "tcp://169.254.1.1:7732"),
        ("unix:///run/signer/socket", "unix:/run/signer/socket"),
    ] {
        let config = parse(&table(written)).unwrap();
        let device = config.devices().next().unwrap();
        assert_eq!(device.address.to_string(), read);
    }

    for (addresses, expected) in [
        (
            "http://10.0.0.1:20190 http://0.0.0.0:20190 tcp://[::]:1 http://169.254.1.1:7732 \
             tcp://169.254.1.2:7732",
            "directly",
        ),
        (
            "http://127.0.0.1:6732 tcp://[::1]:7732 http://127.0.0.2:5000 http://localhost:20090 \
             tcp://127.0.0.1:20091",
            "well-known signer port",
        ),
        (
            "127.0.0.1:20190 http://127.0.0.1 https://127.0.0.1:1 http://signer:1 \
             http://127.0.0.1:0 unix: unix:socket",
            "not a local signer address",
        ),
        (
            "http://u:secret@127.0.0.1:1 http://127.0.0.1:1@example.org http://127.0.0.1:1/tz1 \
             unix:/socket?pkh=tz1",
            "not a local signer address",
        ),
        ("http://127.0.0.1:7201", "also used"),
    ] {
        for address in addresses.split(' ') {
            let error = parse(&table(address)).unwrap_err();
            assert!(
                error.contains(expected) && !error.contains("secret") && !error.contains("missing"),
                "{address}: {error}"
            );
        }
    }
}

#[test]
fn a_signer_needs_its_keys_and_nothing_else() {
    let valid = table("unix:/socket");
    for (text, expected) in [
        (valid.replace(KEYS, ""), "keys: is missing"),
        (valid.replace(KEYS, "keys = []"), "is empty"),
        (valid.replace("Yob", "yob"), "checksum"),
        (valid.replace("address", "#"), "address: is missing"),
        (
            valid.replace("'signer'", "'file'"),
            "address: is not a setting",
        ),
        (
            format!("{valid}pin_file = 'pin'"),
            "pin_file: is not a setting",
        ),
        (valid.clone() + &table("unix:/other"), "already uses"),
    ] {
        assert!(parse(&text).unwrap_err().contains(expected), "{text}");
    }
}

#[test]
fn the_longer_device_timeout_does_not_change_common_settings() {
    let with = |times: &str| parse(&format!("{times}\n{}", table("unix:/socket")));
    let timeout = |times| {
        with(times)
            .unwrap()
            .devices()
            .next()
            .unwrap()
            .timeout
            .as_millis()
    };
    assert_eq!(
        [timeout(""), timeout("times.sign_timeout_ms = 600")],
        [1200, 600]
    );
    assert_eq!(
        with("").unwrap().fingerprints(),
        parse("").unwrap().fingerprints()
    );
    assert!(
        with("times.deadline_ms = 1500")
            .unwrap_err()
            .contains("deadline_ms = 1701")
    );
}

#[test]
fn settings_are_found_under_the_legacy_table_name() {
    let legacy = table("http://127.0.0.1:20190").replace("[[keystore]]", "[[keys]]");
    parse(&legacy).unwrap();

    let error = parse(&legacy.replace(KEYS, "keys = []")).unwrap_err();
    assert!(error.contains(":6: keys.0.keys: is empty"), "{error}");

    // Released versions ignore another backend's settings under this name.
    parse("[[keys]]\nbackend = 'file'\npassword_file = 'p'\nslot = 0\n").unwrap();
}

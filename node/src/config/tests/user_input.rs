//! Files that were saved on Windows, pasted from a web page or written in shell syntax.

use super::*;
use crate::config::load::BYTES_MAX;

/// Returns the configuration in a file with these bytes.
fn load(bytes: &[u8]) -> Result<Config, String> {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.toml");
    raft_store::disk::write_atomically(&file, &[bytes]).unwrap();
    let config = Config::load(&file).map_err(|error| error.message)?;
    // Each call uses a new temporary directory, which would make the results differ.
    let backup_dir = "backups".into();
    Ok(Config {
        file: None,
        backup_dir,
        ..config
    })
}

#[test]
fn encoding_and_stray_whitespace_do_not_change_the_config() {
    let clean = load(MINIMAL.as_bytes()).unwrap();
    let utf16 = MINIMAL.encode_utf16().flat_map(u16::to_le_bytes);
    for saved in [
        MINIMAL.replace('\n', "\r\n").into_bytes(),
        [b"\xef\xbb\xbf", MINIMAL.as_bytes()].concat(),
        [0xff, 0xfe].into_iter().chain(utf16).collect(),
        MINIMAL.replace("n1:7101", " n1:7101\u{a0}").into_bytes(),
        MINIMAL
            .replace("/var/lib/quorate", "/var/lib/quorate\u{200b} ")
            .into_bytes(),
    ] {
        assert_eq!(load(&saved).as_ref(), Ok(&clean));
    }

    for (invalid, expected) in [
        (MINIMAL.replace('"', "”"), "fix the TOML syntax"),
        (MINIMAL.replace("= ", "=\u{a0}"), "fix the TOML syntax"),
        ("#".repeat(BYTES_MAX + 1), "larger than"),
    ] {
        let error = load(invalid.as_bytes()).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }

    let latin = load(b"# Z\xfcrich\n").unwrap_err();
    assert!(latin.contains("save it as UTF-8"), "{latin}");
}

#[test]
fn a_tilde_is_expanded_and_a_shell_variable_is_rejected() {
    let home = PathBuf::from(std::env::var("HOME").unwrap());
    let text = format!(
        "{}audit_file = \"~/audit\"\n[[keystore]]\nbackend = \"file\"\npassword_file = \"~/p\"\n",
        MINIMAL
            .replace("/var/lib/quorate", "~/quorate")
            .replace("[peers]\naddress", "peers.address")
    );
    let config = parse(&text).unwrap();
    assert_eq!(config.data_dir, home.join("quorate"));
    assert_eq!(config.audit_file, Some(home.join("audit")));
    let password = PasswordSource::File(home.join("p"));
    let dir = home.join("quorate/keys");
    assert_eq!(config.keystores, [KeystoreConfig::File { dir, password }]);

    for (invalid, name) in [
        ("n1:7101", "$HOST"),
        ("/var/lib", "${DATA}"),
        ("quorate", "$USER"),
    ] {
        let error = parse(&MINIMAL.replace(invalid, name))
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(&format!("{name} looks like an unexpanded shell variable")),
            "{error}"
        );
    }
}

#[test]
fn a_url_may_have_any_password_and_is_never_shown_r34() {
    for line in [
        "octez_node = ' http://baker:x$Tr0ub4dor@127.0.0.1:8732/$Key '",
        "octez_node = 'baker:x$Tr0ub4dor@127.0.0.1:8732'",
        "heartbeat_url = '\u{a0}https://kuma.example/api/push/$Tr0ub4dor?status=up&ping='",
    ] {
        parse(&format!("{line}\n{MINIMAL}")).unwrap();
    }

    for line in [
        "heartbeat_url = 'hc-ping.com/Tr0ub4dor'",
        "heartbeat_url = 'curl https://hc-ping.com/Tr0ub4dor'",
        "heartbeat_url = 'https://hc-ping.com/Tr0ub4dor > /dev/null'",
        "password = 'x$Tr0ub4dor'",
    ] {
        let error = parse(&format!("{line}\n{MINIMAL}"))
            .unwrap_err()
            .to_string();
        assert!(!error.contains("Tr0ub4dor"), "{error}");
    }

    for end in ["...", "…", "<uuid>", "${UUID}", "$UUID"] {
        let config = parse(&format!(
            "heartbeat_url = 'https://hc-ping.com/Tr0ub4dor/{end}'\n{MINIMAL}"
        ))
        .unwrap();
        let error = config.heartbeat_url.unwrap().check().unwrap_err();
        assert!(!error.contains("Tr0ub4dor"));
    }
}

/// Earlier versions created a directory literally named `~`, and a node stored there must still
/// start.
#[test]
fn an_existing_literal_path_is_not_expanded_r34() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.toml");
    raft_store::disk::create_dir(&dir.path().join("~/quorate")).unwrap();
    let text = MINIMAL.replace("/var/lib/quorate", "~/quorate");
    let config = Config::parse(&text, &file).unwrap();
    assert_eq!(config.data_dir, dir.path().join("~/quorate"));
}

#[test]
fn a_top_level_setting_inside_a_table_is_explained() {
    for setting in [
        "power = \"system\"",
        "octez_node = \"http://a:8732\"",
        "audit_file = \"/a\"",
    ] {
        let text = format!(
            "{MINIMAL}[[keystore]]\nbackend = \"file\"\npassword_file = \"p\"\n{setting}\n"
        );
        let error = parse(&text).unwrap_err().to_string();
        assert!(error.contains("move it above the first [table]"), "{error}");
    }

    let single_brackets = format!("{MINIMAL}[keystore]\nbackend = \"file\"\n");
    let error = parse(&single_brackets).unwrap_err().to_string();
    assert!(error.contains("[[keystore]]"), "{error}");
}

#[test]
fn a_power_supply_has_a_short_and_a_full_form() {
    let power = |value: &str| {
        parse(&format!("power = {value}\n{MINIMAL}")).map(|config| config.power.unwrap())
    };
    assert_eq!(
        power("\"ups@localhost\""),
        power("{ ups = \"ups@localhost\" }")
    );
    assert_eq!(power("\"/run/power\""), power("{ file = \"/run/power\" }"));
    assert_eq!(power("\"system\""), Ok(PowerSource::System));
    for invalid in ["\"ups\"", "\"mains\"", "true", "{ ups = \"ups\" }"] {
        power(invalid).unwrap_err();
    }
}

#[test]
fn a_log_level_never_turns_the_log_off_by_mistake() {
    let level = |text: &str| {
        parse(&format!("{MINIMAL}[log]\nlevel = \"{text}\"\n"))
            .unwrap()
            .log
            .level
    };

    let info = level("info").unwrap();
    for same in ["INFO", " info", "info "] {
        assert_eq!(level(same).unwrap(), info);
    }
    assert_eq!(level("warning").unwrap(), level("warn").unwrap());
    assert_eq!(
        level("info, openraft=Warning").unwrap(),
        Log::default().targets()
    );
    level("off").unwrap();
    assert_eq!(level("node::sign=debug"), level("warn,node::sign=debug"));

    for invalid in [
        "",
        "notice",
        "verbose",
        "all",
        "info;openraft=warn",
        "info openraft=warn",
        "info,",
        "openraft=loud",
    ] {
        let error = level(invalid).unwrap_err();
        assert!(error.contains("is not a log level"), "{error}");
    }
}

use std::env;

use super::*;

fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(to_bytes).collect()
}

#[test]
fn utf8_and_marked_utf16_are_decoded() {
    let clean = "{ \"name\": \"Zoë\" }\r\n";
    let with_bom = format!("\u{feff}{clean}");
    for saved in [
        clean.as_bytes().to_vec(),
        with_bom.as_bytes().to_vec(),
        utf16(&with_bom, u16::to_le_bytes),
        utf16(&with_bom, u16::to_be_bytes),
    ] {
        assert_eq!(
            *decode_text(&read_bytes(&*saved, 100).unwrap()).unwrap(),
            *clean
        );
    }
}

#[test]
fn a_file_that_is_not_text_is_explained() {
    let dir = tempfile::tempdir().unwrap();
    for (content, expected) in [
        (&b"\x1f\x8b\x08\0"[..], "not UTF-8 text at line 1"),
        (b"a\nZo\xeb = 1", "not UTF-8 text at line 2"),
        (b"\xff\xfea", "not UTF-8 text at line 1"),
        (&[b'a'; 101], "larger than 100 bytes"),
    ] {
        let path = dir.path().join("saved");
        raft_store::disk::write_atomically(&path, &[content]).unwrap();
        let error = read_text_file(&path, 100).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert!(error.starts_with(&path.display().to_string()), "{error}");
    }

    let error = read_text_file(dir.path(), 100).unwrap_err().to_string();
    assert!(error.contains("directory"), "{error}");
    let error = read_text_file(&dir.path().join("none"), 100).unwrap_err();
    assert_eq!(error.io_kind(), Some(io::ErrorKind::NotFound));
    let error = error.to_string();
    assert!(error.contains("cannot be read: No such file"), "{error}");
}

#[test]
fn only_a_forbidden_file_gets_the_advice_to_use_root() {
    for kind in [io::ErrorKind::PermissionDenied, io::ErrorKind::NotFound] {
        let error = ReadError::Io {
            path: "keys.toml".into(),
            cause: kind.into(),
        };
        let text = error.with_advice();
        assert!(text.starts_with(&error.to_string()), "{text}");
        assert_eq!(
            text.ends_with("as root"),
            kind == io::ErrorKind::PermissionDenied
        );
    }
}

#[test]
fn a_pipe_is_read_like_a_file() {
    let (reader, mut writer) = io::pipe().unwrap();
    io::Write::write_all(&mut writer, b"\xef\xbb\xbfsecret\n").unwrap();
    drop(writer);
    assert_eq!(
        *decode_text(&read_bytes(reader, 100).unwrap()).unwrap(),
        *"secret\n"
    );
}

#[test]
fn json_is_extracted_from_terminal_output() {
    let export = "{\n  \"a\": 1\n}";
    for around in [
        "",
        "warning: tz1 is enabled\r\n",
        "Last login: today\n\n",
        "[root@n1 ~]# cat keys\n",
    ] {
        let text = format!("{around}{export}\r\nConnection to n1 closed.\r\n");
        assert_eq!(extract_json(&text), Ok(export));
    }

    // A truncated row must never be mistaken for terminal output and dropped.
    for truncated in [
        "{\"Item\":1}\n{\"Item\":{\"S\":\"Bak",
        "\"S\":2}}\n{\"Item\":1}",
    ] {
        assert!(
            extract_json(truncated).is_ok_and(|json| json == truncated)
                || extract_json(truncated).is_err()
        );
    }

    for (text, expected) in [
        ("", "is empty"),
        ("\r\n", "is empty"),
        ("\"sig_type\",\"lastblock\"\n\"a\",\"1\"", "not JSON"),
        ("<!DOCTYPE html>\n<p class=\"a\">", "not JSON"),
        ("Items:\n- sig_type: \"a\"", "not JSON"),
    ] {
        let error = extract_json(text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn paths_expand_a_tilde_and_reject_variables() {
    let home = env::var("HOME").unwrap();
    for (input, expected) in [
        ("~/a b/c", format!("{home}/a b/c")),
        (" /a\r", "/a".to_owned()),
        ("a~", "a~".to_owned()),
        ("/$5/$", "/$5/$".to_owned()),
    ] {
        assert_eq!(expand_path(input), Ok(expected.into()));
    }

    for (input, name) in [
        ("$HOME/a", "$HOME"),
        ("/a/${X}/b", "${X}"),
        ("$HOST:7101", "$HOST"),
        ("hun$ter2", "a name after `$`"),
    ] {
        let error = expand_path(input).unwrap_err();
        assert!(error.starts_with(name), "{error}");
    }
}

#[test]
fn a_secret_key_with_an_invisible_character_is_fully_redacted_r32() {
    let key = "edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh";
    for (at, hidden) in [(5, "\u{200b}"), (20, "\u{a0}"), (30, "\\u{200b}"), (30, "")] {
        let input = [&key[..at], hidden, &key[at..]].concat();
        let shown = without_secrets(&format!("'unencrypted:{input}' is wrong"));
        assert_eq!(shown, "'unencrypted:(a secret key)' is wrong");
        check_not_secret(&input).unwrap_err();
    }
    check_not_secret("http://spsk.example:8732").unwrap();
}

#[test]
fn secret_keys_of_unsupported_types_are_redacted_r32() {
    for prefix in ["B8sk", "B8esk", "SLsk", "SLesk", "mdsk", "mdesk"] {
        let secret = format!("{prefix}{}", "2rN3".repeat(24));
        assert_eq!(without_secrets(&secret), "(a secret key)", "{prefix}");
    }
}

#[test]
fn the_secret_keys_of_every_curve_are_redacted() {
    for curve in tezos::Curve::ALL {
        let key = tezos::SecretKey::generate(*curve).unwrap();
        let encrypted = key.encrypt(b"password").unwrap().to_string();

        for secret in [key.reveal().as_str(), &encrypted] {
            let secret = secret.rsplit(':').next().unwrap();
            assert_eq!(without_secrets(secret), "(a secret key)", "{curve}");
        }

        let public = key.public_key().to_string();
        assert_eq!(without_secrets(&public), public);
    }
}

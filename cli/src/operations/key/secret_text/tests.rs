use super::*;

fn find_hash(text: &str, name: Option<&str>) -> Result<String, String> {
    let secret = match find(text, name)? {
        Secret::Plain(secret) => secret,
        Secret::Encrypted(encrypted) => encrypted.decrypt(b"p").unwrap(),
    };
    Ok(secret.public_key().hash().to_string())
}

#[test]
fn a_secret_key_is_found_in_every_octez_output_format() {
    for curve in Curve::ALL {
        let secret = SecretKey::generate(*curve).unwrap();
        let public = secret.public_key();
        let hash = public.hash();
        let encrypted = secret.encrypt(b"p").unwrap().to_string();
        let bare = encrypted.trim_start_matches("encrypted:");
        let plain = secret.reveal();
        let (start, end) = plain.split_at(40);

        for text in [
            plain.to_string(),
            encrypted.clone(),
            format!("\"{encrypted}\","),
            bare.to_owned(),
            format!("aggregate_encrypted:{bare}"),
            format!("Hash: {hash}\r\nPublic Key: {public}\r\nSecret Key: {encrypted}\r\n"),
            format!("{start}\n{end}\n"),
            format!("[ {{ \"name\": \"baker\",\n    \"value\": \"{encrypted}\" }} ]"),
        ] {
            assert_eq!(find_hash(&text, None), Ok(hash.to_string()));
        }
    }
}

#[test]
fn one_of_several_keys_is_chosen_by_name() {
    let keys = [(); 2].map(|()| SecretKey::generate(Curve::P256).unwrap());
    let [alice_secret, bob_secret] = keys.each_ref().map(SecretKey::reveal);
    let text = format!(
        r#"[{{"name":"alice","value":"{}"}},{{"name":"bob","value":"{}"}}]"#,
        *alice_secret, *bob_secret
    );

    let [_, bob] = keys.map(|key| key.public_key().hash().to_string());
    assert_eq!(find_hash(&text, Some("bob")), Ok(bob));

    for (name, expected) in [
        (None, "`--name`: alice, bob"),
        (Some("eve"), "available names: alice, bob"),
    ] {
        let error = find_hash(&text, name).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    assert!(find_hash(&format!("{}\n{}", *alice_secret, *bob_secret), None).is_err());
}

#[test]
fn input_without_a_secret_key_is_diagnosed_but_not_quoted() {
    let hash = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";
    let words = "abandon ".repeat(24);
    for (text, expected) in [
        ("", "empty"),
        ("ledger://major-squirrel/ed25519/0h/0h", "in a device"),
        (&format!("http://127.0.0.1:6732/{hash}"), "another signer"),
        (&format!("remote:{hash}"), "another signer"),
        (hash, "hash of a public key"),
        (&words, "seed phrase"),
        (
            "edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsi",
            "checksum",
        ),
        ("{\"a\":1}", "not a secret key"),
    ] {
        let error = find_hash(text, None).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
        assert!(text.is_empty() || !error.contains(text), "{error}");
    }
}

#[test]
fn a_name_never_selects_another_key() {
    let entry = |name: &str, value: &str| format!(r#"{{ "name": "{name}", "value": "{value}" }}"#);
    let payout = entry(
        "payout",
        "edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh",
    );
    let baker = entry("baker", "ledger://a");
    for (text, expected) in [
        (
            format!("$ cat secret_keys\n[ {payout}, {baker} ]"),
            "in a device",
        ),
        (format!("[ {payout},\u{a0}{baker} ]"), "damaged"),
        (format!("[ {payout}, {{ \"name\": \"baker\","), "damaged"),
        (format!("[ {baker}, {baker} ]"), "exactly one"),
    ] {
        let error = find_hash(&text, Some("baker")).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_tz7_key_is_refused_by_name_without_waiting_for_more() {
    let rest = "2rN3".repeat(24);
    for text in [
        format!("B8sk{rest}"),
        format!("Hash: tz7{rest}\nSecret Key: encrypted:B8esk{rest}\n"),
        format!(r#"[{{"name":"baker","value":"unencrypted:B8sk{rest}"}}]"#),
    ] {
        assert!(!is_incomplete(&text), "{text}");

        let error = find_hash(&text, None).unwrap_err();
        assert!(error.contains("tz7") && !error.contains(&rest), "{error}");
    }
}

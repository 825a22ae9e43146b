//! The `quorate key` commands that access an HSM directly, run while the node is stopped.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use shim_faults::{FaultAction, FaultRule};
use tezos::{Curve, SecretKey};

use crate::support::stopped_node::{CommandOutput, PIN, StoppedNode};

fn secret_uri(secret: &SecretKey) -> String {
    format!("unencrypted:{}\n", *secret.reveal())
}

fn printed_fingerprint(output: &CommandOutput) -> &str {
    output
        .err
        .lines()
        .find_map(|line| line.strip_prefix("fingerprint "))
        .unwrap()
}

fn read(path: &Path) -> Vec<u8> {
    fs::read(path).unwrap()
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_command_does_not_try_a_rejected_pin_again_r28() {
    let node = StoppedNode::new().await;
    let generate = ["key", "generate", "p256", "--keystore", "2"];

    node.write("pin", "another");
    let refused = node.run(&generate, "").await;
    assert_eq!(refused.exit, 77, "{refused:?}");
    assert!(refused.err.contains("CKR_PIN_INCORRECT"), "{refused:?}");

    let again = node.run(&generate, "").await;
    assert_eq!(again.exit, 77, "{again:?}");
    assert!(again.err.contains("not tried again"), "{again:?}");
    assert!(!again.err.contains("CKR_"), "{again:?}");
    assert!(!(refused.err + &again.err).contains("another\n"));

    node.write("pin", PIN);
    let accepted = node.run(&generate, "").await;
    assert_eq!(accepted.exit, 0, "{accepted:?}");
    assert!(accepted.out.starts_with("tz3"), "{accepted:?}");
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn simultaneous_commands_try_a_wrong_pin_once_r28() {
    let node = StoppedNode::new().await;
    node.write("pin", "another");

    let generate = ["key", "generate", "p256", "--keystore", "2"];
    let run = || node.run(&generate, "");
    let outputs: [CommandOutput; 4] = tokio::join!(run(), run(), run(), run()).into();

    let attempts = outputs.iter().filter(|output| output.err.contains("CKR_"));
    assert_eq!(attempts.count(), 1, "{outputs:?}");
    let refused = |output: &CommandOutput| output.exit == 77 && output.out.is_empty();
    assert!(outputs.iter().all(refused), "{outputs:?}");
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn only_a_sealed_file_that_opens_is_replaced() {
    let node = StoppedNode::new().await;
    let secret = SecretKey::generate(Curve::Bls12_381).unwrap();
    let seal = ["key", "seal"];

    let first = node.run(&seal, &secret_uri(&secret)).await;
    assert_eq!(first.exit, 0, "{first:?}");
    assert!(first.err.contains("Created the sealing key"), "{first:?}");
    let path = node.sealed(&secret);
    assert_eq!(
        fs::metadata(&path).unwrap().permissions().mode() & 0o777,
        0o600
    );

    let before = read(&path);
    let again = node.run(&seal, &secret_uri(&secret)).await;
    assert_eq!(again.exit, 0, "{again:?}");
    assert!(!again.err.contains("Created the sealing key"), "{again:?}");
    assert_ne!(read(&path), before);

    // A file that does not open may be the only copy of a key.
    let text = String::from_utf8(read(&path)).unwrap();
    let field = "\"ciphertext\": \"";
    let digit = text.find(field).unwrap() + field.len();
    let mut altered = text.into_bytes();
    altered[digit] = if altered[digit] == b'0' { b'1' } else { b'0' };
    fs::remove_file(&path).unwrap();
    node.write(
        path.to_str().unwrap(),
        std::str::from_utf8(&altered).unwrap(),
    );

    let refused = node.run(&seal, &secret_uri(&secret)).await;
    assert_eq!(refused.exit, 1, "{refused:?}");
    assert!(refused.err.contains("move it away"), "{refused:?}");
    assert_eq!(read(&path), altered);
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_failed_seal_keeps_the_old_sealed_file() {
    let mut node = StoppedNode::new().await;
    let secret = SecretKey::generate(Curve::Bls12_381).unwrap();
    let first = node.run(&["key", "seal"], &secret_uri(&secret)).await;
    assert_eq!(first.exit, 0, "{first:?}");
    let before = read(&node.sealed(&secret));

    // The old file opens, but the new one does not.
    let mut rule = FaultRule::new("C_Decrypt", FaultAction::Return("CKR_GENERAL_ERROR".into()));
    rule.skip = 1;
    let faults = node.shim();
    faults.add("unsealed", &rule);

    let refused = node.run(&["key", "seal"], &secret_uri(&secret)).await;
    assert!(faults.used("unsealed") > 0, "{refused:?}");
    assert_eq!(refused.exit, 1, "{refused:?}");
    assert!(refused.err.contains("nothing was written"), "{refused:?}");
    assert_eq!(read(&node.sealed(&secret)), before);
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn simultaneous_first_seals_create_one_sealing_key() {
    let node = StoppedNode::new().await;
    let secrets = [Curve::Bls12_381, Curve::Ed25519, Curve::P256]
        .map(|curve| SecretKey::generate(curve).unwrap());
    let [one, two, three] = secrets.each_ref().map(secret_uri);

    let seal = |input| node.run(&["key", "seal"], input);
    let outputs: [CommandOutput; 3] = tokio::join!(seal(&one), seal(&two), seal(&three)).into();
    assert!(outputs.iter().all(|output| output.exit == 0), "{outputs:?}");
    let created = outputs
        .iter()
        .filter(|output| output.err.contains("Created the sealing key"));
    assert_eq!(created.count(), 1, "{outputs:?}");

    // This would fail if the token had two keys with the same label.
    let again = node.run(&["key", "seal"], &one).await;
    assert_eq!(again.exit, 0, "{again:?}");
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn simultaneous_imports_create_one_key() {
    let node = StoppedNode::new().await;
    let secret = secret_uri(&SecretKey::generate(Curve::P256).unwrap());
    let import = ["key", "import", "--keystore", "2", "--label", "baker"];

    let run = || node.run(&import, &secret);
    let outputs: [CommandOutput; 3] = tokio::join!(run(), run(), run()).into();
    assert!(outputs.iter().all(|output| output.exit == 0), "{outputs:?}");

    // This would fail if the token had two keys with the same label.
    let again = node.run(&import, &secret).await;
    assert_eq!(again.exit, 0, "{again:?}");
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn the_same_command_finishes_an_import_that_was_killed() {
    let mut node = StoppedNode::new().await;
    let faults = node.shim();
    let mut rule = FaultRule::new("C_CreateObject", FaultAction::Crash).times(1);
    rule.skip = 1;
    faults.add("crash", &rule);

    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    let import = ["key", "import", "--keystore", "2", "--label", "baker"];
    let crashed = node.run(&import, &secret_uri(&secret)).await;
    assert_eq!(crashed.exit, 74, "{crashed:?}");

    faults.remove("crash");
    let again = node.run(&import, &secret_uri(&secret)).await;
    assert_eq!(again.exit, 0, "{again:?}");
    let hash = secret.public_key().hash().to_string();
    assert!(again.out.starts_with(&hash), "{again:?}");
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn seal_refuses_a_token_that_did_not_seal_the_existing_files() {
    let node = StoppedNode::new().await;
    let secret = SecretKey::generate(Curve::Bls12_381).unwrap();
    let first = node.run(&["key", "seal"], &secret_uri(&secret)).await;
    assert_eq!(first.exit, 0, "{first:?}");

    node.initialize("two").await;
    node.configure("two");

    let other = SecretKey::generate(Curve::Ed25519).unwrap();
    let refused = node.run(&["key", "seal"], &secret_uri(&other)).await;
    assert_eq!(refused.exit, 1, "{refused:?}");
    assert!(refused.err.contains("connect the right HSM"), "{refused:?}");
    assert!(!node.sealed(&other).exists());
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn copy_send_refuses_a_request_with_the_wrong_fingerprint() {
    let node = StoppedNode::new().await;
    let generate = ["key", "generate", "p256", "--keystore", "2", "--copyable"];
    let created = node.run(&generate, "").await;
    let key = created.out.split(' ').next().unwrap().to_owned();

    let request = ["key", "copy", "request", "--keystore", "2"];
    let own = node.run(&request, "").await;
    let other = node.run(&request, "").await;

    let fingerprint = printed_fingerprint(&own);
    let dictated = fingerprint.to_uppercase().replace('-', " ");
    let send = [
        "key",
        "copy",
        "send",
        &key,
        "--keystore",
        "2",
        "--fingerprint",
        &dictated,
    ];

    let refused = node.run(&send, &other.out).await;
    assert_eq!(refused.exit, 1, "{refused:?}");
    assert!(
        refused.out.is_empty() && refused.err.contains("nothing was sent"),
        "{refused:?}"
    );
    // Printing the other fingerprint would invite the operator to paste it without verifying it.
    let other_fingerprint = printed_fingerprint(&other);
    assert!(!refused.err.contains(other_fingerprint), "{refused:?}");

    let sent = node.run(&send, &own.out).await;
    assert_eq!(sent.exit, 0, "{sent:?}");
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn token_options_are_an_error_without_a_token() {
    let node = StoppedNode::new().await;
    let secret = secret_uri(&SecretKey::generate(Curve::Bls12_381).unwrap());

    for (args, exit, reason) in [
        (
            &["key", "generate", "p256", "--copyable"][..],
            64,
            "--keystore",
        ),
        (
            &["key", "generate", "p256", "--keystore", "3"],
            64,
            "key seal",
        ),
        (
            &["key", "generate", "bls12-381", "--keystore", "2"],
            1,
            "sealed",
        ),
        (&["key", "import", "--keystore", "2"], 1, "sealed"),
        (
            &["key", "generate", "p256", "--keystore", "9"],
            64,
            "number 9",
        ),
        (&["key", "copy", "request"], 64, "--keystore"),
        (
            &["key", "seal", "--keystore", "1"],
            64,
            "backend = \"sealed\"",
        ),
    ] {
        let refused = node.run(args, &secret).await;
        assert_eq!(refused.exit, exit, "{args:?}: {refused:?}");
        assert!(refused.err.contains(reason), "{args:?}: {refused:?}");
        assert!(refused.out.is_empty(), "{args:?}: {refused:?}");
    }
}

/// OpenSSL writes the sealed file independently, so this test fails if format 2 ever changes.
#[tokio::test]
#[ignore = "needs SoftHSM, openssl and pkcs11-tool"]
async fn a_sealed_file_of_format_2_opens_r34() {
    let mut node = StoppedNode::new().await;
    let no_aes = FaultAction::Return("CKR_FUNCTION_FAILED".into());
    node.shim()
        .add("no-aes", &FaultRule::new("C_GenerateKey", no_aes));

    let secret = SecretKey::generate(Curve::Bls12_381).unwrap();
    let key = secret.public_key();
    let text = secret.reveal();
    assert_eq!(node.run(&["key", "seal"], &text).await.exit, 0);

    let script = r#"
        pkcs11-tool --module "$1" --read-object --type pubkey --label quorate-seal --output-file rsa.der >&2
        { printf 'quorate sealed 2 %s' "$2" | openssl dgst -sha256 -binary; printf %s "$3"; } |
            openssl pkeyutl -encrypt -pubin -keyform DER -inkey rsa.der -pkeyopt rsa_padding_mode:oaep"#;
    let [_, _] = ["pkcs11-tool", "openssl"].map(test_kit::need);
    let encrypted = std::process::Command::new("sh")
        .args(["-ec", script, "sh"])
        .arg(shim_faults::softhsm().unwrap())
        .args([&key.hash().to_string(), &*text])
        .env("SOFTHSM2_CONF", node.path("softhsm2.conf"))
        .current_dir(node.path(""))
        .output();

    let mut golden = serde_json::json!({
        "format": 2, "public_key": key, "sealing_key": "quorate-seal", "mechanism": "rsa-oaep", "iv": "",
        "ciphertext": hex::encode(encrypted.unwrap().stdout),
    });
    fs::write(node.sealed(&secret), golden.to_string()).unwrap();

    // The command replaces only a file that opens.
    let again = node.run(&["key", "seal"], &text).await;
    assert_eq!(again.exit, 0, "{again:?}");

    let written: serde_json::Value =
        serde_json::from_slice(&fs::read(node.sealed(&secret)).unwrap()).unwrap();
    golden["ciphertext"] = written["ciphertext"].clone();
    assert_eq!(written, golden);
}

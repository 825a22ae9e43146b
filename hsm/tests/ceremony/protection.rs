//! What another program can see of the keys that we create.

use tezos::{Curve, SecretKey};

use super::tokens::{PIN, Tokens, named};

/// Lists the private and secret keys with OpenSC's `pkcs11-tool`, and returns each description.
fn list_secrets(tokens: &Tokens, options: &[&str]) -> Vec<String> {
    let mut listing = String::new();
    for kind in ["privkey", "secrkey"] {
        let output = test_kit::command("pkcs11-tool")
            .arg("--module")
            .arg(&tokens.module)
            .args(["--token-label", "one", "--list-objects", "--type", kind])
            .args(options)
            .envs(tokens.launch().set_env)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        listing.push_str(str::from_utf8(&output.stdout).unwrap());
    }

    let descriptions = listing.split("Key Object").skip(1);
    descriptions.map(str::to_owned).collect()
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn every_private_or_secret_key_is_sensitive_and_needs_a_login() {
    let tokens = Tokens::new();
    let mut token = tokens.create("one").await;

    let generated = named("generated");
    token.generate(Curve::P256, &generated, true).await.unwrap();
    let secret = SecretKey::generate(Curve::P256).unwrap();
    token.import(&secret, &named("imported")).await.unwrap();
    token.make_sealing_key("sealing").await.unwrap();

    let request = token.create_copy_request().await.unwrap();
    let wrapped = token.wrap_key(request, &generated).await.unwrap();
    token.unwrap_key(wrapped, &named("copied")).await.unwrap();
    // An unanswered request leaves its RSA key in the token.
    token.create_copy_request().await.unwrap();
    drop(token);

    assert_eq!(list_secrets(&tokens, &[]), Vec::<String>::new());

    let secrets = list_secrets(&tokens, &["--pin", str::from_utf8(PIN).unwrap()]);
    assert_eq!(secrets.len(), 5, "{secrets:#?}");
    for description in secrets {
        let (_, access) = description.split_once("Access:").unwrap();
        assert!(access.trim().starts_with("sensitive"), "{description}");
    }
}

//! R54: a guided command never decides who can request signatures on a silent guess.

use node::admin::WatermarkExport;
use serde_json::json;
use tezos::{Curve, SecretKey};

use super::site::{Site, UNATTENDED_SETUP};

const SETUP: &str = "setup --octez-node 10.0.0.10 --baker $BAKER --heartbeat-url later";
const ADD_OTHER: &str = "key add --baker $OTHER --secret-key-file other";

/// A key that belongs to someone other than the first baker.
const GUEST: &str = "edpkuTXkJDGcFd5nh6VvMz8phXxU3Bi7h6hqgywNFi1vZTfQNnS1RV";

/// Creates an octez-signer directory that lists the baker's address, with `secret` as its key.
fn write_signer(site: &Site, dir: &str, secret: Option<&str>, authorized_key: &str) {
    let write = |file: &str, value: &str| {
        let entries = json!([{ "name": "baker", "value": value }]);
        site.write(1, &format!("{dir}/{file}"), &entries.to_string());
    };

    write("public_key_hashs", "$BAKER");
    write("authorized_keys", authorized_key);
    if let Some(secret) = secret {
        write("secret_keys", secret);
    }
}

/// Registers a baker on the mock chain, and stores its secret key in the file `other`.
fn register_baker(site: &Site, address: &str, secret: &str) {
    let keys = json!({ "active": { "pkh": address } });
    site.stub_rpc(&format!("{address}/consensus_key"), &keys);
    site.write(1, "other", secret);
}

fn site_with_second_baker() -> Site {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    register_baker(&site, "$OTHER", "$OTHER_SECRET");
    site
}

#[track_caller]
fn assert_only_authorized_key(site: &Site, baking_key: &str, expected: &str) {
    let export: WatermarkExport =
        serde_json::from_str(&site.script(1, "watermarks export").unwrap()).unwrap();
    let hash = site.expand(baking_key).parse().unwrap();
    let key = export.keys.iter().find(|key| key.public_key_hash == hash);
    assert_eq!(
        key.unwrap().enrolled.policy.authorized_keys,
        [site.expand(expected).parse().unwrap()]
    );
}

#[test]
fn a_script_never_adopts_planted_authorized_keys_r54() {
    let site = Site::new();
    let setup = format!("{SETUP} --secret-key-file key --yes");

    for secret in [
        None,
        Some("unencrypted:$OTHER_SECRET"),
        Some("encrypted:edesk1"),
        Some("ledger://made-up"),
    ] {
        write_signer(&site, ".tezos-signer", secret, GUEST);
        let error = site.script(1, &setup).unwrap_err();
        assert!(error.contains(".tezos-signer/authorized_keys"), "{error}");
        assert!(error.contains("--authorized-key"), "{error}");
    }

    site.script(1, UNATTENDED_SETUP).unwrap();
    assert_only_authorized_key(&site, "$BAKER", "$CLIENT_KEY");
}

#[test]
fn the_signer_that_holds_the_secret_key_supplies_the_authorized_keys_r54() {
    for (dir, source) in [(".tezos-signer", "key"), ("mounted", "mounted")] {
        let site = Site::new();
        write_signer(&site, dir, Some("unencrypted:$SECRET"), "$CLIENT_KEY");
        // A wallet that the operator names takes precedence over any other.
        if source == dir {
            write_signer(&site, ".octez-signer", None, GUEST);
        }

        let setup = format!("{SETUP} --secret-key-file {source} --yes 2>&1");
        let output = site.script(1, &setup).unwrap();
        assert!(
            output.contains(&format!("{dir}/authorized_keys")),
            "{output}"
        );
        assert_only_authorized_key(&site, "$BAKER", "$CLIENT_KEY");
    }
}

#[test]
fn a_forgotten_copy_of_the_wallet_does_not_override_the_real_signer_r54() {
    let site = Site::new();
    write_signer(&site, ".octez-signer", Some("unencrypted:$SECRET"), GUEST);
    write_signer(
        &site,
        ".tezos-signer",
        Some("encrypted:edesk1"),
        "$CLIENT_KEY",
    );

    let setup = format!("{SETUP} --secret-key-file key --yes");
    site.fails_with(1, &setup, "add `--authorized-key");

    // The same holds if the real signer has no authorized keys.
    write_signer(&site, ".tezos-signer", Some("unencrypted:$SECRET"), GUEST);
    site.sh(1, "rm .tezos-signer/authorized_keys").unwrap();
    let setup = format!("{SETUP} --secret-key-file .tezos-signer --yes");
    site.fails_with(1, &setup, "add `--authorized-key");
}

#[test]
#[ignore = "needs root"]
fn a_file_that_another_user_could_have_written_is_not_adopted_r54() {
    test_kit::require("root", rustix::process::geteuid().is_root());
    let site = Site::new();

    for change in ["chown 1500", "chmod 660", "chmod 606"] {
        write_signer(&site, "shared", Some("unencrypted:$SECRET"), GUEST);
        site.sh(1, &format!("{change} shared/authorized_keys"))
            .unwrap();

        let setup = format!("{SETUP} --secret-key-file shared/secret_keys --yes");
        site.fails_with(1, &setup, "--authorized-key");
    }
}

#[test]
fn a_terminal_asks_about_a_doubtful_file_r54() {
    for (answers, expected) in [
        ("«yes»", GUEST),
        ("«no» ... (edpk...): «$CLIENT_KEY»", "$CLIENT_KEY"),
    ] {
        let site = Site::new();
        write_signer(&site, ".tezos-signer", None, GUEST);

        site.run(1, &format!("{SETUP} --secret-key-file key"))
            .play("... $DIR/1/.tezos-signer/authorized_keys ... (yes/no):")
            .play(answers)
            .play("Only ... (yes/no): «yes» ... quorate join");
        assert_only_authorized_key(&site, "$BAKER", expected);
    }
}

#[test]
fn a_script_never_lets_a_second_baker_inherit_authorized_keys_r54() {
    let site = site_with_second_baker();

    site.fails_with(1, &format!("{ADD_OTHER} --yes"), "may have its own host");
    let keys = site.script(1, "watermarks export").unwrap();
    assert!(!keys.contains(&site.expand("$OTHER")), "{keys}");
}

#[test]
fn a_script_with_two_bakers_can_be_repeated_but_never_ignores_an_authorized_key_r54() {
    let site = site_with_second_baker();
    let add_other = format!("{ADD_OTHER} --authorized-key {GUEST} --yes");
    for command in [&add_other, UNATTENDED_SETUP, &add_other] {
        site.script(1, command).unwrap();
    }

    let stranger = SecretKey::generate(Curve::Ed25519).unwrap();
    let stranger = stranger.public_key();
    let advice = format!("key edit $OTHER --add-authorized-key {stranger}");
    let ignored = format!("{ADD_OTHER} --authorized-key {stranger} --yes");
    site.fails_with(1, &ignored, &site.expand(&advice));
    assert_only_authorized_key(&site, "$OTHER", GUEST);
}

#[test]
fn a_terminal_asks_whether_a_second_baker_shares_the_host_r54() {
    let site = site_with_second_baker();

    let answers = format!("... (yes/no): «no» ... (edpk...): «{GUEST}» ... (yes/no): «yes» ...");
    site.run(1, ADD_OTHER).exits_with(0, &answers);
    assert_only_authorized_key(&site, "$OTHER", GUEST);
}

#[test]
fn a_third_baker_does_not_inherit_from_two_different_hosts_r54() {
    let site = site_with_second_baker();
    site.script(1, &format!("{ADD_OTHER} --authorized-key {GUEST} --yes"))
        .unwrap();

    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    let third = secret.public_key().hash().to_string();
    register_baker(&site, &third, &secret.reveal());
    let add = ADD_OTHER.replace("$OTHER", &third);

    site.fails_with(1, &format!("{add} --yes"), "add `--authorized-key");
    site.run(1, &add)
        .exits_with(0, "... (edpk...): «$CLIENT_KEY» ... (yes/no): «yes» ...");
    assert_only_authorized_key(&site, &third, "$CLIENT_KEY");
}

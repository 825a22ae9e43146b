//! Tests `quorate key rotate`. `manual::baker_host` covers the guide from start to finish.

use node::admin::WatermarkExport;
use rules::state::Policy;
use serde_json::json;
use test_kit::octez_node::PROTOCOL_027;
use tezos::{Curve, Kind, OperationName, PublicKey, PublicKeyHash, SecretKey};

use super::site::{Site, UNATTENDED_SETUP};

fn write_wallet(site: &Site, name: &str, secret: &str) {
    site.write(
        1,
        "new/secret_keys",
        &json!([{ "name": name, "value": secret }]).to_string(),
    );
}

fn policy_of(site: &Site, hash: PublicKeyHash) -> Policy {
    let export: WatermarkExport =
        serde_json::from_str(&site.script(1, "watermarks export").unwrap()).unwrap();
    let mut keys = export.keys.into_iter();
    let key = keys.find(|key| key.public_key_hash == hash).unwrap();
    key.enrolled.policy
}

#[test]
#[ignore = "in test-rest"]
fn a_new_key_inherits_both_bakers_but_not_the_right_to_move_funds() {
    let site = Site::of_three();
    let [second_baker, first, next] =
        [(); 3].map(|()| SecretKey::generate(Curve::Ed25519).unwrap());
    let bakers = format!(
        "--authorized-key $CLIENT_KEY --authorized-key {}",
        second_baker.public_key()
    );
    site.script(
        1,
        &format!("key edit $BAKER {bakers} --operation transaction --yes"),
    )
    .unwrap();

    let rotate_to = |key: &SecretKey| {
        write_wallet(&site, "consensus", &key.reveal());
        let commands = site.script(1, "key rotate new --yes").unwrap();
        assert!(
            commands.contains(&format!("to text:unencrypted:{}\n", key.public_key())),
            "{commands}"
        );
        assert!(
            commands.ends_with("--remove-operation update_consensus_key,update_companion_key\n"),
            "{commands}"
        );
        assert_eq!(site.script(1, "key rotate new --yes").unwrap(), commands);

        policy_of(&site, key.public_key().hash())
    };

    let policy = rotate_to(&first);
    assert_eq!(policy.authorized_keys.len(), 2);
    assert_eq!(policy.operations, [OperationName::FailingNoop].into());
    assert_eq!([2, 3].map(|machine| site.key_file_count(machine)), [2, 2]);

    let hash = first.public_key().hash();
    site.stub_rpc(
        "$BAKER/consensus_key",
        &json!({ "active": { "pkh": hash } }),
    );
    site.script(
        1,
        &format!("key edit {hash} --authorized-key $CLIENT_KEY --operation none --yes"),
    )
    .unwrap();
    let policy = rotate_to(&next);
    assert_eq!(policy.authorized_keys.len(), 1);
    assert!(policy.operations.is_empty());
}

#[test]
#[ignore = "in test-rest"]
fn unsuitable_keys_are_refused_before_anything_is_stored() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();

    for (name, secret, error) in [
        (
            "other",
            "$OTHER_SECRET",
            "has no key named `consensus` or `companion`",
        ),
        ("consensus", "$SECRET", "is already in use"),
        ("companion", "$OTHER_SECRET", "must be tz4"),
        ("consensus", "$OTHER_SECRET", "--yes"),
    ] {
        write_wallet(&site, name, secret);
        site.fails_with(1, "key rotate new", error);
    }
    assert_eq!(site.key_file_count(1), 1);
}

#[test]
#[ignore = "in test-rest"]
fn a_tz3_key_can_be_rotated_to_and_its_successor_always_bakes() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();

    let rotate_to = |curve| {
        let secret = SecretKey::generate(curve).unwrap();
        let hash = secret.public_key().hash();
        write_wallet(&site, "consensus", &secret.reveal());
        site.script(1, "key rotate new --yes").unwrap();
        site.stub_rpc(
            "$BAKER/consensus_key",
            &json!({ "active": { "pkh": hash } }),
        );
        hash
    };
    let bakes = |key| policy_of(&site, key).kinds.contains(&Kind::Block);
    let forbid_blocks = |key| {
        let edit = format!("key edit {key} --remove-kind block --yes");
        site.script(1, &edit).unwrap();
    };

    let tz3 = rotate_to(Curve::P256);
    assert!(bakes(tz3));
    forbid_blocks(tz3);
    let successor = rotate_to(Curve::Ed25519);
    assert!(bakes(successor) && !bakes(tz3));

    // Any other key lacks blocks only because its operator has chosen that.
    forbid_blocks(successor);
    assert!(!bakes(rotate_to(Curve::Ed25519)));
}

#[test]
#[ignore = "in test-rest"]
fn only_a_registration_needs_the_protocol_and_never_guesses_it() {
    let site = Site::new();
    site.set_protocol(None);
    site.script(1, UNATTENDED_SETUP).unwrap();
    write_wallet(&site, "consensus", "$OTHER_SECRET");

    let error = site.script(1, "key rotate new --yes").unwrap_err();
    assert!(error.contains("did not report its protocol"), "{error}");
    assert!(!error.contains("set consensus key"), "{error}");

    site.set_protocol(Some(PROTOCOL_027));
    let commands = site.script(1, "key rotate new --yes").unwrap();
    assert!(commands.contains("--consensus-key-pop edsig"), "{commands}");
}

#[test]
#[ignore = "in test-rest"]
fn a_rotation_can_be_repeated_until_its_keys_are_retired() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    let key = secret.public_key();
    write_wallet(&site, "consensus", &secret.reveal());
    let make_active = |key: &str| {
        site.stub_rpc("$BAKER/consensus_key", &json!({ "active": { "pkh": key } }));
    };
    let commands = ["key rotate new --yes", "key rotate new --generate --yes"];

    // Keys that this cluster hasn't enrolled may be another signer's, so they don't count as generated.
    site.fails_with(1, commands[1], "omit `--generate`");
    assert_eq!(site.key_file_count(1), 1);
    site.script(1, commands[0]).unwrap();

    let other_baker = SecretKey::generate(Curve::Ed25519).unwrap();
    for command in commands {
        let output = site.script(1, command).unwrap();
        assert!(output.contains("set consensus key"), "{output}");

        let ignored = format!("{command} --authorized-key {}", other_baker.public_key());
        site.fails_with(1, &ignored, "--add-authorized-key");
    }

    make_active(&key.hash().to_string());
    site.advance_chain(30);
    assert!(site.signs_with(key, 1, 8_012_375));
    for command in commands {
        let output = site.script(1, command).unwrap();
        assert!(output.contains("nothing to register"), "{output}");
        assert!(!output.contains("set consensus key"), "{output}");
    }

    // Someone at a terminal may be replacing stolen keys, so they must not be told that all is well.
    site.run(1, "key rotate new --generate")
        .play("... already exists. ... choose another directory");

    // A retired key may have been compromised, so nobody must be told to register it again.
    make_active("$BAKER");
    for command in commands {
        site.fails_with(1, command, "has been retired");
    }
    let disable = format!("key disable {} --yes", key.hash());
    site.script(1, &disable).unwrap();
    site.fails_with(1, commands[0], "has been retired");
    assert_eq!(site.key_file_count(1), 2);
}

#[test]
#[ignore = "in test-rest"]
fn a_new_key_does_not_inherit_authorized_keys_from_a_disabled_one_r49() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    site.script(1, "key disable $BAKER --yes").unwrap();
    write_wallet(&site, "consensus", "$OTHER_SECRET");

    site.fails_with(1, "key rotate new --yes", "add `--authorized-key");
    assert!(
        !site
            .script(1, "key list")
            .unwrap()
            .contains(&site.expand("$OTHER"))
    );

    site.run(1, "key rotate new")
        .play("... only for a disabled key, ... Authorized key (edpk...):");
    site.script(1, "key rotate new --authorized-key $CLIENT_KEY --yes")
        .unwrap();
}

#[test]
#[ignore = "in test-rest"]
fn a_companion_key_that_was_never_registered_is_reported() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    site.write(1, "words", "correct horse battery staple\n");
    let commands = site
        .script(1, "key rotate new --generate --password-file words --yes")
        .unwrap();
    let pending = |role: &str| {
        let command = commands
            .lines()
            .find(|line| line.contains(&format!("set {role} key")));
        let key = command
            .unwrap()
            .split([' ', ':'])
            .find_map(|word| word.parse::<PublicKey>().ok());
        json!([{ "cycle": 900, "pkh": key.unwrap().hash() }])
    };
    let is_reported = || {
        let (Ok(report) | Err(report)) = site.script(1, "check --json");
        report.contains("companion_unregistered")
    };

    assert!(!is_reported());

    let active = json!({ "pkh": "$BAKER" });
    site.stub_rpc("companion_key", &json!({ "active": null }));
    site.stub_rpc(
        "$BAKER/consensus_key",
        &json!({ "active": active, "pendings": pending("consensus") }),
    );
    assert!(is_reported());

    site.stub_rpc(
        "companion_key",
        &json!({ "active": null, "pendings": pending("companion") }),
    );
    assert!(!is_reported());
}

#[test]
#[ignore = "in test-rest"]
fn a_baker_that_is_moving_in_is_watched_by_every_later_leader_r55() {
    let site = Site::of_three();
    let new = SecretKey::generate(Curve::Ed25519).unwrap();
    let hash = new.public_key().hash();
    write_wallet(&site, "consensus", &new.reveal());
    site.stub_rpc(
        "$OTHER/consensus_key",
        &json!({ "active": { "pkh": "$OTHER" } }),
    );
    site.script(
        1,
        "key rotate new --baker $OTHER --authorized-key $CLIENT_KEY --yes",
    )
    .unwrap();
    for machine in 2..=3 {
        site.wait_for_success(machine, "grep $OTHER data/readiness.json");
    }

    let keys =
        json!({ "active": { "pkh": "$OTHER" }, "pendings": [{ "cycle": 903, "pkh": hash }] });
    site.stub_rpc("$OTHER/consensus_key", &keys);
    let position = json!({ "level": 8_012_341, "cycle": 900, "cycle_position": 10 });
    site.stub_rpc("current_level", &position);
    for machine in 1..=3 {
        site.kill(machine);
    }
    site.start(2);
    site.start(3);

    let activation = r#""activation":{"delegate":"$OTHER","cycle":903}"#;
    site.wait_for_output(2, "status --json", activation);
}

//! Gives bakers new keys with the commands in `docs/operate/key-rotation.md`. The mock
//! `octez-client` verifies each proof as the chain's protocol does.

use test_kit::octez_node::{PROTOCOL_026, PROTOCOL_027};
use tezos::{Curve, SecretKey};

use super::host::BakerHost;
use super::{WALLET, connect, key, local_entry, units};
use crate::support::manual::block_after;

const PAGE: &str = include_str!("../../../docs/operate/key-rotation.md");

fn set_protocol(host: &BakerHost, protocol: &str) {
    host.paste(&format!("echo {protocol} >/chain/protocol"));
}

/// Runs `key rotate`, and returns the commands that it prints.
fn next_steps(host: &BakerHost, options: &str) -> Vec<String> {
    let rotate = block_after(PAGE, "## 1. Create")
        .trim()
        .replace(" --generate", "");
    let output = host.paste(&format!(
        "{rotate} --baker $(cat /chain/baker) --yes {options}"
    ));

    let (_, steps) = output.split_once("Now connect your baker").unwrap();
    let commands = steps.lines().filter_map(|line| line.strip_prefix("    "));
    let with_user = commands.map(|command| {
        if command.starts_with("quorate") {
            format!("{command} --yes")
        } else {
            format!("runuser -u tezos -- {command}")
        }
    });
    with_user.collect()
}

/// Runs the commands, and checks that `signer` keeps signing in the meantime.
fn follow(host: &BakerHost, commands: &[String], signer: &str) {
    for command in commands {
        assert!(host.attest(1).ends_with(signer), "before {command}");
        host.paste(command);
    }
    assert!(host.attest(1).ends_with(signer));
}

/// Follows the guide. Until the new keys are active, `signer` signs.
fn rotate(host: &BakerHost, new: &[(&str, SecretKey); 2], options: &str, signer: &str) {
    host.paste(block_after(PAGE, "## Generate the keys with Octez"));
    follow(host, &next_steps(host, options), signer);
    activate(host, new);
}

/// Checks that the new keys are registered, and that the baker uses them once they are active.
fn activate(host: &BakerHost, new: &[(&str, SecretKey); 2]) {
    let [consensus, companion] = new.each_ref().map(|(_, key)| key.public_key().hash());
    host.paste(&format!("CONSENSUS={consensus} COMPANION={companion}"));

    for (role, key) in new {
        let pending = host.paste(&format!("cat /chain/pending-{role}"));
        assert_eq!(pending, key.public_key().hash().to_string());
    }

    let unauthenticated = "octez-client import secret key a http://127.0.0.1:6732/$CONSENSUS && octez-client sign message test for a";
    host.assert_fails(unauthenticated, "no authorized key");

    host.paste("echo $CONSENSUS $COMPANION >/chain/keys");
    assert!(host.attest(900).ends_with(" quorate"));
}

/// Generates the keys that the mock `octez-client gen keys` will return.
pub(super) fn prepare_keys(host: &BakerHost) -> [(&'static str, SecretKey); 2] {
    let new = ["consensus", "companion"].map(|role| (role, key(Curve::Bls12_381).0));
    host.write_wallet(
        "prepared",
        &new.each_ref()
            .map(|(role, key)| (*role, key, key.encrypt(b"").unwrap().to_string())),
    );
    new
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_baker_with_a_ledger_gets_new_keys_under_026_and_bakes_into_027() {
    let host = move_in_from_a_ledger(PROTOCOL_026).await;

    set_protocol(&host, PROTOCOL_027);
    assert!(host.attest(1).ends_with(" quorate"));
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_baker_with_a_ledger_gets_new_keys_under_027() {
    move_in_from_a_ledger(PROTOCOL_027).await;
}

/// Gives an empty cluster its first keys.
async fn move_in_from_a_ledger(protocol: &str) -> BakerHost {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    let new = prepare_keys(&host);
    host.write_wallet(
        WALLET,
        &[("baker", &baker, "ledger://a-b-c-d/ed25519/0h/0h".to_owned())],
    );
    host.start("packages", &hash).await;
    set_protocol(&host, protocol);

    host.assert_fails(
        "quorate key import --file ~tezos/.tezos-client/secret_keys --name baker",
        "key-rotation.md",
    );
    rotate(
        &host,
        &new,
        "--authorized-key $(quorate connect --request-key --yes)",
        "old",
    );
    host
}

/// Returns a baker that bakes with its tz3 manager key in Quorate, and its next keys.
async fn baking_with_manager_key() -> (BakerHost, [(&'static str, SecretKey); 2]) {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::P256);
    let new = prepare_keys(&host);
    host.write_wallet(WALLET, &[local_entry("baker", &baker)]);
    host.start("packages", &hash).await;
    connect::enroll(&host, &hash, "$WALLET");
    host.paste("quorate connect 127.0.0.2 --yes");
    (host, new)
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_rotation_that_is_overtaken_by_027_prints_new_commands() {
    let (host, new) = baking_with_manager_key().await;
    host.paste(block_after(PAGE, "## Generate the keys with Octez"));
    let under_026 = next_steps(&host, "");

    set_protocol(&host, PROTOCOL_027);
    let stale = Vec::from_iter(under_026.iter().filter(|command| command.contains("-pop")));
    assert_eq!(stale.len(), 2);
    for command in stale {
        host.assert_fails(command, "incorrect proof");
    }

    follow(&host, &next_steps(&host, ""), "quorate");
    activate(&host, &new);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_tz1_key_is_registered_with_a_proof_only_under_027() {
    let (host, _) = baking_with_manager_key().await;
    let (new, hash) = key(Curve::Ed25519);
    host.paste(&format!(
        "mkdir -p /media/usb/new-keys &&
        echo '[{{\"name\":\"consensus\",\"value\":\"{}\"}}]' >/media/usb/new-keys/secret_keys",
        *new.reveal()
    ));
    let registration = |commands: &[String]| {
        let command = commands
            .iter()
            .find(|line| line.contains("set consensus key"));
        command.unwrap().clone()
    };

    let under_026 = next_steps(&host, "");
    follow(&host, &under_026, "quorate");

    // Without a proof, octez-client asks the cluster for one.
    set_protocol(&host, PROTOCOL_027);
    host.assert_fails(&registration(&under_026), "quorate key prove-possession");
    let under_027 = next_steps(&host, "");
    follow(&host, &under_027, "quorate");

    host.paste(&format!("echo {hash} >/chain/keys"));
    assert!(host.attest(900).ends_with(" quorate"));

    set_protocol(&host, PROTOCOL_026);
    host.assert_fails(&registration(&under_027), "unused_bls_proof");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_baker_whose_manager_key_is_in_quorate_gets_new_keys() {
    let (host, new) = baking_with_manager_key().await;

    rotate(&host, &new, "", "quorate");
    host.paste("! quorate key list | grep update_consensus_key");

    // A second baker's wallet looks like this if its operator skipped step 2.
    host.paste("cp $WALLET/before-quorate-2/* $WALLET && systemctl restart $BAKER");
    host.check_fails_with(
        "wallet_lacks_key",
        &[&new[0].1.public_key().hash().to_string()],
    );
    host.paste("quorate connect --yes");
    assert!(host.attest(1).ends_with(" quorate"));
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_baker_is_ready_only_once_it_has_loaded_its_new_keys() {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    let new = prepare_keys(&host).map(|(_, key)| key.public_key().hash());
    host.write_wallet(WALLET, &[local_entry("baker", &baker)]);
    host.start("packages", &hash).await;
    let restart_with = |aliases: &str| {
        host.paste(&format!(
            "echo BAKER_KEY={aliases} >>/etc/default/octez-baker; systemctl restart $BAKER"
        ));
        host.attest(1);
    };
    let wait_for_report = |is_ready: bool| {
        units::wait_until(
            &host,
            &format!("grep -q {is_ready} /volumes/quorate/readiness.json"),
        );
    };

    host.paste(&format!(
        "quorate key rotate /prepared --baker {hash} --authorized-key none --yes &&
        quorate connect 127.0.0.2 --key {} --key {} --yes",
        new[0], new[1]
    ));
    wait_for_report(true);

    restart_with(&new[0].to_string());
    assert!(host.check().contains("omits baker, which is still active"));
    restart_with("baker");
    assert!(host.check().contains("add that key to its command line"));
    wait_for_report(false);

    restart_with("");
    host.paste("touch $WALLET/*");
    assert!(!host.check().contains("Ready: "));

    restart_with("");
    assert!(host.check().contains("Ready: your baker can use"));
    wait_for_report(true);
}

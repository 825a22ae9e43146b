//! `quorate connect` with each way of installing Octez: packages, octez-manager and TezBake.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use tezos::Curve;

use super::bakery::Bakery;
use super::{WALLET, key, local};

const TEST_SIGNATURE_OK: &str = "ok: your baker's wallet received a test signature";

/// Imports the key named `baker` from the wallet in `dir`, and enrolls it with an authorized key.
pub(super) fn enroll(bakery: &Bakery, hash: &str, dir: &str) {
    bakery.paste(&format!(
        "quorate key import --file {dir}/secret_keys --name baker &&
        quorate key enroll {hash} --role baker --chain mainnet=501 --operation failing_noop --yes \
          --authorized-key $(quorate connect --request-key --yes)"
    ));
}

/// Returns the wallet commands that `connect` has left to the operator.
pub(super) fn printed_commands(output: &str) -> String {
    let commands = output
        .lines()
        .filter(|line| line.contains("install -D") || line.ends_with("--force"));
    Vec::from_iter(commands).join("\n")
}

#[track_caller]
pub(super) fn has(said: &str, parts: &[&str]) {
    for part in parts {
        assert!(said.contains(part), "no {part:?} in {said}");
    }
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn every_name_of_a_key_is_replaced_beside_another_haproxy() {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::Secp256k1);
    let (payouts, _) = key(Curve::Secp256k1);
    bakery.wallet(
        WALLET,
        &[
            local("baker", &baker),
            local("alice's key", &baker),
            local("payouts", &payouts),
        ],
    );
    bakery.wallet("root/.tezos-client", &[local("spare", &baker)]);
    let theirs = "defaults\n mode http\nfrontend mine\n bind 127.0.0.1:6732\n http-request return status 404\n";
    bakery.write("etc/haproxy/haproxy.cfg", theirs);

    bakery.start("packages", &hash).await;
    enroll(&bakery, &hash, "$WALLET");
    bakery
        .paste("systemctl start haproxy; sha256sum $WALLET/*_key* /etc/haproxy/haproxy.cfg >sums");
    assert_eq!(bakery.attest(1), "501 old");

    bakery.refuses("quorate connect 127.0.0.2", "use `--yes`");
    bakery.paste("sha256sum --check sums");
    bakery.check_fails_with("wallet_bypasses", &["alice's key"]);

    let said = bakery.paste("quorate connect http://127.0.0.2:6732/ --yes");
    let import = "runuser -u tezos -- /usr/bin/octez-client --base-dir /var/tezos/.tezos-client --endpoint http://127.0.0.1:8732 import";
    has(
        &said,
        &[
            import,
            "backed up to /var/tezos/.tezos-client/before-quorate-1",
            "It contains your baker's secret key",
            TEST_SIGNATURE_OK,
            "ok: every reachable node responds",
            "HAProxy at http://127.0.0.1:6733",
            "systemctl stop octez-baker.service",
        ],
    );
    assert_eq!(bakery.attest(1), "502 quorate");

    // The secret key remains only in the backups of the two wallets.
    let secret = baker.reveal();
    let files = bakery.paste(&format!(
        "grep -rl {} /var/tezos ~/.tezos-client",
        secret.trim_start_matches("unencrypted:")
    ));
    assert_eq!(files.lines().count(), 2, "{files}");
    for file in files.lines() {
        assert!(file.ends_with("/before-quorate-1/secret_keys"), "{files}");
    }
    bakery.paste("grep -q unencrypted:spsk $WALLET/secret_keys && grep haproxy sums | sha256sum --check && systemctl is-active haproxy");

    // Running `connect` again restores a missing node.
    bakery.paste("systemctl stop quorate-follow && sed -i 's/server n1 127.0.0.2/server n9 127.0.0.9/' /etc/quorate/haproxy.cfg");
    bakery.paste("quorate connect && ! grep n9 /etc/quorate/haproxy.cfg");

    // Version 0.7.0 wrote no connection record, so `connect` then needs a node's address. It keeps
    // the operator's own edits and leaves the baker running.
    bakery.paste("systemctl stop quorate-follow && rm /etc/quorate/connection.json");
    bakery
        .paste("sed -i 's/retries 2/retries 1/; s/server n1 127.0.0.2/server n9 127.0.0.9/' /etc/quorate/haproxy.cfg");
    bakery.refuses("quorate connect", "specify a running node");
    bakery.refuses("quorate connect 127.0.0.2", "127.0.0.2:6732 instead");
    let said = bakery.paste("quorate connect 127.0.0.2 --yes");
    assert!(!said.contains("systemctl"), "{said}");
    bakery
        .paste("grep -q 'retries 1' /etc/quorate/haproxy.cfg && ! grep n9 /etc/quorate/haproxy.cfg && quorate connect");

    bakery.paste("systemctl stop $BAKER quorate-haproxy");
    bakery.check_fails_with("balancer_down", &["http://127.0.0.1:6733"]);
    bakery.refuses("quorate connect", "systemctl restart octez-baker.service");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_stopped_baker_of_octez_manager_is_found() {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::Ed25519);
    bakery.wallet("var/lib/octez/baker-main", &[local("baker", &baker)]);
    bakery.start("manager", &hash).await;

    let output = bakery.paste("quorate connect --show");
    has(
        &output,
        &[
            "user octez, wallet /var/lib/octez/baker-main",
            "systemctl stop octez-baker@main.service",
        ],
    );

    bakery.paste("systemctl stop $BAKER");
    enroll(&bakery, &hash, "$WALLET");
    let said = bakery.paste("quorate connect 127.0.0.2 --yes");

    let client = "-u octez -- /opt/octez/octez-client --base-dir /var/lib/octez/baker-main --endpoint http://127.0.0.1:18732";
    has(
        &said,
        &[
            client,
            "systemctl restart octez-baker@main.service",
            TEST_SIGNATURE_OK,
        ],
    );
    assert_eq!(bakery.attest(1), "501 quorate");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn the_signer_of_tezbake_is_found_and_stopped() {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::Ed25519);
    let signer = "bb-default-signer-xtz-signer.service";
    bakery.wallet(
        "bake-buddy/signer/data/.tezos-signer",
        &[local("baker", &baker)],
    );
    bakery.wallet(
        "bake-buddy/node/data/.tezos-client",
        &[("baker", &baker, format!("remote:{hash}"))],
    );
    bakery.start("tezbake", &hash).await;
    bakery.paste(&format!(
        "systemctl enable --now {signer}; curl -s --retry 20 --retry-delay 1 --retry-connrefused 127.0.0.1:20090"
    ));
    assert_eq!(bakery.attest(1), "501 old");

    let dir = "/bake-buddy/signer/data/.tezos-signer";
    let refused = format!(
        "quorate key import --file {dir}/secret_keys && quorate key enroll {hash} --chain mainnet=501 --yes"
    );
    bakery.refuses(
        &refused,
        &format!("with `systemctl disable --now {signer}`"),
    );

    // Stopping the signer isn't enough, because it would start again at the next boot.
    bakery.paste(&format!("systemctl stop {signer}"));
    enroll(&bakery, &hash, dir);
    bakery.check_fails_with("old_signer", &[signer, "at boot", &hash]);

    let output = bakery.paste("quorate connect 127.0.0.2 --yes");
    has(
        &output,
        &["-u bb -- /bake-buddy/node/bin/client --base-dir"],
    );
    bakery.refuses(&format!("systemctl is-enabled {signer}"), "disabled");
    assert_eq!(bakery.attest(1), "502 quorate");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn no_user_makes_root_run_a_program_and_no_node_changes_an_address() {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::Ed25519);
    let (other, _) = key(Curve::Ed25519);
    bakery.wallet(WALLET, &[local("baker", &baker)]);
    bakery.wallet("root/.tezos-client", &[local("spare", &baker)]);
    bakery.start("packages", &hash).await;
    enroll(&bakery, &hash, "$WALLET");

    // Start a root process whose command line points to a directory that Alice controls.
    bakery.paste(
        "runuser -u alice -- sh -c 'mkdir /tmp/a; printf \"#!/bin/sh\\ntouch /hacked\" >/tmp/a/client; chmod +x /tmp/a/client'
        setsid -f bash -c 'exec -a /tmp/a/baker python3 -c \"import time; time.sleep(99)\" run remotely' >/dev/null 2>&1
        timeout 30 sh -c 'until pgrep -f ^/tmp/a/baker; do sleep 0.1; done'",
    );
    bakery.refuses("quorate connect 127.0.0.2 --yes", "has no unit");

    // Make the load balancer return the wrong public key for the baker's address.
    bakery.paste(
        "sed -i 's#unencrypted:[^\"]*#http://127.0.0.1:6732/'$(cat /chain/baker)'#' ~/.tezos-client/secret_keys",
    );
    bakery.paste("sed -i '/^backend quorate/a\\    http-request return status 200 content-type application/json file /liar if { path_end '$(cat /chain/baker)' }' /etc/quorate/haproxy.cfg");
    bakery.paste(&format!(
        "echo '{{\"public_key\":\"{}\"}}' >/liar",
        other.public_key()
    ));
    bakery.refuses(
        "quorate connect --yes",
        &format!("is no longer {hash}, so no baker was started"),
    );
    bakery.check_fails_with("wallet_key_mismatch", &[]);

    // Alice's program never ran.
    bakery.refuses(
        "quorate connect --request-key --base-dir ~/.tezos-client --yes; ls /hacked",
        "No such file",
    );
    bakery.refuses("systemctl is-active $BAKER", "inactive");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_second_baker_gets_a_new_request_key_and_no_copy() {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::Ed25519);
    bakery.wallet(WALLET, &[local("baker", &baker)]);
    bakery.start("packages", &hash).await;
    enroll(&bakery, &hash, "$WALLET");
    bakery.paste("quorate connect 127.0.0.2 --yes");
    assert_eq!(bakery.attest(1), "501 quorate");

    bakery.paste("cp -a $WALLET /var/tezos/second");
    assert_eq!(bakery.attest(1), "502 quorate");

    let connect = "quorate connect --base-dir /var/tezos/second --yes";
    let advice = |said: &str, prefix: &str| {
        let commands: Vec<_> = said
            .lines()
            .filter(|line| line.trim().starts_with(prefix))
            .collect();
        commands.join("\n")
    };
    let said = bakery.try_paste(connect).unwrap_err();
    has(
        &said,
        &[
            "/var/tezos/second cannot be connected",
            "same authorized key",
        ],
    );

    // The copy is also refused if its watermarks are recent, as they would be if its own baker were
    // running but couldn't reach a signer yet.
    bakery.paste("sed -i s/502/900/ /var/tezos/second/*marks; sed -i s/:6732/:6799/ /var/tezos/second/secret_keys");
    let bakes = "for level in $(seq 503 800); do echo $level >/chain/level; curl -s 127.0.0.1:9000; command sleep 1; done";
    bakery.refuses(
        &format!("curl -s 127.0.0.1:9000; {bakes} >/dev/null & trap \"kill $!\" EXIT; {connect}"),
        "same authorized key",
    );

    bakery.paste(&advice(&said, "runuser"));
    has(
        &bakery.try_paste(connect).unwrap_or_else(|said| said),
        &["gen keys quorate-requests", "`--pre-emptive-forge-time 0`"],
    );

    // From here on, this machine acts as the second baker's host.
    bakery.paste("systemctl stop $BAKER; mv $WALLET /first; mv /var/tezos/second $WALLET");
    let said = bakery.try_paste("quorate check").unwrap_err();
    has(
        &said,
        &[
            "is not authorized for",
            "Add `--record-state`",
            "If no other host",
        ],
    );

    let authorize = advice(&said, &format!("quorate key edit {hash} --add-auth"));
    has(
        &bakery.paste(&format!("{authorize} --yes")),
        &["`BindsTo=`"],
    );
    bakery.paste(&advice(&said, "systemctl restart octez"));
    has(&bakery.attest(1), &[" quorate"]);
    let output = bakery.paste("quorate cluster status");
    has(&output, &["of 2 bakers active"]);

    bakery.refuses(
        &format!(
            "quorate key edit {hash} --authorized-key {}",
            baker.public_key()
        ),
        "will be refused",
    );

    // Switch back to the first baker's keys after that baker has fallen behind.
    bakery.attest(60);
    bakery.attest(1);
    bakery.paste("cp /first/*_key* $WALLET");
    bakery.check_fails_with("baker_behind", &["this host is 6"]);
}

/// Returns the `octez-client` commands in the manual and in the product's source.
fn quoted_client_commands() -> BTreeSet<String> {
    // With `-z`, a match can follow a string literal that continues on the next line.
    let output = Command::new("grep")
        .args([
            "-rhozP",
            r#"(?m)(?:^|[`"])\Koctez-client (?:[^`"\\\n]|\\\n)+"#,
        ])
        .args([
            "docs",
            "README.md",
            "cli/src",
            "node/src",
            "status/src",
            "tezos/src",
        ])
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."))
        .output()
        .unwrap();

    str::from_utf8(&output.stdout)
        .unwrap()
        .split_terminator('\0')
        .map(|command| command.split("\\\n").map(str::trim_start).collect())
        .collect()
}

/// Covers the commands quoted in prose and messages. The other tests run the shell blocks.
#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn octez_client_knows_each_command_in_our_texts() {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::Ed25519);
    let (new, _) = key(Curve::Bls12_381);
    for dir in [WALLET, "root/.tezos-client"] {
        bakery.wallet(dir, &[local("baker", &baker)]);
    }
    bakery.start("packages", &hash).await;

    let commands = quoted_client_commands();
    assert!(commands.len() >= 9, "{commands:?}");

    let proof = new
        .prove_possession(new.public_key().as_raw())
        .unwrap()
        .to_string();
    let values = [
        ("WALLET", "$WALLET"),
        ("OCTEZ_NODE", "$ENDPOINT"),
        ("URL/KEY", &local("baker", &baker).2),
        ("{url}/{}", &local("baker", &baker).2),
        ("ALIAS", "baker"),
        ("MY_BAKER", "baker"),
        ("NAME", "baker"),
        ("{address}", &hash),
        ("{manager}", &hash),
        ("{name}", "consensus"),
        ("{role}", "consensus"),
        (
            "unencrypted:{}",
            &format!("unencrypted:{}", new.public_key()),
        ),
        ("-pop {}", &format!("-pop {proof}")),
    ];

    for mut command in commands {
        // Some commands are quoted without their last arguments.
        let rest = match command.rsplit(' ').next() {
            Some("message") => " test for baker",
            Some("0x03") => " for baker",
            Some("text:unencrypted:{}") => &format!(" --consensus-key-pop {proof}"),
            _ => "",
        };
        for (placeholder, value) in &values {
            command = command.replace(placeholder, value);
        }
        bakery.paste(&format!("echo words | {command}{rest}"));
    }
}

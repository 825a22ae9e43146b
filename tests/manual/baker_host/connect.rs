//! `quorate connect` with each way of installing Octez: packages, octez-manager and TezBake.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use tezos::Curve;

use super::host::BakerHost;
use super::{WALLET, key, local_entry};

const TEST_SIGNATURE_OK: &str = "ok: your baker's wallet received a test signature";

/// Imports the key named `baker` from the wallet in `dir`, and enrolls it with an authorized key.
pub(super) fn enroll(host: &BakerHost, hash: &str, dir: &str) {
    host.paste(&format!(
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
pub(super) fn assert_contains_all(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "no {part:?} in {output}");
    }
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn connect_replaces_every_alias_and_leaves_another_haproxy_alone() {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Secp256k1);
    let (payouts, _) = key(Curve::Secp256k1);
    host.write_wallet(
        WALLET,
        &[
            local_entry("baker", &baker),
            local_entry("alice's key", &baker),
            local_entry("payouts", &payouts),
        ],
    );
    host.write_wallet("root/.tezos-client", &[local_entry("spare", &baker)]);
    let existing_config = "defaults\n mode http\nfrontend mine\n bind 127.0.0.1:6732\n http-request return status 404\n";
    host.write("etc/haproxy/haproxy.cfg", existing_config);

    host.start("packages", &hash).await;
    enroll(&host, &hash, "$WALLET");
    host.paste("systemctl start haproxy; sha256sum $WALLET/*_key* /etc/haproxy/haproxy.cfg >sums");
    assert_eq!(host.attest(1), "501 old");

    host.assert_fails("quorate connect 127.0.0.2", "use `--yes`");
    host.paste("sha256sum --check sums");
    host.check_fails_with("wallet_bypasses", &["alice's key"]);

    let output = host.paste("quorate connect http://127.0.0.2:6732/ --yes");
    let import = "runuser -u tezos -- /usr/bin/octez-client --base-dir /var/tezos/.tezos-client --endpoint http://127.0.0.1:8732 import";
    assert_contains_all(
        &output,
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
    assert_eq!(host.attest(1), "502 quorate");

    // The secret key remains only in the backups of the two wallets.
    let secret = baker.reveal();
    let files = host.paste(&format!(
        "grep -rl {} /var/tezos ~/.tezos-client",
        secret.trim_start_matches("unencrypted:")
    ));
    assert_eq!(files.lines().count(), 2, "{files}");
    for file in files.lines() {
        assert!(file.ends_with("/before-quorate-1/secret_keys"), "{files}");
    }
    host.check_fails_with("secret_in_backup", &["before-quorate-1"]);
    host.paste("grep -q unencrypted:spsk $WALLET/secret_keys && grep haproxy sums | sha256sum --check && systemctl is-active haproxy");

    // Running `connect` again restores a missing node, once HAProxy accepts the rest of the file.
    host.paste("systemctl stop quorate-follow && sed -i 's/server n1 127.0.0.2/server n9 127.0.0.9/' /etc/quorate/haproxy.cfg");
    host.paste("echo '    mistake' >>/etc/quorate/haproxy.cfg");
    host.assert_fails("quorate connect", "[/etc/quorate/haproxy.cfg:");
    host.paste("sed -i '$d' /etc/quorate/haproxy.cfg");
    host.paste("quorate connect && ! grep n9 /etc/quorate/haproxy.cfg");

    // Version 0.7.0 wrote no connection record, so `connect` then needs a node's address. It keeps
    // the operator's own edits and leaves the baker running.
    host.paste("systemctl stop quorate-follow && rm /etc/quorate/connection.json");
    host
        .paste("sed -i 's/retries 2/retries 1/; s/server n1 127.0.0.2/server n9 127.0.0.9/' /etc/quorate/haproxy.cfg");
    host.assert_fails("quorate connect", "specify a running node");
    host.assert_fails("quorate connect 127.0.0.2", "127.0.0.2:6732 instead");
    let output = host.paste("quorate connect 127.0.0.2 --yes");
    assert!(!output.contains("systemctl"), "{output}");
    host
        .paste("grep -q 'retries 1' /etc/quorate/haproxy.cfg && ! grep n9 /etc/quorate/haproxy.cfg && quorate connect");

    host.paste("systemctl stop $BAKER quorate-haproxy");
    host.check_fails_with("balancer_down", &["http://127.0.0.1:6733"]);
    host.assert_fails("quorate connect", "systemctl restart octez-baker.service");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_terminal_moves_the_secret_key_to_durable_storage_outside_the_wallet() {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    host.write_wallet(WALLET, &[local_entry("baker", &baker)]);
    host.start("packages", &hash).await;
    enroll(&host, &hash, "$WALLET");

    let output = host.paste(
        r#"after() { timeout 60 sh -c 'until grep -qs "$0" screen; do sleep 0.1; done; sleep 0.5' "$1"; }
        {
            after 'Directory for the copy'; echo $WALLET/copy
            after 'outside the wallet'; echo /dev/shm/copy
            after 'survive a reboot'; echo /volumes/usb
            after 'yes/no'; echo yes
            after 'test signature'
        } | script -qefc 'stty cols 200; quorate connect 127.0.0.2' screen"#,
    );
    assert_contains_all(&output, &["backed up to /volumes/usb/before-quorate-1"]);
    assert_eq!(host.attest(1), "501 quorate");

    let secret = baker.reveal();
    let files = host.paste(&format!(
        "grep -rl {} /var/tezos /volumes/usb /dev/shm",
        secret.trim_start_matches("unencrypted:")
    ));
    assert_eq!(files.trim(), "/volumes/usb/before-quorate-1/secret_keys");
    host.check_baker().unwrap();
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_stopped_baker_of_octez_manager_is_found() {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    host.write_wallet("var/lib/octez/baker-main", &[local_entry("baker", &baker)]);
    host.start("manager", &hash).await;

    let output = host.paste("quorate connect --show");
    assert_contains_all(
        &output,
        &[
            "user octez, wallet /var/lib/octez/baker-main",
            "systemctl stop octez-baker@main.service",
        ],
    );

    host.paste("systemctl stop $BAKER");
    enroll(&host, &hash, "$WALLET");
    let output = host.paste("quorate connect 127.0.0.2 --yes");

    let client = "-u octez -- /opt/octez/octez-client --base-dir /var/lib/octez/baker-main --endpoint http://127.0.0.1:18732";
    assert_contains_all(
        &output,
        &[
            client,
            "systemctl restart octez-baker@main.service",
            TEST_SIGNATURE_OK,
        ],
    );
    assert_eq!(host.attest(1), "501 quorate");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn the_signer_of_tezbake_is_found_and_stopped() {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    let signer = "bb-default-signer-xtz-signer.service";
    host.write_wallet(
        "bake-buddy/signer/data/.tezos-signer",
        &[local_entry("baker", &baker)],
    );
    host.write_wallet(
        "bake-buddy/node/data/.tezos-client",
        &[("baker", &baker, format!("remote:{hash}"))],
    );
    host.start("tezbake", &hash).await;
    host.paste(&format!(
        "systemctl enable --now {signer}; curl -s --retry 20 --retry-delay 1 --retry-connrefused 127.0.0.1:20090"
    ));
    assert_eq!(host.attest(1), "501 old");

    let dir = "/bake-buddy/signer/data/.tezos-signer";
    let refused = format!(
        "quorate key import --file {dir}/secret_keys && quorate key enroll {hash} --chain mainnet=501 --yes"
    );
    host.assert_fails(
        &refused,
        &format!("with `systemctl disable --now {signer}`"),
    );

    // Stopping the signer isn't enough, because it would start again at the next boot.
    host.paste(&format!("systemctl stop {signer}"));
    enroll(&host, &hash, dir);
    host.check_fails_with("old_signer", &[signer, "at boot", &hash]);

    let output = host.paste("quorate connect 127.0.0.2 --yes");
    assert_contains_all(
        &output,
        &["-u bb -- /bake-buddy/node/bin/client --base-dir"],
    );
    host.assert_fails(&format!("systemctl is-enabled {signer}"), "disabled");
    assert_eq!(host.attest(1), "502 quorate");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn connect_rejects_untrusted_programs_and_substituted_public_keys() {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    let (other, _) = key(Curve::Ed25519);
    host.write_wallet(WALLET, &[local_entry("baker", &baker)]);
    host.write_wallet("root/.tezos-client", &[local_entry("spare", &baker)]);
    host.start("packages", &hash).await;
    enroll(&host, &hash, "$WALLET");

    // Start a root process whose command line points to a directory that Alice controls.
    host.paste(
        "runuser -u alice -- sh -c 'mkdir /tmp/a; printf \"#!/bin/sh\\ntouch /hacked\" >/tmp/a/client; chmod +x /tmp/a/client'
        setsid -f bash -c 'exec -a /tmp/a/baker python3 -c \"import time; time.sleep(99)\" run remotely' >/dev/null 2>&1
        timeout 30 sh -c 'until pgrep -f ^/tmp/a/baker; do sleep 0.1; done'",
    );
    host.assert_fails("quorate connect 127.0.0.2 --yes", "has no unit");

    // Make the load balancer return the wrong public key for the baker's address.
    host.paste(
        "sed -i 's#unencrypted:[^\"]*#http://127.0.0.1:6732/'$(cat /chain/baker)'#' ~/.tezos-client/secret_keys",
    );
    host.paste("sed -i '/^backend quorate/a\\    http-request return status 200 content-type application/json file /liar if { path_end '$(cat /chain/baker)' }' /etc/quorate/haproxy.cfg");
    host.paste(&format!(
        "echo '{{\"public_key\":\"{}\"}}' >/liar",
        other.public_key()
    ));
    host.assert_fails(
        "quorate connect --yes",
        &format!("is no longer {hash}, so no baker was started"),
    );
    host.check_fails_with("wallet_key_mismatch", &[]);

    // Alice's program never ran.
    host.assert_fails(
        "quorate connect --request-key --base-dir ~/.tezos-client --yes; ls /hacked",
        "No such file",
    );
    host.assert_fails("systemctl is-active $BAKER", "inactive");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_second_baker_needs_its_own_authorized_key() {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    host.write_wallet(WALLET, &[local_entry("baker", &baker)]);
    host.start("packages", &hash).await;
    enroll(&host, &hash, "$WALLET");
    host.paste("quorate connect 127.0.0.2 --yes");
    assert_eq!(host.attest(1), "501 quorate");

    host.paste("cp -a $WALLET /var/tezos/second");
    assert_eq!(host.attest(1), "502 quorate");

    let connect = "quorate connect --base-dir /var/tezos/second --yes";
    let advice = |output: &str, prefix: &str| {
        let commands: Vec<_> = output
            .lines()
            .filter(|line| line.trim().starts_with(prefix))
            .collect();
        commands.join("\n")
    };
    let output = host.try_paste(connect).unwrap_err();
    assert_contains_all(
        &output,
        &[
            "/var/tezos/second cannot be connected",
            "same authorized key",
        ],
    );

    // The copy is also refused if its watermarks are recent, as they would be if its own baker were
    // running but couldn't reach a signer yet.
    host.paste("sed -i s/502/900/ /var/tezos/second/*marks; sed -i s/:6732/:6799/ /var/tezos/second/secret_keys");
    let bake_loop = "for level in $(seq 503 800); do echo $level >/chain/level; curl -s 127.0.0.1:9000; command sleep 1; done";
    host.assert_fails(
        &format!(
            "curl -s 127.0.0.1:9000; {bake_loop} >/dev/null & trap \"kill $!\" EXIT; {connect}"
        ),
        "same authorized key",
    );

    host.paste(&advice(&output, "runuser"));
    assert_contains_all(
        &host.try_paste(connect).unwrap_or_else(|output| output),
        &["gen keys quorate-requests", "`--pre-emptive-forge-time 0`"],
    );

    // From here on, this machine acts as the second baker's host.
    host.paste("systemctl stop $BAKER; mv $WALLET /first; mv /var/tezos/second $WALLET");
    let output = host.try_paste("quorate check").unwrap_err();
    assert_contains_all(
        &output,
        &[
            "is not authorized for",
            "Add `--record-state`",
            "If no other host",
        ],
    );

    let authorize = advice(&output, &format!("quorate key edit {hash} --add-auth"));
    assert_contains_all(&host.paste(&format!("{authorize} --yes")), &["`BindsTo=`"]);
    host.paste(&advice(&output, "systemctl restart octez"));
    assert_contains_all(&host.attest(1), &[" quorate"]);
    let output = host.paste("quorate cluster status");
    assert_contains_all(&output, &["of 2 bakers active"]);

    host.assert_fails(
        &format!(
            "quorate key edit {hash} --authorized-key {}",
            baker.public_key()
        ),
        "will be refused",
    );

    // Switch back to the first baker's keys after that baker has fallen behind.
    host.attest(60);
    host.attest(1);
    host.paste("cp /first/*_key* $WALLET");
    host.check_fails_with("baker_behind", &["this host is 6"]);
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
async fn octez_client_accepts_every_command_in_docs_and_messages() {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    let (new, _) = key(Curve::Bls12_381);
    for dir in [WALLET, "root/.tezos-client"] {
        host.write_wallet(dir, &[local_entry("baker", &baker)]);
    }
    host.start("packages", &hash).await;

    let commands = quoted_client_commands();
    assert!(commands.len() >= 9, "{commands:?}");

    let proof = new
        .prove_possession(new.public_key().as_raw())
        .unwrap()
        .to_string();
    let values = [
        ("WALLET", "$WALLET"),
        ("OCTEZ_NODE", "$ENDPOINT"),
        ("SIGNER_URL/OLD_KEY", &local_entry("baker", &baker).2),
        ("URL/KEY", &local_entry("baker", &baker).2),
        ("{url}/{}", &local_entry("baker", &baker).2),
        ("ALIAS", "baker"),
        ("MY_BAKER", "baker"),
        ("NAME", "baker"),
        ("PUBLIC_KEY", &new.public_key().to_string()),
        (
            "{arguments}",
            &format!(
                "set consensus key for baker to text:unencrypted:{} --consensus-key-pop {proof}",
                new.public_key()
            ),
        ),
        ("PROOF", &proof),
        ("{address}", &hash),
        ("{name}", "consensus"),
    ];

    for mut command in commands {
        // Some commands are quoted without their last arguments.
        let rest = match command.rsplit(' ').next() {
            Some("message") => " test for baker",
            Some("0x03") => " for baker",
            _ => "",
        };
        for (placeholder, value) in &values {
            command = command.replace(placeholder, value);
        }
        host.paste(&format!("echo words | {command}{rest}"));
    }
}

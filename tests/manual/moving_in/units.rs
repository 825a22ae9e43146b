//! `quorate connect` and `quorate check` with units and containers that they must not simply stop.

use tezos::Curve;

use super::bakery::Bakery;
use super::connect::{enroll, has, printed_commands};
use super::{WALLET, key, local};
use crate::support::manual::block_after;

fn wait_until(bakery: &Bakery, condition: &str) {
    bakery.paste(&format!(
        "timeout 60 sh -c 'until {condition}; do sleep 0.2; done'"
    ));
}

/// Replaces the packaged baker with `tezos.service`, which runs this script.
fn bake_with_script(bakery: &Bakery, script: &str) {
    bakery.paste(&format!(
        "systemctl disable --now $BAKER && rm /etc/systemd/system/octez-*baker.service &&
        printf '#!/bin/sh\n{script}\n' >/usr/local/bin/start && chmod +x /usr/local/bin/start &&
        printf '[Service]\nUser=tezos\nExecStart=/usr/local/bin/start\n[Install]\nWantedBy=multi-user.target\n' \
          >/etc/systemd/system/tezos.service &&
        systemctl enable --now tezos"
    ));
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_unit_that_runs_several_programs_is_left_to_the_operator() {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::Ed25519);
    bakery.wallet("var/tezos/.tezos-signer", &[local("baker", &baker)]);
    bakery.wallet(
        "var/tezos/own",
        &[("baker", &baker, format!("tcp://127.0.0.1:7732/{hash}"))],
    );
    bakery.start("packages", &hash).await;
    bakery.paste(&format!(
        "quorate key import --file ~tezos/.tezos-signer/secret_keys && quorate key enroll {hash} --chain mainnet=501 --yes"
    ));
    bake_with_script(
        &bakery,
        "octez-signer launch socket signer &\nexec octez-baker -d /var/tezos/own run remotely",
    );
    wait_until(&bakery, "ss -ltn | grep -q :7732");
    assert_eq!(bakery.attest(1), "501 old");

    let output = bakery
        .try_paste("quorate connect 127.0.0.2 --yes")
        .unwrap_err();
    has(
        &output,
        &[
            "would also stop octez-baker",
            "Remove the signer from line 2 of /usr/local/bin/start",
        ],
    );
    bakery.paste("systemctl is-enabled tezos");
    assert_eq!(bakery.attest(1), "502 old");

    bakery.paste(&printed_commands(&output));
    bakery.check_fails_with("baker_needs_restart", &[]);
    bakery.paste("sed -i 2d /usr/local/bin/start && systemctl restart tezos");
    assert_eq!(bakery.attest(1), "503 quorate");
    let output = bakery.check();
    has(
        &output,
        &["Connected: the cluster signed for your baker (tezos.service)"],
    );

    // Only the record links the stopped unit to its wallet.
    bakery.paste("systemctl disable --now tezos");
    bakery.check_fails_with("baker_stopped", &["tezos.service"]);
    bakery.check_fails_with("baker_disabled", &["tezos.service"]);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_baker_that_is_bound_to_signatory_is_not_started() {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::Ed25519);
    let drop_in = "etc/systemd/system/octez-baker@main.service.d/signer.conf";
    bakery.write(
        drop_in,
        "[Unit]\nBindsTo=octez-signatory@main.service\nAfter=octez-signatory@main.service\n",
    );
    bakery.wallet("var/lib/octez/signatory/main", &[local("baker", &baker)]);
    bakery.wallet(
        "var/lib/octez/baker-main",
        &[("baker", &baker, format!("http://127.0.0.1:6732/{hash}"))],
    );
    bakery.start("manager", &hash).await;

    let advice = format!("the line `BindsTo=octez-signatory@main.service` in /{drop_in}");
    has(&bakery.paste("quorate connect --show"), &[&advice]);

    bakery.paste("systemctl stop $BAKER octez-signatory@main");
    enroll(&bakery, &hash, "/var/lib/octez/signatory/main");
    bakery.refuses("quorate connect 127.0.0.2 --yes", &advice);
    bakery.refuses(
        "systemctl is-active $BAKER octez-signatory@main",
        "inactive",
    );

    bakery.paste(&format!(
        "sed -i /BindsTo/d /{drop_in} && systemctl daemon-reload && quorate connect --yes"
    ));
    assert_eq!(bakery.attest(1), "501 quorate");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn every_command_finds_the_tezsign_unit() {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::Ed25519);
    let unit = "bb-default-signer-tezsign.service";
    bakery.wallet(
        "bake-buddy/signer/data/.tezos-signer",
        &[local("baker", &baker)],
    );
    bakery.start("tezbake", &hash).await;
    enroll(&bakery, &hash, "/bake-buddy/signer/data/.tezos-signer");

    let disable = format!("systemctl disable --now {unit}");
    bakery.paste(&format!("systemctl enable {unit}"));
    has(&bakery.paste("quorate connect --show"), &[&disable]);
    has(&bakery.check(), &[&disable]);

    bakery.paste(&format!("systemctl start {unit}"));
    wait_until(&bakery, "ss -ltn | grep -q :20091");
    bakery.refuses(&format!("quorate key enable {hash} --yes"), &disable);
    bakery.refuses("quorate check 127.0.0.2:6732", &disable);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_baker_in_a_container_is_connected_only_once_it_signs() {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::Ed25519);
    bakery.wallet("srv/volume", &[local("baker", &baker)]);
    bakery.write("container", "mount --bind /srv/volume /mnt && exec \"$@\"");
    bakery.write("entrypoint", "exec octez-baker -d /mnt run remotely");
    bakery.start("packages", &hash).await;

    let container = "unshare --mount --pid --fork --kill-child sh /container";
    bakery.paste(&format!(
        "systemctl disable --now $BAKER && rm /etc/systemd/system/octez-*baker.service && systemctl daemon-reload &&
        systemd-run --unit engine -p KillSignal=KILL -p Restart=always {container} sh /entrypoint"
    ));
    assert_eq!(bakery.attest(1), "501 old");
    enroll(&bakery, &hash, "/srv/volume");

    let output = bakery
        .try_paste("quorate connect 127.0.0.2 --yes")
        .unwrap_err();
    has(
        &output,
        &[
            "The wallet /srv/volume is not connected yet",
            "octez-client --base-dir /mnt import secret key baker",
        ],
    );
    bakery.paste("! grep http /srv/volume/secret_keys");

    bakery.paste(&format!(
        "{container} sh -c '{}'",
        printed_commands(&output)
    ));
    assert_eq!(bakery.attest(1), "502 old");
    bakery.refuses("quorate connect", "started before its wallet last changed");

    bakery.paste("systemctl restart engine");
    assert_eq!(bakery.attest(1), "503 quorate");
    let output = bakery.paste("quorate connect");
    has(&output, &["Connected: the cluster signed"]);

    // As with a compose file that imports the secret key at every start.
    bakery.paste("systemctl stop engine; cp /srv/volume/before-quorate-1/secret_keys /srv/volume");
    bakery.check_fails_with("wallet_bypasses", &["/srv/volume ", &hash]);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn the_dal_binding_survives_a_restart_of_the_packaged_baker() {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::Ed25519);
    bakery.wallet(WALLET, &[local("baker", &baker)]);
    bakery.start("packages", &hash).await;
    bakery.paste(
        "echo 'RUNTIME_OPTS=\"--dal-node http://127.0.0.1:10732\"' >>/etc/default/octez-baker",
    );
    bakery.paste(block_after(
        include_str!("../../../docs/two-bakers.md"),
        "### DAL node failures",
    ));
    enroll(&bakery, &hash, "$WALLET");
    bakery.paste("systemctl restart octez-baker");
    assert_eq!(bakery.attest(1), "501 old");
    bakery.paste("quorate connect 127.0.0.2 --yes");

    let pid = bakery.paste("systemctl show --value -p MainPID octez-agnostic-baker");
    bakery.paste("systemctl kill --signal KILL octez-dal-node");
    wait_until(&bakery, &format!("[ ! -e /proc/{pid} ]"));
    assert_eq!(bakery.attest(1), "502 quorate");

    // The wrapper still counts as active, so `systemctl start` would do nothing.
    bakery.paste("systemctl stop octez-agnostic-baker");
    bakery.check_fails_with("baker_stopped", &["systemctl restart octez-baker.service"]);
    bakery.paste("systemctl restart octez-baker.service");
    assert_eq!(bakery.attest(1), "503 quorate");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_package_upgrade_adopts_an_existing_load_balancer() {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::Ed25519);
    bakery.wallet(WALLET, &[local("baker", &baker)]);
    bakery.write("postinst", include_str!("../../../deploy/debian/postinst"));
    bakery.start("packages", &hash).await;
    enroll(&bakery, &hash, "$WALLET");
    bakery.paste("quorate connect 127.0.0.2 --yes");

    // This leaves what version 0.7.0 installs, with an outdated node name.
    bakery.paste(
        "systemctl disable --now quorate-follow && rm /etc/systemd/system/quorate-follow.service /etc/quorate/connection.json &&
        sed -i 's/server n1/server old/' /etc/quorate/haproxy.cfg && systemctl daemon-reload && systemctl restart quorate-haproxy",
    );
    assert_eq!(bakery.attest(1), "501 quorate");
    let output = bakery.check();
    has(
        &output,
        &["Nothing updates the load balancer", "Connected: "],
    );

    bakery.paste("sh /postinst configure 0.7.0");
    wait_until(
        &bakery,
        "curl -si 127.0.0.1:6732/authorized_keys | grep -q \"x-quorate-node: n1\"",
    );
    bakery.paste("grep sha256: /etc/quorate/connection.json");
    let output = bakery.check();
    has(&output, &["ok: the load balancer is updated automatically"]);
}

/// Returns a packaged baker whose local key is enrolled, but which isn't connected yet.
async fn enrolled_baker() -> Bakery {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::Ed25519);
    for dir in [WALLET, "var/tezos/.tezos-signer"] {
        bakery.wallet(dir, &[local("baker", &baker)]);
    }
    bakery.wallet("srv/second", &[local("baker", &key(Curve::Ed25519).0)]);
    bakery.start("packages", &hash).await;
    enroll(&bakery, &hash, "$WALLET");
    bakery
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_shared_unit_stays_enabled_while_its_baker_is_down() {
    let bakery = enrolled_baker().await;
    bake_with_script(
        &bakery,
        "octez-signer launch socket signer &\n/usr/local/bin/bake &\nwait",
    );
    wait_until(&bakery, "ss -ltn | grep -q :7732");

    bakery.refuses(
        "quorate connect 127.0.0.2 --base-dir $WALLET --yes",
        "Remove the signer from line 2",
    );
    bakery.paste("systemctl is-enabled tezos");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn no_signer_is_disabled_for_a_guessed_wallet() {
    let bakery = enrolled_baker().await;
    bake_with_script(&bakery, "exec octez-signer launch socket signer 2>&1");
    wait_until(&bakery, "ss -ltn | grep -q :7732");

    bakery.refuses(
        "quorate connect 127.0.0.2 --yes",
        "this wallet is only a guess",
    );
    bakery.paste("systemctl is-enabled tezos");
    bakery.paste("quorate connect --base-dir $WALLET --yes && ! systemctl is-enabled tezos");

    // The name of the stopped unit isn't enough to fail.
    let output = bakery.paste("quorate connect");
    has(&output, &["Not connected yet", "may be in tezos.service"]);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_unit_that_depends_on_the_packaged_baker_keeps_running() {
    let bakery = enrolled_baker().await;
    bakery.paste("systemd-run --unit watcher -p PartOf=octez-baker.service /bin/sleep infinity");
    bakery.paste("quorate connect 127.0.0.2 --yes && systemctl is-active watcher");
    assert_eq!(bakery.attest(1), "501 quorate");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn check_passes_while_a_correct_baker_waits_for_its_next_attestation() {
    let bakery = enrolled_baker().await;
    bakery.paste("quorate connect 127.0.0.2 --yes");
    has(&bakery.check_baker().unwrap(), &["Not connected yet"]);
    assert_eq!(bakery.attest(1), "501 quorate");
    has(&bakery.check_baker().unwrap(), &["Connected: "]);

    bakery.paste("systemctl disable $BAKER octez-agnostic-baker");
    let output = bakery.check_baker().unwrap_err();
    has(&output, &["won't start after a reboot"]);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn one_signing_key_does_not_vouch_for_a_key_that_was_imported_later() {
    let bakery = enrolled_baker().await;
    bakery.paste("quorate connect 127.0.0.2 --yes");
    assert_eq!(bakery.attest(1), "501 quorate");

    let second = bakery.paste("grep -o 'tz1[^\"]*' /srv/second/public_key_hashs");
    enroll(&bakery, &second, "/srv/second");
    bakery.paste(&format!("runuser -u tezos -- octez-client --base-dir $WALLET import secret key second http://127.0.0.1:6732/{second}"));
    bakery.refuses("quorate connect", "started before its wallet last changed");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn root_never_follows_with_a_program_that_others_can_replace() {
    let bakery = enrolled_baker().await;
    let output =
        bakery.paste("cp $(command -v quorate) ~tezos && ~tezos/quorate connect 127.0.0.2 --yes");
    has(&output, &["quorate-follow.service was not installed"]);
    bakery.refuses(
        "runuser -u alice -- flock /etc/quorate/connect.lock true",
        "Permission denied",
    );
}

//! `quorate connect` and `quorate check` on a host with a forgotten, retired or duplicate baker.

use tezos::Curve;

use super::bakery::Bakery;
use super::connect::{enroll, has};
use super::{WALLET, key, local};

const CONNECT: &str = "quorate connect 127.0.0.2 --yes";
const CONNECTED: &str = "Connected: ";

/// A copy of the mock baker that listens on port 9001, so that two can run at once.
const SECOND_BAKER: &str = "/opt/second/octez-baker";

/// Starts a packaged baker whose key is enrolled. Other wallets have the secret key too.
async fn enrolled_baker() -> Bakery {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::Ed25519);
    for dir in [WALLET, "var/tezos/old", "var/tezos/.tezos-signer"] {
        bakery.wallet(dir, &[local("baker", &baker)]);
    }
    bakery.wallet("srv/next", &[local("baker", &key(Curve::Ed25519).0)]);
    bakery.start("packages", &hash).await;
    enroll(&bakery, &hash, "$WALLET");

    bakery.paste(&format!(
        "cp -r /opt/stand-ins /opt/second && sed -i s/9000/9001/ /opt/second/baker.py &&
        ln -s main.py {SECOND_BAKER}"
    ));
    bakery
}

async fn connected_baker() -> Bakery {
    let bakery = enrolled_baker().await;
    bakery.paste(CONNECT);
    assert_eq!(bakery.attest(1), "501 quorate");
    bakery
}

/// Installs and enables a unit without starting it.
fn enable_unit(bakery: &Bakery, name: &str, settings: &str) {
    bakery.paste(&format!(
        "printf '[Service]\nUser=tezos\n{settings}\n[Install]\nWantedBy=multi-user.target\n' \
         >/etc/systemd/system/{name}.service && systemctl enable {name}"
    ));
}

fn wait_for_port(bakery: &Bakery, port: u16) {
    bakery.paste(&format!(
        "timeout 60 sh -c 'until ss -ltn | grep -q 127.0.0.1:{port}; do sleep 0.2; done'"
    ));
}

/// Starts a baker without a unit, as in tmux, and returns its process ID.
fn start_in_terminal(bakery: &Bakery) -> String {
    bakery.paste(&format!(
        "setsid -f runuser -u tezos -- {SECOND_BAKER} -d $WALLET run remotely >/dev/null 2>&1"
    ));
    wait_for_port(bakery, 9001);
    bakery.paste(&format!("pgrep -o -u tezos -f {SECOND_BAKER}"))
}

fn terminate(bakery: &Bakery, pid: &str) {
    bakery.paste(&format!(
        "kill {pid} && timeout 60 tail --pid {pid} -f /dev/null"
    ));
}

#[track_caller]
fn assert_not_connected(output: &str, reason: &str) {
    has(output, &[reason]);
    assert!(!output.contains(CONNECTED), "{output}");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_new_baker_does_not_vouch_for_an_old_one_on_the_same_wallet() {
    let bakery = enrolled_baker().await;
    let old = start_in_terminal(&bakery);
    bakery.refuses(CONNECT, "has no unit");
    bakery.paste(
        "runuser -u tezos -- octez-client --base-dir $WALLET import secret key baker \
         http://127.0.0.1:6732/$(cat /chain/baker) --force && systemctl restart $BAKER",
    );
    assert_eq!(bakery.attest(1), "501 quorate");
    has(&bakery.paste("curl -s 127.0.0.1:9001"), &["old"]);

    let advice = format!("Stop process {old}");
    assert_not_connected(&bakery.check_baker().unwrap_err(), &advice);
    assert_not_connected(&bakery.try_paste(CONNECT).unwrap_err(), &advice);

    terminate(&bakery, &old);
    assert_eq!(bakery.attest(1), "502 quorate");
    has(&bakery.check_baker().unwrap(), &[CONNECTED]);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn naming_the_wrong_wallet_leaves_the_running_bakers_signer_enabled() {
    let bakery = enrolled_baker().await;
    enable_unit(
        &bakery,
        "octez-signer",
        "ExecStart=octez-signer launch http signer",
    );
    bakery.paste("systemctl start octez-signer");
    wait_for_port(&bakery, 6732);
    bakery.paste(
        "runuser -u tezos -- octez-client --base-dir $WALLET import secret key baker \
         http://127.0.0.1:6732/$(cat /chain/baker) --force && systemctl restart $BAKER",
    );

    bakery.refuses(
        &format!("{CONNECT} --base-dir /var/tezos/old"),
        "without Quorate",
    );
    bakery.paste("systemctl is-enabled octez-signer");
    assert_eq!(bakery.attest(1), "501 old");

    bakery.paste(&format!("{CONNECT} --base-dir $WALLET"));
    bakery.refuses("systemctl is-enabled octez-signer", "disabled");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn stopped_bakers_that_start_at_boot_are_reported_next_to_a_connected_one() {
    let bakery = connected_baker().await;
    bakery.paste("echo 'exec octez-baker -d /var/tezos/old run remotely' >/opt/start");
    enable_unit(&bakery, "bake", "ExecStart=/bin/sh /opt/start");
    bakery.check_fails_with("baker_hidden", &["bake.service"]);
    bakery.paste("systemctl disable bake");

    let relative = "ExecStart=octez-baker -d old run remotely";
    enable_unit(
        &bakery,
        "bake-old",
        &format!("WorkingDirectory=/var/tezos\n{relative}"),
    );
    bakery.check_fails_with("wallet_bypasses", &["/var/tezos/old"]);

    enable_unit(
        &bakery,
        "bake-old",
        &format!("WorkingDirectory=/unmounted\n{relative}"),
    );
    assert_eq!(bakery.attest(1), "502 quorate");
    let output = bakery.check_baker().unwrap();
    has(&output, &[CONNECTED, "Not checked: bake-old.service"]);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_retired_baker_is_not_revived_and_a_duplicate_fails_the_check() {
    let bakery = connected_baker().await;
    bakery.paste("systemctl disable --now $BAKER && cp -a $WALLET /var/tezos/new");
    enable_unit(
        &bakery,
        "bake",
        &format!("ExecStart={SECOND_BAKER} -d /var/tezos/new run remotely"),
    );
    bakery.paste("systemctl start bake");
    wait_for_port(&bakery, 9001);
    let output = bakery.paste("echo 502 >/chain/level; curl -s 127.0.0.1:9001");
    has(&output, &["quorate"]);

    let output = bakery.check_baker().unwrap();
    has(&output, &[CONNECTED, "Not checked: octez-baker.service"]);
    assert!(!output.contains("systemctl"), "{output}");

    bakery.paste("systemctl enable --now $BAKER");
    assert_eq!(bakery.attest(1), "503 quorate");
    assert_not_connected(
        &bakery.check_baker().unwrap_err(),
        "Two bakers on this host",
    );
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_wallet_without_a_running_baker_is_not_connected() {
    let bakery = connected_baker().await;
    bakery.paste("cp -a $WALLET /var/tezos/idle");
    let output = bakery.paste(&format!("{CONNECT} --base-dir /var/tezos/idle"));
    assert_eq!(output.matches(CONNECTED).count(), 1, "{output}");

    bakery.paste(
        "systemctl disable --now $BAKER && rm /etc/systemd/system/octez-*baker.service &&
        systemctl daemon-reload",
    );
    let baker = start_in_terminal(&bakery);
    let output = bakery.paste("echo 502 >/chain/level; curl -s 127.0.0.1:9001");
    has(&output, &["quorate"]);
    has(&bakery.check(), &[CONNECTED]);

    terminate(&bakery, &baker);
    assert_not_connected(&bakery.check(), "Not confirmed");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_replaced_key_does_not_vouch_for_its_successor() {
    let bakery = enrolled_baker().await;
    let next = bakery.paste("grep -o 'tz1[^\"]*' /srv/next/public_key_hashs");
    enroll(&bakery, &next, "/srv/next");
    bakery.paste(&format!("{CONNECT} --key {next}"));
    assert_eq!(bakery.attest(1), "501 quorate");

    bakery.paste(&format!("echo {next} >/chain/keys"));
    assert_not_connected(&bakery.check(), "Not connected yet");
    assert_eq!(bakery.attest(1), "502 quorate");
    has(&bakery.check(), &[CONNECTED]);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_general_purpose_unit_is_never_restarted() {
    let bakery = enrolled_baker().await;
    bakery.paste("echo exec octez-baker -d $WALLET run remotely >/opt/start");
    enable_unit(&bakery, "startup", "ExecStart=/bin/sh /opt/start");
    bakery.paste("systemctl disable --now $BAKER && systemctl start startup");
    assert_eq!(bakery.attest(1), "501 old");

    bakery.refuses(CONNECT, "startup.service may do more");
    assert_eq!(bakery.attest(1), "502 old");
}

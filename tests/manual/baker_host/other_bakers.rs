//! `quorate connect` and `quorate check` on a host with a forgotten, retired or duplicate baker.

use tezos::Curve;

use super::connect::{assert_contains_all, enroll};
use super::host::BakerHost;
use super::{WALLET, key, local_entry};

pub(super) const CONNECT: &str = "quorate connect 127.0.0.2 --yes";
const CONNECTED: &str = "Connected: ";

/// A copy of the mock baker that listens on port 9001, so that two can run at once.
const SECOND_BAKER: &str = "/opt/second/octez-baker";

/// Starts a packaged baker whose key is enrolled. Other wallets have the secret key too.
pub(super) async fn enrolled_baker() -> BakerHost {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    for dir in [WALLET, "var/tezos/old", "var/tezos/.tezos-signer"] {
        host.write_wallet(dir, &[local_entry("baker", &baker)]);
    }
    host.write_wallet("srv/next", &[local_entry("baker", &key(Curve::Ed25519).0)]);
    host.start("packages", &hash).await;
    enroll(&host, &hash, "$WALLET");

    host.paste(&format!(
        "cp -r /opt/stand-ins /opt/second && sed -i s/9000/9001/ /opt/second/baker.py &&
        ln -s main.py {SECOND_BAKER}"
    ));
    host
}

pub(super) async fn connected_baker() -> BakerHost {
    let host = enrolled_baker().await;
    host.paste(CONNECT);
    host.move_backups_offline();
    assert_eq!(host.attest(1), "501 quorate");
    host
}

/// Installs and enables a unit without starting it.
pub(super) fn enable_unit(host: &BakerHost, name: &str, settings: &str) {
    host.paste(&format!(
        "printf '[Service]\nUser=tezos\n{settings}\n[Install]\nWantedBy=multi-user.target\n' \
         >/etc/systemd/system/{name}.service && systemctl enable {name}"
    ));
}

pub(super) fn wait_for_port(host: &BakerHost, port: u16) {
    host.paste(&format!(
        "timeout 60 sh -c 'until ss -ltn | grep -q 127.0.0.1:{port}; do sleep 0.2; done'"
    ));
}

/// Starts a baker without a unit, as in tmux, and returns its process ID.
fn start_in_terminal(host: &BakerHost) -> String {
    host.paste(&format!(
        "setsid -f runuser -u tezos -- {SECOND_BAKER} -d $WALLET run remotely >/dev/null 2>&1"
    ));
    wait_for_port(host, 9001);
    host.paste(&format!("pgrep -o -u tezos -f {SECOND_BAKER}"))
}

fn terminate(host: &BakerHost, pid: &str) {
    host.paste(&format!(
        "kill {pid} && timeout 60 tail --pid {pid} -f /dev/null"
    ));
}

#[track_caller]
fn assert_not_connected(output: &str, reason: &str) {
    assert_contains_all(output, &[reason]);
    assert!(!output.contains(CONNECTED), "{output}");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_new_baker_does_not_vouch_for_an_old_one_on_the_same_wallet() {
    let host = enrolled_baker().await;
    let old = start_in_terminal(&host);
    host.assert_fails(CONNECT, "has no unit");
    host.paste(
        "runuser -u tezos -- octez-client --base-dir $WALLET import secret key baker \
         http://127.0.0.1:6732/$(cat /chain/baker) --force && systemctl restart $BAKER",
    );
    assert_eq!(host.attest(1), "501 quorate");
    assert_contains_all(&host.paste("curl -s 127.0.0.1:9001"), &["old"]);

    let advice = format!("Stop process {old}");
    assert_not_connected(&host.check_baker().unwrap_err(), &advice);
    assert_not_connected(&host.try_paste(CONNECT).unwrap_err(), &advice);

    terminate(&host, &old);
    assert_eq!(host.attest(1), "502 quorate");
    assert_contains_all(&host.check_baker().unwrap(), &[CONNECTED]);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn naming_the_wrong_wallet_leaves_the_running_bakers_signer_enabled() {
    let host = enrolled_baker().await;
    enable_unit(
        &host,
        "octez-signer",
        "ExecStart=octez-signer launch http signer",
    );
    host.paste("systemctl start octez-signer");
    wait_for_port(&host, 6732);
    host.paste(
        "runuser -u tezos -- octez-client --base-dir $WALLET import secret key baker \
         http://127.0.0.1:6732/$(cat /chain/baker) --force && systemctl restart $BAKER",
    );

    host.assert_fails(
        &format!("{CONNECT} --base-dir /var/tezos/old"),
        "without Quorate",
    );
    host.paste("systemctl is-enabled octez-signer");
    assert_eq!(host.attest(1), "501 old");

    host.paste(&format!("{CONNECT} --base-dir $WALLET"));
    host.assert_fails("systemctl is-enabled octez-signer", "disabled");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn stopped_bakers_that_start_at_boot_are_reported_next_to_a_connected_one() {
    let host = connected_baker().await;
    host.paste("echo 'exec octez-baker -d /var/tezos/old run remotely' >/opt/start");
    enable_unit(&host, "bake", "ExecStart=/bin/sh /opt/start");
    host.check_fails_with("baker_hidden", &["bake.service"]);
    host.paste("systemctl disable bake");

    let relative = "ExecStart=octez-baker -d old run remotely";
    enable_unit(
        &host,
        "bake-old",
        &format!("WorkingDirectory=/var/tezos\n{relative}"),
    );
    host.check_fails_with("wallet_bypasses", &["/var/tezos/old"]);

    enable_unit(
        &host,
        "bake-old",
        &format!("WorkingDirectory=/unmounted\n{relative}"),
    );
    assert_eq!(host.attest(1), "502 quorate");
    let output = host.check_baker().unwrap();
    assert_contains_all(&output, &[CONNECTED, "Not checked: bake-old.service"]);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_retired_baker_is_not_revived_and_a_duplicate_fails_the_check() {
    let host = connected_baker().await;
    host.paste("systemctl disable --now $BAKER && cp -a $WALLET /var/tezos/new");
    enable_unit(
        &host,
        "bake",
        &format!("ExecStart={SECOND_BAKER} -d /var/tezos/new run remotely"),
    );
    host.paste("systemctl start bake");
    wait_for_port(&host, 9001);
    let output = host.paste("echo 502 >/chain/level; curl -s 127.0.0.1:9001");
    assert_contains_all(&output, &["quorate"]);

    let output = host.check_baker().unwrap();
    assert_contains_all(&output, &[CONNECTED, "Not checked: octez-baker.service"]);
    assert!(!output.contains("systemctl"), "{output}");

    host.paste("systemctl enable --now $BAKER");
    assert_eq!(host.attest(1), "503 quorate");
    assert_not_connected(&host.check_baker().unwrap_err(), "Two bakers on this host");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_wallet_without_a_running_baker_is_not_connected() {
    let host = connected_baker().await;
    host.paste("cp -a $WALLET /var/tezos/idle");
    let output = host.paste(&format!("{CONNECT} --base-dir /var/tezos/idle"));
    assert_eq!(output.matches(CONNECTED).count(), 1, "{output}");

    host.paste(
        "systemctl disable --now $BAKER && rm /etc/systemd/system/octez-*baker.service &&
        systemctl daemon-reload",
    );
    let baker = start_in_terminal(&host);
    let output = host.paste("echo 502 >/chain/level; curl -s 127.0.0.1:9001");
    assert_contains_all(&output, &["quorate"]);
    assert_contains_all(&host.check(), &[CONNECTED]);

    terminate(&host, &baker);
    assert_not_connected(&host.check(), "Not confirmed");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_replaced_key_does_not_vouch_for_its_successor() {
    let host = enrolled_baker().await;
    let next = host.paste("grep -o 'tz1[^\"]*' /srv/next/public_key_hashs");
    enroll(&host, &next, "/srv/next");
    host.paste(&format!("{CONNECT} --key {next}"));
    assert_eq!(host.attest(1), "501 quorate");

    host.paste(&format!("echo {next} >/chain/keys"));
    assert_not_connected(&host.check(), "Not connected yet");
    assert_eq!(host.attest(1), "502 quorate");
    assert_contains_all(&host.check(), &[CONNECTED]);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_general_purpose_unit_is_never_restarted() {
    let host = enrolled_baker().await;
    host.paste("echo exec octez-baker -d $WALLET run remotely >/opt/start");
    enable_unit(&host, "startup", "ExecStart=/bin/sh /opt/start");
    host.paste("systemctl disable --now $BAKER && systemctl start startup");
    assert_eq!(host.attest(1), "501 old");

    host.assert_fails(CONNECT, "startup.service may do more");
    assert_eq!(host.attest(1), "502 old");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn nothing_that_is_hard_to_read_hides_a_wallet_silently() {
    let host = connected_baker().await;

    // Even root can't list a link that points to itself.
    host.paste("ln -s octez /var/lib/octez");
    let output = host.check_baker().unwrap();
    assert_contains_all(&output, &["could not inspect", "/var/lib/octez"]);

    host.paste(
        r"mkdir /home/keys && cp -r /var/tezos/old /home/keys/.tezos-client &&
        printf 'keys:x:1500:1500:Zo\353:/home/keys:/bin/sh\n' >>/etc/passwd",
    );
    host.check_fails_with("wallet_bypasses", &["/home/keys/.tezos-client"]);
}

//! Tests the load balancer under systemd, across upgrades and changes to its host.

use tezos::Curve;

use super::connect::{assert_contains_all, enroll};
use super::host::BakerHost;
use super::units::wait_until;
use super::{WALLET, key, local_entry};
use crate::support::manual::block_after;

const UNIT: &str = "/etc/systemd/system/quorate-haproxy.service";

/// Returns a connected baker host that was booted with these additional files.
async fn connected_host(files: &[(&str, &str)]) -> BakerHost {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    host.write_wallet(WALLET, &[local_entry("baker", &baker)]);
    for (path, text) in files {
        host.write(path, text);
    }

    host.start("packages", &hash).await;
    enroll(&host, &hash, "$WALLET");
    host.paste("quorate connect 127.0.0.2 --yes");
    host
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn an_upgrade_replaces_only_an_uncustomized_unit_and_never_restarts_it() {
    let host = connected_host(&[
        ("postinst", include_str!("../../../deploy/debian/postinst")),
        (
            "old.service",
            include_str!("../../../cli/src/baker_host/released/haproxy-0.8.0.service"),
        ),
    ])
    .await;
    host.paste(&format!(
        "cp {UNIT} /new.service && cp /old.service {UNIT} &&
        systemctl daemon-reload && systemctl restart quorate-haproxy"
    ));
    let main_pid = || host.paste("systemctl show --value -p MainPID quorate-haproxy");
    let original_pid = main_pid();

    for file in [UNIT, "/etc/quorate/haproxy.cfg"] {
        host.paste(&format!(
            "echo '# Mine' >>{file} && sh /postinst configure 0.8.0 && ! grep ProtectSystem {UNIT}"
        ));
        assert_contains_all(&host.check(), &["differs from this version's unit"]);
        host.paste(&format!("sed -i '/^# Mine/d' {file}"));
    }

    host.paste(&format!(
        "sh /postinst configure 0.8.0 &&
        cmp /new.service {UNIT} && cmp /old.service /etc/quorate/haproxy.service.old"
    ));

    // This also shows that the new unit can reload a process that the old one has started.
    host.paste(&format!(
        "cp /old.service {UNIT} && quorate connect && cmp /new.service {UNIT}"
    ));
    assert_eq!(host.attest(1), "501 quorate");
    assert_eq!(main_pid(), original_pid);
}

const NODE_WITH_HOST_NAME: &str = r#"
data_dir = "/volumes/quorate"
data_dir_survives_reboots = true
peers.address = "n1.test:7101"
signer.listen = "0.0.0.0:6740"
signer.allow_plain_http = "anyone"
ops.listen = "0.0.0.0:7201"
[[keystore]]
backend = "file"
password_file = "/etc/quorate/password"
"#;

/// Replaces the host's name server with one that resolves `n1.test` to `address`.
fn start_name_server(host: &BakerHost, name_server: &str, address: &str) {
    host.paste(&format!(
        "systemctl stop dns
        systemd-run --unit dns --service-type forking dnsmasq --conf-file=/dev/null --no-resolv --no-hosts \
          --bind-interfaces --listen-address={name_server} --local=/test/ --host-record=n1.test,{address} &&
        rm -f /etc/resolv.conf && echo nameserver {name_server} >/etc/resolv.conf &&
        echo 127.0.0.1 localhost >/etc/hosts"
    ));
}

#[tokio::test]
#[ignore = "needs root, systemd-nspawn and dnsmasq"]
async fn check_looks_up_a_signers_name_only_once() {
    test_kit::need("dnsmasq");
    let host = connected_host(&[]).await;
    let (_, payouts) = key(Curve::Ed25519);
    host.paste(&format!(
        r#"sed -i 's|^\[|[{{"name":"payouts","value":"{payouts}"}},|' $WALLET/public_key_hashs &&
        sed -i 's|^\[|[{{"name":"payouts","value":"http://payouts.test:6732/{payouts}"}},|' $WALLET/secret_keys &&
        dnsmasq --conf-file=/dev/null --no-resolv --no-hosts --bind-interfaces --user=root \
          --listen-address=127.0.0.63 --local=/test/ --log-queries --log-facility=/run/dns.log &&
        rm -f /etc/resolv.conf && echo nameserver 127.0.0.63 >/etc/resolv.conf"#
    ));

    host.try_paste("quorate check").ok();
    let lookups = host.paste(r"grep -c 'query\[A\] payouts.test from' /run/dns.log");
    assert_eq!(lookups.trim(), "1");
}

#[tokio::test]
#[ignore = "needs root, systemd-nspawn and dnsmasq"]
async fn the_follower_resolves_host_names_and_haproxy_does_without_it() {
    test_kit::need("dnsmasq");
    let host = connected_host(&[
        ("etc/quorate/node.toml", NODE_WITH_HOST_NAME),
        ("etc/hosts", "127.0.0.1 localhost\n127.0.0.2 n1.test\n"),
    ])
    .await;

    for (name_server, address) in [("127.0.0.63", "127.0.0.3"), ("127.0.0.64", "127.0.0.4")] {
        start_name_server(&host, name_server, address);
        wait_until(
            &host,
            &format!("grep -q {address}:6740 /etc/quorate/haproxy.cfg"),
        );
    }
    assert_eq!(host.attest(1), "501 quorate");

    host.paste(block_after(
        include_str!("../../../docs/setups/baker-host.md"),
        "### Host names",
    ));
    start_name_server(&host, "127.0.0.64", "127.0.0.5");
    wait_until(
        &host,
        "journalctl -u quorate-haproxy | grep -q \"changed.*127.0.0.5\"",
    );
    assert_eq!(host.attest(1), "502 quorate");
}

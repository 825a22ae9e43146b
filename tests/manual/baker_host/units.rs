//! `quorate connect` and `quorate check` with units and containers that they must not simply stop.

use tezos::Curve;

use super::connect::{assert_contains_all, enroll, printed_commands};
use super::host::BakerHost;
use super::{WALLET, key, local_entry};
use crate::support::manual::block_after;

pub(super) fn wait_until(host: &BakerHost, condition: &str) {
    host.paste(&format!(
        "timeout 60 sh -c 'until {condition}; do sleep 0.2; done'"
    ));
}

/// Replaces the packaged baker with `tezos.service`, which runs this script.
fn bake_with_script(host: &BakerHost, script: &str) {
    host.paste(&format!(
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
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    host.write_wallet("var/tezos/.tezos-signer", &[local_entry("baker", &baker)]);
    host.write_wallet(
        "var/tezos/own",
        &[("baker", &baker, format!("tcp://127.0.0.1:7732/{hash}"))],
    );
    host.start("packages", &hash).await;
    host.paste(&format!(
        "quorate key import --file ~tezos/.tezos-signer/secret_keys && quorate key enroll {hash} --chain mainnet=501 --yes"
    ));
    bake_with_script(
        &host,
        "octez-signer launch socket signer &\nexec octez-baker -d /var/tezos/own run remotely",
    );
    wait_until(&host, "ss -ltn | grep -q :7732");
    assert_eq!(host.attest(1), "501 old");

    let output = host
        .try_paste("quorate connect 127.0.0.2 --yes")
        .unwrap_err();
    assert_contains_all(
        &output,
        &[
            "would also stop octez-baker",
            "Remove the signer from line 2 of /usr/local/bin/start",
        ],
    );
    host.paste("systemctl is-enabled tezos");
    assert_eq!(host.attest(1), "502 old");

    host.paste(&printed_commands(&output));
    host.check_fails_with("baker_needs_restart", &[]);
    host.paste("sed -i 2d /usr/local/bin/start && systemctl restart tezos");
    assert_eq!(host.attest(1), "503 quorate");
    let output = host.check();
    assert_contains_all(
        &output,
        &["Connected: the cluster signed for your baker (tezos.service)"],
    );

    // Only the record links the stopped unit to its wallet.
    host.paste("systemctl disable --now tezos");
    host.check_fails_with("baker_stopped", &["tezos.service"]);
    assert_contains_all(&host.check(), &["tezos.service won't start after a reboot"]);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_baker_that_is_bound_to_signatory_is_not_started() {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    let drop_in = "etc/systemd/system/octez-baker@main.service.d/signer.conf";
    host.write(
        drop_in,
        "[Unit]\nBindsTo=octez-signatory@main.service\nAfter=octez-signatory@main.service\n",
    );
    host.write_wallet(
        "var/lib/octez/signatory/main",
        &[local_entry("baker", &baker)],
    );
    host.write_wallet(
        "var/lib/octez/baker-main",
        &[("baker", &baker, format!("http://127.0.0.1:6732/{hash}"))],
    );
    host.start("manager", &hash).await;

    let advice = format!("the line `BindsTo=octez-signatory@main.service` in /{drop_in}");
    assert_contains_all(&host.paste("quorate connect --show"), &[&advice]);

    host.paste("systemctl stop $BAKER octez-signatory@main");
    enroll(&host, &hash, "/var/lib/octez/signatory/main");
    host.assert_fails("quorate connect 127.0.0.2 --yes", &advice);
    host.assert_fails(
        "systemctl is-active $BAKER octez-signatory@main",
        "inactive",
    );

    host.paste(&format!(
        "sed -i /BindsTo/d /{drop_in} && systemctl daemon-reload && quorate connect --yes"
    ));
    assert_eq!(host.attest(1), "501 quorate");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn every_command_finds_the_tezsign_unit() {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    let unit = "bb-default-signer-tezsign.service";
    host.write_wallet(
        "bake-buddy/signer/data/.tezos-signer",
        &[local_entry("baker", &baker)],
    );
    host.start("tezbake", &hash).await;
    enroll(&host, &hash, "/bake-buddy/signer/data/.tezos-signer");

    let disable = format!("systemctl disable --now {unit}");
    host.paste(&format!("systemctl enable {unit}"));
    assert_contains_all(&host.paste("quorate connect --show"), &[&disable]);
    assert_contains_all(&host.check(), &[&disable]);

    host.paste(&format!("systemctl start {unit}"));
    wait_until(&host, "ss -ltn | grep -q :20091");
    host.assert_fails(&format!("quorate key enable {hash} --yes"), &disable);
    host.assert_fails("quorate check 127.0.0.2:6732", &disable);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_baker_in_a_container_is_connected_only_once_it_signs() {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    host.write_wallet("srv/volume", &[local_entry("baker", &baker)]);
    host.write("container", "mount --bind /srv/volume /mnt && exec \"$@\"");
    host.write("entrypoint", "exec octez-baker -d /mnt run remotely");
    host.start("packages", &hash).await;

    let container = "unshare --mount --pid --fork --kill-child sh /container";
    host.paste(&format!(
        "systemctl disable --now $BAKER && rm /etc/systemd/system/octez-*baker.service && systemctl daemon-reload &&
        systemd-run --unit engine -p KillSignal=KILL -p Restart=always {container} sh /entrypoint"
    ));
    assert_eq!(host.attest(1), "501 old");
    enroll(&host, &hash, "/srv/volume");

    let output = host
        .try_paste("quorate connect 127.0.0.2 --yes")
        .unwrap_err();
    assert_contains_all(
        &output,
        &[
            "The wallet /srv/volume is not connected yet",
            "octez-client --base-dir /mnt import secret key baker",
        ],
    );
    host.paste("! grep http /srv/volume/secret_keys");

    host.paste(&format!(
        "{container} sh -c '{}'",
        printed_commands(&output)
    ));
    assert_eq!(host.attest(1), "502 old");
    host.assert_fails("quorate connect", "started before its wallet last changed");

    host.paste("systemctl restart engine");
    assert_eq!(host.attest(1), "503 quorate");
    let output = host.paste("quorate connect");
    assert_contains_all(&output, &["Connected: the cluster signed"]);

    // The address of a default remote signer means something else outside the container.
    let client = "octez-client --base-dir /srv/volume";
    host.paste(&format!(
        "{client} gen keys other --unencrypted &&
        OTHER=$({client} show address other | sed -n 's/Hash: //p') &&
        echo exec octez-baker -d /mnt -R unix:/run/signer run remotely baker $OTHER >/entrypoint &&
        systemctl restart engine"
    ));
    assert_eq!(host.attest(1), "504 quorate");
    host.paste(&format!("{client} forget address other --force"));
    let output = host.paste("quorate check || true");
    assert_contains_all(&output, &["Not checked: whether", "can restart"]);

    // As with a compose file that imports the secret key at every start.
    host.paste("systemctl stop engine; cp /srv/volume/before-quorate-1/secret_keys /srv/volume");
    host.check_fails_with("wallet_bypasses", &["/srv/volume ", &hash]);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn the_dal_binding_survives_a_restart_of_the_packaged_baker() {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    host.write_wallet(WALLET, &[local_entry("baker", &baker)]);
    host.start("packages", &hash).await;
    host.paste(
        "echo 'RUNTIME_OPTS=\"--dal-node http://127.0.0.1:10732\"' >>/etc/default/octez-baker",
    );
    host.paste(block_after(
        include_str!("../../../docs/setups/redundant-bakers.md"),
        "### DAL node failures",
    ));
    enroll(&host, &hash, "$WALLET");
    host.paste("systemctl restart octez-baker");
    assert_eq!(host.attest(1), "501 old");
    host.paste("quorate connect 127.0.0.2 --yes");

    let pid = host.paste("systemctl show --value -p MainPID octez-agnostic-baker");
    host.paste("systemctl kill --signal KILL octez-dal-node");
    wait_until(&host, &format!("[ ! -e /proc/{pid} ]"));
    assert_eq!(host.attest(1), "502 quorate");

    // The wrapper still counts as active, so `systemctl start` would do nothing.
    host.paste("systemctl stop octez-agnostic-baker");
    host.check_fails_with("baker_stopped", &["systemctl restart octez-baker.service"]);
    host.paste("systemctl restart octez-baker.service");
    assert_eq!(host.attest(1), "503 quorate");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_package_upgrade_adopts_an_existing_load_balancer() {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    host.write_wallet(WALLET, &[local_entry("baker", &baker)]);
    host.write("postinst", include_str!("../../../deploy/debian/postinst"));
    host.start("packages", &hash).await;
    enroll(&host, &hash, "$WALLET");
    host.paste("quorate connect 127.0.0.2 --yes");

    // This leaves what version 0.7.0 installs, with an outdated node name.
    host.paste(
        "systemctl disable --now quorate-follow && rm /etc/systemd/system/quorate-follow.service /etc/quorate/connection.json &&
        sed -i 's/server n1/server old/' /etc/quorate/haproxy.cfg && systemctl daemon-reload && systemctl restart quorate-haproxy",
    );
    assert_eq!(host.attest(1), "501 quorate");
    let output = host.check();
    assert_contains_all(
        &output,
        &["Nothing updates the load balancer", "Connected: "],
    );

    host.paste("sh /postinst configure 0.7.0");
    wait_until(
        &host,
        "curl -si 127.0.0.1:6732/authorized_keys | grep -q \"x-quorate-node: n1\"",
    );
    host.paste("grep sha256: /etc/quorate/connection.json");
    let output = host.check();
    assert_contains_all(&output, &["ok: the load balancer is updated automatically"]);
}

/// Returns a packaged baker whose local key is enrolled, but which isn't connected yet.
async fn enrolled_baker() -> BakerHost {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    for dir in [WALLET, "var/tezos/.tezos-signer"] {
        host.write_wallet(dir, &[local_entry("baker", &baker)]);
    }
    host.write_wallet(
        "srv/second",
        &[local_entry("baker", &key(Curve::Ed25519).0)],
    );
    host.start("packages", &hash).await;
    enroll(&host, &hash, "$WALLET");
    host
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_shared_unit_stays_enabled_while_its_baker_is_down() {
    let host = enrolled_baker().await;
    bake_with_script(
        &host,
        "octez-signer launch socket signer &\n/usr/local/bin/bake &\nwait",
    );
    wait_until(&host, "ss -ltn | grep -q :7732");

    host.assert_fails(
        "quorate connect 127.0.0.2 --base-dir $WALLET --yes",
        "Remove the signer from line 2",
    );
    host.paste("systemctl is-enabled tezos");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn no_signer_is_disabled_for_a_guessed_wallet() {
    let host = enrolled_baker().await;
    bake_with_script(&host, "exec octez-signer launch socket signer 2>&1");
    wait_until(&host, "ss -ltn | grep -q :7732");

    host.assert_fails(
        "quorate connect 127.0.0.2 --yes",
        "this wallet is only a guess",
    );
    host.paste("systemctl is-enabled tezos");
    host.paste("quorate connect --base-dir $WALLET --yes && ! systemctl is-enabled tezos");

    // The name of the stopped unit isn't enough to fail.
    let output = host.paste("quorate connect");
    assert_contains_all(&output, &["Not connected yet", "may be in tezos.service"]);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_stopped_signer_is_reported_wherever_its_unit_names_the_wallet() {
    let host = enrolled_baker().await;
    host.paste("quorate connect 127.0.0.2 --yes");
    host.move_backups_offline();
    host.paste("mv /var/tezos/.tezos-signer /srv/signer");
    let check_with = |settings: &str| {
        host.paste(&format!(
            "printf '[Service]\n{settings}\n[Install]\nWantedBy=multi-user.target\n' \
              >/etc/systemd/system/tezos-signer.service &&
            systemctl daemon-reload && systemctl enable tezos-signer"
        ));
        host.check_baker()
    };

    let quoted_options = "Environment=\"OPTIONS=--base-dir /srv/signer\"\n\
                          ExecStart=/usr/bin/octez-signer $OPTIONS launch socket signer";
    let output = check_with(quoted_options).unwrap_err();
    assert_contains_all(&output, &["tezos-signer.service", ", and has tz1"]);

    let computed_wallet =
        "ExecStart=/bin/sh -c \"exec octez-signer -d `cat /etc/wallet` launch socket signer\"";
    let output = check_with(computed_wallet).unwrap();
    assert_contains_all(&output, &["tezos-signer.service", "its keys are unknown"]);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn the_load_balancer_listens_only_on_an_address_of_this_host() {
    let host = enrolled_baker().await;
    // The container's own `/proc/sys` is read-only.
    host.paste(
        "mkdir /run/proc && mount -t proc proc /run/proc &&
        echo 1 >/run/proc/sys/net/ipv4/ip_nonlocal_bind",
    );

    host.assert_fails(
        "quorate connect 127.0.0.2 --listen 10.99.0.11:6732 --yes",
        "does not belong to this host",
    );
    host.paste("test ! -e /etc/quorate/haproxy.cfg");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_unit_that_depends_on_the_packaged_baker_keeps_running() {
    let host = enrolled_baker().await;
    host.paste("systemd-run --unit watcher -p PartOf=octez-baker.service /bin/sleep infinity");
    host.paste("quorate connect 127.0.0.2 --yes && systemctl is-active watcher");
    assert_eq!(host.attest(1), "501 quorate");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn check_passes_while_a_correct_baker_waits_for_its_next_attestation() {
    let host = enrolled_baker().await;
    host.paste("quorate connect 127.0.0.2 --yes");
    host.move_backups_offline();
    assert_contains_all(&host.check_baker().unwrap(), &["Not connected yet"]);
    assert_eq!(host.attest(1), "501 quorate");
    assert_contains_all(&host.check_baker().unwrap(), &["Connected: "]);

    host.paste("systemctl disable $BAKER octez-agnostic-baker");
    let output = host.check_baker().unwrap();
    assert_contains_all(&output, &["won't start after a reboot"]);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn one_signing_key_does_not_vouch_for_a_key_that_was_imported_later() {
    let host = enrolled_baker().await;
    host.paste("quorate connect 127.0.0.2 --yes");
    assert_eq!(host.attest(1), "501 quorate");

    let second = host.paste("grep -o 'tz1[^\"]*' /srv/second/public_key_hashs");
    enroll(&host, &second, "/srv/second");
    host.paste(&format!("runuser -u tezos -- octez-client --base-dir $WALLET import secret key second http://127.0.0.1:6732/{second}"));
    host.assert_fails("quorate connect", "started before its wallet last changed");

    let output = host.paste("quorate connect --yes");
    assert_contains_all(&output, &["systemctl restart octez-baker"]);
    assert!(!host.paste("quorate connect --yes").contains("systemctl"));
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn the_follow_service_is_not_installed_from_a_user_writable_path() {
    let host = enrolled_baker().await;
    let output =
        host.paste("cp $(command -v quorate) ~tezos && ~tezos/quorate connect 127.0.0.2 --yes");
    assert_contains_all(&output, &["quorate-follow.service was not installed"]);
    host.assert_fails(
        "runuser -u alice -- flock /etc/quorate/connect.lock true",
        "Permission denied",
    );
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn an_unattended_setup_leaves_a_disabled_service_alone_r49() {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    host.write_wallet(WALLET, &[local_entry("baker", &baker)]);
    host.start("packages", &hash).await;

    // A new setting restarts the running node, which must not make it start at boot again.
    host.paste("systemctl disable quorate");
    host.try_paste("quorate setup --no-key --name paris --yes")
        .ok();
    host.paste("quorate status | grep paris");
    host.assert_fails("systemctl is-enabled quorate", "disabled");

    // A new address would stop the node, so the refusal must come first.
    host.paste("ip address add 10.99.0.1/32 dev lo");
    host.assert_fails(
        "quorate setup --no-key --address 10.99.0.1 --yes",
        "service is disabled",
    );
    host.paste("systemctl is-active quorate");

    host.paste("systemctl stop quorate");
    host.assert_fails("quorate setup --no-key --yes", "service is disabled");
    host.assert_fails("systemctl is-active quorate", "inactive");

    for command in ["quorate status", "quorate check", "quorate key list"] {
        let output = host.try_paste(command).unwrap_err();
        assert!(!output.contains("systemctl"), "{output}");
    }
    for command in ["quorate status", "quorate check"] {
        let output = host.try_paste(command).unwrap_err();
        assert_contains_all(&output, &["slashed", "quorate setup"]);
    }

    host.paste(
        "mv /etc/systemd/system/quorate.service /usr/lib/systemd/system && systemctl mask quorate",
    );
    host.assert_fails("quorate status", "journalctl -u quorate");
    host.paste("systemctl unmask quorate");

    // Without an answer from systemd, the service might be disabled.
    host.paste(
        "printf '#!/bin/sh\necho Failed to connect to bus >&2\nexit 1\n' >/tmp/systemctl &&
        chmod +x /tmp/systemctl",
    );
    host.assert_fails(
        "PATH=/tmp:$PATH quorate setup --no-key --yes",
        "Failed to connect to bus",
    );
    host.assert_fails("quorate key list", "not running");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_wrapped_signer_and_a_retired_alias_are_named_without_failing_the_check() {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    let (retired, retired_hash) = key(Curve::Bls12_381);
    let retired_entry = (
        "retired",
        &retired,
        format!("http://127.0.0.1:6732/{retired_hash}"),
    );
    host.write_wallet(WALLET, &[local_entry("baker", &baker), retired_entry]);
    host.write("opt/with-keys", "#!/bin/sh\nexec octez-signer \"$@\"\n");
    host.write(
        "etc/systemd/system/tezos-signer.service",
        "[Service]\nExecStart=/opt/with-keys launch socket signer\n\
         [Install]\nWantedBy=multi-user.target\n",
    );
    host.start("packages", &hash).await;
    host.paste("systemctl enable tezos-signer");
    enroll(&host, &hash, "$WALLET");

    let output = host.paste("quorate connect 127.0.0.2 --yes");
    assert_contains_all(
        &output,
        &["could not inspect tezos-signer.service", &retired_hash],
    );
    assert!(
        !output.contains("no other signer with your keys"),
        "{output}"
    );
    host.paste("systemctl is-enabled tezos-signer");
    host.paste("quorate check 127.0.0.1:6732");
}

//! `quorate connect` and `quorate check` read a baker's settings as Octez does, and admit it when
//! they can't.

use super::connect::assert_contains_all;
use super::host::BakerHost;
use super::other_bakers::{CONNECT, connected_baker, enable_unit, enrolled_baker, wait_for_port};

const CLIENT: &str = "runuser -u tezos -- octez-client";
const NO_OTHER_SIGNER: &str = "no other signer with your keys was found";

/// Starts a baker that finds its wallet through `--config-file`, and signs with octez-signer.
async fn baker_with_config_file() -> BakerHost {
    let host = enrolled_baker().await;
    enable_unit(
        &host,
        "octez-signer",
        "ExecStart=octez-signer launch http signer",
    );
    host.paste("systemctl disable --now $BAKER && mv $WALLET/* /var/tezos/old && systemctl start octez-signer");
    wait_for_port(&host, 6732);

    host.paste(&format!(
        r#"echo '{{"base_dir": "/var/tezos/old"}}' >/etc/baker.json && chmod 644 /etc/baker.json &&
        rm /etc/systemd/system/octez-*baker.service &&
        {CLIENT} -c /etc/baker.json import secret key baker http://127.0.0.1:6732/$(cat /chain/baker) --force"#
    ));
    enable_unit(
        &host,
        "bake",
        "ExecStart=octez-baker --config-file /etc/baker.json run remotely",
    );
    host.paste("systemctl start bake");
    assert_eq!(host.attest(1), "501 old");
    host
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn the_signer_is_disabled_only_once_every_bakers_wallet_is_known() {
    let host = baker_with_config_file().await;

    // Without its configuration file, the baker's wallet is unknown.
    host.paste("mv /etc/baker.json /etc/moved.json");
    host.assert_fails(CONNECT, "could not inspect the baker bake.service");
    assert_eq!(host.attest(1), "502 old");
    host.paste("mv /etc/moved.json /etc/baker.json");

    // This baker can now be connected, but one that a script starts may still need the signer.
    host.paste("echo 'exec octez-baker run remotely' >/opt/start");
    enable_unit(&host, "tezos", "ExecStart=/bin/sh /opt/start");
    host.assert_fails(CONNECT, "may be in tezos.service");
    assert_eq!(host.attest(1), "503 quorate");
    host.paste("systemctl is-active octez-signer && ! test -e $WALLET/secret_keys");

    // The same goes for one that is still waiting to start, or whose launcher selects its wallet.
    host.paste("sed -i '1i sleep infinity' /opt/start && systemctl start tezos");
    host.assert_fails(CONNECT, "may still depend on it");
    host.paste("systemctl stop tezos");
    enable_unit(
        &host,
        "tezos",
        "ExecStart=env TEZOS_CLIENT_DIR=/srv/next octez-baker run remotely",
    );
    host.assert_fails(CONNECT, "may be in tezos.service");

    host.paste(&format!("systemctl disable tezos && {CONNECT}"));
    host.assert_fails("systemctl is-enabled octez-signer", "disabled");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn the_signer_stays_on_until_its_baker_has_restarted() {
    let host = baker_with_config_file().await;
    host.paste("mv /etc/baker.json /etc/moved.json");
    host.assert_fails(
        &format!("{CONNECT} --base-dir /var/tezos/old"),
        "could not inspect",
    );
    host.paste("mv /etc/moved.json /etc/baker.json");

    // Without a confirmation, nothing can restart the baker.
    host.assert_fails(&CONNECT.replace(" --yes", ""), "restart the baker first");
    assert_eq!(host.attest(1), "502 old");

    host.paste(CONNECT);
    assert_eq!(host.attest(1), "503 quorate");
    host.assert_fails("systemctl is-enabled octez-signer", "disabled");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_copied_wallet_leads_to_its_original_even_with_a_short_path() {
    let host = enrolled_baker().await;
    host.paste(
        r#"echo "{\"base_dir\": \"$WALLET\"}" >$WALLET/config && chown tezos $WALLET/config"#,
    );
    host.paste("cp -a $WALLET /var/tezos/copy");

    host.paste(&format!(
        "PATH=/usr/local/bin:/usr/bin {CONNECT} --base-dir /var/tezos/copy"
    ));
    host.paste("grep -q edsk $WALLET/before-quorate-1/secret_keys");
    assert_eq!(host.attest(1), "501 quorate");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn settings_that_would_stop_the_baker_later_fail_the_check() {
    let host = connected_baker().await;
    let restart_with = |settings: &str| {
        host.paste(&format!(
            "echo '{settings}' >>/etc/default/octez-baker && systemctl restart $BAKER"
        ));
        wait_for_port(&host, 9000);
    };

    host.paste(&format!(
        "{CLIENT} import public key manager unencrypted:$(grep -om1 'edpk[^\"]*' /srv/next/public_keys | head -1)"
    ));
    restart_with("TEZOS_SIGNER_HTTP_HOST=192.0.2.1");
    host.check_fails_with(
        "default_remote_signer",
        &["192.0.2.1", "TEZOS_SIGNER_HTTP_HOST"],
    );
    restart_with("TEZOS_SIGNER_HTTP_HOST=localhost");
    assert!(!host.check().contains("default remote signer"));

    host.paste(&format!("{CLIENT} gen keys retired --unencrypted"));
    restart_with("BAKER_KEY=\"retired baker\"");
    assert!(!host.check().contains("retired"));
    host.paste(&format!("{CLIENT} forget address retired --force"));
    host.check_fails_with("baker_names_unknown_key", &["retired"]);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn what_cannot_be_inspected_does_not_pass() {
    let host = connected_baker().await;
    assert_contains_all(&host.check(), &[NO_OTHER_SIGNER]);

    host.paste("echo 'exec octez-signer launch http signer' >/opt/start");
    enable_unit(&host, "tezos", "ExecStart=/bin/sh /opt/start");
    let output = host.check();
    assert_contains_all(&output, &["tezos.service starts at boot"]);
    assert!(!output.contains(NO_OTHER_SIGNER), "{output}");

    host.paste("systemctl disable tezos && mount --bind /bin/false /usr/bin/systemctl");
    host.check_fails_with("not_inspected", &[]);
    assert!(!host.check().contains(NO_OTHER_SIGNER));
}

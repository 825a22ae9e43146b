//! A migration to new keys must end with a baker that can restart without its old signer.

use tezos::Curve;

use super::connect::assert_contains_all;
use super::host::BakerHost;
use super::other_bakers::{connected_baker, wait_for_port};
use super::rotation::prepare_keys;
use super::units::wait_until;
use super::{key, local_entry};

const SETTINGS: &str = "/etc/octez/instances/main/node.env";

/// Resets systemd's limit on starts, which this many restarts would exceed.
fn restart_baker_with(host: &BakerHost, keys: &str) {
    host.paste(&format!(
        "echo OCTEZ_BAKER_DELEGATES_ARGS={keys} >>{SETTINGS}; systemctl reset-failed; systemctl restart $BAKER"
    ));
}

fn start_signer(host: &BakerHost) {
    host.paste("systemctl start octez-signatory@main");
    wait_for_port(host, 6732);
}

fn stop_signer(host: &BakerHost) {
    host.paste("systemctl stop octez-signatory@main");
}

/// Returns the command that `quorate check` prints to cache a public key, if any.
fn printed_import(host: &BakerHost) -> Option<String> {
    let output = host.check();
    let line = output.lines().find(|line| line.contains("import secret"))?;
    Some(line.to_owned())
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_key_that_is_named_by_its_address_needs_its_signer_at_every_start() {
    let mut host = BakerHost::new();
    let (baker, old) = key(Curve::Ed25519);
    let [consensus, companion] = prepare_keys(&host).map(|(_, key)| key.public_key().hash());
    host.write_wallet(
        "var/lib/octez/signatory/main",
        &[local_entry("baker", &baker)],
    );
    host.write_wallet("var/lib/octez/baker-main", &[]);
    host.start("manager", &old).await;

    start_signer(&host);
    host.paste(&format!(
        "echo GLOBAL=-R http://127.0.0.1:6732 >>{SETTINGS}"
    ));
    restart_baker_with(&host, &old);
    assert_eq!(host.attest(1), "501 old");

    host.paste(&format!(
        "quorate key rotate /prepared --baker {old} --authorized-key none --yes --octez-node $ENDPOINT"
    ));
    let connect = format!(
        "quorate connect 127.0.0.2 --listen 127.0.0.1:6733 --key {consensus} --key {companion} --yes"
    );

    // `connect` must not restart a baker that couldn't start again.
    stop_signer(&host);
    host.assert_fails(&connect, "would not start again");
    start_signer(&host);
    host.assert_fails(&connect, "baker-host.md");

    restart_baker_with(&host, &format!("{old} {consensus} {companion}"));
    assert_eq!(host.attest(1), "502 old");
    host.paste(&format!(
        "printf 'consensus {consensus} 9\ncompanion {companion} 9\n' >/chain/registrations"
    ));
    assert!(!host.check().contains("its wallet lacks"));
    stop_signer(&host);
    host.check_fails_with("current_signer_down", &[&old]);

    start_signer(&host);
    // In this cluster, only a watch-only alias can link the baker to its delegate.
    let client = "runuser -u $BAKER_USER -- $CLIENT --base-dir $WALLET";
    host.paste(&format!(
        "{client} import public key old unencrypted:{}",
        baker.public_key()
    ));
    restart_baker_with(&host, &format!("{consensus} {companion}"));
    assert!(host.attest(0).contains("lost"));
    assert_contains_all(&host.check(), &["omits old, which is still active"]);
    host.paste(&format!("{client} forget address old --force"));

    restart_baker_with(&host, &format!("{old} {consensus} {companion}"));
    host.paste(&format!("echo {consensus} {companion} >/chain/keys"));
    assert_eq!(host.attest(50), "552 quorate");
    assert_contains_all(
        &host.check(),
        &["can be turned off", "no longer depends on"],
    );
    let import = printed_import(&host).unwrap();

    stop_signer(&host);
    assert_eq!(host.attest(1), "553 quorate");
    host.check_fails_with("baker_names_unknown_key", &[&old]);
    assert_eq!(printed_import(&host), None);
    host.paste("systemctl restart $BAKER");
    wait_until(&host, "systemctl show $BAKER | grep -qx ExecMainStatus=1");

    restart_baker_with(&host, &format!("{consensus} {companion}"));
    assert_eq!(host.attest(1), "554 quorate");
    assert!(!host.check().contains("command line"));

    // With its public key in the wallet, the old key can stay first in the list of delegates.
    start_signer(&host);
    host.paste(&import);
    stop_signer(&host);
    restart_baker_with(&host, &format!("{old} {consensus} {companion}"));
    assert_eq!(host.attest(1), "555 quorate");
    let output = host.check();
    assert!(output.contains("Connected:"), "{output}");
    assert!(!output.contains("command line"), "{output}");

    // The same import would bypass the cluster once it has that key, even if only disabled.
    host.paste(&format!("{client} forget address old-{old} --force"));
    start_signer(&host);
    restart_baker_with(&host, &format!("{old} {consensus} {companion}"));
    assert_eq!(host.attest(1), "556 quorate");
    assert_eq!(printed_import(&host), Some(import));

    stop_signer(&host);
    host.paste(&format!(
        "quorate key import --file /var/lib/octez/signatory/main/secret_keys --name baker &&
        quorate key enroll {old} --chain mainnet=586 --yes && quorate key disable {old} --yes"
    ));
    start_signer(&host);
    assert_eq!(host.attest(1), "557 quorate");
    assert_eq!(printed_import(&host), None);
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_load_balancer_on_the_old_signers_port_excuses_no_key_that_the_cluster_lacks() {
    let host = connected_baker().await;
    let client = "runuser -u tezos -- octez-client";
    host.paste(&format!(
        "{client} gen keys other --unencrypted &&
        OTHER=$({client} show address other | sed -n 's/Hash: //p') &&
        printf 'TEZOS_SIGNER_HTTP_HOST=127.0.0.1\nBAKER_KEY=baker %s\n' $OTHER >>/etc/default/octez-baker &&
        systemctl restart $BAKER"
    ));
    wait_for_port(&host, 9000);

    host.paste(&format!("{client} forget address other --force"));
    host.check_fails_with("baker_names_unknown_key", &[]);
}

//! Migrates bakers to Quorate with the commands in `docs/setups/import-watermarks.md` and
//! `docs/operate/manager-operations.md`.

mod connect;
mod host;
mod load_balancer;
mod other_bakers;
mod replaced_signer;
mod rotation;
mod settings;
mod units;

use std::sync::LazyLock;

use serde_json::json;
use tezos::{Curve, SecretKey};

use self::host::BakerHost;
use crate::support::manual::{block_after, confirmed};

const WALLET: &str = "var/tezos/.tezos-client";

/// The values of the guides' placeholders, unless a test overrides them.
const VARIABLES: &str = "ALIAS=baker ROLE=baker COMPANION= BAKER=octez-baker BAKER_USER=tezos \
    WALLET=~tezos/.tezos-client SIGNER=octez-signer OLD_USER=tzsigner \
    OLD=/var/tzsigner/.tezos-signer OLD_URL=http://127.0.0.1:6732";

/// What a reader types for each placeholder in the guide to importing watermarks, including the options
/// that its text says to add or omit.
const PLACEHOLDERS: [(&str, &str); 7] = [
    (
        "OLD/secret_keys --name ALIAS",
        r#"$OLD/secret_keys --name $ALIAS &&
        if [ -n "$COMPANION" ]; then quorate key import --file $OLD/secret_keys --name $COMPANION_ALIAS; fi"#,
    ),
    ("-u USER", "-u $OLD_USER"),
    (
        "KEY --role baker",
        "$KEY --role $ROLE ${COMPANION:+--companion $COMPANION}",
    ),
    (":WALLET", ":$WALLET"),
    ("--old-signer OLD_URL", "${OLD_URL:+--old-signer $OLD_URL}"),
    (
        "--authorized-key PUBLIC_KEY",
        "${AUTHORIZED:+--authorized-keys-file $AUTHORIZED}",
    ),
    (
        "ADDRESS --key KEY",
        "127.0.0.2 --key $KEY ${COMPANION:+--key $COMPANION}",
    ),
];

/// Returns the first shell block that follows `marker` in the guides to moving in and back.
fn step(marker: &str) -> &'static str {
    static PAGES: LazyLock<String> = LazyLock::new(|| {
        let mut moving_in = include_str!("../../docs/setups/import-watermarks.md").to_owned();
        for (placeholder, value) in PLACEHOLDERS {
            assert!(moving_in.contains(placeholder), "{placeholder}");
            moving_in = moving_in.replace(placeholder, value);
        }
        confirmed(&(moving_in + include_str!("../../docs/operate/move-back.md")))
    });
    block_after(&PAGES, marker)
}

/// Returns a new secret key and its public key hash.
fn key(curve: Curve) -> (SecretKey, String) {
    let secret = SecretKey::generate(curve).unwrap();
    let hash = secret.public_key().hash().to_string();
    (secret, hash)
}

/// Returns a wallet entry that holds the unencrypted secret key.
fn local_entry<'a>(name: &'a str, key: &'a SecretKey) -> (&'a str, &'a SecretKey, String) {
    let text = key.reveal();
    let uri = format!("unencrypted:{}", text.trim_start_matches("unencrypted:"));
    (name, key, uri)
}

/// Follows the page until the baker is stopped, after level 502.
fn begin_migration(host: &BakerHost, variables: &str) {
    host.paste(&format!("{VARIABLES} {variables}"));
    assert_eq!(host.attest(1), "501 old");

    host.paste(step("## 1. Import"));
    assert_eq!(host.attest(1), "502 old");

    host.assert_fails(
        &step("## 3. Enroll").replace("sleep 60", ""),
        "the baker may still be running",
    );
    host.paste(step("## 2. Stop the baker"));
}

/// Asserts that enrollment is refused while the old signer is running.
fn assert_old_signer_blocks_enrollment(host: &BakerHost) {
    for old_url in ["$OLD_URL", "", "unix:/mistyped"] {
        let enroll = format!("(OLD_URL={old_url}\n{})", step("## 3. Enroll"));
        host.assert_fails(&enroll, "still serving");
    }

    // Undo the simulated time that passed in those attempts.
    host.paste("echo 502 >/chain/level; touch $WALLET/*");
}

/// Follows the rest of the guide. The baker misses 10 levels, as the guide says it will.
fn finish_migration(host: &BakerHost) {
    let output = host.paste(step("## 3. Enroll"));
    assert!(!output.to_lowercase().contains("warning"), "{output}");

    // `connect` doesn't start a baker whose wallet also has other keys.
    if let Err(output) = host.try_paste(step("## 4. Connect")) {
        assert!(
            output.contains("1. [urgent] Your baker octez-baker.service is not running"),
            "{output}"
        );
        host.paste("grep payouts $WALLET/secret_keys && systemctl start octez-baker");
    }
    assert!(host.attest(-10).starts_with("502 lost: 409"));
    assert_eq!(host.attest(11), "513 quorate");

    let output = host.paste("quorate status");
    assert!(output.contains("Quorate is signing"), "{output}");
    host.paste("! pgrep -a octez-signer && ! find /etc/systemd /home -path '*.wants/octez-signer*' | grep .");
}

/// Migrates back to octez-signer. The baker must already be stopped.
fn migrate_back(host: &BakerHost) {
    // The old signer must not start with stale watermarks.
    host.paste("mkdir -p $OLD; touch -d yesterday $OLD/attestation_high_watermarks");
    host.assert_fails(step("## 5. Start"), "lacks the export");
    host.assert_fails(
        &format!("(WALLET=/mistyped\n{})", step("## 5. Start")),
        "/mistyped",
    );
    host.paste("rm $OLD/attestation_high_watermarks; ! systemctl is-active $SIGNER $BAKER");

    for marker in ["## 3. Disable", "## 4. Export", "## 5. Start"] {
        host.paste(step(marker));
    }
    assert!(host.attest(1).ends_with(" old"));
}

/// Models the Tzinit packages: the signer is a system service that serves HTTP on the port that
/// the load balancer will use.
#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_tz4_baker_migrates_to_quorate_and_back_r42() {
    let mut host = BakerHost::new();
    let (consensus, consensus_hash) = key(Curve::Bls12_381);
    let (companion, companion_hash) = key(Curve::Bls12_381);
    host.write_signer_unit(
        "etc/systemd/system",
        "octez-signer launch http signer",
        "User=tzsigner",
    );
    host.write_wallet(
        "var/tzsigner/.tezos-signer",
        &[
            local_entry("baker", &consensus),
            local_entry("dal", &companion),
        ],
    );
    let remote = |hash| format!("http://127.0.0.1:6732/{hash}");
    host.write_wallet(
        WALLET,
        &[
            ("baker", &consensus, remote(&consensus_hash)),
            ("dal", &companion, remote(&companion_hash)),
        ],
    );
    host.start("packages", &format!("{consensus_hash} {companion_hash}"))
        .await;
    host.paste("systemctl enable --now octez-signer");

    begin_migration(
        &host,
        &format!(
            "KEY={consensus_hash} ROLE=consensus COMPANION={companion_hash} COMPANION_ALIAS=dal"
        ),
    );
    host.assert_fails(
        "runuser -u quorate -- quorate key enroll $KEY --watermarks octez-baker:$WALLET",
        "run this command as root",
    );
    assert_old_signer_blocks_enrollment(&host);
    host.paste(step("For a system service"));
    finish_migration(&host);

    host.paste(step("## 2. Stop the baker and the load"));
    host.assert_fails(step("## 4. Export"), "still enabled");
    migrate_back(&host);
    host.assert_fails("quorate key enable $KEY --yes", "still serving");
    let exported = host.paste("tr -d ' ' <$OLD/attestation_high_watermarks");
    assert_eq!(exported.matches("\"level\":513").count(), 2, "{exported}");
}

/// Models the Octez packages: the signer is a user service that listens on a TCP socket and
/// requires authentication.
#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_tz1_baker_with_an_authorized_key_migrates_r42() {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    let (auth, _) = key(Curve::Ed25519);
    host.write_signer_unit(
        "home/alice/.config/systemd/user",
        "octez-signer launch socket signer",
        "",
    );
    host.write_wallet("home/alice/.tezos-signer", &[local_entry("baker", &baker)]);
    let authorized = json!([{ "name": "auth", "value": auth.public_key() }]);
    host.write(
        "home/alice/.tezos-signer/authorized_keys",
        &authorized.to_string(),
    );
    host.write_wallet(
        WALLET,
        &[
            local_entry("auth", &auth),
            ("baker", &baker, format!("tcp://localhost:7732/{hash}")),
        ],
    );

    host.start("packages", &hash).await;
    host.paste(
        "systemctl start user@$(id -u alice) &&
        runuser -u alice -- env XDG_RUNTIME_DIR=/run/user/$(id -u alice) systemctl --user enable --now octez-signer",
    );

    let old = "OLD_USER=alice OLD=~alice/.tezos-signer OLD_URL=tcp://127.0.0.1:7732 AUTHORIZED=$OLD/authorized_keys";
    begin_migration(&host, &format!("KEY={hash} {old}"));
    host.assert_fails(step("For a system service"), "does not exist");
    assert_old_signer_blocks_enrollment(&host);
    host.paste(step("For a user service"));
    finish_migration(&host);

    let unauthenticated = "octez-client import secret key a http://127.0.0.1:6732/$KEY && octez-client sign message test for a";
    host.assert_fails(unauthenticated, "no authorized key");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_baker_with_local_keys_migrates_votes_and_migrates_back_r42() {
    let mut host = BakerHost::new();
    let (baker, hash) = key(Curve::Ed25519);
    let (payouts, other) = key(Curve::Secp256k1);
    host.write_signer_unit(
        "etc/systemd/system",
        "octez-signer launch http signer",
        "User=tzsigner",
    );
    host.write_wallet(
        WALLET,
        &[
            local_entry("payouts", &payouts),
            local_entry("baker", &baker),
        ],
    );
    host.start("packages", &hash).await;

    begin_migration(&host, &format!("KEY={hash} OLD=$WALLET OLD_URL="));
    finish_migration(&host);

    let page = include_str!("../../docs/operate/manager-operations.md");
    host.paste(&format!(
        "{}KEY={hash} PAYOUTS={other}",
        block_after(page, "# Voting, staking and payouts")
    ));
    for (allow, operation) in [
        ("## Vote", "cast your vote"),
        ("## Stake", "run whichever"),
        ("## Pay rewards", "send the funds"),
    ] {
        host.assert_fails(block_after(page, operation), "quorate key edit");
        host.paste(&confirmed(block_after(page, allow)));

        let signers = host.paste(block_after(page, operation));
        assert!(signers.lines().all(|signer| signer == "quorate"));
    }
    for (revoke, operation) in [
        ("disallow staking", "run whichever"),
        ("disallow transfers", "send the funds"),
    ] {
        host.paste(&confirmed(block_after(page, revoke)));
        host.assert_fails(block_after(page, operation), "not allowed");
    }

    // octez-signer has never held this key, so migrating back must import it.
    host.paste(&format!(
        "{}KEY={hash} ALIAS=baker COMPANION=",
        step("Set these variables")
    ));
    host.paste(step("## 2. Stop the baker and the load"));
    let secret = "grep -o 'unencrypted:edsk[^\"]*' $WALLET/before-quorate-1/secret_keys";
    host.paste(&format!(
        "(echo; {secret}) | {{\n{}}}",
        step("## 1. Import any missing")
    ));
    migrate_back(&host);
}

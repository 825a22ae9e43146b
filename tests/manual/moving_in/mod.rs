//! Migrates bakers to Quorate with the commands in `docs/migrate.md`, `docs/new-keys.md` and
//! `docs/funds.md`.

mod bakery;
mod connect;
mod other_bakers;
mod units;

use serde_json::json;
use tezos::{Curve, SecretKey, Signature};

use self::bakery::Bakery;
use crate::support::manual::block_after;

const WALLET: &str = "var/tezos/.tezos-client";

/// Returns the first shell block that follows `marker` in `docs/migrate.md`.
fn step(words: &str) -> &'static str {
    block_after(include_str!("../../../docs/migrate.md"), words)
}

/// Returns a new secret key and its public key hash.
fn key(curve: Curve) -> (SecretKey, String) {
    let secret = SecretKey::generate(curve).unwrap();
    let hash = secret.public_key().hash().to_string();
    (secret, hash)
}

/// Returns a wallet entry that holds the unencrypted secret key.
fn local<'a>(name: &'a str, key: &'a SecretKey) -> (&'a str, &'a SecretKey, String) {
    let text = key.reveal();
    let uri = format!("unencrypted:{}", text.trim_start_matches("unencrypted:"));
    (name, key, uri)
}

/// Follows the page until the baker is stopped, after level 502.
fn prepare(bakery: &Bakery, variables: &str) {
    bakery.paste(&format!(
        "{}YES=--yes NODE=127.0.0.2 {variables}",
        step("Set these variables")
    ));
    assert_eq!(bakery.attest(1), "501 old");

    bakery.paste(step("### 1. Import"));
    assert_eq!(bakery.attest(1), "502 old");

    bakery.refuses(
        &step("### 3. Enroll").replace("sleep 60", ""),
        "the baker may still be running",
    );
    bakery.paste(step("### 2. Stop the baker"));
}

/// Asserts that enrollment is refused while the old signer is running.
fn refuses_old_signer(bakery: &Bakery) {
    for old_url in ["$OLD_URL", "", "unix:/mistyped"] {
        let enroll = format!("(OLD_URL={old_url}\n{})", step("### 3. Enroll"));
        bakery.refuses(&enroll, "still serving");
    }

    // Undo the simulated time that passed in those attempts.
    bakery.paste("echo 502 >/chain/level; touch $WALLET/*");
}

/// Follows the rest of the guide. The baker misses 10 levels, as the guide says it will.
fn finish(bakery: &Bakery) {
    let said = bakery.paste(step("### 3. Enroll"));
    assert!(!said.to_lowercase().contains("warning"), "{said}");

    // `connect` doesn't start a baker whose wallet also has other keys.
    if let Err(said) = bakery.try_paste(step("### 4. Connect")) {
        assert!(
            said.contains("1. [urgent] Your baker octez-baker.service is not running"),
            "{said}"
        );
        bakery.paste("grep payouts $WALLET/secret_keys && systemctl start octez-baker");
    }
    assert!(bakery.attest(-10).starts_with("502 lost: 409"));
    assert_eq!(bakery.attest(11), "513 quorate");

    let said = bakery.paste(step("### 5. Check"));
    assert!(said.contains("Quorate is signing"), "{said}");
    bakery.paste("! pgrep -a octez-signer && ! find /etc/systemd /home -path '*.wants/octez-signer*' | grep .");
}

/// Migrates back to octez-signer. The baker must already be stopped.
fn move_back(bakery: &Bakery) {
    // The old signer must not start with stale watermarks.
    bakery.paste("mkdir -p $OLD; touch -d yesterday $OLD/attestation_high_watermarks");
    bakery.try_paste(step("### 5. Start")).unwrap_err();
    bakery.paste("rm $OLD/attestation_high_watermarks; ! systemctl is-active $SIGNER $BAKER");

    for words in ["### 2. Disable", "### 3. Export", "### 5. Start"] {
        bakery.paste(step(words));
    }
    assert!(bakery.attest(1).ends_with(" old"));
}

/// Models the Tzinit packages: the signer is a system service that serves HTTP on the port that
/// the load balancer will use.
#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_tz4_baker_moves_in_and_back_r42() {
    let mut bakery = Bakery::new();
    let (one, first) = key(Curve::Bls12_381);
    let (two, second) = key(Curve::Bls12_381);
    bakery.service(
        "etc/systemd/system",
        "octez-signer launch http signer",
        "User=tzsigner",
    );
    bakery.wallet(
        "var/tzsigner/.tezos-signer",
        &[local("baker", &one), local("dal", &two)],
    );
    let remote = |hash| format!("http://127.0.0.1:6732/{hash}");
    bakery.wallet(
        WALLET,
        &[
            ("baker", &one, remote(&first)),
            ("dal", &two, remote(&second)),
        ],
    );
    bakery.start("packages", &format!("{first} {second}")).await;
    bakery.paste("systemctl enable --now octez-signer");

    prepare(
        &bakery,
        &format!("KEY={first} ROLE=consensus COMPANION={second} COMPANION_ALIAS=dal"),
    );
    bakery.refuses(
        "runuser -u quorate -- quorate key enroll $KEY --watermarks octez-baker:$WALLET",
        "run this command as root",
    );
    refuses_old_signer(&bakery);
    bakery.paste(step("For a system service"));
    finish(&bakery);

    bakery.paste(step("### 1. Stop the baker and"));
    bakery.refuses(step("### 3. Export"), "still enabled");
    move_back(&bakery);
    bakery.refuses("quorate key enable $KEY --yes", "still serving");
    let exported = bakery.paste("tr -d ' ' <$OLD/attestation_high_watermarks");
    assert_eq!(exported.matches("\"level\":513").count(), 2, "{exported}");
}

/// Models the Octez packages: the signer is a user service that listens on a TCP socket and
/// requires authentication.
#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_tz1_baker_with_an_authorized_key_moves_in_r42() {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::Ed25519);
    let (auth, _) = key(Curve::Ed25519);
    bakery.service(
        "home/alice/.config/systemd/user",
        "octez-signer launch socket signer",
        "",
    );
    bakery.wallet("home/alice/.tezos-signer", &[local("baker", &baker)]);
    let authorized = json!([{ "name": "auth", "value": auth.public_key() }]);
    bakery.write(
        "home/alice/.tezos-signer/authorized_keys",
        &authorized.to_string(),
    );
    bakery.wallet(
        WALLET,
        &[
            local("auth", &auth),
            ("baker", &baker, format!("tcp://localhost:7732/{hash}")),
        ],
    );

    bakery.start("packages", &hash).await;
    bakery.paste(
        "systemctl start user@$(id -u alice) &&
        runuser -u alice -- env XDG_RUNTIME_DIR=/run/user/$(id -u alice) systemctl --user enable --now octez-signer",
    );

    let old = "OLD_USER=alice OLD=~alice/.tezos-signer OLD_URL=tcp://127.0.0.1:7732 AUTHORIZED=$OLD/authorized_keys";
    prepare(&bakery, &format!("KEY={hash} {old}"));
    bakery.refuses(step("For a system service"), "does not exist");
    refuses_old_signer(&bakery);
    bakery.paste(step("For a user service"));
    finish(&bakery);

    let stranger = "octez-client import secret key a http://127.0.0.1:6732/$KEY && octez-client sign message test for a";
    bakery.refuses(stranger, "no authorized key");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_baker_with_local_keys_moves_in_votes_and_back_r42() {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::Ed25519);
    let (payouts, other) = key(Curve::Secp256k1);
    bakery.service(
        "etc/systemd/system",
        "octez-signer launch http signer",
        "User=tzsigner",
    );
    bakery.wallet(
        WALLET,
        &[local("payouts", &payouts), local("baker", &baker)],
    );
    bakery.start("packages", &hash).await;

    prepare(&bakery, &format!("KEY={hash} OLD=$WALLET OLD_URL="));
    finish(&bakery);

    let page = include_str!("../../../docs/funds.md");
    bakery.paste(&format!(
        "{}KEY={hash} PAYOUTS={other} YES=--yes",
        block_after(page, "## Manager operations")
    ));
    for (allow, then) in [
        ("## Vote and stake", "run whichever"),
        ("## Pay rewards", "send the funds"),
    ] {
        bakery.refuses(block_after(page, then), "quorate key edit");
        bakery.paste(block_after(page, allow));

        let signers = bakery.paste(block_after(page, then));
        assert!(signers.lines().all(|signer| signer == "quorate"));
    }

    // octez-signer has never held this key, so migrating back must import it.
    bakery.paste(&format!(
        "{}YES=--yes KEY={hash}",
        step("Set these variables")
    ));
    bakery.paste(step("### 1. Stop the baker and"));
    let secret = "grep -o 'unencrypted:edsk[^\"]*' $WALLET/before-quorate-1/secret_keys";
    bakery.paste(&format!(
        "{secret} | {{\n{}}}",
        step("### 4. Import any missing")
    ));
    move_back(&bakery);
}

/// Follows `docs/new-keys.md`. Until the new keys are active, `signer` signs.
fn rotate(bakery: &Bakery, new: &[(&str, SecretKey); 2], options: &str, signer: &str) {
    let page = include_str!("../../../docs/new-keys.md");
    bakery.paste(block_after(page, "## Generate the keys with Octez"));
    let rotate = block_after(page, "### 1. Create")
        .trim()
        .replace(" --generate", "");
    let output = bakery.paste(&format!(
        "{rotate} --baker $(cat /chain/baker) --yes {options}"
    ));

    let (_, next_steps) = output.split_once("Now connect your baker").unwrap();
    for command in next_steps
        .lines()
        .filter_map(|line| line.strip_prefix("    "))
    {
        assert!(bakery.attest(1).ends_with(signer), "before {command}");
        if command.starts_with("quorate") {
            bakery.paste(&format!("{command} --yes"));
        } else {
            bakery.paste(&format!("runuser -u tezos -- {command}"));
        }
    }
    assert!(bakery.attest(1).ends_with(signer));

    activate(bakery, new);
}

/// Checks that the new keys are registered, and that the baker uses them once they are active.
fn activate(bakery: &Bakery, new: &[(&str, SecretKey); 2]) {
    let [consensus, companion] = new.each_ref().map(|(_, key)| key.public_key().hash());
    bakery.paste(&format!("CONSENSUS={consensus} COMPANION={companion}"));

    for (role, key) in new {
        let pending = bakery.paste(&format!("cat /chain/pending-{role}"));
        let (hash, proof) = pending.split_once(' ').unwrap();
        assert_eq!(hash, key.public_key().hash().to_string());
        Signature::parse(Curve::Bls12_381, proof).unwrap();
        assert_eq!(
            proof,
            bakery.paste(&format!("quorate key prove-possession {hash} 2>/dev/null"))
        );
    }

    let stranger = "octez-client import secret key a http://127.0.0.1:6732/$CONSENSUS && octez-client sign message test for a";
    bakery.refuses(stranger, "no authorized key");

    bakery.paste("echo $CONSENSUS $COMPANION >/chain/keys");
    assert!(bakery.attest(900).ends_with(" quorate"));
}

/// Generates the keys that the mock `octez-client gen keys` will return.
fn prepare_keys(bakery: &Bakery) -> [(&'static str, SecretKey); 2] {
    let new = ["consensus", "companion"].map(|role| (role, key(Curve::Bls12_381).0));
    bakery.wallet(
        "prepared",
        &new.each_ref()
            .map(|(role, key)| (*role, key, key.encrypt(b"").unwrap().to_string())),
    );
    new
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_baker_with_a_ledger_gets_new_keys() {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::Ed25519);
    let new = prepare_keys(&bakery);
    bakery.wallet(
        WALLET,
        &[("baker", &baker, "ledger://a-b-c-d/ed25519/0h/0h".to_owned())],
    );
    bakery.start("packages", &hash).await;

    bakery.refuses(
        "quorate key import --file ~tezos/.tezos-client/secret_keys --name baker",
        "new-keys.md",
    );
    rotate(
        &bakery,
        &new,
        "--authorized-key $(quorate connect --request-key --yes)",
        "old",
    );
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_baker_whose_manager_key_is_in_quorate_gets_new_keys() {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::P256);
    let new = prepare_keys(&bakery);
    bakery.wallet(WALLET, &[local("baker", &baker)]);
    bakery.start("packages", &hash).await;
    connect::enroll(&bakery, &hash, "$WALLET");
    bakery.paste("quorate connect 127.0.0.2 --yes");

    rotate(&bakery, &new, "", "quorate");
    bakery.paste("! quorate key list | grep update_consensus_key");

    // A second baker's wallet looks like this if its operator skipped step 2.
    bakery.paste("cp $WALLET/before-quorate-2/* $WALLET && systemctl restart $BAKER");
    bakery.check_fails_with(
        "wallet_lacks_key",
        &[&new[0].1.public_key().hash().to_string()],
    );
    bakery.paste("quorate connect --yes");
    assert!(bakery.attest(1).ends_with(" quorate"));
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn the_rotation_recipe_of_0_7_0_still_works() {
    let mut bakery = Bakery::new();
    let (baker, hash) = key(Curve::P256);
    let new = prepare_keys(&bakery);
    bakery.wallet(WALLET, &[local("baker", &baker)]);
    bakery.start("packages", &hash).await;
    connect::enroll(&bakery, &hash, "$WALLET");
    bakery.paste("quorate connect 127.0.0.2 --yes");

    let variables = format!(
        "YES=--yes NODE=127.0.0.2 REQUEST_KEY=$(quorate connect --request-key) MANAGER={hash} "
    );
    for block in include_str!("rotation-0.7.0.txt").split("\n\n") {
        bakery.paste(&block.replace("YES= ", &variables));
        assert!(bakery.attest(1).ends_with("quorate"), "{block}");
    }
    activate(&bakery, &new);
}

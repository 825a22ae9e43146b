//! Checks that a wallet can authenticate its requests, if the cluster requires that.

use node::facts::RosterKey;
use status::phrasing::join_with_and;
use status::{Severity, manual};
use tezos::sanitize::shell_quote;
use tezos::{PublicKey, PublicKeyHash};

use super::finding::{Finding, LocalCode};
use super::report::Report;
use crate::baker_host::client::WalletClient;
use crate::local::http::get;
use crate::local::wallets::{AUTHORIZED_KEY_ALIAS, Wallet};

/// For a threshold key (`RosterKey::shared`), there's no command to paste. Editing its policy alone
/// would revoke the old [authorized key](rules::state::Policy::authorized_keys) before the nodes
/// trust the new one, so nobody could sign.
fn threshold_key_advice() -> String {
    format!(
        "A threshold key must have only one baker, so stop any other baker permanently. Then \
         follow {}, which starts with `quorate key trust` on every node, and check again.",
        manual::section("threshold-signing", "Rotate the authorized key")
    )
}

const FIRST_KEY_WARNING: &str = "Adding a key's first authorized key turns request authentication \
     on, so bakers without it will be refused. If other bakers use that key, add their \
     authorized keys in the same command.";

/// `keys` are the cluster's keys that the wallet requests at `url`, as far as they are known.
pub(super) async fn check(
    report: &mut Report,
    url: &str,
    client: &WalletClient<'_>,
    keys: &[&RosterKey],
) {
    // The callers have already probed this URL, and report it if it is down.
    let Ok(listed) = get(&format!("{url}/authorized_keys"), None).await else {
        return;
    };
    // Authentication is required only if the reply lists a key hash.
    if listed.status != 200 || !listed.body.contains("tz") {
        return;
    }
    check_wallet(report, client, keys, &listed.body);
}

/// `listed` is the signer's reply, which has the hashes of all the cluster's authorized keys.
fn check_wallet(report: &mut Report, client: &WalletClient<'_>, keys: &[&RosterKey], listed: &str) {
    // Octez authenticates every request with the first of its keys that the signer lists.
    let wallet = &client.wallet;
    let used = client
        .signing_keys()
        .find(|key| listed.contains(&key.to_string()));
    if let Some(key) = used {
        report.note(format!(
            "The authorized key of {} is {key}.",
            wallet.dir.display()
        ));
    }

    let mut refusing = keys.to_vec();
    refusing.retain(|key| {
        !key.authorized_keys.is_empty() && !used.is_some_and(|used| key.authorizes(used))
    });
    if used.is_some() && refusing.is_empty() {
        report.record("the wallet can authenticate its requests", None);
        return;
    }

    // Once the signer lists any authorized key, Octez needs one even for keys that require none.
    if refusing.is_empty() {
        refusing = keys.to_vec();
    }
    report.add(match key_to_authorize(client, used) {
        Some(public_key) => not_authorized(wallet, &public_key, &refusing),
        None => no_authorized_key(wallet, &refusing),
    });
}

/// Returns the key that Octez already authenticates with. If there is none, the wallet may still
/// have one from `quorate connect --request-key` that isn't in any policy yet.
fn key_to_authorize(client: &WalletClient<'_>, used: Option<PublicKeyHash>) -> Option<PublicKey> {
    let alias = match used {
        Some(key) => client.alias_for(key),
        None => AUTHORIZED_KEY_ALIAS.to_owned(),
    };
    let public_key = client.wallet.public_key(&alias)?;
    client
        .can_sign_with(public_key.hash())
        .then_some(public_key)
}

fn no_authorized_key(wallet: &Wallet, keys: &[&RosterKey]) -> Finding {
    let diagnosis = format!(
        "The wallet {} has no authorized key, so its requests will be refused",
        wallet.dir.display()
    );
    let finding = Finding::new(LocalCode::NoAuthorizedKey, Severity::Now, diagnosis);

    let create = format!(
        "To create one, run `quorate connect --request-key --base-dir {}`.",
        shell_quote(&wallet.dir)
    );
    if keys.iter().any(|key| key.shared) {
        return finding.with_fix(format!("{create}\n{}", threshold_key_advice()));
    }
    finding.with_command(
        format!("{create}\n{FIRST_KEY_WARNING}\nThen run this on a node for each key"),
        "quorate key edit KEY --add-authorized-key PUBLIC_KEY",
    )
}

fn not_authorized(wallet: &Wallet, public_key: &PublicKey, keys: &[&RosterKey]) -> Finding {
    let names = if keys.is_empty() {
        "any key".to_owned()
    } else {
        join_with_and(keys.iter().map(|key| key.key))
    };
    let diagnosis = format!(
        "The wallet {} is not authorized for {names} yet",
        wallet.dir.display()
    );
    let finding = Finding::new(LocalCode::NotAuthorized, Severity::Now, diagnosis);

    if keys.iter().any(|key| key.shared) {
        return finding.with_fix(format!(
            "The key to authorize is {public_key}.\n{}",
            threshold_key_advice()
        ));
    }

    let mut steps = vec![
        "If this host replaces another baker, stop that baker first, and revoke its key with \
         `--remove-authorized-key`. Also revoke any key that was inherited from an unrelated baker.",
    ];
    if keys.is_empty() || keys.iter().any(|key| key.authorized_keys.is_empty()) {
        steps.push(FIRST_KEY_WARNING);
    }
    if keys.is_empty() {
        steps.push("Run this on a node for each key");
        let edit = format!("quorate key edit KEY --add-authorized-key {public_key}");
        return finding.with_command(steps.join("\n"), edit);
    }

    steps.push("On a node, run");
    let hashes = Vec::from_iter(keys.iter().map(|key| key.key.to_string())).join(" ");
    let edit = format!("quorate key edit {hashes} --add-authorized-key {public_key}");
    finding.with_command(steps.join("\n"), edit)
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use serde_json::{Value, json};
    use tezos::{Curve, SecretKey};

    use super::*;

    #[test]
    fn checking_a_url_advises_authorizing_the_key_that_the_wallet_already_has() {
        let own = new_key();
        let finding = finding_for(Some(&own), &[]);

        let command = format!("quorate key edit KEY --add-authorized-key {own}");
        assert_eq!(finding["code"], "not_authorized");
        assert_eq!(finding["commands"], json!([command]));
    }

    #[test]
    fn a_threshold_key_that_accepts_the_wallet_is_left_alone() {
        let own = new_key();
        let full = full_key(&new_key());
        let finding = finding_for(Some(&own), &[&threshold_key(&own), &full]);

        let command = format!("quorate key edit {} --add-authorized-key {own}", full.key);
        assert_eq!(finding["code"], "not_authorized");
        assert_eq!(finding["commands"], json!([command]));
    }

    #[test]
    fn a_policy_edit_alone_is_never_advised_for_a_threshold_key() {
        for (own, code) in [
            (Some(new_key()), "not_authorized"),
            (None, "no_authorized_key"),
        ] {
            let finding = finding_for(own.as_ref(), &[&threshold_key(&new_key())]);

            assert_eq!(finding["code"], code);
            assert_eq!(finding["commands"], json!([]));
            assert!(finding["next"].as_str().unwrap().contains("key trust"));
        }
    }

    #[test]
    fn advice_that_can_turn_authentication_on_has_a_warning() {
        let protected = full_key(&new_key());
        let mut open = full_key(&new_key());
        open.authorized_keys.clear();

        for own in [Some(new_key()), None] {
            let warns = |keys: &[&RosterKey]| {
                let finding = finding_for(own.as_ref(), keys);
                let advice = finding["next"].as_str().unwrap();
                advice.contains("turns request authentication on")
            };
            assert!(warns(&[&open]));
            assert!(warns(&[]));
            assert_eq!(warns(&[&protected]), own.is_none());
        }
    }

    /// Checks a wallet in which `quorate connect --request-key` has created `own`.
    fn finding_for(own: Option<&PublicKey>, keys: &[&RosterKey]) -> Value {
        let dir = tempfile::tempdir().unwrap();
        if let Some(own) = own {
            for (name, value) in [
                ("public_key_hashs", own.hash().to_string()),
                ("public_keys", own.to_string()),
                ("secret_keys", "unencrypted:".to_owned()),
            ] {
                let file = File::create(dir.path().join(name)).unwrap();
                let entries = json!([{ "name": AUTHORIZED_KEY_ALIAS, "value": value }]);
                serde_json::to_writer(file, &entries).unwrap();
            }
        }
        let client = WalletClient::open(&[], Wallet::new(dir.path().to_owned())).unwrap();

        let authorized = keys.iter().flat_map(|key| &key.authorized_keys);
        let hashes: Vec<_> = authorized.map(PublicKey::hash).collect();
        let listed = json!({ "authorized_keys": hashes }).to_string();

        let mut report = Report::default();
        check_wallet(&mut report, &client, keys, &listed);
        report.to_json()["findings"][0].take()
    }

    fn new_key() -> PublicKey {
        let secret = SecretKey::generate(Curve::Ed25519).unwrap();
        secret.public_key().clone()
    }

    fn full_key(authorized: &PublicKey) -> RosterKey {
        let key = json!({
            "key": new_key().hash(),
            "role": "consensus",
            "authorized_keys": [authorized],
            "bakers": {},
            "shared": false,
            "signs_text": false,
            "never_attests": false,
            "attested": [],
        });
        serde_json::from_value(key).unwrap()
    }

    fn threshold_key(authorized: &PublicKey) -> RosterKey {
        RosterKey {
            shared: true,
            ..full_key(authorized)
        }
    }
}

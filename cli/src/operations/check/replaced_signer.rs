//! Checks the previous signer in a migration to new keys. It must run until they are active, and
//! can then be turned off. It has none of the cluster's keys, so it can't cause double signing.

use std::collections::BTreeMap;

use status::phrasing::join_with_and;
use status::{Phase, Severity, manual};
use tezos::PublicKeyHash;

use super::finding::{Finding, LocalCode};
use super::report::Report;
use super::signers::with_stop_command;
use crate::baker_host::client::WalletClient;
use crate::baker_host::inventory::HostInventory;
use crate::local::http::get;
use crate::local::octez::Program;
use crate::local::old_signer::{OldSigner, active_signers, stored_keys};
use crate::local::wallets::SigningMethod;

const CONDITION: &str = "you need it for voting, staking, payouts or another baker";

/// Reports a signer that was turned off too early.
pub(super) async fn check_is_running(
    report: &mut Report,
    inventory: &HostInventory,
    client: &WalletClient<'_>,
) {
    // The wallet's keys don't show which delegate an unregistered key is meant for, so this
    // treats a delegate without any of our keys like one whose keys are pending.
    let is_waiting = Phase::of_listed(&client.needed_keys) != Some(Phase::Active);
    if !is_waiting {
        return;
    }

    for (key, uri) in keys_in_other_signers(inventory, client) {
        let Ok(address) = uri.parse::<OldSigner>() else {
            continue;
        };

        let is_active = client
            .keys_elsewhere
            .iter()
            .any(|registered| registered.hash == key && registered.pending.is_none());
        let bakes_here = client
            .running_bakers()
            .any(|baker| address.is_shared_with(baker));
        if !is_active || !bakes_here || !address.is_down().await {
            continue;
        }

        let diagnosis = format!(
            "Your baker still bakes with {key}, but its signer at {address} is not responding"
        );
        report.add(
            Finding::new(LocalCode::CurrentSignerDown, Severity::Now, diagnosis).with_fix(
                "If that key is in Quorate or another signer, leave this one off, or you can be \
             slashed. Otherwise, start it, and keep it running until your new keys are active.",
            ),
        );
    }
}

/// Says when the signer can be turned off. The operator may still need it, so this never fails the
/// check. Call it only for a wallet whose baker is known to be connected.
pub(super) async fn check_is_replaced(
    report: &mut Report,
    inventory: &HostInventory,
    client: &WalletClient<'_>,
) {
    let has_switched = Phase::of_listed(&client.needed_keys) == Some(Phase::Active);
    if !has_switched || !client.keys_elsewhere.is_empty() {
        return;
    }

    // A baker that couldn't restart has a finding of its own, and its signer is already gone.
    let mut can_restart = true;
    for baker in client.running_bakers() {
        can_restart &= client.probe_unknown_keys(baker).await.is_empty();
    }

    for (key, uri) in keys_in_other_signers(inventory, client) {
        // The baker needs the signer at startup only for a key that its wallet lacks.
        if !client.can_sign_with(key) {
            if !can_restart {
                continue;
            }
            if is_outside_quorate(inventory, key, uri).await {
                report.add(needs_cached_key(client, key, uri));
            } else {
                report.note(format!(
                    "Your baker needs its default remote signer for {key} at every start. We could \
                     not confirm that this key is outside Quorate, so don't import it from there. If it \
                     is in Quorate, run `quorate connect`. Otherwise, keep that signer on, and check \
                     again once every cluster responds."
                ));
            }
            continue;
        }

        let excluded = [];
        let signer = active_signers(&inventory.programs, &excluded)
            .find(|signer| stored_keys(signer).is_some_and(|keys| keys.contains(&key)));

        // We can't see whether a signer on another host is still on, so this can't be a to-do.
        let Some(signer) = signer else {
            report.note(format!(
                "Your baker's active keys are all in Quorate, so the old signer of {key} can be \
                 off, unless {CONDITION}. Follow {}.",
                retirement_steps()
            ));
            continue;
        };

        let diagnosis = format!(
            "Quorate has taken over, so the old signer {} can be turned off",
            signer.name()
        );
        // The chain can't tell us whose consensus key an address is, so the operator must judge.
        let keys = join_with_and(stored_keys(signer).unwrap_or_default());
        let advice = format!(
            "It holds {keys}. Keep its files, which may contain your manager key. Once it is off, \
             restart your baker, and run `quorate check` again. Stop the signer unless {CONDITION}"
        );
        let finding = Finding::new(LocalCode::ReplacedSigner, Severity::Nothing, diagnosis);
        report.add(with_stop_command(finding, Some(signer), &advice));
    }
}

/// Returns whether every cluster confirms that it lacks a key, and isn't the signer at `uri`.
///
/// A wallet that reaches one of Quorate's keys through another signer could double sign. Our records
/// can't rule that out, because the key may have been enrolled since the last `connect`.
async fn is_outside_quorate(inventory: &HostInventory, key: PublicKeyHash, uri: &str) -> bool {
    for connection in &inventory.connections {
        let frontend = connection.frontend();
        let response = get(&format!("{}/keys/{key}", frontend.url), None).await;
        let lacks_key = response.is_ok_and(|response| response.status == 404);
        if !lacks_key || frontend.is_at_uri(uri) {
            return false;
        }
    }
    true
}

/// Importing a remote key stores its public key in the wallet, which is all that the baker needs
/// to start. Taking the key off the command line would work too, but octez-manager treats the first
/// key there as the baker's address when it pays rewards.
fn needs_cached_key(client: &WalletClient<'_>, key: PublicKeyHash, signer: &str) -> Finding {
    let diagnosis = format!(
        "Quorate has taken over, so the old signer of {key} can be turned off once your baker no \
         longer depends on it"
    );
    let mut advice = format!(
        "Your baker asks that signer for the public key at every start. Cache the key in the \
         wallet while the signer is running, and then follow {}. Leave the baker's list of keys as \
         it is, because your installer may use it for payouts. Run this {}",
        retirement_steps(),
        client.commands.where_to_run()
    );
    let uri = printable_key_uri(signer, key).unwrap_or_else(|| {
        advice.push_str(", with that signer's URL in place of SIGNER_URL");
        format!("SIGNER_URL/{key}")
    });

    // `--force` lets the import complete a watch-only alias, which the baker may be naming.
    let alias = client
        .alias_of(key)
        .map_or_else(|| format!("old-{key}"), str::to_owned);
    let import = client
        .commands
        .octez_client(["import", "secret", "key", &alias, &uri, "--force"]);
    Finding::new(LocalCode::ReplacedSigner, Severity::Nothing, diagnosis)
        .with_command(advice, import.text())
}

/// Returns the URI under which a wallet reaches `key` in a default remote signer, unless the
/// signer's own URI may contain credentials.
fn printable_key_uri(signer: &str, key: PublicKeyHash) -> Option<String> {
    if signer.starts_with("unix:") {
        return Some(format!("{signer}?pkh={key}"));
    }
    if signer.contains(['@', '?']) {
        return None;
    }
    Some(format!("{}/{key}", signer.trim_end_matches('/')))
}

fn retirement_steps() -> String {
    manual::section("install", "Retire the old signer")
}

/// Returns the keys that a wallet's bakers request from another signer, each with that signer's URI.
/// One of Quorate's own keys has a more serious finding in that case, so it's left out.
fn keys_in_other_signers<'a>(
    inventory: &HostInventory,
    client: &'a WalletClient<'_>,
) -> BTreeMap<PublicKeyHash, &'a str> {
    let connections = || inventory.connections.iter();
    let mut keys = BTreeMap::new();

    for alias in &client.aliases {
        if let SigningMethod::Remote { uri, .. } = &alias.signing_method
            && !connections().any(|connection| connection.frontend().serves(alias))
        {
            // The scheme `remote:` stands for the default remote signer.
            let default = client
                .running_bakers()
                .find_map(Program::default_signer_url);
            let uri = default
                .filter(|_| uri.starts_with("remote:"))
                .unwrap_or(uri);
            keys.entry(alias.key).or_insert(uri);
        }
    }

    for baker in client.running_bakers() {
        keys.extend(client.keys_in_default_signer(baker));
    }

    keys.retain(|key, _| !connections().any(|connection| connection.record.keys.contains(key)));
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keys_uri_has_the_form_that_octez_expects_and_no_password() {
        let key = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";
        for (signer, before_key) in [
            ("http://127.0.0.1:20090/", "http://127.0.0.1:20090/"),
            ("tcp://signer:7732", "tcp://signer:7732/"),
            ("unix:/run/signer", "unix:/run/signer?pkh="),
        ] {
            let uri = printable_key_uri(signer, key.parse().unwrap());
            assert_eq!(uri, Some(format!("{before_key}{key}")));
        }

        let with_password = "https://user:password@signer";
        assert_eq!(printable_key_uri(with_password, key.parse().unwrap()), None);
    }
}

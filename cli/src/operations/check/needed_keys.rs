//! Checks that a baker is configured with every key that its delegates use, or soon will.
//!
//! A wallet's [needed keys](crate::baker_host::needed_keys) come from the chain, so the list is
//! also empty if that lookup failed.

use node::facts::RosterKey;
use rules::state::KeyRole;
use status::phrasing::join_with_and;
use status::{Severity, manual};
use tezos::sanitize::shell_quote;

use super::finding::{Finding, LocalCode};
use super::report::Report;
use crate::baker_host::client::WalletClient;
use crate::local::octez::Program;

/// Checks the baker's command line and its wallet. `keys` are the cluster's keys that the wallet
/// requests from the load balancer.
pub(super) fn check(report: &mut Report, client: &WalletClient<'_>, keys: &[&RosterKey]) {
    // Running bakers come first, then enabled ones, so this is the one most likely to bake. One
    // check covers the wallet, because it also counts the keys that other bakers name.
    if let Some(baker) = client.bakers.first() {
        check_command_line(report, baker, client, keys);
    }

    let dir = client.wallet.dir.display();
    if client.needed_keys.is_empty() {
        report.note(format!(
            "Not checked: whether {dir} has all of its baker's active and pending keys."
        ));
        return;
    }

    let mut findings = Vec::new();
    for key in &client.needed_keys {
        if client.can_sign_with(key.hash) {
            continue;
        }
        let (severity, when) = match key.pending {
            Some(cycle) => (Severity::Soon, format!("from cycle {cycle} on")),
            None => (Severity::Now, "now".to_owned()),
        };
        let diagnosis = format!(
            "The wallet {dir} lacks {}, which its baker needs {when}",
            key.hash
        );
        findings.push(
            Finding::new(LocalCode::WalletLacksKey, severity, diagnosis)
                .with_command("To add it, run", "quorate connect"),
        );
    }
    report.record(
        "the wallet has your baker's active and pending keys that are in Quorate",
        findings,
    );
}

/// A baker that lists keys on its command line ignores the rest of its wallet.
fn check_command_line(
    report: &mut Report,
    baker: &Program,
    client: &WalletClient<'_>,
    keys: &[&RosterKey],
) {
    // Several bakers can divide a wallet's keys between them. Count the running ones or, if there
    // are none, those that are as likely to start as this one.
    let is_peer = |other: &Program| match baker.pid {
        Some(_) => other.pid.is_some(),
        None => other.is_enabled == baker.is_enabled,
    };
    let mut named = Vec::new();
    for peer in client.bakers.iter().filter(|other| is_peer(other)) {
        let peer_keys = client.keys_named_by(peer);
        if peer_keys.is_empty() {
            // This baker uses the whole wallet.
            return;
        }
        named.extend(peer_keys);
    }

    // Another host may be baking with the current keys, so this doesn't fail the check.
    for key in &client.keys_elsewhere {
        let is_usable = client.can_sign_with(key.hash) || baker.default_signer_url().is_some();
        if key.pending.is_none() && is_usable && !named.contains(&key.hash) {
            let name = client
                .alias_of(key.hash)
                .map_or_else(|| key.hash.to_string(), shell_quote);
            let diagnosis = format!(
                "The command line of {} omits {name}, which is still active",
                baker.name()
            );
            let finding = Finding::new(LocalCode::BakerLacksKey, Severity::Later, diagnosis);
            report.add(finding.with_fix(add_aliases_advice()).advisory());
        }
    }

    // `KeyRole::Baker` is the delegate's manager key. Beside a consensus key, it is only used for
    // operations.
    let baking = keys
        .iter()
        .filter(|key| key.role != KeyRole::Baker || keys.len() == 1);
    let missing = Vec::from_iter(baking.map(|key| key.key).filter(|key| !named.contains(key)));
    if missing.is_empty() {
        return;
    }

    // Unless the chain confirms that it is needed, a missing key could just as well be a retired
    // one. That is only a hint (`Severity::Nothing`), except at the end of `quorate connect`.
    let needed = client
        .needed_keys
        .iter()
        .map(|key| key.hash)
        .find(|hash| missing.contains(hash));
    let severity = if needed.is_some() || report.is_connecting {
        Severity::Soon
    } else {
        Severity::Nothing
    };

    let aliases = join_with_and(
        missing
            .iter()
            .map(|key| shell_quote(client.alias_for(*key))),
    );
    let diagnosis = format!(
        "The command line of {} names its keys, but not {aliases}",
        baker.name()
    );
    let mut finding =
        Finding::new(LocalCode::BakerLacksKey, severity, diagnosis).with_fix(add_aliases_advice());
    finding.problem.key = needed;
    report.add(finding);
}

fn add_aliases_advice() -> String {
    format!(
        "Add each alias that it should bake with, keeping the existing ones, and restart it. Use \
         your installer's setting, because it can undo an edit to the unit; see {}.",
        manual::section("baker-host", "Keys on the command line")
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::local::wallets::{Alias, SigningMethod, Wallet};

    #[test]
    fn the_order_of_bakers_does_not_decide_whether_a_key_is_missing() {
        for pid in [Some(std::process::id()), None] {
            assert!(!lacks_key(pid, ["run remotely", "run remotely a"]));
            assert!(!lacks_key(pid, ["run remotely a", "run remotely"]));
            assert!(!lacks_key(pid, ["run remotely a", "run remotely b"]));
            assert!(lacks_key(pid, ["run remotely a", "run remotely a"]));
        }
    }

    /// Checks two bakers whose wallet has the aliases `a` and `b`.
    fn lacks_key(pid: Option<u32>, commands: [&str; 2]) -> bool {
        let dir = tempfile::tempdir().unwrap();
        let bakers = commands.map(|command| Program {
            wallet: Some(dir.path().to_owned()),
            pid,
            is_enabled: true,
            ..Program::baker(command)
        });
        let mut client = WalletClient::open(&bakers, Wallet::new(dir.path().to_owned())).unwrap();

        let mut keys: Vec<RosterKey> = Vec::new();
        for (name, hash) in [
            ("a", "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx"),
            ("b", "tz1gjaF81ZRRvdzjobyfVNsAeSC6PScjfQwN"),
        ] {
            client.aliases.push(Alias {
                name: name.to_owned(),
                key: hash.parse().unwrap(),
                signing_method: SigningMethod::LocalSecret,
            });
            let key = json!({
                "key": hash,
                "role": "consensus",
                "authorized_keys": [],
                "bakers": {},
                "shared": false,
                "signs_text": false,
                "never_attests": false,
                "attested": [],
            });
            keys.push(serde_json::from_value(key).unwrap());
        }

        let mut report = Report::for_connect();
        check(&mut report, &client, &Vec::from_iter(&keys));
        report.outcome().is_err()
    }
}

//! Checks the previous signer in a migration to new keys. It must run until they are active, and
//! can then be turned off. It has none of the cluster's keys, so it can't cause double signing.

use std::time::Duration;

use reqwest::Url;
use status::phrasing::join_with_and;
use status::{Phase, Severity};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::finding::{Finding, LocalCode};
use super::report::Report;
use super::signers::with_stop_command;
use crate::baker_host::client::WalletClient;
use crate::baker_host::inventory::HostInventory;
use crate::local::old_signer::{active_signers, stored_keys};
use crate::local::wallets::{Alias, SigningMethod};

const CONDITION: &str = "you need it for voting, staking, payouts or another baker";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Reports a signer that was turned off too early.
pub(super) async fn check_is_running(
    report: &mut Report,
    inventory: &HostInventory,
    client: &WalletClient<'_>,
) {
    // The wallet's keys don't show which delegate an unregistered key is meant for, so this
    // treats a delegate without any of our keys like one whose keys are pending.
    let is_waiting = Phase::of_listed(&client.needed_keys) != Some(Phase::Active);
    // An address in a container's wallet may not be reachable from the host.
    let bakes_here = client
        .bakers
        .iter()
        .any(|baker| baker.pid.is_some() && !baker.has_own_network());
    if !is_waiting || !bakes_here {
        return;
    }

    for alias in &client.aliases {
        let is_active = client
            .keys_elsewhere
            .iter()
            .any(|key| key.hash == alias.key && key.pending.is_none());
        if !is_active || !uses_other_signer(inventory, alias) {
            continue;
        }
        let Some(address) = network_address(alias) else {
            continue;
        };
        if let Ok(Ok(_)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(&address)).await {
            continue;
        }

        let diagnosis = format!(
            "Your baker still bakes with {}, but its signer at {address} is not responding",
            alias.key
        );
        report.add(
            Finding::new(LocalCode::CurrentSignerDown, Severity::Now, diagnosis).with_fix(
                "If that key is in Quorate or another signer, leave this one off, or you can be \
             slashed. Otherwise, start it, and keep it running until your new keys are active.",
            ),
        );
    }
}

fn network_address(alias: &Alias) -> Option<String> {
    let SigningMethod::Remote(uri) = &alias.signing_method else {
        return None;
    };
    let url = Url::parse(uri).ok()?;
    Some(format!(
        "{}:{}",
        url.host_str()?,
        url.port_or_known_default()?
    ))
}

/// Says when the signer can be turned off. The operator may still need it, so this never fails the
/// check. Call it only for a wallet whose baker is known to be connected.
pub(super) fn check_is_replaced(
    report: &mut Report,
    inventory: &HostInventory,
    client: &WalletClient<'_>,
) {
    let has_switched = Phase::of_listed(&client.needed_keys) == Some(Phase::Active);
    if !has_switched || !client.keys_elsewhere.is_empty() {
        return;
    }

    for alias in client
        .aliases
        .iter()
        .filter(|alias| uses_other_signer(inventory, alias))
    {
        let excluded = [];
        let signer = active_signers(&inventory.programs, &excluded)
            .find(|signer| stored_keys(signer).is_some_and(|keys| keys.contains(&alias.key)));

        // We can't see whether a signer on another host is still on, so this can't be a to-do.
        let Some(signer) = signer else {
            report.note(format!(
                "Your baker's active keys are all in Quorate, so the old signer of {} can be off, \
                 unless {CONDITION}.",
                alias.key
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
            "It holds {keys}. Keep its files, which may contain your manager key. Stop it unless \
             {CONDITION}"
        );
        let finding = Finding::new(LocalCode::ReplacedSigner, Severity::Nothing, diagnosis);
        report.add(with_stop_command(finding, Some(signer), &advice));
    }
}

/// An alias that bypasses Quorate with one of its keys has its own, more serious finding.
fn uses_other_signer(inventory: &HostInventory, alias: &Alias) -> bool {
    let is_ours = inventory.connections.iter().any(|connection| {
        connection.frontend().serves(alias) || connection.record.keys.contains(&alias.key)
    });
    matches!(alias.signing_method, SigningMethod::Remote(_)) && !is_ours
}

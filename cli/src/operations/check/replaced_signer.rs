//! Says when a migration to new keys is complete, so that the previous signer can be turned off.
//!
//! That signer has none of the cluster's keys, so it can't cause double signing. The operator may
//! still need it, and nothing here fails the check.

use rules::state::KeyRole;
use status::Severity;
use status::phrasing::join_with_and;

use super::finding::{Finding, LocalCode};
use super::report::Report;
use super::signers::with_stop_command;
use crate::baker_host::client::WalletClient;
use crate::baker_host::inventory::HostInventory;
use crate::local::old_signer::{active_signers, stored_keys};
use crate::local::wallets::{Alias, SigningMethod};

const CONDITION: &str = "you need it for voting, staking, payouts or another baker";

/// Call this only for a wallet whose baker is known to be connected.
pub(super) fn check(report: &mut Report, inventory: &HostInventory, client: &WalletClient<'_>) {
    let has_switched = client
        .needed_keys
        .iter()
        .any(|key| key.role == KeyRole::Consensus && key.pending.is_none());
    if !has_switched || client.needs_other_signer {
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

//! Checks a baker host by sending requests through its load balancer, as Octez does. Nothing is
//! signed.
//!
//! A wallet is *in use* if one of its bakers is running or starts at boot, and *idle* otherwise.

use std::path::Path;

use futures_util::future::{join, join_all};
use node::exit::{Exit, ExitError};
use node::facts::HostReport;
use node::facts::RosterKey;
use status::Severity;

use super::connected::Evidence;
use super::finding::{Finding, LocalCode};
use super::load_balancer::ManagedBy;
use super::other_bakers::{self, IntendedBaker};
use super::readiness::Readiness;
use super::remote_cluster::Strictness;
use super::report::Report;
use super::wallets::WalletCheck;
use super::{
    attribution, authorization, baker_process, baker_settings, load_balancer, needed_keys,
    permissions, remote_cluster, replaced_signer,
};
use crate::Result;
use crate::baker_host::client::WalletClient;
use crate::baker_host::connection::Connection;
use crate::baker_host::frontend::{DEFAULT_ADDRESS, Frontend};
use crate::baker_host::instances::BakerInstance;
use crate::baker_host::inventory::HostInventory;
use crate::baker_host::needed_keys::{find_needed_keys, find_needed_keys_at};
use crate::baker_host::nodes;
use crate::local::machine::Machine;
use crate::local::old_signer::DetectedSigner;
use crate::local::signer_url::SignerUrl;
use crate::local::wallets::real_path;
use crate::ui::Progress;

/// Checks the signer at a URL, which doesn't have to come from `quorate connect`. Without a URL,
/// tries the default address.
pub(crate) async fn check_url(
    report: &mut Report,
    machine: &Machine,
    inventory: &HostInventory,
    typed: Option<&str>,
) -> Result<()> {
    let default = DEFAULT_ADDRESS.to_string();
    let signer = parse_signer_url(typed.unwrap_or(&default))?;
    let (url, requested_key) = (signer.canonical_base(), signer.key);
    let _progress = Progress::start("Checking the signer and this host's wallets");
    let connection = inventory
        .connections
        .iter()
        .find(|connection| connection.frontend().is_at(&signer));

    report.signer_url = Some(load_balancer::origin(&url));
    if let Some(connection) = connection {
        // A start script may wait for this to pass, and only its baker can end missed attestations.
        remote_cluster::check(report, &connection.record, Strictness::Advisory).await;
    }
    let managed_by = match connection {
        Some(_) => ManagedBy::Quorate,
        None => ManagedBy::Operator,
    };
    let is_up = load_balancer::check_frontend(report, &url, managed_by).await;
    if !is_up {
        // Someone who names an address has a cluster already, and must not create a second one.
        if typed.is_none() {
            report.note("If you don't have a cluster yet, run `quorate setup` on its first node.");
        }
        return Ok(());
    }

    let (frontend, mut clients) = match connection {
        Some(connection) => (connection.frontend(), inventory.clients_for(connection)),
        None => (Frontend::at(&url), inventory.clients()),
    };
    let mut enabled_keys = Vec::new();
    if let Some(connection) = connection
        && let Ok(roster) = nodes::best_roster(&connection.record).await
    {
        find_needed_keys(&mut clients, connection, &roster).await;
        enabled_keys = roster.keys;
    } else {
        let lookups = clients
            .iter_mut()
            .map(|client| find_needed_keys_at(client, &url));
        join_all(lookups).await;
    }

    // Any URL gets the same checks, so they can't rely on a list of the cluster's keys.
    let known_keys: &[&RosterKey] = &[];
    let wallets = WalletCheck {
        machine,
        inventory,
        clients: &clients,
        frontend: &frontend,
        cluster_keys: known_keys,
        requested_key,
    };
    let signers = wallets.run(report).await;

    let (mut clients, others): (Vec<_>, Vec<_>) = clients
        .into_iter()
        .partition(|client| client.aliases.iter().any(|alias| frontend.serves(alias)));
    for client in clients.iter().filter(|client| client.may_bake(&clients)) {
        authorization::check(report, &url, client, known_keys).await;
        baker_process::check(report, client, known_keys, &signers);
        baker_settings::check(report, client, &frontend).await;
    }

    // These must not keep a start script from starting a baker that works.
    report.make_advisory(&[
        LocalCode::BakerNamesUnknownKey,
        LocalCode::DefaultRemoteSigner,
        LocalCode::NotInspected,
        LocalCode::SecretInBackup,
    ]);

    clients.extend(
        others
            .into_iter()
            .filter(|client| !client.needed_keys.is_empty()),
    );
    let readiness = Readiness {
        frontend: &frontend,
        clients: &clients,
        cluster_keys: &Vec::from_iter(&enabled_keys),
    };
    readiness.report(report).await;
    report.note("Not checked: whether the cluster has signed for your baker.");
    Ok(())
}

fn parse_signer_url(typed: &str) -> Result<SignerUrl> {
    let scheme = if typed.contains("://") { "" } else { "http://" };
    format!("{scheme}{}", typed.trim_end_matches('/'))
        .parse()
        .map_err(|error| ExitError::new(Exit::Config, error))
}

/// Checks a [connection](Connection), from its load balancer to its bakers. `named_wallet` is the
/// wallet that `connect` was just given.
pub(crate) async fn check(
    report: &mut Report,
    machine: &Machine,
    inventory: &HostInventory,
    connection: &Connection,
    named_wallet: Option<&Path>,
) {
    let progress = Progress::start("Checking the load balancer and the nodes");
    let frontend = connection.frontend();
    report.signer_url = Some(frontend.url.clone());

    let (roster, ()) = join(
        nodes::best_roster(&connection.record),
        remote_cluster::check(report, &connection.record, Strictness::Strict),
    )
    .await;
    let is_up = load_balancer::check(report, machine, connection, roster.as_ref()).await;
    if !is_up {
        return;
    }

    progress.update("Checking wallets and bakers", None);
    let mut clients = inventory.clients_for(connection);
    if let Ok(roster) = &roster {
        find_needed_keys(&mut clients, connection, roster).await;
    }
    let keys: Vec<_> = roster.iter().flat_map(|roster| &roster.keys).collect();
    let is_ours = |key| clients.iter().any(|client| client.has_or_needs_key(key));
    remote_cluster::excuse_other_bakers(report, &keys, is_ours);

    let wallets = WalletCheck {
        machine,
        inventory,
        clients: &clients,
        frontend: &frontend,
        cluster_keys: &keys,
        requested_key: None,
    };
    let signers = wallets.run(report).await;
    for dir in connection.record.wallets.keys().filter(|dir| !dir.exists()) {
        report.add(missing_wallet(dir));
    }

    if keys.is_empty() {
        // `load_balancer::check` has reported why.
        return;
    }
    clients.retain(|client| should_use(client, connection, inventory, &keys));

    let nodes = nodes::host_reports(&connection.servers()).await;
    check_permissions(report, &keys, &nodes);

    let instances = BakerInstance::all(&clients, &frontend, &keys);
    let bakers = BakerCheck {
        connection,
        clients: &clients,
        keys: &keys,
        signers: &signers,
        named_wallet,
        evidence: Evidence {
            frontend: &frontend,
            nodes: &nodes,
            instances: &instances,
        },
    };
    // "No wallet uses the cluster" would distract from the reason why we found none.
    let has_failed = inventory
        .gaps
        .iter()
        .any(|gap| Finding::not_inspected(gap).fails_check());
    if !(clients.is_empty() && has_failed) {
        bakers.run(report).await;
    }
    for client in &clients {
        if bakers.evidence.is_connected(client) {
            replaced_signer::check_is_replaced(report, inventory, client).await;
        } else {
            replaced_signer::check_is_running(report, inventory, client).await;
        }
    }
    other_bakers::check_duplicates(report, &instances).await;
    other_bakers::check_hidden(report, inventory, bakers.intended_baker());

    let readiness = Readiness {
        frontend: &frontend,
        clients: &clients,
        cluster_keys: &keys,
    };
    readiness.report(report).await;
}

/// Points out the keys whose policy still lets them register consensus keys.
fn check_permissions(report: &mut Report, keys: &[&RosterKey], nodes: &[HostReport]) {
    for key in keys {
        let can_register_keys = nodes
            .iter()
            .any(|node| node.can_register_keys.contains(&key.key));
        if can_register_keys {
            report.add(permissions::can_register_keys(key.key));
        }
    }
}

/// Checks the bakers of the wallets that should use a connection.
struct BakerCheck<'a> {
    connection: &'a Connection,
    clients: &'a [WalletClient<'a>],
    keys: &'a [&'a RosterKey],
    signers: &'a [DetectedSigner<'a>],
    named_wallet: Option<&'a Path>,
    evidence: Evidence<'a>,
}

impl BakerCheck<'_> {
    async fn run(&self, report: &mut Report) {
        if self.clients.is_empty() {
            self.evidence.check(report, None, self.keys);
            if !self.evidence.has_signed_for_host(self.keys) {
                report.add(no_wallet(self.evidence.frontend, self.keys));
            }
        }
        for client in self.clients {
            self.check_wallet(report, client).await;
        }
    }

    /// Checks that a wallet can bake, unless it isn't meant to: its baker has been superseded, or
    /// nothing suggests that it has one, as with a wallet for voting. Skipping those is safe,
    /// because `WalletCheck` has already checked that they don't bypass Quorate.
    async fn check_wallet(&self, report: &mut Report, client: &WalletClient<'_>) {
        let frontend = self.evidence.frontend;
        let requested = client.requested_keys(frontend, self.keys);
        let is_superseded = self.is_superseded(client);

        // Advice to start a retired baker would leave the operator with two.
        if is_superseded && let Some(baker) = client.bakers.first() {
            report.note(format!(
                "Not checked: {}, which is stopped and disabled while another baker has its keys.",
                baker.name()
            ));
            if self.is_named(client) {
                authorization::check(report, &frontend.url, client, &requested).await;
            }
            return;
        }

        let expects_baker = client.is_recorded_in(self.connection)
            && !client.needed_keys.is_empty()
            && !is_superseded;
        if !expects_baker && !self.is_named(client) && !client.may_bake(self.clients) {
            report.note(format!(
                "Not checked: whether {} can bake, because no baker was found for it.",
                client.wallet.dir.display()
            ));
            return;
        }

        authorization::check(report, &frontend.url, client, &requested).await;
        baker_process::check(report, client, &requested, self.signers);
        baker_process::check_starts_at_boot(report, client);
        baker_settings::check(report, client, frontend).await;
        needed_keys::check(report, client, &requested);
        self.evidence.check(report, Some(client), &requested);
    }

    /// Returns whether a wallet is idle, and other bakers on this host have taken over its keys.
    fn is_superseded(&self, client: &WalletClient<'_>) -> bool {
        let successors = || self.clients.iter().filter(|other| other.is_in_use());
        if client.is_in_use() {
            return false;
        }

        let wanted: Vec<_> = self
            .keys
            .iter()
            .filter(|key| client.has_or_needs_key(key.key))
            .map(|key| WantedKey {
                should_attest: attribution::should_attest(Some(client), key),
                has_successor: successors().any(|other| other.can_sign_with(key.key)),
            })
            .collect();
        are_taken_over(&wanted)
    }

    fn is_named(&self, client: &WalletClient<'_>) -> bool {
        self.named_wallet
            .is_some_and(|dir| real_path(dir) == real_path(&client.wallet.dir))
    }

    fn intended_baker(&self) -> IntendedBaker {
        let with_baker = || self.clients.iter().filter(|client| client.has_baker());
        if self.named_wallet.is_some() && !with_baker().any(|client| self.is_named(client)) {
            IntendedBaker::Named
        } else if with_baker().next().is_some() || self.evidence.has_signed_for_host(self.keys) {
            IntendedBaker::Present
        } else {
            IntendedBaker::Missing
        }
    }
}

/// A key that an idle wallet has or needs.
struct WantedKey {
    should_attest: bool,
    /// Whether another baker on this host can sign with it.
    has_successor: bool,
}

/// Every attesting key must have a successor. So must at least one key, or a wallet whose keys
/// are all still pending would count as superseded although nothing has replaced it.
fn are_taken_over(keys: &[WantedKey]) -> bool {
    keys.iter().any(|key| key.has_successor)
        && keys
            .iter()
            .all(|key| key.has_successor || !key.should_attest)
}

/// Returns whether a wallet is meant to get its signatures through this connection.
fn should_use(
    client: &WalletClient<'_>,
    connection: &Connection,
    inventory: &HostInventory,
    keys: &[&RosterKey],
) -> bool {
    if client.is_in_use() && !client.needed_keys.is_empty() {
        return true;
    }

    // The wallet has switched to another cluster, and has no use for this one's keys.
    let has_moved = !keys.iter().any(|key| client.has_or_needs_key(key.key))
        && inventory
            .connections
            .iter()
            .any(|other| other.slot != connection.slot && client.uses(other));
    client.uses(connection) && !has_moved
}

fn missing_wallet(dir: &Path) -> Finding {
    let diagnosis = format!("The wallet {} is missing or inaccessible", dir.display());
    Finding::new(LocalCode::WalletMissing, Severity::Later, diagnosis).with_command(
        "If you have moved it, add `--base-dir DIR` to this command",
        "quorate connect",
    )
}

fn no_wallet(frontend: &Frontend, keys: &[&RosterKey]) -> Finding {
    let url = frontend
        .external_url()
        .unwrap_or_else(|| frontend.url.clone());
    let imports = keys.iter().map(|key| {
        format!(
            "octez-client import secret key NAME {url}/{} --force",
            key.key
        )
    });

    let diagnosis = "No Octez wallet on this host uses the cluster";
    Finding::new(LocalCode::NoWallet, Severity::Now, diagnosis).with_commands(
        "Run `quorate connect ADDRESS --base-dir DIR`. If the wallet isn't on this host's file \
         system, back it up, run this for each of the baker's keys with its alias as NAME, and \
         restart the baker",
        imports.collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unrelated_baker_does_not_supersede_a_wallet_with_only_a_pending_key() {
        let active = |has_successor| WantedKey {
            should_attest: true,
            has_successor,
        };
        let pending = |has_successor| WantedKey {
            should_attest: false,
            has_successor,
        };

        assert!(!are_taken_over(&[pending(false)]));
        assert!(!are_taken_over(&[active(false), pending(true)]));
        assert!(are_taken_over(&[pending(true)]));
        assert!(are_taken_over(&[active(true), pending(false)]));
    }
}

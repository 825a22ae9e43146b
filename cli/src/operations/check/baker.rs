//! Checks a baker host by sending requests through its load balancer, as Octez does. Nothing is
//! signed.

use std::path::Path;

use futures_util::future::join;
use node::exit::{Exit, ExitError};
use node::facts::{Roster, RosterKey};
use reqwest::Url;
use status::Cost;
use status::words::and;
use tezos::PublicKeyHash;

use super::finding::{Finding, LocalCode};
use super::report::Report;
use super::wallets::WalletCheck;
use super::{authorization, baker_process, connected, load_balancer, remote_cluster};
use crate::Result;
use crate::baker_host::client::{Client, real_path};
use crate::baker_host::connection::Connection;
use crate::baker_host::frontend::Frontend;
use crate::baker_host::needed_keys::find_needed_keys;
use crate::baker_host::nodes;
use crate::baker_host::survey::Survey;
use crate::local::machine::Machine;
use crate::local::octez::{starts_baker, unidentified_units};
use crate::ui::Progress;

/// Checks the signer at a URL, which doesn't have to come from `quorate connect`.
pub(crate) async fn check_url(
    report: &mut Report,
    machine: &Machine,
    survey: &Survey,
    typed: &str,
) -> Result<()> {
    let (url, requested_key) = parse_signer_url(typed)?;
    let _progress = Progress::start("Checking the signer and this host's wallets");
    let connection = survey
        .connections
        .iter()
        .find(|connection| connection.frontend().url == url);

    report.signer_url = Some(load_balancer::origin(&url));
    if let Some(connection) = connection {
        // Scripts use this form to test whether the signer works, so a degraded cluster passes.
        remote_cluster::check(report, &connection.record, Cost::Now).await;
    }
    if !load_balancer::check_frontend(report, &url, connection.is_some()).await {
        return Ok(());
    }

    let (frontend, mut clients) = match connection {
        Some(connection) => (connection.frontend(), survey.clients_for(connection)),
        None => (Frontend::at(&url), survey.clients()),
    };
    let wallets = WalletCheck {
        machine,
        survey,
        clients: &clients,
        frontend: &frontend,
        cluster_keys: &[],
        requested_key,
    };
    let signers = wallets.run(report).await;

    clients.retain(|client| client.aliases.iter().any(|alias| frontend.serves(alias)));
    for client in clients.iter().filter(|client| client.may_bake(&clients)) {
        authorization::check(report, &url, client, &[]).await;
        baker_process::check(report, client, &[], &signers);
    }
    report.note("Not checked: whether the cluster has signed for your baker.");
    Ok(())
}

/// Splits off the key with which a URL ends if it was copied from a wallet.
fn parse_signer_url(typed: &str) -> Result<(String, Option<PublicKeyHash>)> {
    let scheme = if typed.contains("://") { "" } else { "http://" };
    let mut url = format!("{scheme}{typed}")
        .trim_end_matches('/')
        .replace("//localhost:", "//127.0.0.1:");

    let mut key = None;
    if let Some((base, last_segment)) = url.rsplit_once('/')
        && let Ok(hash) = last_segment.parse()
    {
        key = Some(hash);
        url = base.to_owned();
    }

    if !Url::parse(&url).is_ok_and(|url| url.scheme().starts_with("http")) {
        return Err(ExitError::new(
            Exit::Config,
            "invalid signer URL; expected one such as http://127.0.0.1:6732",
        ));
    }
    Ok((url, key))
}

/// Checks a connection, from its load balancer to its bakers. `named_wallet` is the wallet that
/// `connect` was just given.
pub(crate) async fn check(
    report: &mut Report,
    machine: &Machine,
    survey: &Survey,
    connection: &Connection,
    named_wallet: Option<&Path>,
) {
    let progress = Progress::start("Checking the load balancer and the nodes");
    let frontend = connection.frontend();
    report.signer_url = Some(frontend.url.clone());

    let (roster, ()) = join(
        nodes::best_roster(&connection.record),
        remote_cluster::check(report, &connection.record, Cost::Soon),
    )
    .await;
    let is_up = load_balancer::check(report, machine, connection, roster.as_ref()).await;
    if !is_up {
        return;
    }

    progress.update("Checking wallets and bakers", None);
    let mut clients = survey.clients_for(connection);
    let keys: Vec<_> = roster.iter().flat_map(|roster| &roster.keys).collect();
    let wallets = WalletCheck {
        machine,
        survey,
        clients: &clients,
        frontend: &frontend,
        cluster_keys: &keys,
        requested_key: None,
    };
    let signers = wallets.run(report).await;
    for dir in connection.record.wallets.keys().filter(|dir| !dir.exists()) {
        report.add(missing_wallet(dir));
    }

    let Some(roster) = roster.as_ref().filter(|roster| !roster.keys.is_empty()) else {
        return;
    };
    find_needed_keys(&mut clients, roster).await;
    clients.retain(|client| should_use(client, connection, survey, &keys));

    let evidence = nodes::host_reports(&connection.servers()).await;
    if clients.is_empty() {
        let is_connected = connected::check(report, &frontend, None, &keys, &evidence);
        if !is_connected {
            report.add(no_wallet(&frontend, roster));
        }
        return;
    }

    let mut is_connected = false;
    for client in &clients {
        let is_named =
            named_wallet.is_some_and(|dir| real_path(dir) == real_path(&client.wallet.0));
        if !is_named && !client.may_bake(&clients) {
            continue;
        }

        let mut requested = keys.clone();
        requested.retain(|key| {
            client
                .aliases
                .iter()
                .any(|alias| alias.key == key.key && frontend.serves(alias))
        });
        authorization::check(report, &frontend.url, client, &requested).await;
        baker_process::check(report, client, &requested, &signers);
        baker_process::check_starts_at_boot(report, client);
        connected::check_needed_keys(report, client, &requested);
        is_connected |= connected::check(report, &frontend, Some(client), &requested, &evidence);
    }

    if !is_connected && named_wallet.is_none() && !clients.iter().any(Client::has_baker) {
        report.extend(hidden_baker(survey));
    }
}

/// Returns whether a wallet is meant to get its signatures through this connection.
fn should_use(
    client: &Client<'_>,
    connection: &Connection,
    survey: &Survey,
    keys: &[&RosterKey],
) -> bool {
    if client.is_in_use() && !client.needed.is_empty() {
        return true;
    }

    let has_moved = !keys.iter().any(|key| client.wants(key.key))
        && survey
            .connections
            .iter()
            .any(|other| other.slot != connection.slot && client.uses(other));
    client.uses(connection) && !has_moved
}

fn missing_wallet(dir: &Path) -> Finding {
    let diagnosis = format!("The wallet {} is missing or inaccessible", dir.display());
    Finding::new(LocalCode::WalletMissing, Cost::Later, diagnosis).with_command(
        "If you have moved it, add `--base-dir DIR` to this command",
        "quorate connect",
    )
}

fn no_wallet(frontend: &Frontend, roster: &Roster) -> Finding {
    let url = frontend
        .external_url()
        .unwrap_or_else(|| frontend.url.clone());
    let imports = roster.keys.iter().map(|key| {
        format!(
            "octez-client import secret key NAME {url}/{} --force",
            key.key
        )
    });

    let diagnosis = "No Octez wallet on this host uses the cluster";
    Finding::new(LocalCode::NoWallet, Cost::Now, diagnosis).with_commands(
        "Run `quorate connect ADDRESS --base-dir DIR`. If the wallet isn't on this host's file \
         system, back it up, run this for each of the baker's keys with its alias as NAME, and \
         restart the baker",
        imports.collect(),
    )
}

/// Points out containers and stopped units that could hold a baker whose wallet we haven't seen.
fn hidden_baker(survey: &Survey) -> Option<Finding> {
    let units = unidentified_units(&survey.programs);
    let mut places: Vec<_> = units.iter().map(|unit| unit.name.clone()).collect();
    places.extend(survey.bakers_without_wallet().map(|baker| baker.name()));
    if places.is_empty() {
        return None;
    }

    // A suggestive name alone deserves only a note, because the unit could just as well pay
    // rewards.
    let has_baker =
        units.iter().any(starts_baker) || survey.bakers_without_wallet().next().is_some();
    let cost = if has_baker { Cost::Now } else { Cost::Nothing };

    let diagnosis = format!(
        "Your baker may be in {}, where Quorate can't see which wallet it uses",
        and(&places)
    );
    Some(
        Finding::new(LocalCode::BakerHidden, cost, diagnosis).with_command(
            "That wallet may still sign without Quorate. Unless it is listed below, keep the \
             baker stopped until you have run",
            "quorate connect ADDRESS --base-dir DIR",
        ),
    )
}

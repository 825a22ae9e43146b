//! The checks on the machine of the baker: they ask as octez does, through the load balancer. Nothing is signed.

use std::path::Path;

use futures_util::future::join_all;
use node::exit::{Exit, ExitError};
use node::facts::Roster;
use node::request::reply::UNKNOWN_KEY_MARK;
use reqwest::Url;
use status::words::and;
use status::{Code, Cost, Problem};
use tezos::PublicKeyHash;

use super::findings::{Findings, found};
use super::ports::{closed, through, try_all};
use super::{baker_process, connected, following, wallets};
use crate::Result;
use crate::baker_host::client::{Client, real_path};
use crate::baker_host::connection::Connection;
use crate::baker_host::frontend::Frontend;
use crate::baker_host::record::Node;
use crate::baker_host::survey::{Survey, find_needed_keys};
use crate::baker_host::{nodes, services};
use crate::local::http::get;
use crate::local::machine::Machine;
use crate::local::octez::{starts_baker, unidentified_units};
use crate::local::old_signer::NO_KEY;

/// Checks the signer at a typed address.
pub(crate) async fn check_url(
    findings: &mut Findings,
    machine: &Machine,
    survey: &Survey,
    typed: &str,
) -> Result<()> {
    let full = if typed.contains("://") {
        typed.to_owned()
    } else {
        format!("http://{typed}")
    };
    let full = full
        .trim_end_matches('/')
        .replace("//localhost:", "//127.0.0.1:");
    // The address in a wallet ends with its key.
    let with_key = full
        .rsplit_once('/')
        .and_then(|(base, key)| Some((base, Some(key.parse::<PublicKeyHash>().ok()?))));
    let (base, given) = with_key.unwrap_or((&full, None));
    if !Url::parse(base).is_ok_and(|url| url.scheme().starts_with("http")) {
        let what = "this is no address of a signer; write one such as http://127.0.0.1:6732";
        return Err(ExitError::new(Exit::Config, what));
    }
    let next = "If you have no cluster yet, run `quorate setup` on its first machine. Otherwise start your load balancer,\n\
                or get one with the address of a node";
    if !answers(findings, base, (next, "quorate connect ADDRESS")).await {
        return Ok(());
    }

    let connection = survey
        .connections
        .iter()
        .find(|connection| connection.frontend().url == base);
    let frontend = connection.map_or_else(|| Frontend::at(base), Connection::frontend);
    let mut clients = connection.map_or_else(
        || survey.clients(),
        |connection| survey.clients_for(connection),
    );
    let signers = wallets::check(findings, machine, survey, &clients, &frontend, given, &[]).await;

    clients.retain(|client| client.aliases.iter().any(|alias| frontend.serves(alias)));
    for client in clients.iter().filter(|client| client.may_bake(&clients)) {
        baker_process::check(findings, base, client, &[], &signers).await;
    }
    findings.notes.push(
        "Not checked: the cluster's health, and whether it has signed for your baker.".to_owned(),
    );
    Ok(())
}

/// Checks a connection, from its load balancer to its bakers. `named` is the wallet that `connect` was just given.
pub(crate) async fn check(
    findings: &mut Findings,
    machine: &Machine,
    survey: &Survey,
    connection: &Connection,
    named: Option<&Path>,
) {
    let frontend = connection.frontend();
    let roster = nodes::best_roster(&connection.record).await;
    if !load_balancer(findings, machine, connection, roster.as_ref()).await {
        return;
    }

    let mut clients = survey.clients_for(connection);
    let keys = Vec::from_iter(roster.iter().flat_map(|roster| &roster.keys));
    let signers = wallets::check(findings, machine, survey, &clients, &frontend, None, &keys).await;
    for dir in connection.record.wallets.keys().filter(|dir| !dir.exists()) {
        let problem = found(
            Cost::Later,
            format!("The wallet {} is missing or inaccessible", dir.display()),
        );
        findings.report([problem.run(
            "If you have moved it, add `--base-dir DIR` to this command",
            "quorate connect",
        )]);
    }
    let Some(roster) = roster.as_ref().filter(|_| !keys.is_empty()) else {
        return;
    };

    find_needed_keys(&mut clients, roster).await;
    clients.retain(|client| {
        let has_moved = !keys.iter().any(|key| client.wants(key.key))
            && survey
                .connections
                .iter()
                .any(|other| other.slot != connection.slot && client.uses(other));
        client.uses(connection) && !has_moved || client.is_in_use() && !client.needed.is_empty()
    });
    let is_named = |client: &Client<'_>| {
        named.is_some_and(|dir| real_path(dir) == real_path(&client.wallet.0))
    };

    let reports = nodes::host_reports(&connection.servers()).await;
    let mut is_connected =
        clients.is_empty() && connected::report(findings, &frontend, None, &keys, &reports);
    for client in clients
        .iter()
        .filter(|client| client.may_bake(&clients) || is_named(client))
    {
        let mut keys = keys.clone();
        keys.retain(|key| {
            client
                .aliases
                .iter()
                .any(|alias| alias.key == key.key && frontend.serves(alias))
        });

        baker_process::check(findings, &frontend.url, client, &keys, &signers).await;
        baker_process::starts_at_boot(findings, client);
        connected::needed_keys(findings, client, &keys);
        is_connected |= connected::report(findings, &frontend, Some(client), &keys, &reports);
    }

    if !is_connected && clients.is_empty() {
        findings.report([no_wallet(&frontend, roster)]);
    } else if !is_connected && named.is_none() && !clients.iter().any(Client::has_baker) {
        findings.report(hidden_baker(survey));
    }
}

/// Checks the load balancer and the cluster behind it. Returns whether Quorate answers there.
async fn load_balancer(
    findings: &mut Findings,
    machine: &Machine,
    connection: &Connection,
    roster: Option<&Roster>,
) -> bool {
    let url = connection.frontend().url;
    if roster.is_some_and(|roster| roster.keys.is_empty()) {
        let next = "If you have moved back to another signer, that is right. Otherwise, finish what you have begun on a node.\n\
                    `quorate check` there says what is next.";
        findings.report([found(Cost::Now, "The cluster signs with no key").next(next)]);
        // One node has said that, so the wallets count if the others say otherwise.
        return get(&format!("{url}/keys/{NO_KEY}"), None)
            .await
            .is_ok_and(|response| response.body.contains(UNKNOWN_KEY_MARK));
    }

    let is_up = answers(findings, &url, ("Run", "quorate connect")).await;
    let Some(roster) = roster else {
        let problem = found(
            Cost::Now,
            "No node that the load balancer knows says which nodes the cluster has",
        );
        let next = format!(
            "{}\nOtherwise, run `quorate check` on a node. If that works, run here, with its address",
            services::how_to_disconnect(&connection.slot, machine)
        );
        findings.report([problem.run(next, "quorate connect ADDRESS")]);
        return is_up;
    };

    let tried = try_all(roster).await;
    findings.add(
        "both ports of each node are open to this machine",
        closed(&tried).await,
    );
    let mut known = following::check(findings, machine, connection, roster).await;
    known.retain(|node| {
        tried
            .iter()
            .any(|(server, round_trip)| server.signer == node.signer && round_trip.is_ok())
    });
    if is_up && !known.is_empty() {
        let problems = join_all(known.iter().map(|node| through(&url, &node.name))).await;
        findings.add(
            "each node within reach answers through the load balancer",
            problems.into_iter().flatten(),
        );
    }

    cluster_problems(findings, roster).await;
    is_up
}

/// Lists the cluster's problems without their commands, because a compromised node must not tell root what to run here.
async fn cluster_problems(findings: &mut Findings, roster: &Roster) {
    let source = Vec::from_iter(roster.nodes.first().map(Node::from));
    let Some(report) = nodes::host_reports(&source).await.reports.pop() else {
        findings.notes.push(
            "Not checked: the cluster's own problems. Run `quorate check` on a node.".to_owned(),
        );
        return;
    };
    if report.problems.is_empty() {
        findings.add("the cluster reports no problem", None);
    }

    for problem in report.problems {
        // Until the baker is connected, the cluster naturally complains about its silence.
        let prevents_signing =
            problem.stops_baking() && matches!(problem.code, Code::KeyMissing | Code::KeyDisabled);
        if findings.is_connecting && !prevents_signing {
            continue;
        }
        let cost = if problem.cost <= Cost::Soon {
            problem.cost
        } else {
            Cost::Nothing
        };
        findings.report([found(cost, problem.what)
            .next("The cluster reports this. `quorate check` on a node shows the fix.")]);
    }
}

fn no_wallet(frontend: &Frontend, roster: &Roster) -> Problem {
    let url = frontend
        .external_url()
        .unwrap_or_else(|| frontend.url.clone());
    let next = "Run `quorate connect ADDRESS --base-dir DIR`. If the wallet isn't on this host's file system, back it up, run this\n\
                for each of the baker's keys with its alias as NAME, and restart the baker:";
    let imports = roster.keys.iter().map(|key| {
        format!(
            "octez-client import secret key NAME {url}/{} --force",
            key.key
        )
    });
    Problem {
        commands: imports.collect(),
        ..found(
            Cost::Now,
            "No wallet of octez for this cluster was found here",
        )
        .next(next)
    }
}

/// Points out containers and stopped units that could hold a baker whose wallet we haven't seen.
fn hidden_baker(survey: &Survey) -> Option<Problem> {
    let units = unidentified_units(&survey.programs);
    // A suggestive name alone deserves only a warning, because the unit could just as well pay rewards.
    let has_baker =
        units.iter().any(starts_baker) || survey.bakers_without_wallet().next().is_some();
    let cost = if has_baker { Cost::Now } else { Cost::Nothing };

    let mut places = Vec::from_iter(units.into_iter().map(|unit| unit.name));
    places.extend(survey.bakers_without_wallet().map(|baker| baker.name()));

    let what = format!(
        "Your baker may be in {}, where we can't see which wallet it uses",
        and(&places)
    );
    let next = "That wallet may still sign without Quorate. Unless it is listed below, keep the baker off until you have run";
    (!places.is_empty())
        .then(|| found(cost, what).run(next, "quorate connect ADDRESS --base-dir DIR"))
}

/// Returns whether Quorate answers at an address. `start` says how to start what is there.
async fn answers(findings: &mut Findings, base: &str, start: (&str, &str)) -> bool {
    let shown = Url::parse(base)
        .map(|url| url.origin().ascii_serialization())
        .unwrap_or_default();
    let none = |why: String| found(Cost::Now, format!("Your baker gets no signatures: {why}"));
    let problem = match get(&format!("{base}/keys/{NO_KEY}"), None).await {
        Err(error) => {
            Some(none(format!("nothing answers at {shown} ({error})")).run(start.0, start.1))
        }
        Ok(response) if (502..=504).contains(&response.status) => Some(
            none(format!("{shown} reaches no node that is ready"))
                .run("On a node, run", "quorate check"),
        ),
        Ok(response) if response.body.contains(UNKNOWN_KEY_MARK) => None,
        Ok(response) => Some(
            found(
                Cost::Now,
                format!(
                    "{shown} does not answer as Quorate does: {:.200}",
                    format!("{:?}", response.body)
                ),
            )
            .run(
                format!("If that is your old signer, stop it for good. {}", start.0),
                start.1,
            ),
        ),
    };
    let answers = problem.is_none();
    findings.add("Quorate answers at this address", problem);
    if answers {
        findings.title.get_or_insert_with(|| {
            format!("Quorate answers at {shown}. `quorate check` on a node says more.")
        });
    }
    answers
}

//! Sets up the baker host's load balancer, and points its wallets at it.
//!
//! **Invariant:** it changes no file of a person without a yes and a copy, and guesses no name.

mod balancer;
pub(crate) mod follow;
mod plan;
mod second_baker;
pub(crate) mod show;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use nix::unistd::Uid;
use node::exit::{Exit, ExitError};
use node::facts::Roster;
use node::request::reply::UNKNOWN_KEY_MARK;
use rules::names::Address;
use status::{Cost, Problem};
use tezos::{PublicKey, PublicKeyHash};

use self::plan::{Plan, Target};
use super::check::baker;
use super::check::findings::{Findings, found};
use super::check::ports::{closed, firewall, through, try_all};
use crate::Result;
use crate::baker_host::client::{Client, real_path};
use crate::baker_host::connection::Connection;
use crate::baker_host::frontend::DEFAULT_ADDRESS;
use crate::baker_host::nodes::{self, RosterError};
use crate::baker_host::services;
use crate::baker_host::survey::{Survey, find_needed_keys};
use crate::local::http::get;
use crate::local::line::Line;
use crate::local::machine::Machine;
use crate::local::old_signer::{self, LocalNode, NO_KEY};
use crate::local::wallets::REQUESTS;
use crate::ui::Prompt;
use crate::ui::output::{self, note};

const GUESSED_WALLET: &str = "\nWARNING: no baker was found, so this wallet is only a guess, and no signer will be disabled.\n\
    A baker that uses another wallet bypasses Quorate and can double sign. In that case, keep it off\n\
    until you have run `quorate connect ADDRESS --base-dir DIR` with its wallet.";

/// What to connect. Anything that is left out is discovered on this host.
pub(crate) struct Connect {
    pub(crate) node: Option<Address>,
    pub(crate) key: Vec<PublicKeyHash>,
    pub(crate) base_dir: Option<PathBuf>,
    pub(crate) listen: Option<SocketAddr>,
    pub(crate) prompt: Prompt,
}

impl Connect {
    pub(crate) async fn run(&self, machine: &Machine) -> Result<()> {
        let survey = take_survey(machine);
        let has_wallet = self.named_wallet(&survey)?.is_some() || !survey.clients().is_empty();
        if survey.connections.is_empty()
            && !has_wallet
            && self.listen.is_none()
            && machine.has_node()
        {
            return Err(ExitError::failed(
                "this machine has a node, and no baker was found here. Run this on the machine of your baker.",
            ));
        }

        let unreadable = Connection::all(machine).into_iter().find_map(Result::err);
        let Some(node) = &self.node else {
            return self.reconnect(machine, &survey, unreadable).await;
        };

        let mut roster = roster_from(node).await?;
        let mut records = survey
            .connections
            .iter()
            .map(|connection| &connection.record);
        let known = records
            .find(|record| record.cluster_id.is_some() && record.cluster_id == roster.cluster_id);
        match unreadable {
            // The unreadable files could be this cluster's.
            Some(error) if known.is_none() => return Err(error),
            Some(error) => output::warning(&error.to_string()),
            None => {}
        }
        if let Some(record) = known
            && let Some(list) = nodes::majority_list(record).await
        {
            nodes::set_nodes(&mut roster, &list.nodes);
        }
        self.connect(machine, &survey, &roster).await
    }

    /// Repeats `connect` for every cluster that this host remembers.
    async fn reconnect(
        &self,
        machine: &Machine,
        survey: &Survey,
        unreadable: Option<ExitError>,
    ) -> Result<()> {
        let needs_address = |why: &str| {
            ExitError::new(
                Exit::Config,
                format!("{why}name a node that runs: quorate connect ADDRESS"),
            )
        };
        if survey.connections.is_empty() {
            return Err(unreadable.unwrap_or_else(|| needs_address("")));
        }
        if (survey.connections.len() > 1 || unreadable.is_some())
            && (self.base_dir.is_some() || self.listen.is_some() || !self.key.is_empty())
        {
            return Err(needs_address("this host uses several clusters, so "));
        }

        let mut errors = Vec::from_iter(unreadable);
        for connection in &survey.connections {
            errors.extend(match nodes::trusted_roster(&connection.record).await {
                Some(roster) => self.connect(machine, survey, &roster).await.err(),
                None => Some(needs_address(&format!(
                    "no node of the cluster behind {} responds.\n{}\nOtherwise, ",
                    connection.frontend().url,
                    services::how_to_disconnect(&connection.slot, machine)
                ))),
            });
        }
        let merge =
            |first: ExitError, next| ExitError::new(first.exit, format!("{first}\n{next}").trim());
        errors.into_iter().reduce(merge).map_or(Ok(()), Err)
    }

    async fn connect(&self, machine: &Machine, survey: &Survey, roster: &Roster) -> Result<()> {
        let keys = Vec::from_iter(roster.keys.iter().map(|key| key.key));
        if let Some(key) = self.key.iter().find(|key| !keys.contains(key)) {
            return Err(ExitError::failed(format!(
                "this cluster does not sign with {key}. On a node, run: quorate key list"
            )));
        }
        let tried = try_all(roster).await;
        if tried.iter().all(|(_, round_trip)| round_trip.is_err()) {
            let problems = status::numbered(&closed(&tried).await);
            return Err(ExitError::failed(format!(
                "nothing was changed.\n\n{}",
                problems.trim_end()
            )));
        }

        let mut connection =
            balancer::select(machine, survey, roster, self.listen, self.prompt).await?;
        let mut clients = self
            .named_wallet(survey)?
            .map_or_else(|| survey.clients_for(&connection), |client| vec![client]);
        // A baker that we don't connect may still need the old signer.
        let has_other_bakers = remove_other_networks(&mut clients, roster).await
            || survey.bakers_without_wallet().next().is_some();
        let is_known = |client: &Client<'_>| {
            client.has_baker()
                || connection
                    .record
                    .wallets
                    .contains_key(&real_path(&client.wallet.0))
        };
        let is_guess = self.base_dir.is_none() && !clients.iter().any(is_known);
        let retirable = if has_other_bakers || is_guess {
            &[]
        } else {
            keys.as_slice()
        };
        find_needed_keys(&mut clients, roster).await;
        second_baker::check(&clients, (roster, &connection.record), &self.key).await?;

        // Even if we can't tell which wallet to change, the operator gets a load balancer.
        let targets = plan::targets(&clients, roster, &self.key);
        let certain = targets.as_deref().ok().filter(|_| !is_guess);
        remember(&mut connection, certain.unwrap_or_default());
        let mut findings = Findings::for_connect();
        findings.report(earlier_balancer(survey, &connection).await);
        self.install_haproxy()?;
        balancer::start(machine, &mut connection, roster).await?;

        let frontend = connection.frontend().preferring(self.listen);
        let unready = join_all(
            roster
                .nodes
                .iter()
                .map(|node| through(&frontend.url, &node.name)),
        )
        .await;
        if unready.iter().any(Option::is_none) {
            let signers = old_signer::search(
                &survey.programs,
                &[],
                &keys,
                &LocalNode::on_baker_host(machine, &keys),
            )
            .await;
            let plan = Plan::new(&targets?, &frontend, &signers, retirable).await;
            if is_guess && !plan.lines.is_empty() {
                note(GUESSED_WALLET);
            }
            self.agree(&[&*plan.lines, &plan.starts].concat())?;
            execute(&plan.lines, &plan.starts)?;
            plan.check_imports()?;
            execute(&plan.starts, &[])?;
            plan.finish(&mut findings);
        }

        note("");
        baker::check(
            &mut findings,
            machine,
            &take_survey(machine),
            &connection,
            self.base_dir.as_deref(),
        )
        .await;
        findings.title = None;
        findings.print(true)?;
        if roster.nodes.len() > 1 {
            note("\nWhen your baker gets signatures, run on each node in turn: quorate drill");
        }
        Ok(())
    }

    fn named_wallet<'a>(&self, survey: &'a Survey) -> Result<Option<Client<'a>>> {
        self.base_dir
            .as_deref()
            .map(|dir| Client::named(&survey.programs, dir))
            .transpose()
    }

    fn install_haproxy(&self) -> Result<()> {
        if Path::new(services::HAPROXY).exists() {
            return Ok(());
        }
        note("HAProxy is not installed.");
        let lines = ["apt-get update", "apt-get install -y haproxy"]
            .map(|words| Line::of(Uid::effective(), words.split(' ')));
        self.agree(&lines)?;
        execute(&lines, &[])
    }

    /// Shows commands, and asks for a yes.
    fn agree(&self, lines: &[Line]) -> Result<()> {
        if lines.is_empty() {
            return Ok(());
        }
        note(&format!("{}\n", list(lines)));
        self.prompt.confirm("Run these commands?").map_err(|error| {
            if error.exit == Exit::Failed {
                ExitError::failed("none of these commands was run.")
            } else {
                error
            }
        })
    }

    pub(crate) async fn request_key(&self, survey: &Survey) -> Result<()> {
        let clients = self
            .named_wallet(survey)?
            .map_or_else(|| survey.clients(), |client| vec![client]);
        let client = Client::only_baker(&clients)?;
        // A new key can't disturb a running baker, so the host's tools may add one to a container's wallet.
        let from_host = client
            .container()
            .and_then(|_| Client::open(&[], client.wallet.clone()));
        let client = from_host
            .as_ref()
            .filter(|client| client.obstacle.is_none())
            .unwrap_or(client);

        if let Some(create) = client.create_authorized_key().await {
            let directory = (!client.wallet.0.exists()).then(|| client.prepare());
            let lines = Vec::from_iter(directory.into_iter().chain([create]));
            if let Some(obstacle) = client.obstacle {
                return Err(ExitError::failed(format!(
                    "cannot change {}, because {obstacle}.\nRun this {}, and then repeat this command:\n{}",
                    client.wallet.0.display(),
                    client.where_to_run(),
                    list(&lines)
                )));
            }
            self.agree(&lines).and_then(|()| execute(&lines, &[]))?;
        }

        let key = if client.obstacle.is_some() {
            client.wallet.public_key(REQUESTS)
        } else {
            let shown = client
                .command(["show", "address", REQUESTS])
                .run_for("60")?;
            shown
                .split_whitespace()
                .find_map(|word| word.parse::<PublicKey>().ok())
        };
        let key = key.ok_or_else(|| {
            ExitError::failed(format!("the wallet has no public key for {REQUESTS}"))
        })?;
        note(&format!(
            "The public key of {REQUESTS} in {} is:",
            client.wallet.0.display()
        ));
        output::line(&key.to_string());
        Ok(())
    }
}

pub(crate) fn take_survey(machine: &Machine) -> Survey {
    Survey::take(Connection::all(machine).into_iter().flatten().collect())
}

async fn roster_from(node: &Address) -> Result<Roster> {
    let what = match nodes::roster(node).await {
        Ok(roster) => return Ok(roster),
        Err(RosterError::Unusable(why)) => format!("{node} {why}."),
        Err(RosterError::Unreachable) => format!(
            "{} does not answer on port {}. Is Quorate running there? If your nodes have a firewall,\n\
             run on each of them:\n\n    {}",
            node.bare_host(),
            node.port(),
            firewall(
                &Address::typed(node.host(), DEFAULT_ADDRESS.port()).unwrap_or_default(),
                node.port()
            )
            .await
        ),
    };
    Err(ExitError::failed(what))
}

/// Removes the wallets whose octez-node is on another chain, and returns whether there were any.
async fn remove_other_networks(clients: &mut Vec<Client<'_>>, roster: &Roster) -> bool {
    let verdicts = join_all(clients.iter().map(|client| client.has_other_chain(roster))).await;
    let mut remaining = verdicts.iter();
    for client in clients.extract_if(.., |_| remaining.next() == Some(&true)) {
        note(&format!(
            "The wallet {} is left as it is: its octez-node is on another network. Give that baker another key.",
            client.wallet.0.display()
        ));
    }
    verdicts.contains(&true)
}

/// Adds the bakers' wallets to the record, and forgets those that no longer exist.
fn remember(connection: &mut Connection, targets: &[Target<'_>]) {
    let wallets = &mut connection.record.wallets;
    wallets.retain(|dir, _| dir.exists());
    for Target { client, .. } in targets.iter().filter(|target| target.bakes) {
        let unit = client
            .bakers
            .first()
            .and_then(|baker| baker.service.clone())
            .map(|service| service.unit);
        wallets.insert(real_path(&client.wallet.0), unit);
    }
}

/// Points out a load balancer that the operator has set up manually at the usual address.
async fn earlier_balancer(survey: &Survey, connection: &Connection) -> Option<Problem> {
    if survey
        .connections
        .iter()
        .chain([connection])
        .any(|ours| ours.frontend().accepts(DEFAULT_ADDRESS))
    {
        return None;
    }
    get(&format!("http://{DEFAULT_ADDRESS}/keys/{NO_KEY}"), None)
        .await
        .ok()
        .filter(|response| response.body.contains(UNKNOWN_KEY_MARK))?;

    let hint = found(
        Cost::Nothing,
        format!("Quorate also answers at http://{DEFAULT_ADDRESS}, which was left as it is"),
    );
    Some(hint.next(
        "If that is your earlier load balancer, take Quorate out of it once no wallet uses it.",
    ))
}

fn list(lines: &[Line]) -> String {
    lines
        .iter()
        .map(|line| format!("\n    {}", line.text()))
        .collect::<Vec<_>>()
        .concat()
}

/// Runs commands. After an error, the person must also run the `later` ones.
fn execute(lines: &[Line], later: &[Line]) -> Result<()> {
    lines.iter().enumerate().try_for_each(|(done, line)| {
        line.run().map(drop).map_err(|error| {
            let rest = list(&[lines.get(done..).unwrap_or_default(), later].concat());
            ExitError::failed(format!(
                "a command has failed: {error}\nWhen that is repaired, run it and the rest:\n{rest}"
            ))
        })
    })
}

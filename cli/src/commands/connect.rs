//! `quorate connect`: gives the baker of this machine a load balancer, and points its wallet there.
//!
//! **Invariant:** it changes no file of a person without a yes and a copy, and guesses no name.

mod client;
mod plan;
mod second_baker;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use nix::unistd::Uid;
use node::config::OPS_PORT;
use node::exit::{Exit, ExitError};
use node::facts::Roster;
use rules::names::{Address, PEERS_PORT};
use status::Cost;
use status::words::and;
use tezos::{PublicKey, PublicKeyHash};

use self::client::Client;
use self::plan::Plan;
use super::args::key_hash;
use super::check::baker::{self, closed, firewall, through, try_ports};
use super::check::findings::{Findings, found};
use crate::local::balancer::{self, Balancer, PROGRAM, USUAL, get};
use crate::local::machine::Machine;
use crate::local::octez::{Line, Program, account};
use crate::local::old_signer::NO_KEY;
use crate::local::output::{self, note};
use crate::local::wallets::REQUESTS;

#[derive(Debug, clap::Args)]
pub(super) struct Connect {
    /// Address of any node. Default: those that the load balancer knows
    #[arg(value_name = "ADDRESS", value_parser = node_address)]
    node: Option<Address>,
    /// Give the baker this key too. May be repeated. Default: the keys that its wallet has, or the only one
    #[arg(long, value_name = "KEY", value_parser = key_hash)]
    key: Vec<PublicKeyHash>,
    /// Change only this wallet. Default: that of your baker, and each one that has a key of the cluster
    #[arg(long, value_name = "DIR", value_parser = crate::path_argument::parser())]
    base_dir: Option<PathBuf>,
    /// Address of a new load balancer. Default: 127.0.0.1:6732, or the next free port
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// Only create the key with which your baker signs its requests, and print its public key
    #[arg(long, conflicts_with_all = ["node", "key", "listen"])]
    request_key: bool,
    /// Only show the bakers and signers of this machine, and how to stop them
    #[arg(long, conflicts_with_all = ["node", "key", "listen", "request_key", "base_dir"])]
    show: bool,
    /// Run the commands without a question
    #[arg(long)]
    yes: bool,
}

fn node_address(text: &str) -> Result<Address, &'static str> {
    let address = Address::typed(text, OPS_PORT)?;
    // People copy the addresses in `quorate cluster status`, and in wallets.
    match [PEERS_PORT, USUAL.port()].contains(&address.port()) {
        true => Address::typed(address.host(), OPS_PORT),
        false => Ok(address),
    }
}

impl Connect {
    pub(super) async fn run(&self, machine: &Machine) -> Result<(), ExitError> {
        let programs = Program::all();
        let stoppable = Vec::from_iter(programs.iter().filter(|it| !it.is_one_of(&machine.signers())).cloned());
        if self.show {
            show(&stoppable);
            return Ok(());
        }
        let mut clients = Client::all(&programs, self.base_dir.as_deref())?;
        if self.request_key {
            return self.request_key(Client::only_baker(&clients)?).await;
        }
        let old = Balancer::read(machine)?;
        if old.is_none() && clients.is_empty() && self.listen.is_none() && machine.has_node() {
            return Err(ExitError::failed(
                "this machine has a node, and no baker was found here. Run this on the machine of your baker.",
            ));
        }
        let roster = self.roster(old.as_ref()).await?;
        if let Some(key) = self.key.iter().find(|key| roster.keys.iter().all(|it| it.key != **key)) {
            return Err(ExitError::failed(format!(
                "this cluster does not sign with {key}. On a node, run: quorate key list"
            )));
        }
        let mut findings = Findings::default();
        let balancer = match old {
            Some(old) => self.update(machine, &old, &roster, &clients)?,
            None => Balancer::new(&roster, machine, self.listen, &programs)?,
        };
        let url = balancer.url();
        let mut is_other = join_all(clients.iter().map(|it| it.has_other_chain(&roster))).await.into_iter();
        let mut signers = stoppable.as_slice();
        for client in clients.extract_if(.., |_| is_other.next() == Some(true)) {
            // Its baker may need one.
            signers = &[];
            note(&format!(
                "The wallet {} is left as it is: its octez-node is on another network. Give that baker another key.",
                client.wallet.0.display()
            ));
        }
        second_baker::check(&clients, (&roster, &balancer), &self.key).await?;
        self.start(machine, &balancer, &roster, &mut findings).await?;
        let mut answers = join_all(roster.nodes.iter().map(|node| through(&url, node))).await.into_iter();
        if answers.any(|problem| problem.is_none()) {
            let plan = Plan::new(signers, &clients, (&roster, &url), &self.key).await?;
            self.agree(&[&*plan.lines, &plan.starts].concat())?;
            execute(&plan.lines, &plan.starts)?;
            plan.check_imports()?;
            execute(&plan.starts, &[])?;
            plan.finish(&mut findings);
        }
        note("");
        baker::look(&mut findings, machine, &balancer, Some(&roster)).await;
        findings.title = None;
        findings.print(true)?;
        if roster.nodes.len() > 1 {
            note("\nWhen your baker gets signatures, run on each node in turn: quorate drill");
        }
        Ok(())
    }

    /// Returns the cluster, with the nearest node first: that one gets the requests.
    async fn roster(&self, old: Option<&Balancer>) -> Result<Roster, ExitError> {
        let known = async { old?.roster().await };
        let mut roster = match &self.node {
            Some(node) => match balancer::roster(node).await {
                Ok(roster) => roster,
                Err(Some(why)) => return Err(ExitError::failed(format!("{node} {why}."))),
                Err(None) => {
                    let signer = Address::typed(node.host(), USUAL.port()).unwrap_or_default();
                    return Err(ExitError::failed(format!(
                        "{} does not answer on port {}. Is Quorate running there? If your nodes have a firewall,\n\
                         run on each of them:\n\n    {}",
                        node.bare_host(),
                        node.port(),
                        firewall(&signer, node.port()).await
                    )));
                }
            },
            None => known
                .await
                .ok_or_else(|| ExitError::new(Exit::Config, "name a node that runs: quorate connect ADDRESS"))?,
        };
        let tried = join_all(roster.nodes.iter().map(async |node| (node, try_ports(node).await))).await;
        if tried.iter().all(|(_, trip)| trip.is_err()) {
            return Err(ExitError::failed(format!(
                "nothing was changed.\n\n{}",
                status::numbered(&closed(&tried).await).trim_end()
            )));
        }
        // Small differences are noise.
        let mut sorted = Vec::from_iter(
            tried.into_iter().map(|(node, trip)| (trip.map_or(u128::MAX, |it| it.as_millis() / 20), node.clone())),
        );
        sorted.sort_by_key(|(distance, _)| *distance);
        roster.nodes = sorted.into_iter().map(|(_, node)| node).collect();
        Ok(roster)
    }

    /// Returns the load balancer with the new nodes. Those of another cluster need a yes.
    fn update(
        &self,
        machine: &Machine,
        old: &Balancer,
        roster: &Roster,
        clients: &[Client<'_>],
    ) -> Result<Balancer, ExitError> {
        let (url, known) = (old.url(), old.nodes());
        if self.listen.is_some_and(|it| url != format!("http://{it}")) {
            let file = Balancer::file(machine);
            return Err(ExitError::failed(format!(
                "change `bind` in {}, then run this without --listen",
                file.display()
            )));
        }
        let asked = Vec::from_iter(clients.iter().flat_map(|it| it.asks(&url)));
        let has_keys = asked.is_empty() || roster.keys.iter().any(|it| asked.contains(&it.key));
        let stay = roster.nodes.iter().filter(|node| known.iter().any(|it| it.signer == node.signer)).count();
        if stay == 0 || !has_keys && stay < known.len() {
            let (old, new) = (and(known.iter().map(|it| &it.signer)), and(roster.nodes.iter().map(|it| &it.signer)));
            let lacks =
                if has_keys { "" } else { "\nWARNING: that cluster has none of the keys that your baker asks for." };
            note(&format!("The load balancer asks {old}.\nIt will ask {new} instead.{lacks}"));
            output::confirm("Is that your cluster now?", self.yes)?;
        }
        Ok(old.with_nodes(roster))
    }

    async fn start(
        &self,
        machine: &Machine,
        new: &Balancer,
        roster: &Roster,
        findings: &mut Findings,
    ) -> Result<(), ExitError> {
        if !Path::new(PROGRAM).exists() {
            note("HAProxy is not installed.");
            let apt = |words: &str| Line::of(Uid::effective(), words.split(' '));
            let lines = [apt("apt-get update"), apt("apt-get install -y haproxy")];
            self.agree(&lines).and_then(|()| execute(&lines, &[]))?;
        }
        let usual = format!("http://{USUAL}");
        let earlier = get(&format!("{usual}/keys/{NO_KEY}"), None).await;
        if new.url() != usual && earlier.is_ok_and(|got| got.body.contains(node::request::reply::UNKNOWN_KEY_MARK)) {
            let hint = found(Cost::Nothing, format!("Quorate also answers at {usual}, which was left as it is"));
            findings.add(
                "",
                [hint.next("If that is your earlier load balancer, take Quorate out of it once no wallet uses it.")],
            );
        }
        new.start(machine)?;
        let names = and(roster.nodes.iter().map(|node| &node.name));
        note(&format!("HAProxy at {} asks {names}. Its file is {}.", new.url(), Balancer::file(machine).display()));
        Ok(())
    }

    /// Shows commands, and asks for a yes.
    fn agree(&self, lines: &[Line]) -> Result<(), ExitError> {
        if lines.is_empty() {
            return Ok(());
        }
        note(&format!("{}\n", list(lines)));
        output::confirm("Run these commands?", self.yes).map_err(|error| {
            if error.exit == Exit::Failed { ExitError::failed("none of these commands was run.") } else { error }
        })
    }

    async fn request_key(&self, client: &Client<'_>) -> Result<(), ExitError> {
        if let Some(create) = client.create_request_key().await {
            let directory = (!client.wallet.0.exists()).then(|| client.prepare());
            let lines = Vec::from_iter(directory.into_iter().chain([create]));
            self.agree(&lines).and_then(|()| execute(&lines, &[]))?;
        }
        let shown = client.line(["show", "address", REQUESTS]).run_for("60")?;
        let key = shown.split_whitespace().find_map(|word| word.parse::<PublicKey>().ok());
        let key = key.ok_or_else(|| ExitError::failed(format!("the wallet has no public key for {REQUESTS}")))?;
        note(&format!("The public key of {REQUESTS} in {} is:", client.wallet.0.display()));
        output::line(&key.to_string());
        Ok(())
    }
}

fn list(lines: &[Line]) -> String {
    lines.iter().map(|line| format!("\n    {}", line.text())).collect::<Vec<_>>().concat()
}

/// Runs commands. After an error, the person must also run the `later` ones.
fn execute(lines: &[Line], later: &[Line]) -> Result<(), ExitError> {
    lines.iter().enumerate().try_for_each(|(done, line)| {
        line.run().map(drop).map_err(|error| {
            let rest = list(&[lines.get(done..).unwrap_or_default(), later].concat());
            ExitError::failed(format!(
                "a command has failed: {error}\nWhen that is repaired, run it and the rest:\n{rest}"
            ))
        })
    })
}

fn show(programs: &[Program]) {
    if programs.is_empty() {
        note("No baker and no signer of octez runs here, or has a unit. One in a container is not seen.");
    }
    for program in programs.iter().filter(|it| it.is_baker).chain(programs.iter().filter(|it| !it.is_baker)) {
        let user = account(program.user).map_or_else(|| program.user.to_string(), |it| it.name);
        let dir = program.wallet.as_ref().map(|dir| format!(", with {}", dir.display())).unwrap_or_default();
        let what =
            format!("The {} {} of {user}{dir},", if program.is_baker { "baker" } else { "signer" }, program.name());
        output::line(&match program.pid.is_some() || program.is_enabled && !program.is_baker {
            true => format!("{what} stops with:\n    {}", program.stop().text()),
            false => format!("{what} is off."),
        });
    }
}

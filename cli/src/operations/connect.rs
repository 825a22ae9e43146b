//! Sets up the baker host's load balancer, and points its wallets at it.
//!
//! The *inventory* lists this host's [connections](Connection), bakers and signers.
//!
//! **Invariant:** a wallet changes only after the operator's confirmation, and is backed up before
//! any entry is replaced. Entries are found by their key, never by guessing an alias.

pub(crate) mod authorized_key;
mod balancer;
mod change;
pub(crate) mod follow;
mod other_bakers;
mod plan;
mod script;
mod second_baker;
pub(crate) mod show;
mod target;
mod wallets;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use nix::unistd::Uid;
use node::exit::{Exit, ExitError};
use node::facts::Roster;
use rules::names::Address;
use status::Severity;
use tezos::PublicKeyHash;

use self::plan::Plan;
use self::target::Target;
use self::wallets::Wallets;
use super::check::finding::{Finding, LocalCode};
use super::check::load_balancer::{self, ManagedBy};
use super::check::ports::{Reachability, firewall_rule};
use super::check::report::{PassedChecks, Report};
use super::check::{baker, connected};
use crate::Result;
use crate::baker_host::client::WalletClient;
use crate::baker_host::connection::Connection;
use crate::baker_host::frontend::DEFAULT_ADDRESS;
use crate::baker_host::inventory::HostInventory;
use crate::baker_host::nodes::{self, NoRoster, RosterError};
use crate::baker_host::services;
use crate::local::dns::{self, look_up};
use crate::local::machine::Machine;
use crate::local::old_signer::{self, LocalNode};
use crate::local::shell_command::ShellCommand;
use crate::local::wallets::real_path;
use crate::ui::{Progress, Prompt, Style, Text, output, screen};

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
        dns::resolve_each_name_once();
        let inventory = collect_inventory(machine);
        self.check_is_baker_host(machine, &inventory)?;
        self.explain_redirect(&inventory)?;

        let unreadable = Connection::all(machine).into_iter().find_map(Result::err);
        let Some(node) = &self.node else {
            return self.reconnect(machine, &inventory, unreadable).await;
        };

        let progress = Progress::start("Contacting the cluster");
        let mut roster = roster_from(node).await?;
        let mut records = inventory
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

        // One node's unsigned list must not override what a majority of the trusted nodes sign.
        if let Some(record) = known
            && let Some(list) = nodes::majority_list(record).await
        {
            nodes::set_nodes(&mut roster, &list.nodes);
        }
        drop(progress);

        self.connect(machine, &inventory, &roster).await
    }

    /// Catches the mistake of running this command on the node that printed it.
    fn check_is_baker_host(&self, machine: &Machine, inventory: &HostInventory) -> Result<()> {
        let has_wallet = self.named_wallet(inventory)?.is_some() || !inventory.clients().is_empty();
        let has_baker = inventory
            .programs
            .iter()
            .any(|program| program.is_baker && program.container.is_none());
        let may_be_baker_host =
            has_wallet || has_baker || !inventory.connections.is_empty() || self.listen.is_some();
        if !may_be_baker_host && machine.has_node() {
            return Err(ExitError::failed(
                "this host runs a node, but no baker was found. Run this command on the baker \
                 host.",
            ));
        }
        Ok(())
    }

    /// Repeats `connect` for every cluster that this host remembers.
    async fn reconnect(
        &self,
        machine: &Machine,
        inventory: &HostInventory,
        unreadable: Option<ExitError>,
    ) -> Result<()> {
        let needs_address = |context: &str| {
            ExitError::new(
                Exit::Config,
                format!("{context}specify a running node: quorate connect ADDRESS"),
            )
        };
        if inventory.connections.is_empty() {
            return Err(unreadable.unwrap_or_else(|| needs_address("")));
        }

        let has_several_clusters = inventory.connections.len() > 1 || unreadable.is_some();
        let has_options_for_one_cluster =
            self.base_dir.is_some() || self.listen.is_some() || !self.key.is_empty();
        if has_several_clusters && has_options_for_one_cluster {
            return Err(needs_address("this host uses several clusters, so "));
        }

        let mut errors = Vec::from_iter(unreadable);
        for connection in &inventory.connections {
            let progress = Progress::start("Contacting the cluster");
            let roster = nodes::trusted_roster(&connection.record).await;
            drop(progress);

            errors.extend(match roster {
                Ok(roster) => self.connect(machine, inventory, &roster).await.err(),
                Err(reason) => Some(no_roster_error(machine, connection, &reason).await),
            });
        }

        let merge =
            |first: ExitError, next| ExitError::new(first.exit, format!("{first}\n{next}").trim());
        match errors.into_iter().reduce(merge) {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Connects this host to one cluster, in three stages.
    ///
    /// 1. Choose the load balancer and the wallets, and refuse an unsafe second baker. This comes
    ///    before anything is written, because a running baker may use the load balancer at once.
    /// 2. Start the load balancer. Octez fetches the public key through it during an import.
    /// 3. Switch the wallets, but only if a node responds through it. Otherwise, we would stop a
    ///    working baker with nothing to switch it to, so we just let the final check report why.
    async fn connect(
        &self,
        machine: &Machine,
        inventory: &HostInventory,
        roster: &Roster,
    ) -> Result<()> {
        let keys: Vec<_> = roster.keys.iter().map(|key| key.key).collect();
        if let Some(key) = self.key.iter().find(|key| !keys.contains(key)) {
            return Err(ExitError::failed(format!(
                "{key} is not enabled in this cluster. On a node, run: quorate key list"
            )));
        }
        require_reachable_node(roster).await?;
        let mut connection =
            balancer::select(machine, inventory, roster, self.listen, self.prompt).await?;

        let named_wallet = self.named_wallet(inventory)?;
        let wallets = Wallets::find(inventory, named_wallet, &connection, roster).await;
        second_baker::check(&wallets.clients, roster, &connection.record, &self.key).await?;

        // Even if we can't tell which wallet to change, the operator gets a load balancer, so this
        // error is raised later.
        let targets = target::assign_keys(&wallets.clients, roster, &self.key);
        connection.record.wallets.retain(|dir, _| dir.exists());
        // A recorded wallet counts as known in the next run, so recording a guess would let that
        // run disable the old signer.
        if let Ok(targets) = &targets
            && !wallets.is_guess
        {
            record_wallets(&mut connection, targets);
        }

        let mut report = Report::for_connect();
        report.extend(manual_balancer_hint(inventory, &connection).await);
        self.install_haproxy_if_missing()?;
        balancer::start(machine, &mut connection, roster).await?;

        let frontend = connection.frontend().preferring(self.listen);
        if has_ready_node(&frontend.url, roster).await {
            let progress = Progress::start("Searching for other signers");
            let local_node = LocalNode::on_baker_host(machine, &keys);
            let named_signers = [];
            let signers =
                old_signer::search(&inventory.programs, &named_signers, &keys, &local_node).await;

            // If nobody can confirm a restart, the final check asks for it instead.
            let mut stale_wallets = Vec::new();
            if self.prompt != Prompt::Unavailable {
                stale_wallets =
                    connected::wallets_awaiting_restart(&wallets.clients, &connection, roster)
                        .await;
            }

            drop(progress);

            let migrated_keys = wallets.migrated_keys(&keys);
            let plan = Plan::new(
                &targets?,
                &frontend,
                &signers,
                migrated_keys,
                &stale_wallets,
                self.prompt,
            )
            .await?;

            if wallets.is_guess && !plan.changes.is_empty() {
                warn_about_guessed_wallet();
            }
            plan.apply(self.prompt, &mut report)?;
        }

        self.finish(machine, &connection, roster, report).await
    }

    /// Checks the result, and says what to do next.
    async fn finish(
        &self,
        machine: &Machine,
        connection: &Connection,
        roster: &Roster,
        mut report: Report,
    ) -> Result<()> {
        // Bakers and signers may have been started or stopped since the first inventory.
        let inventory = collect_inventory(machine);
        let named_wallet = self
            .named_wallet(&inventory)?
            .map(|client| client.wallet.dir);
        baker::check(
            &mut report,
            machine,
            &inventory,
            connection,
            named_wallet.as_deref(),
        )
        .await;

        output::note("");
        let mut screen = screen::new();
        // On a terminal, the whole list would push the findings out of sight.
        let passed = if screen.is_piped() {
            PassedChecks::Listed
        } else {
            PassedChecks::Counted
        };
        report.render(&mut screen, passed);
        screen::print(screen);
        report.outcome()?;

        if roster.nodes.len() > 1 {
            output::eprint(
                &Text::plain(
                    "\nOnce Quorate is signing for your baker, test failover on each node in turn: ",
                )
                .then(Style::Command, "quorate drill"),
            );
        }
        Ok(())
    }

    fn named_wallet<'a>(&self, inventory: &'a HostInventory) -> Result<Option<WalletClient<'a>>> {
        self.base_dir
            .as_deref()
            .map(|dir| WalletClient::from_base_dir(&inventory.programs, dir))
            .transpose()
    }

    fn explain_redirect(&self, inventory: &HostInventory) -> Result<()> {
        if let Some((dir, client)) = self.base_dir.as_ref().zip(self.named_wallet(inventory)?)
            && real_path(dir) != client.wallet.dir
        {
            output::paragraph(&format!(
                "Using the wallet {}, as Octez does, because `base_dir` in {} names it.",
                client.wallet.dir.display(),
                dir.join("config").display()
            ));
        }
        Ok(())
    }

    fn install_haproxy_if_missing(&self) -> Result<()> {
        if Path::new(services::HAPROXY).exists() {
            return Ok(());
        }

        output::paragraph("HAProxy is not installed.");
        let commands = ["apt-get update", "apt-get install -y haproxy"]
            .map(|words| ShellCommand::for_user(Uid::effective(), words.split(' ')));
        script::confirm(&commands, self.prompt)?;
        let _progress = Progress::start("Installing HAProxy");
        script::run(&commands)
    }
}

fn warn_about_guessed_wallet() {
    output::danger(
        "no baker was found, so this wallet is only a guess, and no signer will be \
         disabled. A baker that uses another wallet bypasses Quorate and can double \
         sign. In that case, keep it stopped until you have run `quorate connect \
         ADDRESS --base-dir DIR` with its wallet.",
    );
}

/// Lists this host's bakers, signers and connections, skipping any unreadable connection.
pub(crate) fn collect_inventory(machine: &Machine) -> HostInventory {
    HostInventory::collect(Connection::all(machine).into_iter().flatten().collect())
}

async fn no_roster_error(
    machine: &Machine,
    connection: &Connection,
    reason: &NoRoster,
) -> ExitError {
    if let NoRoster::OtherCluster(address) = reason {
        let message = format!(
            "{address} now belongs to another cluster. After a recovery, run: quorate connect \
             {address}"
        );
        return ExitError::new(Exit::Config, message);
    }

    let url = connection.frontend().url;
    let mut message = format!(
        "no node of the cluster behind {url} responds, so specify a running node: quorate connect \
         ADDRESS"
    );
    if load_balancer::probe(&url, ManagedBy::Quorate)
        .await
        .is_err()
    {
        message.push('\n');
        message.push_str(&services::how_to_disconnect(&connection.slot, machine));
    }
    ExitError::new(Exit::Config, message)
}

async fn roster_from(node: &Address) -> Result<Roster> {
    match nodes::roster(node).await {
        Ok(roster) => Ok(roster),
        Err(RosterError::Unusable(reason)) => Err(ExitError::failed(format!("{node} {reason}."))),
        Err(RosterError::Unreachable) if look_up(node).await.is_empty() => {
            Err(ExitError::failed(format!(
                "cannot resolve the name {}. Check its spelling, or use the node's IP address.",
                node.bare_host()
            )))
        }
        Err(RosterError::Unreachable) => {
            let signer =
                Address::parse_user_input(node.host(), DEFAULT_ADDRESS.port()).unwrap_or_default();
            let rule = firewall_rule(&signer, node.port()).await;
            Err(ExitError::failed(format!(
                "cannot reach {} on port {}. Check that Quorate is running there. If your nodes \
                 have a firewall, run this on each of them:\n\n    {rule}",
                node.bare_host(),
                node.port()
            )))
        }
    }
}

async fn require_reachable_node(roster: &Roster) -> Result<()> {
    let _progress = Progress::start("Testing the connection to each node");
    let reachability = Reachability::probe(roster).await;
    if reachability.reaches_any() {
        return Ok(());
    }

    let problems: Vec<_> = reachability
        .findings()
        .await
        .into_iter()
        .map(|finding| finding.problem)
        .collect();
    Err(ExitError::failed(format!(
        "no node is reachable, so nothing was changed.\n\n{}",
        status::numbered_list(&problems).trim_end()
    )))
}

async fn has_ready_node(url: &str, roster: &Roster) -> bool {
    let _progress = Progress::start("Waiting for the load balancer to reach the nodes");
    let probes = roster
        .nodes
        .iter()
        .map(|node| load_balancer::probe_node(url, &node.name));
    join_all(probes).await.iter().any(Result::is_ok)
}

/// Adds the bakers' wallets to the record.
fn record_wallets(connection: &mut Connection, targets: &[Target<'_>]) {
    let wallets = &mut connection.record.wallets;
    for Target { client, .. } in targets.iter().filter(|target| target.bakes) {
        let unit = client
            .bakers
            .first()
            .and_then(|baker| baker.service.clone())
            .map(|service| service.unit);
        wallets.insert(real_path(&client.wallet.dir), unit);
    }
}

/// Points out a load balancer that the operator has set up manually at the default address.
async fn manual_balancer_hint(
    inventory: &HostInventory,
    connection: &Connection,
) -> Option<Finding> {
    if inventory
        .connections
        .iter()
        .chain([connection])
        .any(|ours| ours.frontend().accepts(DEFAULT_ADDRESS))
    {
        return None;
    }

    let url = format!("http://{DEFAULT_ADDRESS}");
    load_balancer::probe(&url, ManagedBy::Operator).await.ok()?;

    let diagnosis = format!("Quorate also responds at {url}, which was left unchanged");
    Some(
        Finding::new(LocalCode::OtherBalancer, Severity::Nothing, diagnosis).with_fix(
            "If that is your previous load balancer, remove Quorate from it once no wallet uses \
             it.",
        ),
    )
}

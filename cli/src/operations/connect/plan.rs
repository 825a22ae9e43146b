//! Decides which commands point the wallets of this machine at the load balancer.
//!
//! **Invariant:** if one baker's wallet has to be left to the operator, the plan runs no command at all. That baker still
//! needs its old signer, and switching only the other bakers would put two signers to use. A baker whose wallet we can't
//! see may be unrelated, so it only keeps the old signer from being disabled.

use std::collections::BTreeSet;

use node::exit::{Exit, ExitError};
use node::facts::{Roster, RosterKey};
use status::words::{TWO_BAKERS, and, capital};
use status::{Cost, Problem};
use tezos::PublicKeyHash;

use crate::Result;
use crate::baker_host::client::Client;
use crate::baker_host::frontend::Frontend;
use crate::local::line::{Line, account};
use crate::local::old_signer::{Sighting, stored_keys};
use crate::local::stopping::{can_restart, stop_command};
use crate::local::wallets::{Alias, REQUESTS, Signs, Wallet};
use crate::operations::check::findings::{Findings, found};
use crate::operations::check::signers::revived_by;
use crate::ui::output::note;

/// A wallet, and the keys that it should request from the cluster.
pub(super) struct Target<'a> {
    pub(super) client: &'a Client<'a>,
    /// Whether a baker may use this wallet.
    pub(super) bakes: bool,
    keys: Vec<&'a RosterKey>,
    is_only_baker: bool,
    /// Whether another baker on this host has one of the keys.
    has_twin: bool,
}

/// Assigns the cluster's keys to the wallets. `named` are the keys that the baker must get in any case.
pub(super) fn targets<'a>(
    clients: &'a [Client<'a>],
    roster: &'a Roster,
    named: &[PublicKeyHash],
) -> Result<Vec<Target<'a>>> {
    let keys = Vec::from_iter(roster.keys.iter().map(|key| key.key));
    if clients.is_empty() || keys.is_empty() {
        return Ok(Vec::new());
    }

    let users = |key| {
        clients
            .iter()
            .filter(|client| client.may_bake(clients) && client.wants(key))
            .count()
    };
    let is_new = keys.iter().all(|key| users(*key) == 0);
    // Without request authentication, nothing would keep a second baker out.
    let is_clear = roster.only_key().is_some_and(|key| {
        users(key.key) > 0 || !key.is_baking() || !key.authorized_keys.is_empty()
    });
    let missing = Vec::from_iter(
        keys.iter()
            .copied()
            .filter(|key| users(*key) == 0 && (is_clear || named.contains(key))),
    );

    let only_baker = match Client::only_baker(clients) {
        Err(error) if is_new || missing.iter().any(|key| named.contains(key)) => return Err(error),
        found => found.ok(),
    };
    if is_new && missing.is_empty() {
        let what = format!(
            "no baker here signs with {}.\nIf another baker has them, read two-bakers.md first. For each key of this one, add: --key KEY",
            and(&keys)
        );
        return Err(ExitError::new(Exit::Config, what));
    }

    let target = |client: &'a Client<'a>| {
        let is_only_baker = only_baker.is_some_and(|baker| baker.wallet == client.wallet);
        let is_wanted =
            |key: &&RosterKey| client.wants(key.key) || is_only_baker && missing.contains(&key.key);
        let keys = Vec::from_iter(roster.keys.iter().filter(is_wanted));
        let has_twin = keys.iter().any(|key| users(key.key) > 1);
        Target {
            client,
            bakes: client.may_bake(clients),
            keys,
            is_only_baker,
            has_twin,
        }
    };
    Ok(clients
        .iter()
        .map(target)
        .filter(|target| !target.keys.is_empty())
        .collect())
}

/// What `connect` does once the operator has confirmed.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) lines: Vec<Line>,
    /// These start the bakers, once the wallets are as they should be.
    pub(super) starts: Vec<Line>,
    /// The key that each changed name must have then.
    imported: Vec<(Wallet, String, PublicKeyHash)>,
    /// Each requests a signature the way that a baker does.
    tests: Vec<Line>,
    /// What is left to the operator.
    problems: Vec<Problem>,
    notes: Vec<String>,
}

impl Plan {
    /// An old signer is disabled only if all of its keys are among `retirable`.
    pub(super) async fn new(
        targets: &[Target<'_>],
        frontend: &Frontend,
        signers: &[Sighting<'_>],
        retirable: &[PublicKeyHash],
    ) -> Self {
        let mut plan = Self::default();
        let mut automatic = Vec::new();
        let mut is_blocked = targets.is_empty();
        for target in targets {
            let change = Change::of(target, frontend).await;
            plan.notes
                .extend(target.has_remote_twin().then(|| format!("\n{TWO_BAKERS}")));
            match change.manual_steps(signers) {
                Some(problem) => {
                    plan.problems.push(problem);
                    is_blocked |= target.bakes;
                }
                None => automatic.push(change),
            }
        }

        if !is_blocked {
            plan.disable_signers(signers, retirable);
            automatic
                .iter()
                .for_each(|change| plan.add(change, signers));
        }
        plan
    }

    fn disable_signers(&mut self, signers: &[Sighting<'_>], retirable: &[PublicKeyHash]) {
        for signer in signers
            .iter()
            .filter_map(Sighting::program)
            .filter(|signer| signer.service.is_some())
        {
            if stored_keys(signer)
                .is_some_and(|keys| keys.iter().all(|key| retirable.contains(key)))
                && let Ok(command) = stop_command(signer)
            {
                note(&format!(
                    "Your old signer is {}. It keeps its files.",
                    signer.name()
                ));
                self.lines.push(command);
            }
        }
    }

    fn add(&mut self, change: &Change<'_>, signers: &[Sighting<'_>]) {
        let client = change.target.client;
        self.tests.extend(change.target.test());
        self.starts
            .extend(change.target.start_stopped_baker(signers));

        if !change.imports.is_empty() {
            note(&introduce(client));
            self.lines.insert(0, client.prepare());
            // A baker keeps its keys in memory. If we are interrupted, it must be off rather than signing the old way.
            if !change.replaced.is_empty() {
                self.lines.extend(BTreeSet::from_iter(
                    client.running_bakers().flat_map(stop_command),
                ));
            }
            self.notes.extend(change.describe_backup());
            self.imported.extend(
                change
                    .imports
                    .iter()
                    .map(|(name, key)| (client.wallet.clone(), name.clone(), *key)),
            );
            self.starts.extend(BTreeSet::from_iter(
                client.running_bakers().filter_map(|baker| baker.restart()),
            ));
        }
        self.lines.extend(change.commands());
    }

    /// Checks that each name has kept its address. Octez stores whichever public key a node sends.
    pub(super) fn check_imports(&self) -> Result<()> {
        for (wallet, name, key) in &self.imported {
            if !wallet
                .aliases()
                .iter()
                .flatten()
                .any(|alias| alias.name == *name && alias.key == *key)
            {
                return Err(ExitError::failed(format!(
                    "{name:?} in {} is no longer {key}, so no baker was started.\nA node, or something on the way to it, has \
                     sent another key. Keep the baker off. `quorate check` says more.",
                    wallet.0.display()
                )));
            }
        }
        Ok(())
    }

    /// Says what was kept and what is left to do, and requests a test signature with each baker's wallet.
    pub(super) fn finish(self, findings: &mut Findings) {
        self.notes.iter().for_each(|text| note(text));
        for test in &self.tests {
            let failed = test.run_for("60").err().map(|error| {
                found(Cost::Now, "The wallet of your baker got no signature").run(
                    format!("{error}\nIts octez-node must answer for this test. To repeat it, run"),
                    test.text(),
                )
            });
            findings.add("the wallet of your baker gets a signature", failed);
        }
        findings.report(self.problems);
    }
}

impl Target<'_> {
    fn has_key(&self, hash: PublicKeyHash) -> bool {
        self.keys.iter().any(|key| key.key == hash)
    }

    fn has_remote_twin(&self) -> bool {
        let has_other = |key: &&RosterKey| {
            !key.shared
                && key
                    .bakers
                    .keys()
                    .any(|baker| !self.client.can_sign_with(*baker))
        };
        self.is_only_baker && self.keys.iter().any(has_other)
    }

    fn test(&self) -> Option<Line> {
        let client =
            Some(self.client).filter(|client| client.has_baker() && client.obstacle.is_none())?;
        let key = self
            .keys
            .iter()
            .find(|key| key.signs_text && client.is_authorized_for(key))?
            .key;
        let alias = client
            .aliases
            .iter()
            .find(|alias| alias.key == key && alias.signs != Signs::Never);
        let name = alias.map_or_else(|| client.alias_for(key), |alias| alias.name.clone());
        Some(client.command(["sign", "message", "quorate", "for", &name]))
    }

    /// A stopped baker may be a spare, or have a key that bakes elsewhere, so it is started only in the clearest case.
    fn start_stopped_baker(&self, signers: &[Sighting<'_>]) -> Option<Line> {
        let baker = self
            .client
            .bakers
            .first()
            .filter(|baker| baker.pid.is_none() && baker.is_enabled)?;

        let is_request_key = |alias: &Alias| {
            alias.name == REQUESTS || self.keys.iter().any(|key| key.authorizes(alias.key))
        };
        let is_other_key = |alias: &Alias| {
            alias.signs != Signs::Never && !is_request_key(alias) && !self.has_key(alias.key)
        };
        if self.has_twin
            || self.client.aliases.iter().any(is_other_key)
            || self.keys.iter().any(|key| key.is_baking())
        {
            return None;
        }

        let is_understood = !baker.words.is_empty()
            && stop_command(baker).is_ok()
            && revived_by(baker, signers).is_none();
        baker.restart().filter(|_| is_understood)
    }
}

/// What has to change in one wallet.
struct Change<'a> {
    target: &'a Target<'a>,
    /// The load balancer's URL for this wallet, or `None` if its baker can't reach the load balancer.
    url: Option<String>,
    /// The entries that still sign in another way.
    replaced: Vec<&'a Alias>,
    imports: Vec<(String, PublicKeyHash)>,
    create_authorized_key: Option<Line>,
}

impl<'a> Change<'a> {
    async fn of(target: &'a Target<'a>, frontend: &Frontend) -> Self {
        let client = target.client;
        let url = match client.bakers.first() {
            Some(baker) if baker.has_own_network() => frontend.external_url(),
            Some(_) => Some(frontend.url.clone()),
            // The wallet could belong to a stopped container.
            None => frontend
                .external_url()
                .or_else(|| Some(frontend.url.clone())),
        };

        let signing = client
            .aliases
            .iter()
            .filter(|alias| target.has_key(alias.key) && alias.signs != Signs::Never);
        let needs_external_url =
            url.is_some() && client.bakers.iter().any(|baker| baker.has_own_network());
        let replaced = Vec::from_iter(signing.filter(|alias| {
            !frontend.serves(alias) || needs_external_url && frontend.is_host_only(alias)
        }));
        let mut imports =
            Vec::from_iter(replaced.iter().map(|alias| (alias.name.clone(), alias.key)));
        for key in target
            .keys
            .iter()
            .filter(|key| !client.can_sign_with(key.key))
        {
            imports.push((client.alias_for(key.key), key.key));
        }

        let mut create_authorized_key = None;
        if target.is_only_baker
            && !target
                .keys
                .iter()
                .any(|key| key.shared || client.is_authorized_for(key))
        {
            create_authorized_key = client.create_authorized_key().await;
        }
        Self {
            target,
            url,
            replaced,
            imports,
            create_authorized_key,
        }
    }

    fn commands(&self) -> Vec<Line> {
        let client = self.target.client;
        let mut lines = Vec::new();
        if let Some(url) = self.url.as_ref().filter(|_| !self.imports.is_empty()) {
            lines.extend(client.backup().map(|(line, _)| line));
            for (name, key) in &self.imports {
                lines.push(client.command([
                    "import",
                    "secret",
                    "key",
                    name,
                    &format!("{url}/{key}"),
                    "--force",
                ]));
            }
        }
        lines.extend(self.create_authorized_key.clone());
        lines
    }

    /// Returns instructions for the operator if we can't safely make this change ourselves.
    fn manual_steps(&self, signers: &[Sighting<'_>]) -> Option<Problem> {
        let client = self.target.client;
        if self.imports.is_empty()
            && (self.create_authorized_key.is_none() || client.obstacle.is_none())
        {
            return None;
        }

        let cost = if self.replaced.is_empty() {
            Cost::Now
        } else {
            Cost::Stake
        };
        let problem = found(
            cost,
            format!(
                "The wallet {} is not connected yet",
                client.wallet.0.display()
            ),
        );
        if let Some(advice) = client
            .bakers
            .first()
            .and_then(|baker| revived_by(baker, signers))
        {
            return Some(problem.run(format!("{advice}\nThen run"), "quorate connect"));
        }
        if self.url.is_none() {
            let next = "Its baker's container has its own network, and can't reach the load balancer's loopback address.\n\
                        Choose a private address of this host that the container can reach, and run";
            return Some(problem.run(next, "quorate connect ADDRESS --listen IP:PORT"));
        }

        let obstacle = client
            .obstacle
            .map(|obstacle| format!("{}.", capital(obstacle)));
        let why = obstacle.or_else(|| {
            client
                .running_bakers()
                .find_map(|baker| match baker.service {
                    Some(_) if self.replaced.is_empty() && can_restart(baker) => None,
                    Some(_) => stop_command(baker).err(),
                    None => Some(format!(
                        "The baker in {} has no unit, so we can't restart it.",
                        baker.name()
                    )),
                })
        })?;
        let next = format!(
            "{why}\nRun the following {}. Then restart the baker, and run `quorate check` on this host:",
            client.where_to_run()
        );

        // The import overwrites a secret key, so it must not run if the backup fails.
        let script = Vec::from_iter(self.commands().iter().map(Line::text)).join(" &&\n  ");
        Some(Problem {
            commands: vec![script],
            ..problem.next(next)
        })
    }

    fn describe_backup(&self) -> Option<String> {
        let client = self.target.client;
        let (_, copy) = client.backup()?;
        let content = if self
            .replaced
            .iter()
            .any(|alias| alias.signs == Signs::Itself)
        {
            "It holds the secret key of your baker."
        } else if client
            .aliases
            .iter()
            .any(|alias| alias.signs == Signs::Itself)
        {
            "It holds the secret keys that the wallet has too."
        } else {
            "It holds no secret key."
        };
        Some(format!("A copy of the old wallet is in {copy}. {content}"))
    }
}

fn introduce(client: &Client<'_>) -> String {
    let dir = client.wallet.0.display();
    let user = account(client.user)
        .map(|account| account.name)
        .unwrap_or_default();
    match client.bakers.first() {
        Some(baker) => format!(
            "Your baker is {}. It runs as {user}, with the wallet {dir}.",
            baker.name()
        ),
        None => format!(
            "The wallet {dir} of {user} belongs to no baker that was found. If one uses it, restart that afterwards."
        ),
    }
}

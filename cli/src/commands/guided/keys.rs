//! `quorate key add` and `quorate key send`, whose steps `quorate setup` shares.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use node::exit::ExitError;
use node::octez_node::OctezNode;
use rules::member::Fingerprint;
use rules::state::KeyRole;
use status::Rival;
use tezos::{PublicKey, PublicKeyHash};
use tokio::time::sleep;

use super::baker::{self, Baker, other_signer};
use super::next_steps::show_baker;
use super::secrets::Secrets;
use super::{recover, requests};
use crate::commands::args::{item, key_hash};
use crate::commands::key::check::print_missing;
use crate::commands::key::silence::MARGIN;
use crate::local::machine::{Machine, run};
use crate::local::octez::Program;
use crate::local::output::note;
use crate::local::prompt::{self, number};
use crate::local::terminal;
use crate::local::wallets::Wallet;
use status::words::and;

fn is_off(machine: &Machine) -> &'static str {
    match machine.signers().is_empty() {
        true => {
            "\nIf another signer uses this key, you get slashed. Is the old one off for good,\nalso after a reboot?"
        }
        false => {
            "\nIf a baker has this key, or asks its device or another signer directly, you get slashed.\nIs each such way closed, also after a reboot?"
        }
    }
}

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct Add {
    /// RPC address of your octez-node, such as 10.0.0.10
    #[arg(long, value_name = "ADDRESS")]
    pub(super) octez_node: Option<String>,
    /// Address of your baker. The chain says which keys it signs with
    #[arg(long, value_name = "tz...", value_parser = key_hash)]
    pub(super) baker: Option<PublicKeyHash>,
    #[command(flatten)]
    pub(super) secrets: Secrets,
    /// Public key with which your baker signs its requests; create it there with `quorate connect --request-key`. With `none`,
    /// everybody may ask for signatures. May be repeated. Default: those of octez-signer on this machine, or of the
    /// enrolled keys, or a question (in a script: `none`)
    #[arg(long, value_name = "PUBLIC_KEY", value_parser = item::<PublicKey>)]
    pub(super) authorized_key: Vec<Option<PublicKey>>,
    /// Say yes: no other signer uses the key, and the other machines are yours
    #[arg(long)]
    pub(super) yes: bool,
    /// The rivals that a person has overruled.
    #[arg(skip)]
    overruled: RefCell<Vec<Rival>>,
}

impl Add {
    pub(in crate::commands) async fn run(&self, machine: &Machine) -> Result<(), ExitError> {
        let reports = machine.node()?.keys().await?;
        let status = machine.node()?.status().await?;
        if status.me.is_none() {
            return Err(ExitError::failed("this node is in no cluster. `quorate check` says what to do."));
        }
        if status.keys.is_empty() && !recover::exports(machine).is_empty() {
            return Err(ExitError::failed("a recovery is not complete. To continue it, run: quorate setup"));
        }
        let chain = self.chain(machine).await?;
        let mut baker = Baker::ask(&chain, self.baker, machine.config()?.baker).await?;
        baker.keys.retain(|key| reports.enrolled(key.hash).is_none());
        self.check_rivals(machine, &baker.hashes()).await?;
        self.secrets.store(machine, &mut baker, &[], self.yes).await?;
        if baker.keys.is_empty() {
            note("There is no key to add. `quorate key list` shows the enrolled ones.");
            return send(machine, &[], self.yes).await;
        }
        baker.authorized = requests::authorized(machine, &baker, (&self.authorized_key, self.yes)).await?;
        if !self.is_free(machine, &chain, &baker).await? {
            self.wait_until_free(machine, "", &chain, &baker).await?;
        }
        self.enroll(machine, &chain, &baker).await?;
        let sent = send(machine, &[], self.yes).await;
        let keys = baker.keys.iter().map(|key| format!(" --key {}", key.hash));
        show_baker(machine, "Now", &keys.collect::<Vec<_>>().concat())?;
        sent
    }

    /// Returns the octez-node of the option or of `node.toml`, or finds one, or asks.
    pub(super) async fn chain(&self, machine: &Machine) -> Result<OctezNode, ExitError> {
        match (self.octez_node.as_deref(), machine.config()?.octez_node) {
            (None, Some(node)) => Ok(node),
            (given, _) => baker::chain(baker::find_chain(given).await?).await,
        }
    }

    /// Refuses if another cluster says that it has one of these keys. A stranger could say that too, so a person may
    /// overrule it.
    pub(super) async fn check_rivals(&self, machine: &Machine, keys: &[PublicKeyHash]) -> Result<(), ExitError> {
        let mut rivals = machine.node()?.status().await?.facts.rivals.into_iter();
        let Some(rival) = rivals.find(|it| keys.contains(&it.key) && !self.overruled.borrow().contains(it)) else {
            return Ok(());
        };
        let refused = format!("no key was enrolled, because {rival}.");
        if self.yes || prompt::is_script() {
            return Err(ExitError::failed(refused));
        }
        note(&format!("\nWARNING: {rival}."));
        let question = "Two clusters with one key get you slashed. Continue anyway?";
        prompt::require(question, false, &refused).await?;
        self.overruled.borrow_mut().push(rival);
        Ok(())
    }

    /// Returns whether the chain and the operator both say that no other signer uses the keys.
    pub(super) async fn is_free(&self, machine: &Machine, chain: &OctezNode, baker: &Baker) -> Result<bool, ExitError> {
        match other_signer(chain, &baker.hashes(), self.yes).await? {
            None => prompt::agrees(is_off(machine), self.yes).await,
            Some(other) if self.yes || prompt::is_script() => Err(not_enrolled(&other)),
            Some(other) => {
                prompt::remark(&format!(
                    "{other}\nIf that is Quorate on another machine, stop here: this machine needs the line\n\
                     that `quorate setup` shows there. If it is your old signer, leave it on."
                ));
                Ok(false)
            }
        }
    }

    pub(super) async fn wait_until_free(
        &self,
        machine: &Machine,
        ready: &str,
        chain: &OctezNode,
        baker: &Baker,
    ) -> Result<(), ExitError> {
        let has_key = |program: &Program| {
            let aliases = program.wallet.clone().and_then(|dir| Wallet(dir).aliases()).unwrap_or_default();
            (program.pid.is_some() || program.is_enabled)
                && !program.is_one_of(&machine.signers())
                && aliases.iter().any(|it| baker.hashes().contains(&it.key))
        };
        let mut here = Vec::from_iter(Program::all().into_iter().filter(has_key).map(|it| (!it.is_baker, it.stop())));
        here.sort();
        here.dedup();
        let how = match here.is_empty() {
            true => " This shows how, on their machine:\n    quorate connect --show".to_owned(),
            false => here.iter().map(|(_, line)| format!("\n    {}", line.text())).collect::<Vec<_>>().concat(),
        };
        note(&format!(
            "\n{ready}Now stop your baker, then the old signer for good.{how}\n\
             Waiting until the chain shows no signature for a minute..."
        ));
        while other_signer(chain, &baker.hashes(), self.yes).await?.is_some() {
            sleep(Duration::from_secs(2)).await;
        }
        if !self.yes && !prompt::is_script() {
            terminal::discard_input();
        }
        prompt::require(
            is_off(machine),
            self.yes,
            "the key is not enrolled. When the old signer is off, run the same command again.",
        )
        .await
    }

    /// Enrolls the keys with one first level. The active consensus key follows the companions, so it shows that they are there.
    pub(super) async fn enroll(&self, machine: &Machine, chain: &OctezNode, baker: &Baker) -> Result<(), ExitError> {
        let reports = machine.node()?.keys().await?;
        // A question may have been open for long.
        if let Some(other) = other_signer(chain, &baker.hashes(), self.yes).await? {
            return Err(not_enrolled(&other));
        }
        self.check_rivals(machine, &baker.hashes()).await?;
        let (id, head) = chain.head().await?;
        let first = head.get().saturating_add(MARGIN);
        machine.found_cluster().await?;
        let mut keys = baker.keys.clone();
        keys.sort_by_key(|key| key.role != KeyRole::Companion);
        for key in keys {
            let policy = match key.role {
                KeyRole::Baker => "--role baker --operation failing_noop",
                KeyRole::Consensus if reports.is_shared(key.hash) => "--role consensus",
                KeyRole::Consensus => "--role consensus --operation failing_noop",
                KeyRole::Companion => "--role companion",
            };
            let words = format!("key enroll {} {policy} --chain {id}={first} --generation 0 --yes", key.hash);
            run(machine.quorate(&words).args(baker.authorized.iter().map(|key| format!("--authorized-key={key}"))))?;
        }
        show_first_level(machine, chain, &baker.hashes()).await
    }
}

fn not_enrolled(other: &str) -> ExitError {
    ExitError::failed(format!(
        "the key is not enrolled.\n{other}\nIf that is Quorate on another machine, run `quorate invite` there. Otherwise\n\
         stop it for good, wait a minute, and run the same command again."
    ))
}

/// Returns the enabled keys, and their roles.
pub(super) async fn enabled(machine: &Machine) -> Result<(Vec<PublicKeyHash>, Vec<KeyRole>), ExitError> {
    let keys = machine.node()?.watermarks().await?.keys.into_iter().filter(|key| key.enrolled.enabled);
    Ok(keys.map(|key| (key.public_key_hash, key.enrolled.policy.role)).unzip())
}

/// Returns the first level of these keys and the minutes until then, unless the chain is there.
pub(super) async fn first_level(machine: &Machine, chain: &OctezNode, keys: &[PublicKeyHash]) -> Option<(u32, u32)> {
    let ((id, head), reports) = (chain.head().await.ok()?, machine.node().ok()?.keys().await.ok()?);
    let first = keys.iter().filter_map(|key| reports.enrolled(*key)?.policy.chains.first_level(id)).max()?.get();
    Some((first, first.checked_sub(head.get())?.saturating_add(5) / 10))
}

/// Says when keys that were just enrolled begin to sign, and backs up their policies.
pub(super) async fn show_first_level(
    machine: &Machine,
    chain: &OctezNode,
    keys: &[PublicKeyHash],
) -> Result<(), ExitError> {
    if let Some((first, minutes)) = first_level(machine, chain, keys).await {
        note(&format!("This machine signs from level {first}, in about {minutes} minutes."));
    }
    machine.back_up();
    machine.status().await.map(drop)
}

/// Gives the other nodes the enabled keys that they lack. Asks first, unless the operator has `confirmed` these nodes.
pub(in crate::commands) async fn send(
    machine: &Machine,
    confirmed: &[Fingerprint],
    yes: bool,
) -> Result<(), ExitError> {
    let (node, status, (keys, _)) = (machine.node()?, machine.status().await?, enabled(machine).await?);
    let (shared, keys): (Vec<_>, Vec<_>) = keys.into_iter().partition(|key| status.shared_keys.contains(key));
    let mut failures = Vec::new();
    if !print_missing(&node, &shared).await {
        failures.push("no share is ever sent. Import each one on its own node.".to_owned());
    }
    let (in_devices, keys): (Vec<_>, Vec<_>) = keys.into_iter().partition(|key| status.is_in_device(key));
    if !print_missing(&node, &in_devices).await {
        failures.push("the key is enrolled, but each node above needs a working device, or must only vote.\nQuorate stores nothing of such a key, so it cannot send it.".to_owned());
    }
    let (mut lacking, mut wanted) = (Vec::new(), BTreeSet::new());
    for report in node.key_status(&keys).await? {
        let Some(other) = status.nodes.iter().find(|node| node.id == report.node && !node.votes_only) else {
            continue;
        };
        let missing = report.keys.iter().filter(|key| key.error.is_some());
        wanted.extend(missing.clone().map(|key| key.key));
        match missing.count() > 0 {
            _ if report.error.is_some() => {
                failures.push(format!("{} does not answer. When it does, run `quorate key send`.", other.name))
            }
            true if status.me == Some(other.id) => {
                failures.push("this node lacks a key. Run `quorate key send` on one that has it.".to_owned())
            }
            true => lacking.push(other),
            false => {}
        }
    }
    let keys = Vec::from_iter(wanted);
    let nodes: Vec<_> = lacking.iter().map(|node| node.fingerprint).collect();
    if !nodes.is_empty() && machine.config()?.keystores.is_empty() {
        return Err(ExitError::failed("this node only votes. Run `quorate key send` on one that has the keys."));
    }
    if !nodes.iter().all(|node| confirmed.contains(node)) {
        let names = and(lacking.iter().map(|node| format!("{} at {}", node.name, node.address.short())));
        let question =
            format!("\nSend the secret {} of {}\nto {names}?", number(keys.len(), "key", "keys"), and(&keys));
        prompt::require(&question, yes, "nothing was sent. `quorate key send` asks again.").await?;
    }
    if !nodes.is_empty() {
        failures.extend(node.send_keys(&nodes, &keys).await?);
    }
    failures.is_empty().then_some(()).ok_or_else(|| ExitError::failed(failures.join("\n")))
}

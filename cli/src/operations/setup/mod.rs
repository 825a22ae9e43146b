//! Takes a new machine to a cluster of three.
//!
//! This is safe to interrupt, because each run inspects the machine and continues with what is missing.

mod alerts;
mod changes;
mod quorum;

use std::collections::BTreeMap;
use std::path::PathBuf;

use node::config::HeartbeatUrl;
use node::exit::{Exit, ExitError};
use node::octez_node::OctezNode;
use rules::state::KeyRole;
use status::words::and;

use self::quorum::{lacks_quorum, rule_out_other_causes};
use super::backups::read as read_backups;
use super::host::{self, HostOptions};
use super::invite::{self, Invite};
use super::next_steps::{self, no_quorum, show_baker, show_health, show_ready};
use super::onboarding::add::Add;
use super::onboarding::baker::{self, Baker};
use super::onboarding::device::SignerChoice;
use super::onboarding::enrollment::PendingEnrollment;
use super::onboarding::send;
use super::recover::guided::{self, Goal};
use super::recover::restore::check_new;
use super::recovery_files;
use super::settings::{self, NewSettings};
use crate::Result;
use crate::activation::{EntryPoint, Preflight};
use crate::local::machine::{Machine, NEVER_RETURNS, systemctl};
use crate::ui::output::note;
use crate::ui::{Prompt, prompt};

/// The answers that the operator has given up front.
pub(crate) struct Setup {
    pub(crate) add: Add,
    pub(crate) place: HostOptions,
    pub(crate) heartbeat_url: Option<String>,
    pub(crate) no_key: bool,
    pub(crate) backup: Vec<PathBuf>,
}

/// The answers about the baker.
type Answers = (OctezNode, Baker);

impl Setup {
    pub(crate) async fn run(&self, machine: &Machine) -> Result<()> {
        let goal = if self.backup.is_empty() {
            Goal::Setup
        } else {
            Goal::Recovery
        };
        self.run_for(goal, machine).await
    }

    /// Runs the same steps, but only for a disaster recovery.
    pub(crate) async fn recover(&self, machine: &Machine) -> Result<()> {
        // Fail before a new machine is asked any questions or given a configuration.
        if !machine.file.exists() && !self.has_watermarks(machine) {
            return Err(guided::needs_backup());
        }

        self.run_for(Goal::Recovery, machine).await
    }

    async fn run_for(&self, goal: Goal, machine: &Machine) -> Result<()> {
        if !self.backup.is_empty() {
            guided::check_backups(&self.backup)?;
        }

        let was_ours = settings::is_ours(machine);
        let (answers, has_moved) = match machine.file.exists() {
            false => (self.configure(machine).await?, false),
            true => (None, self.reconfigure(machine).await?),
        };
        // Only now, because `node.toml` says where the data is.
        self.start(machine, goal, was_ours || machine.has_node())
            .await?;
        invite::finish_adding_nodes(machine).await?;

        let mut status = machine.status().await?;
        if !status.bootstrap_on.is_empty() || status.is_stuck_joining() {
            return Err(no_quorum(&status));
        }
        let lacked_quorum = lacks_quorum(&status);
        if lacked_quorum {
            status = rule_out_other_causes(machine, goal, has_moved, self.add.prompt).await?;
        }

        let has_new_addresses = has_moved || lacked_quorum && status.address_changed;
        if has_new_addresses && !lacks_quorum(&status) {
            let address = machine.config()?.peers_address;
            if status.nodes.len() > 1 {
                show_health(machine).await?;
                return invite::show_update(machine, address.short());
            }
            invite::show_update(machine, address.short())?;
        }

        // The backups that still have to be applied, apart from those stored with an unfinished recovery.
        let mut backups: &[PathBuf] = &[];
        if lacks_quorum(&status) {
            guided::from_survivor(machine, &self.add, &status, &self.backup).await?;
        } else if status.keys.is_empty() {
            recovery_files::store_backups(machine, &self.backup)?;
            if status.me.is_none() {
                machine.listen_for_other_clusters().await?;
            }
        } else {
            backups = &self.backup;
            if status.nodes.len() > 1 {
                recovery_files::archive(machine)?; // the others came back in time
            }
            if goal == Goal::Recovery && !self.has_watermarks(machine) {
                note("This cluster has a quorum, so there is nothing to recover.");
                return next_steps::show_status(machine, &status);
            }
        }

        match &self.add.secrets.signer {
            Some(choice @ SignerChoice::VotesOnly)
                if status.nodes.len() > 1 && status.may_fail.is_some() =>
            {
                choice.apply(machine, &[], self.add.prompt).await?;
                return show_health(machine).await;
            }
            Some(choice) if !status.keys.is_empty() => {
                choice.apply_later(machine, self.add.prompt).await?
            }
            Some(_) | None => {}
        }

        let waiting = self.begin_to_sign(machine, goal, answers, backups).await?;
        machine.found_cluster().await?;
        self.grow(machine, waiting).await
    }

    /// Returns whether there are backups to recover from, either given now or left by an unfinished recovery.
    fn has_watermarks(&self, machine: &Machine) -> bool {
        !self.backup.is_empty() || !recovery_files::pending(machine).is_empty()
    }

    /// Asks the first questions, and writes `node.toml`.
    async fn configure(&self, machine: &Machine) -> Result<Option<Answers>> {
        let Self {
            add, place, no_key, ..
        } = self;
        let found = baker::find_chain(add.octez_node.as_deref()).await?;
        let options = [
            (place.found(found.as_ref()).is_some(), "--address IP"),
            (found.is_some(), "--octez-node ADDRESS"),
            (*no_key || add.baker.is_some(), "--baker tz..."),
            (
                *no_key || !add.secrets.secret_key_file.is_empty() || add.secrets.signer.is_some(),
                "--secret-key-file FILE",
            ),
            (add.prompt.assumes_yes(), "--yes"),
        ];
        let missing: Vec<_> = options
            .iter()
            .filter(|(given, _)| !given)
            .map(|(_, option)| *option)
            .collect();
        if !prompt::has_terminal() && !missing.is_empty() {
            return Err(prompt::missing(&missing.join(" ")));
        }
        note(
            "This is the first of three machines that sign for your baker. On the other two,\n\
             run the line that appears here at the end, not this command.\n",
        );
        let name = place
            .wish()
            .map_or_else(|| "n1".parse(), Ok)
            .map_err(ExitError::failed)?;
        let address = place.address(found.as_ref()).await?;
        host::check_address(address)?;
        note(&format!("This machine is {name} at {address}."));
        let chain = baker::chain(found).await?;
        let baker = match *no_key && add.baker.is_none() {
            true => None,
            false => Some(Baker::ask(&chain, add.baker, None).await?),
        };
        let url = alerts::url(self.heartbeat_url.as_deref(), add.prompt).await?;
        settings::write(
            machine,
            &NewSettings {
                name: &name,
                address,
                octez_node: Some(&chain),
                heartbeat_url: url.as_ref(),
                baker: baker.as_ref().map(|baker| baker.address),
                times: &BTreeMap::new(),
            },
        )?;
        Ok(baker.map(|baker| (chain, baker)))
    }

    /// Writes the options that differ from `node.toml` into it. Returns whether the address has changed.
    async fn reconfigure(&self, machine: &Machine) -> Result<bool> {
        let (config, add) = (machine.config()?, &self.add);
        let chain = match add.octez_node.as_deref() {
            None => None,
            given => baker::find_chain(given).await?,
        };
        let status = machine.status().await.ok();
        if let Some(baker) = add.baker.filter(|baker| Some(*baker) != config.baker) {
            let chain = chain.as_ref().or(config.octez_node.as_ref());
            changes::check_baker(machine, chain, baker).await?;
        }
        let url = alerts::url(self.heartbeat_url.as_deref(), Prompt::AssumeYes).await?;
        let secret = |url: Option<HeartbeatUrl>| url.map(|url| url.secret().to_string());
        let text = |baker: Option<tezos::PublicKeyHash>| baker.map(|baker| baker.to_string());
        let setting = |node: Option<OctezNode>| node.as_ref().map(OctezNode::setting);
        for (field, new, old) in [
            (
                "name",
                self.place.name.as_deref().map(str::to_owned),
                config.name.as_deref().map(str::to_owned),
            ),
            ("octez_node", setting(chain), setting(config.octez_node)),
            ("heartbeat_url", secret(url), secret(config.heartbeat_url)),
            ("baker", text(add.baker), text(config.baker)),
        ] {
            if let Some(new) = new.filter(|new| Some(new) != old.as_ref()) {
                if let Some(status) = &status {
                    changes::check_restart(status, field, &new, add.prompt)?;
                }
                settings::set(machine, field, &new, add.prompt)?;
                if machine.node()?.status().await.is_ok() {
                    machine.stop().await?;
                    machine.start().await.ok(); // its address may be gone; the next steps tell
                }
            }
        }
        settings::follow_address(machine, &self.place, add.prompt).await
    }

    /// Starts the node, or creates one. A new cluster beside the old one would sign twice, so `--yes` is not enough for
    /// a machine that has been in one.
    async fn start(&self, machine: &Machine, goal: Goal, was_used: bool) -> Result<()> {
        if was_used {
            let Some(why_not) = self.start_old(machine, goal).await? else {
                return Ok(());
            };
            note(&why_not);
            let next = "nothing was changed. To add this machine to your cluster, run `quorate invite`\n\
                        on a node that works. If all are lost, run in a terminal: quorate recover --backup FILE";
            if !prompt::has_terminal() || goal == Goal::Recovery && !self.has_watermarks(machine) {
                return Err(ExitError::failed(next));
            }
            let question = "Is that cluster gone for good? This machine then begins a new one.";
            Prompt::in_person().require(question, next)?;
        }
        if let Some(old) = machine.create(&[]).await? {
            next_steps::show_put_aside(&old);
        }
        Ok(())
    }

    /// Starts the node that this machine has had. Returns why it cannot be used, if so.
    async fn start_old(&self, machine: &Machine, goal: Goal) -> Result<Option<String>> {
        let why_not = |text: &str| Ok(Some(text.to_owned()));
        if !machine.has_node() {
            return why_not("This machine was set up for a cluster, but its data is missing.");
        }
        if machine.node()?.status().await.is_err() {
            if !self.backup.is_empty() {
                return why_not(
                    "This machine has a node of a cluster, which is off.\n\
                     If its disk is intact and newer than the backup, use `quorate recover` without --backup instead.",
                );
            }
            if machine.is_service() && systemctl("is-enabled quorate").is_err() {
                let question = "This node is switched off. If its cluster was recovered on other machines,\nboth sign, and you get slashed. Start it?";
                self.add.prompt.require(question, "the node stays off.")?;
            }

            let entry_point = if goal == Goal::Recovery {
                EntryPoint::Guided
            } else {
                EntryPoint::Restart
            };
            Preflight::new(&machine.config()?, entry_point, self.add.prompt)?
                .check_before_start()
                .await?;
            if goal == Goal::Recovery {
                note("This node is stopped. Starting it to see whether it can reach a quorum...");
            }
        }
        let start = async || {
            machine.start().await?;
            machine.status().await
        };
        let status = match start().await {
            // The others may just have told it that it was removed. The next start says so.
            Err(error) if error.exit == Exit::Failed => start().await,
            started => started,
        };
        match status {
            Ok(status) if status.joining => {
                why_not("This machine has run `quorate join`, and waits to be added.")
            }
            Err(error) if NEVER_RETURNS.contains(&error.exit) => why_not(&format!(
                "The old node of this machine cannot start: {error}"
            )),
            other => other.map(|_| None),
        }
    }

    /// Stores and enrolls the keys, unless that is done. Returns the enrollment if it must wait for an old signer to stop.
    async fn begin_to_sign<'a>(
        &self,
        machine: &'a Machine,
        goal: Goal,
        answers: Option<Answers>,
        backups: &[PathBuf],
    ) -> Result<Option<PendingEnrollment<'a>>> {
        let add = &self.add;
        let reports = machine.node()?.keys().await?;
        let files = [&recovery_files::pending(machine), backups].concat();
        let old = (!files.is_empty())
            .then(|| read_backups(&files))
            .transpose()?;
        let mut policies = reports.keys.iter().filter_map(|key| key.enrolled.as_ref());
        let lacks = |key| {
            policies
                .clone()
                .any(|policy| !policy.policy.authorized_keys.contains(key))
        };
        if let Some(key) = add.authorized_key.iter().flatten().find(|key| lacks(key)) {
            let what = format!(
                "your keys are enrolled already. For each, run: quorate key edit KEY --authorized-key {key}"
            );
            return Err(ExitError::failed(what));
        }
        let is_done = policies.any(|policy| policy.policy.role != KeyRole::Companion);
        if self.no_key || old.is_none() && is_done {
            recovery_files::archive(machine)?;
            return Ok(None);
        }

        let status = machine.node()?.status().await?;
        match &old {
            Some(old) if status.me.is_some() => check_new(&status, old)?,
            None if goal == Goal::Recovery => return Err(guided::needs_backup()),
            Some(_) | None => {}
        }

        let (chain, baker) = match answers {
            Some(answers) => answers,
            None => {
                let chain = guided::working_octez_node(machine, add).await?;
                let baker = Baker::ask(&chain, machine.config()?.baker, None).await?;
                (chain, baker)
            }
        };
        if let Some(old) = old {
            guided::from_backups(machine, add, &old, &chain, baker).await?;
            return Ok(None);
        }

        let Some(mut enrollment) = PendingEnrollment::prepare(
            machine,
            &add.secrets,
            &add.authorized_key,
            add.prompt,
            chain,
            baker,
        )
        .await?
        else {
            return Ok(None);
        };
        if !enrollment.ask_if_old_signer_is_off().await? {
            return Ok(Some(enrollment));
        }
        enrollment.enroll().await?;
        Ok(None)
    }

    /// Adds two machines to a single one, and gives them the keys.
    async fn grow(&self, machine: &Machine, waiting: Option<PendingEnrollment<'_>>) -> Result<()> {
        let prompt = self.add.prompt;
        let mut used = None;
        if machine.status().await?.nodes.len() == 1 {
            // What the operator must type to continue.
            let mut command = vec!["setup".to_owned()];
            command.extend(self.no_key.then(|| "--no-key".to_owned()));
            command.extend(self.add.authorized_key.iter().map(|key| match key {
                Some(key) => format!("--authorized-key {key}"),
                None => "--authorized-key none".to_owned(),
            }));
            let invite = Invite {
                nodes: Vec::new(),
                prompt,
            };
            used = invite.invite(machine, &command.join(" ")).await?;
            if used.is_none() {
                show_health(machine).await?;
                return show_baker(machine, "When both have joined,", "");
            }
        }
        let status = machine.status().await?;
        let others: Vec<_> = status
            .nodes
            .iter()
            .filter(|node| status.me != Some(node.id))
            .collect();
        if let Some(silent) = others.iter().find(|node| !node.answers()) {
            return Err(ExitError::failed(format!(
                "{} does not answer. Start it, or replace it with: quorate invite",
                silent.describe()
            )));
        }
        let (guests, failures) = used
            .map(|used| (used.guests, used.finished.unwrap_or_default()))
            .unwrap_or_default();
        if others.is_empty() {
            return Err(ExitError::failed(failures.join("\n")));
        }
        // A yes in this run is also for the keys that wait for the old signer.
        let confirmed: Vec<_> = guests
            .iter()
            .map(|guest| guest.member.fingerprint)
            .filter(|_| waiting.is_some())
            .collect();
        if let Some(mut enrollment) = waiting {
            let ready = format!("{} are ready. ", and(others.iter().map(|node| &node.name)));
            enrollment.wait_for_old_signer(&ready).await?;
            enrollment.enroll().await?;
        }
        let sent = match failures.is_empty() {
            true => send::send(machine, &confirmed, prompt).await,
            false => Err(ExitError::failed(failures.join("\n"))),
        };
        if sent.is_ok() {
            show_ready(machine, if others.len() == 2 { "three" } else { "five" }).await?;
        }
        show_baker(machine, "Now", "").and(sent)
    }
}

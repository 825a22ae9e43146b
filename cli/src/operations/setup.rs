//! The steps of `quorate setup` and `quorate recover`, from a new machine to a cluster of three.
//!
//! 1. Write `node.toml` (`first_run`), or update it (`changes`).
//! 2. Start or create the node (`start`).
//! 3. If the node has no quorum, look for the cause (`quorum`), and recover as a last resort.
//! 4. Enroll the baker's keys (`keys`), or create new ones (`new_keys`).
//! 5. Add the other nodes (`grow`).
//!
//! This is safe to interrupt, because each run inspects the machine and does only what is missing.

mod alerts;
mod changes;
mod first_run;
mod grow;
mod keys;
mod new_keys;
mod options;
mod quorum;
mod start;

use std::path::PathBuf;

use node::exit::ExitError;
use status::Status;

use self::first_run::Answers;
pub(crate) use self::options::{Goal, Setup};
use self::quorum::{lacks_quorum, rule_out_other_causes};
use super::config::{reconfigure, settings};
use super::membership::invite;
use super::next_steps;
use super::onboarding::device::SignerChoice;
use super::recover::guided;
use crate::Result;
use crate::local::machine::Machine;
use crate::recovery::{backups, recovery_files, unfinished};
use crate::ui::output;

impl Setup {
    pub(crate) async fn run(mut self, machine: &Machine) -> Result<()> {
        if !self.backups.is_empty() && machine.has_node() {
            self.backups = backups::without_own(&self.backups, &machine.admin_client()?).await?;
        }

        self.run_steps(machine).await?;
        next_steps::show_status_page(machine)
    }

    async fn run_steps(&self, machine: &Machine) -> Result<()> {
        // Check the backups before a new machine is asked any questions or given a configuration.
        if self.goal == Goal::Recovery
            && !machine.config_file.exists()
            && !self.has_backups(machine)?
        {
            return Err(guided::needs_backup());
        }
        if !self.backups.is_empty() {
            guided::check_backups(&self.backups)?;
        }

        // Read this before `first_run` writes the file. A generated `node.toml` without a node
        // suggests lost data, so its cluster may still be running and we must not create another
        // unasked.
        let was_set_up = settings::is_generated(machine);
        let mut answers = None;
        let mut has_moved = false;
        if machine.config_file.exists() {
            changes::apply(machine, self).await?;
            // Moving stops the node, so find out first whether it could be started again.
            if reconfigure::outdated_address(&machine.config()?, &self.host).is_some() {
                start::check_can_enable_service(machine, self.add.prompt)?;
            }
            has_moved = reconfigure::update_address(machine, &self.host, self.add.prompt).await?;
        } else {
            answers = first_run::configure(machine, self).await?;
        }

        // We couldn't look for a node any earlier, because `node.toml` says where its data is.
        if was_set_up || machine.has_node() {
            start::resume(machine, self).await?;
        } else {
            start::create(machine).await?;
        }
        invite::wait::finish_adding_nodes(machine).await?;

        let mut status = machine.status().await?;
        // A node that is still waiting for a bootstrap or a join must not start its own cluster.
        if !status.bootstrap_on.is_empty() || status.is_stuck_joining() {
            return Err(next_steps::no_quorum(&status));
        }
        if lacks_quorum(&status) {
            status = rule_out_other_causes(machine, self.goal, has_moved, self.add.prompt).await?;
            has_moved |= status.address_changed;
        }

        if has_moved && !lacks_quorum(&status) {
            let address = machine.config()?.peers_address;
            // A cluster that already has its nodes needed nothing but the new address.
            if status.nodes.len() > 1 {
                next_steps::show_health(machine).await?;
                return next_steps::show_balancer_update(machine, address.without_default_port());
            }
            next_steps::show_balancer_update(machine, address.without_default_port())?;
        }

        self.complete_cluster(machine, &status, answers).await
    }

    /// Recovers or enrolls the keys of a running node, and adds the other nodes.
    ///
    /// The node's state decides what happens to the backups. Without a quorum, they supplement its
    /// own disk. Without keys, they are stored first, so that an interrupted run can't resume as a
    /// plain setup that ignores the old watermarks. A cluster that has keys uses them for this run
    /// only.
    async fn complete_cluster(
        &self,
        machine: &Machine,
        status: &Status,
        answers: Option<Answers>,
    ) -> Result<()> {
        // The backups to apply in addition to those stored with an unfinished recovery.
        let mut extra_backups: &[PathBuf] = &[];
        if lacks_quorum(status) {
            guided::from_survivor(machine, &self.add, status, &self.backups).await?;
        } else if status.keys.is_empty() {
            recovery_files::store_backups(machine, &self.backups)?;
            if status.me.is_none() {
                // Give an existing cluster time to announce itself, so that the preflight check
                // knows about it before we enroll the same keys.
                machine.listen_for_other_clusters().await?;
            }
        } else {
            extra_backups = &self.backups;
            let placeholder = unfinished::find_placeholder(&machine.admin_client()?.keys().await?);
            let is_under_way =
                placeholder.is_some() || recovery_files::is_under_way(machine, status)?;
            if status.nodes.len() > 1 && !is_under_way {
                // The peers are back, so any interrupted recovery is no longer needed.
                recovery_files::archive(machine)?;
            }
            if self.goal == Goal::Recovery && !self.has_backups(machine)? {
                if placeholder.is_some() {
                    return Err(ExitError::failed(format!(
                        "this cluster has an unfinished recovery. To finish it, run `quorate \
                         recover --backup DIR`. The machine that started it keeps the backups in \
                         {} or {}.",
                        machine.path_in_config_dir("recovering").display(),
                        machine.path_in_config_dir("recovered-N").display()
                    )));
                }
                output::paragraph("This cluster has a quorum, so there is nothing to recover.");
                return next_steps::show_status(machine, status);
            }
        }

        // The fault tolerance is `None` without a quorum.
        let has_working_peers = status.nodes.len() > 1 && status.fault_tolerance.is_some();
        match &self.add.sources.signer {
            Some(choice @ SignerChoice::VotingOnly) if has_working_peers => {
                // A voting-only node has no upstream signer, so there are no keys to look for.
                choice.apply(machine, &[], self.add.prompt).await?;
                return next_steps::show_health(machine).await;
            }
            Some(choice) if !status.keys.is_empty() => {
                choice
                    .apply_to_enrolled_keys(machine, self.add.prompt)
                    .await?;
            }
            Some(_) | None => {}
        }

        let deferred = keys::enroll_or_defer(machine, self, answers, extra_backups).await?;
        // Enrolling creates the cluster. If that was deferred or skipped, we still need a cluster
        // for the other nodes to join.
        machine.bootstrap_single().await?;
        grow::run(machine, self, deferred).await
    }
}

//! Stores and enrolls the keys that the chain lists for a baker.

use node::exit::ExitError;
use node::octez_node::OctezNode;
use tezos::{PublicKey, PublicKeyHash};

use super::authorized_keys::check_not_ignored;
use super::baker::Baker;
use super::chain;
use super::enrollment::PendingEnrollment;
use super::secrets::KeySources;
use super::send::send_and_report;
use crate::Result;
use crate::local::machine::Machine;
use crate::operations::next_steps;
use crate::recovery::recovery_files;
use crate::ui::{Prompt, output};

/// Which baker to sign for, and where its keys are. The operator is asked for whatever is missing.
pub(crate) struct Add {
    pub(crate) octez_node: Option<String>,
    pub(crate) baker: Option<PublicKeyHash>,
    pub(crate) sources: KeySources,
    /// The values of `--authorized-key`, where `None` stands for an explicit `none`.
    pub(crate) authorized_keys: Vec<Option<PublicKey>>,
    pub(crate) prompt: Prompt,
}

impl Add {
    pub(crate) async fn run(&self, machine: &Machine) -> Result<()> {
        require_cluster(machine).await?;
        let octez_node = chain::choose_octez_node(machine, self.octez_node.as_deref()).await?;
        let baker = Baker::choose(&octez_node, self.baker, machine.config()?.baker).await?;
        let reports = machine.admin_client()?.keys().await?;
        check_not_ignored(&self.authorized_keys, &baker.hashes(), &reports)?;

        let Some(mut enrollment) = self.prepare(machine, octez_node, baker).await? else {
            output::paragraph(
                "There is no key to add. `quorate key list` shows the enrolled ones.",
            );
            return send_and_report(machine, self.prompt).await;
        };

        let keys = enrollment.hashes();
        let has_stopped = enrollment.ask_if_old_signer_has_stopped().await?;
        if !has_stopped {
            enrollment.wait_for_old_signer().await?;
        }
        enrollment.enroll().await?;

        // The baker can connect even if some nodes didn't receive the keys.
        let sent = send_and_report(machine, self.prompt).await;
        next_steps::show_connect(machine, "Now", &keys)?;
        sent
    }

    /// Stores those of the baker's keys that aren't enrolled yet. Returns `None` if there are none.
    pub(crate) async fn prepare<'a>(
        &self,
        machine: &'a Machine,
        octez_node: OctezNode,
        baker: Baker,
    ) -> Result<Option<PendingEnrollment<'a>>> {
        let mut enrollment =
            PendingEnrollment::new(machine, octez_node, baker, self.prompt).await?;
        enrollment.store_keys(&self.sources).await?;
        if enrollment.hashes().is_empty() {
            return Ok(None);
        }

        // Ask now, because any later question would add to the baker's downtime.
        enrollment
            .choose_authorized_keys(&self.authorized_keys, &self.sources.secret_key_files)
            .await?;
        Ok(Some(enrollment))
    }
}

/// Checks that the node is in a cluster, and that the cluster isn't still waiting for the
/// watermarks of an interrupted recovery.
pub(super) async fn require_cluster(machine: &Machine) -> Result<()> {
    let status = machine.admin_client()?.status().await?;
    if status.me.is_none() {
        return Err(ExitError::failed(
            "this node is not in a cluster yet. For the next step, run: quorate status",
        ));
    }
    if status.keys.is_empty() && !recovery_files::pending(machine)?.is_empty() {
        return Err(ExitError::failed(
            "this node has an unfinished recovery. To resume it, run: quorate recover",
        ));
    }
    Ok(())
}

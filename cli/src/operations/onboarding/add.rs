//! Stores and enrolls the keys that the chain lists for a baker.

use node::exit::ExitError;
use node::octez_node::OctezNode;
use tezos::{PublicKey, PublicKeyHash};

use super::baker::{self, Baker};
use super::enrollment::PendingEnrollment;
use super::secrets::KeySources;
use super::send::send_and_report;
use crate::Result;
use crate::local::machine::Machine;
use crate::operations::next_steps::show_baker;
use crate::operations::recovery_files;
use crate::ui::Prompt;
use crate::ui::output::note;

/// Which baker to sign for, and where its keys are. The operator is asked for whatever is missing.
pub(crate) struct Add {
    pub(crate) octez_node: Option<String>,
    pub(crate) baker: Option<PublicKeyHash>,
    pub(crate) secrets: KeySources,
    pub(crate) authorized_key: Vec<Option<PublicKey>>,
    pub(crate) prompt: Prompt,
}

impl Add {
    pub(crate) async fn run(&self, machine: &Machine) -> Result<()> {
        require_cluster(machine).await?;
        let chain = self.chain(machine).await?;
        let baker = Baker::ask(&chain, self.baker, machine.config()?.baker).await?;
        let Some(mut enrollment) = PendingEnrollment::prepare(
            machine,
            &self.secrets,
            &self.authorized_key,
            self.prompt,
            chain,
            baker,
        )
        .await?
        else {
            note("There is no key to add. `quorate key list` shows the enrolled ones.");
            return send_and_report(machine, self.prompt).await;
        };

        let key_options: String = enrollment
            .keys()
            .iter()
            .map(|key| format!(" --key {}", key.hash))
            .collect();
        if !enrollment.ask_if_old_signer_is_off().await? {
            enrollment.wait_for_old_signer("").await?;
        }
        enrollment.enroll().await?;

        let sent = send_and_report(machine, self.prompt).await;
        show_baker(machine, "Now", &key_options)?;
        sent
    }

    pub(crate) async fn chain(&self, machine: &Machine) -> Result<OctezNode> {
        octez_node(machine, self.octez_node.as_deref()).await
    }
}

pub(crate) async fn require_cluster(machine: &Machine) -> Result<()> {
    let status = machine.node()?.status().await?;
    if status.me.is_none() {
        return Err(ExitError::failed(
            "this node is in no cluster. `quorate check` says what to do.",
        ));
    }
    if status.keys.is_empty() && !recovery_files::pending(machine).is_empty() {
        return Err(ExitError::failed(
            "a recovery is not complete. To continue it, run: quorate recover",
        ));
    }
    Ok(())
}

/// Returns the octez-node of the option or of `node.toml`, or finds one, or asks.
pub(crate) async fn octez_node(machine: &Machine, given: Option<&str>) -> Result<OctezNode> {
    match (given, machine.config()?.octez_node) {
        (None, Some(node)) => Ok(node),
        (given, _) => baker::chain(baker::find_chain(given).await?).await,
    }
}

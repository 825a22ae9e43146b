//! Takes a baker's keys over from its old signer, for `quorate setup`, `key add` and `key rotate`.

use std::collections::BTreeSet;
use std::slice;
use std::time::Duration;

use node::admin::KeyReports;
use node::octez_node::OctezNode;
use rules::command::{Edit, OperatorCommand};
use rules::state::{Chains, KeyRole, Policy, SignatureMode};
use status::BakerKey;
use tezos::{OperationName, PublicKey};
use tokio::time::sleep;

use super::authorized_keys;
use super::baker::Baker;
use super::secrets::KeySources;
use crate::activation::{EntryPoint, Preflight};
use crate::local::machine::Machine;
use crate::local::octez::Program;
use crate::local::old_signer::{self, LocalNode, Sighting, stored_keys};
use crate::local::stopping::stop_instruction;
use crate::operations::key::silence::first_level;
use crate::operations::next_steps;
use crate::operations::parse::KeyRef;
use crate::ui::output::note;
use crate::ui::{Prompt, prompt, terminal};
use crate::{Result, keys_file};

const CHAIN_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Keys that are stored on this node but not enrolled yet. The old signer can keep baking in the meantime.
pub(crate) struct PendingEnrollment<'a> {
    machine: &'a Machine,
    octez_node: OctezNode,
    baker: Baker,
    /// The policies that the new keys inherit from.
    predecessors: Vec<Policy>,
    preflight: Preflight,
    prompt: Prompt,
}

impl<'a> PendingEnrollment<'a> {
    /// Stores those of the baker's keys that aren't enrolled yet. Returns `None` if there are none.
    pub(crate) async fn prepare(
        machine: &'a Machine,
        secrets: &KeySources,
        authorized: &[Option<PublicKey>],
        prompt: Prompt,
        octez_node: OctezNode,
        mut baker: Baker,
    ) -> Result<Option<Self>> {
        let reports = machine.node()?.keys().await?;
        let predecessors = predecessors(&baker, &reports);
        baker
            .keys
            .retain(|key| reports.enrolled(key.hash).is_none());

        let mut preflight = Preflight::new(&machine.config()?, EntryPoint::Guided, prompt)?
            .with_octez_nodes(slice::from_ref(&octez_node));
        preflight.check_other_clusters(&baker.hashes()).await?;

        secrets.store(machine, &mut baker, &[], prompt).await?;
        if baker.keys.is_empty() {
            return Ok(None);
        }

        // Ask now, because any later question would add to the baker's downtime.
        baker.authorized =
            authorized_keys::authorized(machine, &baker, &predecessors, authorized, prompt).await?;
        Ok(Some(Self {
            machine,
            octez_node,
            baker,
            predecessors,
            preflight,
            prompt,
        }))
    }

    /// Prepares keys that the chain doesn't list for the baker yet. The caller must store them before it enrolls them.
    pub(crate) async fn of_new_keys(
        machine: &'a Machine,
        octez_node: OctezNode,
        mut baker: Baker,
        keys: Vec<BakerKey>,
        authorized: &[Option<PublicKey>],
        prompt: Prompt,
    ) -> Result<Self> {
        let predecessors = predecessors(&baker, &machine.node()?.keys().await?);
        baker.keys = keys;
        baker.authorized =
            authorized_keys::authorized(machine, &baker, &predecessors, authorized, prompt).await?;

        let preflight = Preflight::new(&machine.config()?, EntryPoint::Guided, prompt)?
            .with_octez_nodes(slice::from_ref(&octez_node));
        Ok(Self {
            machine,
            octez_node,
            baker,
            predecessors,
            preflight,
            prompt,
        })
    }

    pub(crate) fn keys(&self) -> &[BakerKey] {
        &self.baker.keys
    }

    /// Returns whether both the chain and the operator say that the old signer has stopped.
    pub(crate) async fn ask_if_old_signer_is_off(&mut self) -> Result<bool> {
        let Some(signature) = self
            .preflight
            .signature_to_wait_for(&self.baker.hashes())
            .await?
        else {
            return self.prompt.agrees(self.question());
        };

        prompt::remark(&format!(
            "{signature}\nIf that is Quorate on another machine, stop here: this machine needs the line\n\
             that `quorate setup` shows there. If it is your old signer, leave it on."
        ));
        Ok(false)
    }

    /// Tells the operator to stop the old signer, and waits until its signatures stop appearing on the chain.
    pub(crate) async fn wait_for_old_signer(&mut self, introduction: &str) -> Result<()> {
        note(&format!(
            "\n{introduction}Now stop your baker, then the old signer for good.{}\n\
             Waiting until the chain shows no signature for a minute...",
            self.stop_instructions().await?
        ));
        while self
            .preflight
            .signature_to_wait_for(&self.baker.hashes())
            .await?
            .is_some()
        {
            sleep(CHAIN_POLL_INTERVAL).await;
        }

        // Whatever was typed during the wait is not an answer to the next question.
        if self.prompt.is_attended() {
            terminal::discard_input();
        }
        let declined =
            "the key is not enrolled. When the old signer is off, run the same command again.";
        self.prompt.require(self.question(), declined)
    }

    /// Enrolls all keys with the same first level.
    pub(crate) async fn enroll(mut self) -> Result<()> {
        let hashes = self.baker.hashes();
        let clearance = self.preflight.clear(&hashes).await?;
        let chains = Chains::Listed([first_level(&self.octez_node).await?].into());

        self.machine.found_cluster().await?;
        let node = self.machine.node()?;
        let reports = node.keys().await?;

        // Companion keys go first, because an interrupted `setup` takes an enrolled consensus key to mean that it's done.
        self.baker
            .keys
            .sort_by_key(|key| key.role != KeyRole::Companion);
        let mut commands = Vec::new();
        for key in &self.baker.keys {
            let public_key = KeyRef::Hash(key.hash).find(&reports)?;
            let enrollment =
                keys_file::enrollment(public_key, chains.clone(), self.policy(key, &reports));
            commands.push(OperatorCommand::Enroll(Box::new(enrollment)));
        }

        keys_file::warnings::note_if_irreversible(&reports, &commands);
        for command in commands {
            clearance.propose(&node, command).await?;
        }

        next_steps::show_first_level(self.machine, &self.octez_node, &hashes).await
    }

    fn policy(&self, key: &BakerKey, reports: &KeyReports) -> Edit {
        let mut policy = Edit {
            role: Some(key.role),
            ..Edit::default()
        };

        let can_sign_operations = match key.role {
            KeyRole::Baker => true,
            KeyRole::Consensus => !reports.is_shared(key.hash),
            KeyRole::Companion => false,
        };
        if can_sign_operations {
            policy.operations = Some([OperationName::FailingNoop].into());
        }
        // The roles must match, so that a manager key's right to move funds never passes to a consensus key.
        if let Some(predecessor) = self
            .predecessors
            .iter()
            .find(|predecessor| predecessor.role == key.role)
        {
            policy.kinds = Some(predecessor.kinds.clone());
            // `deterministic` isn't inherited, because it is safe only for some keystores.
            if predecessor.signatures == SignatureMode::Recorded && !reports.is_shared(key.hash) {
                policy.signatures = Some(SignatureMode::Recorded);
            }
            if can_sign_operations {
                policy.operations = Some(predecessor.operations.clone());
                policy.ballots = Some(predecessor.ballots.clone());
            }
        }
        if !self.baker.authorized.is_empty() {
            policy.authorized_keys = Some(self.baker.authorized.clone());
        }

        keys_file::add_defaults(&mut policy, key.hash, reports);
        policy
    }

    fn question(&self) -> &'static str {
        if self.machine.signers().is_empty() {
            "\nIf another signer uses this key, you get slashed. Is the old one off for good,\nalso after a reboot?"
        } else {
            "\nIf a baker has this key, or asks its device or another signer directly, you get slashed.\n\
             Is each such way closed, also after a reboot?"
        }
    }

    /// Lists the commands that stop the local programs that use these keys, bakers first.
    async fn stop_instructions(&self) -> Result<String> {
        let keys = self.baker.hashes();
        let programs = Program::all();
        let node = LocalNode::running(&self.machine.config()?, &self.machine.node()?.keys().await?);

        let has_key = |baker: &&Program| {
            stored_keys(baker)
                .iter()
                .flatten()
                .any(|key| keys.contains(key))
        };
        let bakers = programs
            .iter()
            .filter(|program| program.is_baker && (program.pid.is_some() || program.is_enabled));
        let mut signers = old_signer::search(&programs, &[], &keys, &node).await;
        signers.retain(|sighting| !matches!(sighting, Sighting::Opaque(_)));

        let users = bakers
            .filter(has_key)
            .chain(signers.iter().filter_map(Sighting::program));
        let steps = BTreeSet::from_iter(
            users.map(|program| (!program.is_baker, stop_instruction(program))),
        );
        if steps.is_empty() {
            return Ok(" This shows how, on their machine:\n    quorate connect --show".to_owned());
        }
        Ok(steps.into_iter().map(|(_, step)| step).collect())
    }
}

/// Returns the policies of the baker's enabled keys, starting with the active consensus key.
fn predecessors(baker: &Baker, reports: &KeyReports) -> Vec<Policy> {
    let enrolled = baker
        .keys
        .iter()
        .filter_map(|key| reports.enrolled(key.hash));
    enrolled
        .filter(|key| key.enabled)
        .map(|key| key.policy.clone())
        .collect()
}

//! Reviews the commands that change keys, and commits them.
//!
//! The node reviews each command too. Doing it here first means that a plan is refused before any
//! of it is committed.

use std::collections::BTreeSet;

use node::admin::{CommandContext, explain_refusal, objections};
use node::exit::ExitError;
use raft_store::replica::Committed;
use rules::change::{self, ChainViews, Effect, Evidence, Intent, Objection, Resume};
use rules::command::OperatorCommand;
use status::Rival;
use tezos::{ChainId, PublicKeyHash};

use crate::Result;
use crate::key_policy::plan::to_state;
use crate::local::AdminClient;

/// Permission to change keys, together with what the preflight check has just seen.
#[derive(Debug)]
pub(crate) struct Clearance {
    /// The keys that have passed the check. Nothing can be opened for any other key.
    pub(super) keys: BTreeSet<PublicKeyHash>,
    pub(super) chains: ChainViews,
    pub(super) monitored_chain: Option<ChainId>,
    pub(super) intent: Intent,
}

/// A command that has passed its review.
#[derive(Debug)]
pub(crate) struct ApprovedCommand {
    command: OperatorCommand,
    context: CommandContext,
}

impl Clearance {
    /// Reviews the commands as a whole, and then commits them in order. Stops at the first failure.
    pub(crate) async fn commit(
        &self,
        node: &AdminClient,
        commands: Vec<OperatorCommand>,
    ) -> Result<Vec<Committed>> {
        let mut committed = Vec::new();
        for command in self.approve(node, commands).await? {
            committed.push(command.commit(node).await?);
        }
        Ok(committed)
    }

    /// Reviews the commands as a whole, for a caller that reports on each as it's committed.
    pub(crate) async fn approve(
        &self,
        node: &AdminClient,
        commands: Vec<OperatorCommand>,
    ) -> Result<Vec<ApprovedCommand>> {
        // The keys are read after the chain, so that their watermarks cover our own attestations.
        let state = to_state(&node.keys().await?);
        let effects = change::rehearse(&state, &commands)
            .map_err(|refusal| ExitError::failed(explain_refusal(&refusal)))?;
        let evidence = self.evidence(node, &effects).await?;
        refuse_if_any(&self.objections(&effects, self.intent, &evidence))?;

        let approved = commands.into_iter().map(|command| {
            let mut context = self.context(&command);
            // A new key can only be under a stop of this plan's own making: that of a placeholder.
            if command
                .key()
                .is_some_and(|key| !state.keys.contains_key(&key))
            {
                context.intent.resume = Resume::OnPurpose;
            }
            ApprovedCommand { command, context }
        });
        Ok(approved.collect())
    }

    pub(super) async fn evidence(
        &self,
        node: &AdminClient,
        effects: &[Effect],
    ) -> Result<Evidence> {
        let keys: Vec<_> = effects.iter().map(|effect| effect.key).collect();
        Ok(Evidence {
            chains: self.chains.clone(),
            stops: node.stop_records(&keys).await?,
            claimed_elsewhere: Rival::keys_in_use(&node.status().await?.rivals),
            monitored_chain: self.monitored_chain,
        })
    }

    pub(super) fn objections(
        &self,
        effects: &[Effect],
        intent: Intent,
        evidence: &Evidence,
    ) -> Vec<(PublicKeyHash, Objection)> {
        let mut objections = Vec::new();
        for effect in effects {
            let intent = Intent {
                has_passed_preflight: self.keys.contains(&effect.key),
                ..intent
            };
            for objection in change::review(effect, intent, evidence) {
                objections.push((effect.key, objection));
            }
        }
        objections
    }

    /// Returns the part of the clearance that concerns one command.
    fn context(&self, command: &OperatorCommand) -> CommandContext {
        let key = command.key();
        let mut chains = self.chains.clone();
        for view in chains.values_mut() {
            view.attested.retain(|attester, _| Some(*attester) == key);
            view.handed_over
                .retain(|returning, _| Some(*returning) == key);
        }

        let intent = Intent {
            has_passed_preflight: key.is_some_and(|key| self.keys.contains(&key)),
            ..self.intent
        };
        CommandContext { intent, chains }
    }
}

impl ApprovedCommand {
    #[expect(
        clippy::disallowed_methods,
        reason = "this is the one place that changes keys"
    )]
    pub(crate) async fn commit(self, node: &AdminClient) -> Result<Committed> {
        node.propose_unchecked(&self.command, &self.context).await
    }
}

pub(super) fn refuse_if_any(objections: &[(PublicKeyHash, Objection)]) -> Result<()> {
    if objections.is_empty() {
        return Ok(());
    }

    let mut lines: Vec<_> = objections
        .iter()
        .map(|(key, objection)| objections::refusal(*key, *objection))
        .collect();
    lines.push("nothing was changed".to_owned());
    Err(ExitError::failed(lines.join("\n")))
}

#[cfg(test)]
mod tests {
    use std::slice;
    use std::time::Duration;

    use rules::command::Edit;
    use rules::state::{Chains, State};
    use tezos::{Curve, Level, SecretKey};

    use super::*;
    use crate::key_policy;

    fn enroll_new_key() -> OperatorCommand {
        let secret = SecretKey::generate(Curve::Ed25519).unwrap();
        let chains = Chains::Any {
            first_level: Level::ZERO,
        };
        let enrollment =
            key_policy::enrollment(secret.public_key().clone(), chains, Edit::default());
        OperatorCommand::Enroll(Box::new(enrollment))
    }

    #[tokio::test]
    async fn only_a_cleared_key_is_sent_to_the_node_for_activation_r42() {
        let dir = tempfile::tempdir().unwrap();
        let node =
            AdminClient::new(&dir.path().join("admin.sock"), Duration::from_secs(1)).unwrap();
        let cleared = enroll_new_key();
        let error = node.propose(cleared.clone()).await.unwrap_err();
        assert!(error.message.contains("preflight"), "{error}");

        let clearance = Clearance {
            keys: cleared.key().into_iter().collect(),
            chains: ChainViews::new(),
            monitored_chain: None,
            intent: Intent::default(),
        };
        for (command, is_cleared) in [(cleared, true), (enroll_new_key(), false)] {
            let effects = change::rehearse(&State::default(), slice::from_ref(&command)).unwrap();
            let objections = clearance.objections(&effects, clearance.intent, &Evidence::default());
            assert_eq!(objections.is_empty(), is_cleared);
            assert_eq!(
                clearance.context(&command).intent.has_passed_preflight,
                is_cleared
            );
        }
    }
}

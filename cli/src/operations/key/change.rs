//! Edits, disables and enables an enrolled key, and raises its watermarks.
//!
//! Every command names the key's generation, which increases with each change. If someone else
//! changes the key while our confirmation prompt is open, the cluster therefore refuses our
//! command.

use std::collections::BTreeSet;
use std::path::Path;

use node::admin::{KeyPolicyReport, KeyReports};
use node::cluster::OutstandingGrants;
use node::config::Config;
use node::exit::{Exit, ExitError};
use node::facts::{Roster, RosterKey};
use node::octez_node::OctezNode;
use raft_store::replica::Committed;
use rules::change::{self, Intent, Resume, Stop, plan};
use rules::command::{OperatorCommand, Refusal};
use rules::state::{EnrolledKey, Policy};
use serde::Serialize;
use status::phrasing::redundant_bakers_advice;
use tezos::{ChainId, Kind, Level, PublicKey, PublicKeyHash};

use super::node_names::NodeNames;
use super::observation_period::{Notice, ObservationPeriod};
use super::policy_edit::{PolicyEdit, ResolvedEdit};
use super::{dropped_items, pending};
use crate::Result;
use crate::activation::{EntryPoint, Preflight};
use crate::keys_file::plan::to_state;
use crate::keys_file::{describe, warnings};
use crate::local::{AdminClient, with_node};
use crate::ui::{Progress, Prompt, output};

pub(crate) struct KeyChange {
    pub(crate) key: PublicKeyHash,
    /// The generation that the key must have. Defaults to the one that this node reports.
    pub(crate) generation: Option<u64>,
    pub(crate) prompt: Prompt,
}

impl KeyChange {
    pub(crate) fn edit(
        &self,
        file: &Path,
        request: &PolicyEdit,
        intent: Intent,
    ) -> Result<ChangeOutput> {
        if *request == PolicyEdit::default() {
            return Err(ExitError::new(
                Exit::Config,
                "nothing to change; see `quorate key edit --help` for the options",
            ));
        }

        let key = self.key;
        with_node(file, async |node| {
            let reports = node.keys().await?;
            let enrolled = self.enrolled(&reports)?;
            let ResolvedEdit { edit, generation } = request
                .resolve(enrolled, self.generation)
                .map_err(nothing_changed)?;

            // Even an edit without effect is committed, which proves that our copy of the policy is
            // current.
            let policy = &enrolled.policy;
            let changes = describe::edit(policy, &edit);
            if changes.is_empty() {
                output::paragraph("The key already has these settings.");
            }
            for line in changes {
                output::paragraph(&line);
            }
            dropped_items::warn(policy, &request.replace);
            warn_about_added_clients(policy, &request.lists.authorized_keys.add);

            let authorized_keys = edit
                .clone()
                .applied_to(policy.clone())
                .authorized_key_hashes();
            let command = OperatorCommand::Edit {
                key,
                generation,
                edit: Box::new(edit),
            };
            let mut warnings = warnings::caused_by(&reports, [&command]);

            let roster = fetch_roster(&node).await;
            if let Some(baking) = self.find_if_baking(roster.as_ref()) {
                warnings.extend(lockout_warning(baking, &authorized_keys));
            }
            // An additional authorized key, beyond the first, may be meant for a redundant baker.
            if authorized_keys.len() > policy.authorized_key_hashes().len().max(1)
                && !reports.has_share(key)
            {
                output::paragraph(&format!(
                    "If the new authorized key is for a second baker:\n{}",
                    redundant_bakers_advice()
                ));
            }

            let question = format!("Apply these changes to {key}?");
            let commands = vec![command];
            let clearance = self
                .preflight(&Config::load(file)?, intent)?
                .clear_commands(&reports, &commands, async || {
                    self.prompt.confirm_despite(&warnings, &question)
                })
                .await?;
            ChangeOutput::of_last(clearance.commit(&node, commands).await?)
        })
    }

    pub(crate) fn raise(
        &self,
        file: &Path,
        chain: ChainId,
        kind: Option<Kind>,
        level: Level,
        intent: Intent,
    ) -> Result<ChangeOutput> {
        let key = self.key;
        with_node(file, async |node| {
            let reports = node.keys().await?;
            let generation = self.expected_generation(self.enrolled(&reports)?);

            let mut commands = vec![OperatorCommand::RaiseWatermark {
                key,
                generation,
                chain,
                kind,
                level,
            }];
            // A script that reacts to an alarm must not fail because the chain monitor was faster.
            // An edit without effect still gives it an entry to wait for.
            let rehearsal = change::rehearse(&to_state(&reports), &commands);
            if matches!(rehearsal, Err(Refusal::AlreadyHigher { .. }))
                && self.stop(&node, &reports).await? == Some(Stop::OtherSigner)
            {
                output::paragraph(&format!("Level {level} is already closed."));
                commands = vec![OperatorCommand::Edit {
                    key,
                    generation,
                    edit: Box::default(),
                }];
            }

            let question = format!(
                "Never sign with {key} on {chain} at or below level {level}? This cannot be \
                 undone."
            );
            let clearance = self
                .preflight(&Config::load(file)?, intent)?
                .clear_commands(&reports, &commands, async || self.prompt.confirm(&question))
                .await?;

            let change = ChangeOutput::of_last(clearance.commit(&node, commands).await?)?;
            drain(&node, change).await
        })
    }

    pub(crate) fn disable(&self, file: &Path) -> Result<ChangeOutput> {
        let key = self.key;
        with_node(file, async |node| {
            let reports = node.keys().await?;
            let generation = self.expected_generation(self.enrolled(&reports)?);
            let command = OperatorCommand::Disable { key, generation };

            let mut warnings = warnings::caused_by(&reports, [&command]);
            let roster = fetch_roster(&node).await;
            if !self.prompt.assumes_yes() && self.find_if_baking(roster.as_ref()).is_some() {
                warnings.push(format!("{key} has attested in the last minute"));
            }

            let disable = async || {
                let question = format!("Stop signing with {key} on all nodes?");
                self.prompt.confirm_despite(&warnings, &question)?;
                node.propose(command).await
            };
            let committed =
                pending::with_warning(file, &node, &[key], self.prompt, disable).await?;
            drain(&node, ChangeOutput::new(committed)).await
        })
    }

    pub(crate) fn enable(&self, file: &Path, head: Option<OctezNode>) -> Result<ChangeOutput> {
        let key = self.key;
        with_node(file, async |node| {
            let reports = node.keys().await?;
            let current = reports
                .enrolled_key(key)
                .ok_or_else(|| self.not_enrolled())?;
            let generation = self.generation.unwrap_or(current.generation);
            let enable = OperatorCommand::Enable { key, generation };

            let warnings = warnings::caused_by(&reports, [&enable]);
            let question = format!(
                "Resume signing with {key}? Any other signer with this key must stay off, even \
                 after a reboot, or you can be slashed."
            );
            let config = Config::load(file)?;
            let intent = Intent {
                resume: Resume::OnPurpose,
                ..Intent::default()
            };
            let mut preflight = self
                .preflight(&config, intent)?
                .with_octez_nodes(head.as_slice());
            let mut clearance = preflight
                .clear_with_prompt(&[key], async || {
                    self.prompt.confirm_despite(&warnings, &question)
                })
                .await?;

            // Committing a command without effect proves that the key really is enabled.
            if current.enabled {
                return ChangeOutput::of_last(clearance.commit(&node, vec![enable]).await?);
            }

            // Read the chain head only now, because the prompt may have been open for a long time.
            let period = ObservationPeriod::fetch(&config, &node, head.as_ref(), &[key]).await?;
            let mut policy = current.policy.clone();
            let enabled = true;
            let notices = period.adjust(key, Some(&current), &mut policy.chains, enabled)?;
            period.require_head(&current)?;

            let expected = EnrolledKey {
                generation,
                ..current
            };
            let commands = plan::commands(&expected, &policy, enabled);
            preflight.review(&mut clearance, &commands).await?;
            let committed = clearance.commit(&node, commands).await?;
            notices.iter().for_each(Notice::print);
            ChangeOutput::of_last(committed)
        })
    }

    /// Returns why the key is disabled, if it is.
    async fn stop(&self, node: &AdminClient, reports: &KeyReports) -> Result<Option<Stop>> {
        let mut records = node.stop_records(&[self.key]).await?;
        let record = records.remove(&self.key).unwrap_or_default();
        Ok(reports
            .enrolled_key(self.key)
            .and_then(|key| record.stop(&key)))
    }

    fn preflight(&self, config: &Config, intent: Intent) -> Result<Preflight> {
        Ok(Preflight::new(config, EntryPoint::KeyCommand, self.prompt)?.with_intent(intent))
    }

    fn enrolled<'a>(&self, reports: &'a KeyReports) -> Result<&'a KeyPolicyReport> {
        reports
            .enrolled(self.key)
            .ok_or_else(|| self.not_enrolled())
    }

    fn not_enrolled(&self) -> ExitError {
        ExitError::failed(format!(
            "{} is not enrolled; see `quorate key list`",
            self.key
        ))
    }

    fn expected_generation(&self, enrolled: &KeyPolicyReport) -> u64 {
        self.generation.unwrap_or(enrolled.generation)
    }

    fn find_if_baking<'a>(&self, roster: Option<&'a Roster>) -> Option<&'a RosterKey> {
        roster?
            .keys
            .iter()
            .find(|entry| entry.key == self.key && entry.is_baking())
    }
}

/// The result of a change, as `--json` prints it.
#[derive(Debug, Serialize)]
pub(crate) struct ChangeOutput {
    committed: Committed,
    /// For a change that restricts signing, the nodes that could still sign an earlier request.
    pub(crate) outstanding: Option<OutstandingGrants>,
    #[serde(skip)]
    pub(crate) names: NodeNames,
}

impl ChangeOutput {
    fn new(committed: Committed) -> Self {
        Self {
            committed,
            outstanding: None,
            names: NodeNames::default(),
        }
    }

    /// Reports the entry that completed a change.
    fn of_last(mut committed: Vec<Committed>) -> Result<Self> {
        let last = committed.pop().map(Self::new);
        last.ok_or_else(|| ExitError::failed("internal error: the change has no command"))
    }
}

/// Waits for the grants that were issued before a change. Until those are gone, a node can still
/// produce a signature that the change forbids.
async fn drain(node: &AdminClient, mut change: ChangeOutput) -> Result<ChangeOutput> {
    let _progress = Progress::start("Waiting for every node to finish earlier requests");
    let outstanding = node
        .wait_for_outstanding_grants(change.committed.entry)
        .await?;
    if !outstanding.is_drained()
        && let Ok(status) = node.status().await
    {
        change.names = NodeNames::new(&status);
    }
    change.outstanding = Some(outstanding);
    Ok(change)
}

/// Ignores errors, because the [roster](Roster) only feeds warnings.
async fn fetch_roster(node: &AdminClient) -> Option<Roster> {
    node.roster().await.ok()
}

fn warn_about_added_clients(current: &Policy, added: &[PublicKey]) {
    if current.authorized_keys.is_empty() && !added.is_empty() {
        output::danger(
            "this turns request authentication on, so any baker without an authorized key will be \
             refused",
        );
    }

    for key in added {
        if current.authorized_keys.contains(key) {
            output::warning(&format!(
                "{key} is already authorized. A second baker needs its own authorized key, \
                 because two bakers that share one can harm consensus"
            ));
        }
    }
}

/// Warns if an active baker isn't among the new `authorized_keys`.
fn lockout_warning(key: &RosterKey, authorized_keys: &BTreeSet<PublicKeyHash>) -> Option<String> {
    if authorized_keys.is_empty() {
        return None;
    }

    let (baker, _) = key
        .bakers
        .iter()
        .find(|(baker, level)| key.is_current(**level) && !authorized_keys.contains(baker))?;
    Some(format!(
        "{} has attested in the last minute, and the baker that authenticates as {baker} will be \
         refused",
        key.key
    ))
}

pub(super) fn nothing_changed(reason: String) -> ExitError {
    ExitError::failed(format!("{reason}\nnothing was changed"))
}

//! Edits, disables and enables enrolled keys, and raises their watermarks.
//!
//! Every command names the key's generation, which increases with each change. If someone else
//! changes the key while our confirmation prompt is open, the cluster therefore refuses our
//! command.

use std::collections::BTreeSet;
use std::path::Path;

use futures_util::future::OptionFuture;
use futures_util::{StreamExt as _, stream};
use node::admin::{KeyPolicyReport, KeyReports, explain_refusal};
use node::cluster::OutstandingGrants;
use node::config::Config;
use node::exit::{Exit, ExitError};
use node::facts::{Roster, RosterKey};
use node::octez_node::TypedAddress;
use raft_store::replica::Committed;
use rules::change::{self, Intent, Resume, Stop};
use rules::command::{Edit, OperatorCommand, Refusal};
use rules::state::Policy;
use serde::Serialize;
use status::phrasing::{join_with_and, redundant_bakers_advice};
use tezos::{ChainId, Kind, Level, PublicKey, PublicKeyHash};

use super::node_names::NodeNames;
use super::observation_period::Notice;
use super::owners::with_bakers;
use super::policy_edit::{PolicyEdit, ResolvedEdit};
use super::resumption::{Resumption, enable_command};
use super::{dropped_items, pending};
use crate::Result;
use crate::activation::{Clearance, EntryPoint, Preflight};
use crate::key_policy::plan::to_state;
use crate::key_policy::{describe, warnings};
use crate::local::{AdminClient, with_node};
use crate::ui::prompt::singular_or_plural;
use crate::ui::{Progress, Prompt, output};

const CONCURRENT_STOPS_MAX: usize = 16;

/// A change to one key, or to several with one review and one confirmation.
pub(crate) struct KeyChange {
    keys: Vec<PublicKeyHash>,
    /// The generation that the only key must have. Defaults to the one that this node reports.
    generation: Option<u64>,
    prompt: Prompt,
}

impl KeyChange {
    pub(crate) fn new(
        keys: &[PublicKeyHash],
        generation: Option<u64>,
        prompt: Prompt,
    ) -> Result<Self> {
        let mut seen = BTreeSet::new();
        let keys = Vec::from_iter(keys.iter().copied().filter(|key| seen.insert(*key)));
        if generation.is_some() && keys.len() > 1 {
            return Err(ExitError::new(
                Exit::Config,
                "`--generation` needs a single key, because each key has its own",
            ));
        }
        Ok(Self {
            keys,
            generation,
            prompt,
        })
    }

    pub(crate) fn keys(&self) -> &[PublicKeyHash] {
        &self.keys
    }

    /// Commits nothing unless the edit suits every key.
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

        with_node(file, async |node| {
            let reports = node.keys().await?;
            let mut edits = Vec::new();
            for &key in &self.keys {
                let enrolled = enrolled(&reports, key)?;
                let resolved = request.resolve(enrolled, self.generation);
                let resolved =
                    resolved.map_err(|reason| self.naming(key, nothing_changed(reason)))?;
                edits.push((key, &enrolled.policy, resolved));
            }

            let roster = fetch_roster(&node).await;
            let mut commands = Vec::new();
            let mut lockouts = Vec::new();
            let mut may_add_baker = false;
            for (key, policy, ResolvedEdit { edit, generation }) in edits {
                if self.keys.len() > 1 {
                    output::paragraph(&format!("For {key}:"));
                }
                describe_edit(policy, &edit, request);

                let authorized_keys = edit
                    .clone()
                    .applied_to(policy.clone())
                    .authorized_key_hashes();
                if let Some(baking) = find_if_baking(roster.as_ref(), key) {
                    lockouts.extend(lockout_warning(baking, &authorized_keys));
                }
                // An additional authorized key, beyond the first, may be meant for a redundant baker.
                may_add_baker |= authorized_keys.len()
                    > policy.authorized_key_hashes().len().max(1)
                    && !reports.has_share(key);

                // Even an edit without effect is committed, which proves that our copy of the policy
                // is current.
                commands.push(OperatorCommand::Edit {
                    key,
                    generation,
                    edit: Box::new(edit),
                });
            }
            if may_add_baker {
                output::paragraph(&format!(
                    "If the new authorized key is for a second baker:\n{}",
                    redundant_bakers_advice()
                ));
            }

            let warnings = [warnings::caused_by(&reports, &commands), lockouts].concat();
            let question = format!("Apply these changes to {}?", join_with_and(&self.keys));
            let clearance = self
                .preflight(&Config::load(file)?, intent)?
                .clear_commands(&reports, &commands, async || {
                    self.prompt.confirm_despite(&warnings, &question)
                })
                .await?;
            self.commit(&node, &clearance, commands).await
        })
    }

    pub(crate) fn raise(
        &self,
        file: &Path,
        key: PublicKeyHash,
        chain: ChainId,
        kind: Option<Kind>,
        level: Level,
        intent: Intent,
    ) -> Result<ChangeOutput> {
        with_node(file, async |node| {
            let reports = node.keys().await?;
            let generation = self
                .generation
                .unwrap_or(enrolled(&reports, key)?.generation);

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
                && stop(&node, &reports, key).await? == Some(Stop::OtherSigner)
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

            let change = self.commit(&node, &clearance, commands).await?;
            drain(&node, change).await
        })
    }

    /// Stops as many of the keys as it can, and fails unless that is all of them.
    pub(crate) fn disable(&self, file: &Path) -> Result<ChangeOutput> {
        with_node(file, async |node| {
            let reports = node.keys().await?;
            let mut failures = Vec::new();
            let mut commands = Vec::new();
            for &key in &self.keys {
                match enrolled(&reports, key) {
                    Ok(enrolled) => {
                        let generation = self.generation.unwrap_or(enrolled.generation);
                        commands.push(OperatorCommand::Disable { key, generation });
                    }
                    Err(error) => failures.push(error),
                }
            }
            let keys = Vec::from_iter(commands.iter().filter_map(OperatorCommand::key));
            if keys.is_empty() {
                return Err(combine(failures));
            }

            let mut warnings = warnings::caused_by(&reports, &commands);
            let roster = fetch_roster(&node).await;
            if !self.prompt.assumes_yes() {
                warnings.extend(failures.iter().map(|error| error.message.clone()));
                let baking = keys
                    .iter()
                    .filter(|key| find_if_baking(roster.as_ref(), **key).is_some());
                warnings.extend(baking.map(|key| format!("{key} has attested in the last minute")));
            }

            let question = format!(
                "Stop signing with {} on all nodes?",
                with_bakers(&keys, &reports)
            );
            let disable = async || {
                self.prompt.confirm_despite(&warnings, &question)?;
                // One key's trouble must not keep the others signing.
                let proposals = stream::iter(commands).map(|command| node.propose(command));
                Ok::<Vec<_>, ExitError>(proposals.buffered(CONCURRENT_STOPS_MAX).collect().await)
            };
            let results = pending::with_warning(file, &node, &keys, self.prompt, disable).await?;

            let mut disabled = Vec::new();
            let mut committed = Vec::new();
            for (&key, result) in keys.iter().zip(results) {
                match result {
                    Ok(entry) => {
                        disabled.push(key);
                        committed.push(entry);
                    }
                    Err(error) => failures.push(self.naming(key, error)),
                }
            }
            if failures.is_empty() {
                return drain(&node, ChangeOutput::of_last(committed)?).await;
            }
            if !disabled.is_empty() {
                failures.push(ExitError::failed(format!(
                    "Quorate disabled only {}. Don't start another signer until this command prints \
                     `done`.",
                    join_with_and(disabled)
                )));
            }
            Err(combine(failures))
        })
    }

    /// Commits nothing unless every key can be enabled.
    pub(crate) fn enable(&self, file: &Path, head: Option<&TypedAddress>) -> Result<ChangeOutput> {
        with_node(file, async |node| {
            let reports = node.keys().await?;
            let mut current = Vec::new();
            for &key in &self.keys {
                let mut enrolled = reports.enrolled_key(key).ok_or_else(|| not_enrolled(key))?;
                enrolled.generation = self.generation.unwrap_or(enrolled.generation);
                current.push(enrolled);
            }

            let config = Config::load(file)?;
            let policies = self.keys.iter().filter_map(|key| reports.enrolled(*key));
            let chains = policies
                .flat_map(KeyPolicyReport::expected_chains)
                .collect();
            let head = OptionFuture::from(head.map(|head| head.for_keys_on(&chains))).await;
            let plan = async || Resumption::plan(&config, &node, head.as_ref(), &current).await;

            let enables = Vec::from_iter(current.iter().map(enable_command));
            let warnings = warnings::caused_by(&reports, &enables);
            let question = format!(
                "Resume signing with {}? Any other signer with {} must stay off, even after a reboot, \
                 or you can be slashed.",
                with_bakers(&self.keys, &reports),
                singular_or_plural(self.keys.len(), "this key", "these keys"),
            );
            let intent = Intent {
                resume: Resume::OnPurpose,
                ..Intent::default()
            };
            let mut preflight = self
                .preflight(&config, intent)?
                .with_octez_nodes(head.as_slice());
            let mut clear = async || -> Result<_> {
                let mut clearance = preflight.clear(&self.keys).await?;
                let resumption = plan().await?;
                self.check_none_is_refused(&node, &resumption.commands)
                    .await?;
                preflight
                    .review(&mut clearance, &resumption.commands)
                    .await?;
                Ok((clearance, resumption))
            };

            let mut cleared = clear().await?;
            if self.prompt.is_attended() {
                let (_, resumption) = &cleared;
                resumption.print_warnings();
            }
            self.prompt.confirm_despite(&warnings, &question)?;
            // The prompt may have been open for a long time, so look at everything again.
            if self.prompt.is_attended() {
                cleared = clear().await?;
            }

            let (clearance, resumption) = cleared;
            let change = self.commit(&node, &clearance, resumption.commands).await?;
            resumption.notices.iter().for_each(Notice::print);
            Ok(change)
        })
    }

    async fn check_none_is_refused(
        &self,
        node: &AdminClient,
        commands: &[OperatorCommand],
    ) -> Result<()> {
        let state = to_state(&node.keys().await?);
        for &key in &self.keys {
            let own = commands.iter().filter(|command| command.key() == Some(key));
            if let Err(refusal) = change::rehearse(&state, &Vec::from_iter(own.cloned())) {
                return Err(self.naming(key, nothing_changed(explain_refusal(&refusal))));
            }
        }
        Ok(())
    }

    /// Commits the commands once all of them have passed their review.
    async fn commit(
        &self,
        node: &AdminClient,
        clearance: &Clearance,
        commands: Vec<OperatorCommand>,
    ) -> Result<ChangeOutput> {
        // The review reports a refusal too, but can't say which key it is about.
        if self.keys.len() > 1 {
            self.check_none_is_refused(node, &commands).await?;
        }

        let keys = Vec::from_iter(commands.iter().filter_map(OperatorCommand::key));
        let mut committed = Vec::new();
        for (key, command) in keys
            .into_iter()
            .zip(clearance.approve(node, commands).await?)
        {
            committed.push(command.commit(node).await.map_err(|mut error| {
                if self.keys.first() != Some(&key) {
                    error
                        .message
                        .push_str("\nThe keys before it have been changed.");
                }
                self.naming(key, error)
            })?);
        }
        ChangeOutput::of_last(committed)
    }

    /// Says which key an error is about, if there are several.
    fn naming(&self, key: PublicKeyHash, mut error: ExitError) -> ExitError {
        if self.keys.len() > 1 {
            error.message = format!("{key}: {}", error.message);
        }
        error
    }

    fn preflight(&self, config: &Config, intent: Intent) -> Result<Preflight> {
        Ok(Preflight::new(config, EntryPoint::KeyCommand, self.prompt)?.with_intent(intent))
    }
}

/// Returns why a key is disabled, if it is.
async fn stop(
    node: &AdminClient,
    reports: &KeyReports,
    key: PublicKeyHash,
) -> Result<Option<Stop>> {
    let mut records = node.stop_records(&[key]).await?;
    let record = records.remove(&key).unwrap_or_default();
    Ok(reports.enrolled_key(key).and_then(|key| record.stop(&key)))
}

fn enrolled(reports: &KeyReports, key: PublicKeyHash) -> Result<&KeyPolicyReport> {
    reports.enrolled(key).ok_or_else(|| not_enrolled(key))
}

fn not_enrolled(key: PublicKeyHash) -> ExitError {
    ExitError::failed(format!("{key} is not enrolled; see `quorate key list`"))
}

/// Joins the messages, and keeps the exit code of the first error.
fn combine(errors: Vec<ExitError>) -> ExitError {
    let combined = errors.into_iter().reduce(|mut first, next| {
        first.message = format!("{}\n{}", first.message, next.message);
        first
    });
    combined.unwrap_or_else(|| ExitError::failed("internal error: the change has no key"))
}

fn find_if_baking(roster: Option<&Roster>, key: PublicKeyHash) -> Option<&RosterKey> {
    let mut keys = roster?.keys.iter();
    keys.find(|entry| entry.key == key && entry.is_baking())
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
    /// Reports the entry that completed a change.
    fn of_last(committed: Vec<Committed>) -> Result<Self> {
        let last = committed
            .into_iter()
            .max_by_key(|committed| committed.entry.index);
        Ok(Self {
            committed: last
                .ok_or_else(|| ExitError::failed("internal error: the change has no command"))?,
            outstanding: None,
            names: NodeNames::default(),
        })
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

fn describe_edit(policy: &Policy, edit: &Edit, request: &PolicyEdit) {
    let changes = describe::edit(policy, edit);
    if changes.is_empty() {
        output::paragraph("The key already has these settings.");
    }
    for line in changes {
        output::paragraph(&line);
    }
    dropped_items::warn(policy, &request.replace);
    warn_about_added_clients(policy, &request.lists.authorized_keys.add);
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

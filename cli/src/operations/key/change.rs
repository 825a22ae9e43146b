//! Edits, disables and enables an enrolled key, and raises its watermarks.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;

use node::admin::{KeyPolicyReport, KeyReports};
use node::cluster::OutstandingGrants;
use node::config::Config;
use node::exit::{Exit, ExitError};
use node::facts::RosterKey;
use node::octez_node::OctezNode;
use raft_store::replica::Committed;
use rules::command::{BAKERS_FORMAT, Edit as KeyEdit, OperatorCommand};
use rules::state::Chains;
use serde::Serialize;
use status::words::TWO_BAKERS;
use tezos::{ChainId, Kind, Level, PublicKeyHash};

use super::silence::ObservationPeriod;
use crate::Result;
use crate::activation::{EntryPoint, Preflight};
use crate::keys_file::{describe, warnings};
use crate::local::with_node;
use crate::ui::{Prompt, output};

/// The key to change. With a `generation`, the change fails if someone else has changed the key since.
pub(crate) struct KeyChange {
    pub(crate) key: PublicKeyHash,
    pub(crate) generation: Option<u64>,
    pub(crate) prompt: Prompt,
}

/// Says what a new policy takes away.
pub(crate) fn warn_about_dropped_items(enrolled: &KeyPolicyReport, edit: &KeyEdit) {
    let lost = lost(enrolled, edit).join(" ");
    if !lost.is_empty() {
        output::danger(&format!(
            "this takes away `{lost}`, because it replaces whole lists. To keep them, repeat them in the \
             command"
        ));
    }
}

/// Returns what an edit removes from lists, as options.
fn lost(enrolled: &KeyPolicyReport, edit: &KeyEdit) -> Vec<String> {
    let mut chains = Vec::new();
    if let (Chains::Listed(old), Some(new)) = (&enrolled.policy.chains, &edit.chains) {
        let lost = old
            .iter()
            .filter(|(chain, _)| new.first_level(**chain).is_none());
        chains.extend(lost.map(|(chain, level)| format!("--chain {chain}={level}")));
    }
    [
        chains,
        removed("kind", &enrolled.policy.kinds, edit.kinds.as_ref()),
        removed(
            "operation",
            &enrolled.policy.operations,
            edit.operations.as_ref(),
        ),
        removed("ballot", &enrolled.policy.ballots, edit.ballots.as_ref()),
        removed(
            "authorized-key",
            &enrolled.policy.authorized_keys,
            edit.authorized_keys.as_ref(),
        ),
    ]
    .concat()
}

/// Returns an option for each item that is in the old list, and not in the new one.
fn removed<T: Display + PartialEq>(
    option: &str,
    old: impl IntoIterator<Item = T>,
    new: Option<impl IntoIterator<Item = T>>,
) -> Vec<String> {
    let Some(new) = new else {
        return Vec::new();
    };
    let new: Vec<T> = new.into_iter().collect();
    let lost = old.into_iter().filter(|item| !new.contains(item));
    lost.map(|item| format!("--{option} {item}")).collect()
}

impl KeyChange {
    pub(crate) fn edit(&self, file: &Path, edit: KeyEdit) -> Result<ChangeOutput> {
        let key = self.key;
        if edit == KeyEdit::default() {
            let what = "nothing to change; see `quorate key edit --help` for the options";
            return Err(ExitError::new(Exit::Config, what));
        }
        let question = format!("Apply these changes to {key}?");
        self.commit(file, &question, |enrolled, generation| {
            for line in describe::edit(&enrolled.policy, &edit) {
                output::note(&line);
            }
            warn_about_dropped_items(enrolled, &edit);
            OperatorCommand::Edit {
                key,
                generation,
                edit: Box::new(edit),
            }
        })
    }

    pub(crate) fn raise(
        &self,
        file: &Path,
        chain: ChainId,
        kind: Option<Kind>,
        level: Level,
    ) -> Result<ChangeOutput> {
        let key = self.key;
        let question = format!(
            "Never sign with {key} on {chain} at or below level {level}? This cannot be undone."
        );
        self.commit(file, &question, |_, generation| {
            OperatorCommand::RaiseWatermark {
                key,
                generation,
                chain,
                kind,
                level,
            }
        })
    }

    pub(crate) fn enable(&self, file: &Path, head: Option<OctezNode>) -> Result<ChangeOutput> {
        let key = self.key;
        with_node(file, async |node| {
            let reports = node.keys().await?;
            let enrolled = self.enrolled(&reports)?;
            let mut generation = self.generation.unwrap_or(enrolled.generation);

            let enable = OperatorCommand::Enable { key, generation };
            let question = format!("Sign with {key} again? No other signer may use this key.");
            let confirm = async || {
                self.prompt
                    .confirm_despite(&warnings::caused_by(&reports, [&enable]), &question)
            };
            let clearance =
                Preflight::new(&Config::load(file)?, EntryPoint::KeyCommand, self.prompt)?
                    .with_octez_nodes(head.as_slice())
                    .clear_with_prompt(&[key], confirm)
                    .await?;

            // After the question, because it may have been open for long.
            if !enrolled.enabled {
                let silence = ObservationPeriod::find(file, &node, head.as_ref()).await?;
                let mut chains = enrolled.policy.chains.clone();
                let text = silence.begin(key, enrolled, &mut chains)?;
                if chains != enrolled.policy.chains {
                    let edit = Box::new(KeyEdit {
                        chains: Some(chains),
                        ..KeyEdit::default()
                    });
                    node.propose(OperatorCommand::Edit {
                        key,
                        generation,
                        edit,
                    })
                    .await?;
                    generation = generation.saturating_add(1);
                }
                output::note(&text);
            }
            let enable = OperatorCommand::Enable { key, generation };
            let committed = clearance.propose(&node, enable).await?;
            Ok(ChangeOutput {
                committed,
                outstanding: None,
            })
        })
    }

    pub(crate) fn disable(&self, file: &Path) -> Result<ChangeOutput> {
        let key = self.key;
        let question = format!("Stop signing with {key} on all nodes?");
        self.commit(file, &question, |_, generation| OperatorCommand::Disable {
            key,
            generation,
        })
    }

    /// Returns the policy of the key.
    fn enrolled<'a>(&self, reports: &'a KeyReports) -> Result<&'a KeyPolicyReport> {
        let key = self.key;
        let missing =
            || ExitError::failed(format!("{key} is not enrolled; see `quorate key list`"));
        reports.enrolled(key).ok_or_else(missing)
    }

    /// Asks the operator, and commits the command.
    fn commit(
        &self,
        file: &Path,
        question: &str,
        command: impl FnOnce(&KeyPolicyReport, u64) -> OperatorCommand,
    ) -> Result<ChangeOutput> {
        with_node(file, async |node| {
            let reports = node.keys().await?;
            let enrolled = self.enrolled(&reports)?;
            let command = command(enrolled, self.generation.unwrap_or(enrolled.generation));
            warnings::note_if_irreversible(&reports, [&command]);
            let mut warnings = warnings::caused_by(&reports, [&command]);
            // A node of version 0.6.0 does not say.
            let roster = node.roster().await.ok();
            let baking = roster
                .iter()
                .flat_map(|it| &it.keys)
                .find(|it| it.key == self.key && it.is_baking());
            if matches!(command, OperatorCommand::Disable { .. })
                && !self.prompt.assumes_yes()
                && baking.is_some()
            {
                warnings.push(format!("{} has attested in the last minute", self.key));
            }
            if let OperatorCommand::Edit { edit, .. } = &command {
                let clients = edit.clone().applied_to(enrolled.policy.clone()).clients();
                warnings.extend(baking.and_then(|key| locked_out(key, &clients)));
                if clients.len() > enrolled.policy.clients().len().max(1)
                    && !reports.is_shared(self.key)
                {
                    output::note(
                        &match roster.is_some_and(|it| it.log_format >= BAKERS_FORMAT) {
                            true => format!(
                                "If the new authorized key is for a second baker:\n{TWO_BAKERS}"
                            ),
                            false => {
                                "WARNING: start no second baker until all nodes run this version"
                                    .to_owned()
                            }
                        },
                    );
                }
            }
            self.prompt.confirm_despite(&warnings, question)?;
            // Earlier grants must not be signed after these commands.
            let waits = matches!(
                command,
                OperatorCommand::Disable { .. } | OperatorCommand::RaiseWatermark { .. }
            );
            let committed = node.propose(command).await?;
            let outstanding = match waits {
                true => Some(node.outstanding(committed.entry).await?),
                false => None,
            };
            Ok(ChangeOutput {
                committed,
                outstanding,
            })
        })
    }
}

/// Names a baker that bakes now, and is not among the new authorized keys.
fn locked_out(key: &RosterKey, clients: &BTreeSet<PublicKeyHash>) -> Option<String> {
    let (baker, _) = key
        .bakers
        .iter()
        .find(|(baker, level)| key.is_current(**level) && !clients.contains(baker))?;
    (!clients.is_empty()).then(|| {
        format!(
            "{} has attested in the last minute, and the request key {baker} will be refused",
            key.key
        )
    })
}

/// The result of a command, as JSON.
#[derive(Debug, Serialize)]
pub(crate) struct ChangeOutput {
    pub(crate) committed: Committed,
    pub(crate) outstanding: Option<OutstandingGrants>,
}

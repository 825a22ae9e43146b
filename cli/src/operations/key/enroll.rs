//! Enrolls keys, with first levels from the chain or from the previous signer.

use std::collections::BTreeSet;

use node::admin::{KeyPolicyReport, KeyReports};
use node::config::Config;
use node::exit::{Exit, ExitError};
use node::octez_node::OctezNode;
use raft_store::replica::Committed;
use rules::command::{Edit, Enrollment, ImportedWatermark, OperatorCommand};
use rules::state::{Chains, KeyRole};
use tezos::printed::shell;
use tezos::{Curve, Kind, LevelRound, PublicKey, PublicKeyHash, Round};

use super::apply::check_plan;
use super::change::warn_about_dropped_items;
use super::shares::EXPERIMENTAL;
use super::silence::{OBSERVATION_LEVELS, first_level};
use super::watermark_sources::{self, WatermarkSource};
use crate::activation::{EntryPoint, Preflight};
use crate::keys_file::plan::Step;
use crate::keys_file::{self, warnings};
use crate::local::old_signer::OldSigner;
use crate::local::signer_files::now;
use crate::local::{AdminClient, activated_key};
use crate::operations::parse::KeyRef;
use crate::ui::{Prompt, output};
use crate::{Result, migrate};

/// The keys to enroll, their policy, and what is known about their previous signer.
pub(crate) struct Enroll {
    pub(crate) keys: Vec<KeyRef>,
    pub(crate) companion: Option<KeyRef>,
    pub(crate) head: Option<OctezNode>,
    pub(crate) watermarks: Vec<WatermarkSource>,
    pub(crate) old_signer: Vec<OldSigner>,
    pub(crate) policy: Edit,
    pub(crate) generation: Option<u64>,
    pub(crate) prompt: Prompt,
}

pub(crate) struct Enrolled {
    /// All requested keys, including those that needed no change.
    pub(crate) keys: Vec<PublicKeyHash>,
    pub(crate) enrollments: Vec<Enrollment>,
    pub(crate) committed: Vec<Committed>,
}

impl Enroll {
    pub(crate) async fn run(&self, config: &Config, node: &AdminClient) -> Result<Enrolled> {
        let reports = node.keys().await?;
        let mut enrollments = self.enrollments(&reports).await?;
        let keys: Vec<_> = enrollments
            .iter()
            .map(|one| one.public_key.hash())
            .collect();
        // Importing the same watermarks again is not an error (R42).
        enrollments.retain(|wanted| {
            let enrolled = reports.enrolled(wanted.public_key.hash());
            !enrolled.is_some_and(|enrolled| is_unchanged(enrolled, wanted))
        });
        if self.head.is_some() && config.octez_node.is_none() {
            output::note(
                "note: with `octez_node` in node.toml, the nodes would look for another signer in these levels",
            );
        }
        let steps: Vec<_> = enrollments.iter().cloned().map(Step::enroll).collect();
        if keys.iter().any(|key| reports.is_shared(*key)) {
            output::note(EXPERIMENTAL);
        }
        let committed = self.commit(config, node, &reports, steps).await?;
        Ok(Enrolled {
            keys,
            enrollments,
            committed,
        })
    }

    /// Returns the keys of the arguments, the companion key last.
    fn public_keys(&self, reports: &KeyReports) -> Result<Vec<PublicKey>> {
        let keys = self.keys.iter().chain(&self.companion);
        let keys: Vec<_> = keys
            .map(|key| key.find(reports))
            .collect::<Result<_, _>>()?;
        let different: BTreeSet<_> = keys.iter().map(PublicKey::hash).collect();
        let tz4 = keys.iter().filter(|key| key.curve() == Curve::Bls12_381);
        let what = if different.len() < keys.len() {
            "a key is named twice; name each one once"
        } else if self.companion.is_some() && tz4.count() < 2 {
            "`--companion` needs two tz4 keys, the consensus key and its companion key"
        } else if self.generation.is_some() && keys.len() > 1 {
            "`--generation` is for one key; leave it out, or enroll the keys one by one"
        } else {
            return Ok(keys);
        };
        Err(ExitError::new(Exit::Config, what))
    }

    /// Returns an enrollment for each key. All have the same first levels and watermarks.
    async fn enrollments(&self, reports: &KeyReports) -> Result<Vec<Enrollment>> {
        let public_keys = self.public_keys(reports)?;
        let keys: Vec<_> = public_keys.iter().map(PublicKey::hash).collect();
        let mut policy = self.policy.clone();
        if let Some(head) = &self.head {
            let (chain, first) = first_level(head)
                .await
                .map_err(|error| error.with_option("--chain"))?;
            let head = first.get().saturating_sub(OBSERVATION_LEVELS);
            output::note(&format!(
                "{chain} is at level {head}; the key may sign from {OBSERVATION_LEVELS} levels above it"
            ));
            policy.chains = Some(Chains::Listed([(chain, first)].into()));
        }

        let gathered =
            watermark_sources::gather(&self.watermarks, &keys, policy.chains.as_ref(), now())
                .map_err(|errors| ExitError::failed(format!("{errors}\nnothing was changed")))?;
        let companion = keys.get(self.keys.len());
        check_found(&gathered.not_found, companion)?;
        gathered.lines.iter().for_each(|line| output::note(line));
        if policy.authorized_keys.is_none() {
            for file in self
                .watermarks
                .iter()
                .filter_map(WatermarkSource::authorized_keys)
            {
                output::danger(&format!(
                    "the old signer has authorized keys, but here everybody who reaches a node could ask for \
                     signatures; add `--authorized-keys-file {}`",
                    shell(file)
                ));
            }
        }
        let chains = chains(policy.chains.take(), &gathered.imports)?;
        let enrollments = public_keys.into_iter().map(|public_key| {
            let mut policy = match companion == Some(&public_key.hash()) {
                false => policy.clone(),
                true => Edit {
                    role: Some(KeyRole::Companion),
                    signatures: policy.signatures,
                    authorized_keys: policy.authorized_keys.clone(),
                    ..Edit::default()
                },
            };
            keys_file::add_defaults(&mut policy, public_key.hash(), reports);
            let enrolled = reports.enrolled(public_key.hash());
            let generation = enrolled.map_or(0, |enrolled| enrolled.generation);
            Enrollment {
                generation: self.generation.unwrap_or(generation),
                imports: gathered.imports.clone(),
                ..keys_file::enrollment(public_key, chains.clone(), policy)
            }
        });
        Ok(enrollments.collect())
    }

    /// Commits the steps, once they have passed the preflight check and the operator has confirmed them.
    async fn commit(
        &self,
        config: &Config,
        node: &AdminClient,
        now: &KeyReports,
        steps: Vec<Step>,
    ) -> Result<Vec<Committed>> {
        if steps.is_empty() {
            return Ok(Vec::new());
        }
        if steps.len() > 1 {
            check_plan(node, now, &steps).await?;
        }

        let keys: Vec<_> = steps
            .iter()
            .filter_map(|step| activated_key(&step.command))
            .collect();
        let clearance = Preflight::new(config, EntryPoint::KeyCommand, self.prompt)?
            .with_octez_nodes(self.head.as_slice())
            .with_old_signers(&self.old_signer)
            .clear_with_prompt(&keys, async || self.confirm(now, &steps))
            .await?;

        let mut committed = Vec::new();
        for step in steps {
            committed.push(clearance.propose(node, step.command).await?);
        }
        Ok(committed)
    }

    /// Shows the steps, and asks the operator to confirm them.
    fn confirm(&self, now: &KeyReports, steps: &[Step]) -> Result<()> {
        let question = match steps {
            [_] => "Enroll this key? No other signer may sign with it.",
            _ => "Enroll these keys? No other signer may sign with them.",
        };
        for step in steps {
            step.description.iter().for_each(|line| output::note(line));
            if let OperatorCommand::Enroll(wanted) = &step.command
                && let Some(enrolled) = now.enrolled(wanted.public_key.hash())
            {
                warn_about_dropped_items(
                    enrolled,
                    &Edit::between(&enrolled.policy, &wanted.policy),
                );
            }
        }
        warnings::note_if_irreversible(now, steps.iter().map(|step| &step.command));
        let warnings = warnings::caused_by(now, steps.iter().map(|step| &step.command));
        self.prompt.confirm_despite(&warnings, question)
    }
}

/// Checks that the files have watermarks of every key. Those of another key say nothing about it, except that a
/// companion key signs only after its consensus key.
fn check_found(not_found: &[PublicKeyHash], companion: Option<&PublicKeyHash>) -> Result<()> {
    match not_found.iter().find(|key| Some(*key) != companion) {
        None => Ok(()),
        Some(key) => Err(ExitError::failed(format!(
            "the files have no high watermark of {key}. If it is the companion key, write `--companion {key}`. \
             Otherwise add its files, or enroll it separately with `--head`\nnothing was changed"
        ))),
    }
}

/// Returns the chains of the options, or those of the imports.
fn chains(given: Option<Chains>, imports: &[ImportedWatermark]) -> Result<Chains> {
    match given {
        Some(chains) => Ok(chains),
        None if imports.is_empty() => {
            let what = "no first level; use `--head http://127.0.0.1:8732` to take it from your \
                        octez-node, or `--watermarks` with the files of the previous signer, or \
                        `--chain NetX...=LEVEL`";
            Err(ExitError::new(Exit::Config, what))
        }
        None => migrate::first_levels(imports).map_err(ExitError::failed),
    }
}

/// Returns whether the key is already enabled with this policy, and no import raises a watermark.
fn is_unchanged(enrolled: &KeyPolicyReport, wanted: &Enrollment) -> bool {
    let is_covered = |import: &ImportedWatermark| {
        let imported = LevelRound::new(import.level, import.round.unwrap_or(Round::MAX));
        let mut kinds = Kind::ALL
            .iter()
            .filter(|kind| import.kind.is_none_or(|one| one == **kind));
        kinds.all(|kind| {
            enrolled.watermarks.iter().any(|watermark| {
                (watermark.chain, watermark.kind) == (import.chain, *kind)
                    && LevelRound::new(watermark.level, watermark.round) >= imported
            })
        })
    };
    enrolled.enabled
        && !wanted.imports.is_empty()
        && Edit::between(&enrolled.policy, &wanted.policy) == Edit::default()
        && wanted.imports.iter().all(is_covered)
}

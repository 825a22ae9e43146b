//! Enrolls keys, with [first levels](Chains) from the chain or from the previous signer.
//!
//! Enrolling a key commits its signing policy to the cluster, and enables it.

mod repetition;

use std::collections::BTreeSet;

use node::admin::KeyReports;
use node::config::Config;
use node::exit::{Exit, ExitError};
use node::octez_node::OctezNode;
use raft_store::replica::Committed;
use rules::change::{Intent, OBSERVATION_LEVELS};
use rules::command::{Edit, Enrollment, ImportedWatermark, OperatorCommand};
use rules::state::{Chains, EnrolledKey, KeyRole};
use tezos::{Curve, PublicKey, PublicKeyHash};

use self::repetition::Request;
use super::apply::check_signature_modes;
use super::change::nothing_changed;
use super::defaults::Defaults;
use super::defaults::authorized_keys::Syntax;
use super::dropped_items;
use super::observation_period::{first_level, require_monitor};
use super::parse::KeyRef;
use super::shares::experimental_notice;
use super::watermark_sources::{self, WatermarkSource};
use crate::activation::{EntryPoint, Preflight};
use crate::key_policy::plan::{self, Step};
use crate::key_policy::{self, describe, warnings};
use crate::local::AdminClient;
use crate::local::old_signer::OldSigner;
use crate::local::signer_files::now;
use crate::ui::{Prompt, output};
use crate::{Result, migrate};

/// The keys to enroll, their policy, and what is known about their previous signer.
pub(crate) struct Enroll {
    pub(crate) keys: Vec<KeyRef>,
    pub(crate) companion: Option<KeyRef>,
    /// The octez-node whose chain head determines the first level.
    pub(crate) head: Option<OctezNode>,
    pub(crate) watermarks: Vec<WatermarkSource>,
    pub(crate) old_signer: Vec<OldSigner>,
    pub(crate) policy: Edit,
    pub(crate) generation: Option<u64>,
    pub(crate) intent: Intent,
    pub(crate) prompt: Prompt,
}

pub(crate) struct Enrolled {
    /// All requested keys, including those that needed no change.
    pub(crate) keys: Vec<PublicKeyHash>,
    /// As the operator confirmed them. The committed first levels can be higher.
    pub(crate) enrollments: Vec<Enrollment>,
    pub(crate) committed: Vec<Committed>,
}

impl Enroll {
    pub(crate) async fn run(mut self, config: &Config, node: &AdminClient) -> Result<Enrolled> {
        let reports = node.keys().await?;
        let requested = self.requested(&reports)?;
        let keys: Vec<_> = requested.iter().map(|(key, _)| key.hash()).collect();

        if self.head.is_none() && self.policy.chains.is_none() && self.watermarks.is_empty() {
            self.head = default_head(config, &keys, &reports)?;
        }

        // This comes first, so that a repeated script works even if the octez-node is down.
        let repeated = self.repeated_keys(&requested, &keys, &reports)?;
        repeated.iter().for_each(show_existing_policy);
        if repeated.len() == keys.len() {
            return Ok(Enrolled {
                keys,
                enrollments: Vec::new(),
                committed: Vec::new(),
            });
        }

        let chains = match &self.head {
            Some(head) => Some(chains_from_head(config, head).await?),
            None => self.policy.chains.clone(),
        };
        // The other keys may inherit from a repeated one, so it is dropped only afterward.
        let policies = self.policies(config, node, &reports, requested).await?;
        let mut enrollments = self.enrollments(policies, chains, &reports)?;
        enrollments.retain(|new| repeated.iter().all(|key| key.public_key != new.public_key));

        if keys.iter().any(|key| reports.has_share(*key)) {
            output::paragraph(&experimental_notice());
        }

        let steps = enrollments.iter().cloned().map(Step::enroll).collect();
        let committed = self.commit(config, node, &reports, steps).await?;
        Ok(Enrolled {
            keys,
            enrollments,
            committed,
        })
    }

    /// Returns each key with the settings that the command names for it.
    fn requested(&self, reports: &KeyReports) -> Result<Vec<(PublicKey, Edit)>> {
        let mut policies = vec![self.policy.clone(); self.keys.len()];
        policies.extend(self.companion.as_ref().map(|_| self.companion_policy()));
        Ok(self
            .public_keys(reports)?
            .into_iter()
            .zip(policies)
            .collect())
    }

    /// Returns the requested keys that are already enabled, and fails if one would have to change.
    fn repeated_keys(
        &self,
        requested: &[(PublicKey, Edit)],
        hashes: &[PublicKeyHash],
        reports: &KeyReports,
    ) -> Result<Vec<EnrolledKey>> {
        let enabled: Vec<_> = requested
            .iter()
            .filter_map(|(key, settings)| Some((reports.enrolled_key(key.hash())?, settings)))
            .filter(|(key, _)| !key.is_stopped())
            .collect();
        let Some((first, _)) = enabled.first() else {
            return Ok(Vec::new());
        };

        // An earlier run has already turned the chain head into a first level.
        let chains = match &self.head {
            Some(_) => Some(&first.policy.chains),
            None => self.policy.chains.as_ref(),
        };
        let imports = watermark_sources::gather(&self.watermarks, hashes, chains, now())
            .map_err(|error| {
                nothing_changed(format!(
                    "{} is already enrolled, but these files can't be checked against it. If they \
                     belong to the baker that now signs through Quorate, omit `--watermarks`.\n\
                     {error}",
                    first.public_key.hash()
                ))
            })?
            .imports;
        let chains = match chains {
            None if !imports.is_empty() => Some(chains_from_imports(&imports)?),
            None | Some(_) => self.policy.chains.clone(),
        };

        for (key, settings) in &enabled {
            let request = Request {
                settings: Edit {
                    chains: chains.clone(),
                    ..Edit::clone(settings)
                },
                head_chain: self.head.as_ref().map(OctezNode::chain),
                imports: &imports,
                generation: self.generation,
            };
            request.check_is_repetition(key)?;
        }
        Ok(enabled.into_iter().map(|(key, _)| key).collect())
    }

    /// Resolves the requested keys. The companion key, if any, comes last.
    fn public_keys(&self, reports: &KeyReports) -> Result<Vec<PublicKey>> {
        let keys = self
            .keys
            .iter()
            .chain(&self.companion)
            .map(|key| key.find(reports))
            .collect::<Result<Vec<_>>>()?;

        let distinct: BTreeSet<_> = keys.iter().map(PublicKey::hash).collect();
        if distinct.len() < keys.len() {
            return Err(ExitError::new(
                Exit::Config,
                "a key is listed twice; remove the duplicate",
            ));
        }

        let bls_keys = keys.iter().filter(|key| key.curve() == Curve::Bls12_381);
        if self.companion.is_some() && bls_keys.count() < 2 {
            return Err(ExitError::new(
                Exit::Config,
                "`--companion` needs two tz4 keys: the consensus key and its companion key",
            ));
        }
        if self.generation.is_some() && keys.len() > 1 {
            return Err(ExitError::new(
                Exit::Config,
                "`--generation` applies to a single key; omit it, or enroll the keys one at a time",
            ));
        }
        Ok(keys)
    }

    /// Completes each key's settings with the defaults for those that were omitted.
    async fn policies(
        &self,
        config: &Config,
        node: &AdminClient,
        reports: &KeyReports,
        mut policies: Vec<(PublicKey, Edit)>,
    ) -> Result<Vec<(PublicKey, Edit)>> {
        let hashes: Vec<_> = policies.iter().map(|(key, _)| key.hash()).collect();
        for (key, policy) in &mut policies {
            key_policy::add_defaults(policy, key.hash(), reports);
        }

        let defaults = Defaults {
            node,
            reports,
            octez_node: self.head.as_ref().or(config.octez_node.as_ref()),
            baker: config.baker,
            pair: if self.companion.is_some() {
                &hashes
            } else {
                &[]
            },
            syntax: Syntax::Options,
            prompt: self.prompt,
        };
        let keys = policies
            .iter_mut()
            .map(|(key, policy)| (key.hash(), policy));
        defaults.fill_in(keys.collect()).await?;
        Ok(policies)
    }

    /// Builds an enrollment for each key. They all get the same first levels and watermarks.
    fn enrollments(
        &self,
        policies: Vec<(PublicKey, Edit)>,
        chains: Option<Chains>,
        reports: &KeyReports,
    ) -> Result<Vec<Enrollment>> {
        let hashes: Vec<_> = policies.iter().map(|(key, _)| key.hash()).collect();
        let companion = hashes.get(self.keys.len());

        let gathered = watermark_sources::gather(&self.watermarks, &hashes, chains.as_ref(), now())
            .map_err(nothing_changed)?;
        for warning in &gathered.warnings {
            output::danger(warning);
        }
        check_watermarks_found(&gathered.not_found, companion)?;
        for line in &gathered.lines {
            output::paragraph(line);
        }
        let chains = match chains {
            Some(chains) => chains,
            None => chains_from_imports(&gathered.imports)?,
        };

        let mut enrollments = Vec::new();
        for (public_key, policy) in policies {
            let (generation, chains) = match reports.enrolled(public_key.hash()) {
                // The cluster keeps the higher first levels, so those are the ones to show.
                Some(key) => (key.generation, chains.no_lower_than(&key.policy.chains)),
                // Generation 0 says that the key must not be enrolled yet.
                None => (0, chains.clone()),
            };
            enrollments.push(Enrollment {
                generation: self.generation.unwrap_or(generation),
                imports: gathered.imports.clone(),
                ..key_policy::enrollment(public_key, chains, policy)
            });
        }
        Ok(enrollments)
    }

    /// A companion key signs only attestations, so it doesn't inherit the other permissions.
    fn companion_policy(&self) -> Edit {
        Edit {
            role: Some(KeyRole::Companion),
            signatures: self.policy.signatures,
            authorized_keys: self.policy.authorized_keys.clone(),
            ..Edit::default()
        }
    }

    /// Commits the steps, once they have passed the preflight check and the operator has confirmed
    /// them.
    async fn commit(
        &self,
        config: &Config,
        node: &AdminClient,
        reports: &KeyReports,
        mut steps: Vec<Step>,
    ) -> Result<Vec<Committed>> {
        // One refused key stops the whole command, so name each one before asking for confirmation.
        if steps.len() > 1 {
            plan::check(reports, &steps).map_err(nothing_changed)?;
        }
        check_signature_modes(node, &steps).await?;

        let clearance = Preflight::new(config, EntryPoint::KeyCommand, self.prompt)?
            .with_octez_nodes(self.head.as_slice())
            .with_old_signers(&self.old_signer)
            .with_intent(self.intent)
            .clear_commands(reports, &plan::commands(&steps), async || {
                self.confirm(reports, &steps)
            })
            .await?;

        // The prompt may have been open for longer than the observation period.
        if let Some(head) = &self.head
            && !self.prompt.assumes_yes()
        {
            restart_observation_period(head, &mut steps).await?;
        }

        clearance.commit(node, plan::commands(&steps)).await
    }

    /// Shows the steps, and asks the operator to confirm them.
    fn confirm(&self, reports: &KeyReports, steps: &[Step]) -> Result<()> {
        for step in steps {
            for line in &step.description {
                output::paragraph(line);
            }
            if let OperatorCommand::Enroll(wanted) = &step.command
                && let Some(enrolled) = reports.enrolled(wanted.public_key.hash())
            {
                let edit = Edit::between(&enrolled.policy, &wanted.policy);
                dropped_items::warn(&enrolled.policy, &edit);
            }
        }

        let warnings = warnings::caused_by(reports, steps.iter().map(|step| &step.command));
        let question = match steps {
            [_] => {
                "Enroll this key? Any other signer with this key must stay off, even after a \
                 reboot, or you can be slashed."
            }
            _ => {
                "Enroll these keys? Any other signer with these keys must stay off, even after a \
                 reboot, or you can be slashed."
            }
        };
        self.prompt.confirm_despite(&warnings, question)
    }
}

/// A disabled key gets no default. Enrolling it again resets its policy, so the operator most likely
/// wants another command.
fn default_head(
    config: &Config,
    keys: &[PublicKeyHash],
    reports: &KeyReports,
) -> Result<Option<OctezNode>> {
    let Some(octez_node) = &config.octez_node else {
        return Ok(None);
    };

    for key in keys {
        if reports
            .enrolled_key(*key)
            .is_some_and(|key| key.is_stopped())
        {
            return Err(ExitError::new(
                Exit::Config,
                format!(
                    "{key} is already enrolled, but disabled; use `quorate key enable` to resume \
                     signing. To replace its policy instead, pass `--head`, `--watermarks` or \
                     `--chain`"
                ),
            ));
        }
    }
    Ok(Some(octez_node.clone()))
}

/// The key may differ from what the operator expects, in the settings that the command omits.
fn show_existing_policy(key: &EnrolledKey) {
    output::paragraph(&format!(
        "{} is already enrolled, and keeps this policy unless you use `quorate key edit`:",
        key.public_key.hash()
    ));
    for line in describe::policy(&key.policy) {
        output::paragraph(&line);
    }
}

/// Requires watermarks for every key, because one key's watermarks say nothing about another's. The
/// exception is a companion key, which only ever signs after its consensus key.
fn check_watermarks_found(
    not_found: &[PublicKeyHash],
    companion: Option<&PublicKeyHash>,
) -> Result<()> {
    let Some(key) = not_found.iter().find(|key| Some(*key) != companion) else {
        return Ok(());
    };
    Err(nothing_changed(format!(
        "the files contain no high watermark for {key}. If it is the companion key, pass it as \
         `--companion {key}`. Otherwise, add its files, or enroll it separately with `--head`"
    )))
}

async fn chains_from_head(config: &Config, octez_node: &OctezNode) -> Result<Chains> {
    let (chain, first) = first_level(octez_node).await?;
    require_monitor(config, chain).await?;

    let head = first.get().saturating_sub(OBSERVATION_LEVELS);
    output::paragraph(&format!(
        "{chain} is at level {head}; signing starts after an observation period of \
         {OBSERVATION_LEVELS} levels."
    ));
    Ok(Chains::Listed([(chain, first)].into()))
}

/// Raises the first levels in `steps`, so that the period starts at the current chain head.
async fn restart_observation_period(octez_node: &OctezNode, steps: &mut [Step]) -> Result<()> {
    let (chain, first) = first_level(octez_node)
        .await
        .map_err(|error| nothing_changed(error.message))?;

    let mut is_raised = false;
    for step in steps {
        if let OperatorCommand::Enroll(wanted) = &mut step.command
            && let Chains::Listed(levels) = &mut wanted.policy.chains
            && let Some(level) = levels.get_mut(&chain)
            && *level < first
        {
            *level = first;
            is_raised = true;
        }
    }
    if is_raised {
        output::paragraph(&format!(
            "The chain has advanced, so signing starts at level {first}."
        ));
    }
    Ok(())
}

fn chains_from_imports(imports: &[ImportedWatermark]) -> Result<Chains> {
    if imports.is_empty() {
        return Err(ExitError::new(
            Exit::Config,
            "no first level was given; set `octez_node` in node.toml to get it from the \
             chain, use `--watermarks` to get it from the previous signer's files, or `--chain \
             NetX...=LEVEL` to set it yourself",
        ));
    }
    migrate::first_levels(imports).map_err(ExitError::failed)
}

//! Changes the enrolled keys to match a keys file.
//!
//! A keys file declares each key's policy, and whether the key is enabled.

use std::path::Path;

use node::admin::{KeyReports, check_deterministic_keystores, key_set_to_deterministic};
use node::config::Config;
use rules::change::Intent;

use super::change::nothing_changed;
use super::defaults::Defaults;
use super::defaults::authorized_keys::Syntax;
use super::observation_period::{Notice, ObservationPeriod};
use super::{check, pending};
use crate::Result;
use crate::activation::{EntryPoint, Preflight};
use crate::key_policy::plan::{self, Step};
use crate::key_policy::{DeclaredKey, warnings};
use crate::local::AdminClient;
use crate::ui::{Progress, Prompt, Style, Text, output};

/// The observation periods of the keys that a file activates.
struct Periods {
    notices: Vec<Notice>,
    /// Fails if a key can't have its period. This is reported only after any safety stop, because
    /// its advice would lift that stop.
    head_check: Result<()>,
}

pub(crate) async fn apply(
    config_file: &Path,
    node: AdminClient,
    mut wanted: Vec<DeclaredKey>,
    intent: Intent,
    prompt: Prompt,
) -> Result<()> {
    let config = &Config::load(config_file)?;
    let reports = node.keys().await?;
    fill_in_defaults(config, &node, &reports, &mut wanted, prompt).await?;
    let periods = adjust_first_levels(config, &node, &reports, &mut wanted).await?;
    print_undeclared(&reports, &wanted);

    let steps = plan::plan(&reports, &wanted);
    if steps.is_empty() {
        periods.notices.iter().for_each(Notice::print);
        output::line("nothing to change");
        return Ok(());
    }
    plan::check(&reports, &steps).map_err(nothing_changed)?;
    check_signature_modes(&node, &steps).await?;

    let disabled: Vec<_> = wanted
        .iter()
        .filter(|declared| !declared.enabled)
        .map(|declared| declared.enrollment.public_key.hash())
        .filter(|key| reports.enrolled(*key).is_some_and(|key| key.enabled))
        .collect();
    let commit = async || {
        confirm_and_commit(
            config,
            &node,
            &reports,
            &mut wanted,
            &periods,
            intent,
            prompt,
        )
        .await
    };
    pending::with_warning(config_file, &node, &disabled, prompt, commit).await?;

    let enabled: Vec<_> = wanted
        .iter()
        .filter(|declared| declared.enabled)
        .map(|declared| declared.enrollment.public_key.hash())
        .collect();
    check::report_readiness(&node, &enabled).await;
    Ok(())
}

async fn fill_in_defaults(
    config: &Config,
    node: &AdminClient,
    reports: &KeyReports,
    wanted: &mut [DeclaredKey],
    prompt: Prompt,
) -> Result<()> {
    let defaults = Defaults {
        node,
        reports,
        octez_node: config.octez_node.as_ref(),
        baker: config.baker,
        pair: &[],
        syntax: Syntax::KeysFile,
        prompt,
    };

    // A new key that is declared as disabled stays unenrolled, so it needs no decision yet.
    let keys = wanted.iter_mut().filter_map(|declared| {
        let key = declared.enrollment.public_key.hash();
        let gets_policy = declared.enabled || reports.enrolled(key).is_some();
        gets_policy.then_some((key, &mut declared.settings))
    });
    defaults.fill_in(keys.collect()).await?;

    for DeclaredKey {
        enrollment,
        settings,
        ..
    } in wanted
    {
        let chains = enrollment.policy.chains.clone();
        enrollment.policy = settings.clone().into_new_policy(chains);
    }
    Ok(())
}

async fn confirm_and_commit(
    config: &Config,
    node: &AdminClient,
    reports: &KeyReports,
    wanted: &mut [DeclaredKey],
    periods: &Periods,
    intent: Intent,
    prompt: Prompt,
) -> Result<()> {
    let steps = plan::plan(reports, wanted);
    let clearance = Preflight::new(config, EntryPoint::KeyCommand, prompt)?
        .with_intent(Intent {
            is_from_keys_file: true,
            ..intent
        })
        .clear_commands(reports, &plan::commands(&steps), async || {
            periods.head_check.clone()?;
            periods.notices.iter().for_each(Notice::print);
            confirm(reports, &steps, prompt)
        })
        .await?;

    // The chain kept advancing while the prompt was open, possibly past the whole observation
    // period, so recompute the first levels from its new head.
    if !prompt.assumes_yes() {
        let latest = adjust_first_levels(config, node, reports, wanted).await?;
        latest.head_check?;
        latest
            .notices
            .iter()
            .filter(|notice| !periods.notices.contains(notice))
            .for_each(Notice::print);
    }

    // Stop at the first refusal, because each step builds on the ones before it. `reports` is still
    // the state that the operator confirmed, so its generations make the cluster refuse a step for
    // a key that has changed since.
    let steps = plan::plan(reports, wanted);
    let approved = clearance.approve(node, plan::commands(&steps)).await?;
    for (step, command) in steps.iter().zip(approved) {
        command.commit(node).await?;
        if let Some(title) = step.description.first() {
            output::print(
                &Text::new(Style::Success, "done").then(Style::Plain, format!(": {title}")),
            );
        }
    }
    Ok(())
}

/// Rejects `deterministic` mode for a key in an HSM, whose signatures can vary. The node would do
/// so too, but only partway through the plan.
pub(super) async fn check_signature_modes(node: &AdminClient, steps: &[Step]) -> Result<()> {
    let deterministic: Vec<_> = steps
        .iter()
        .filter_map(|step| key_set_to_deterministic(&step.command))
        .collect();
    if deterministic.is_empty() {
        return Ok(());
    }

    let _progress = Progress::start("Checking each node's keystores");
    let statuses = node.key_status(&deterministic).await?;
    let cluster = node.status().await?;
    for key in deterministic {
        check_deterministic_keystores(key, &statuses, |id| cluster.node_name(id))
            .map_err(nothing_changed)?;
    }
    Ok(())
}

/// Raises the declared [first levels](rules::state::Chains) where necessary, so that applying a
/// file neither skips an [observation period](rules::change::OBSERVATION_LEVELS) nor cuts one
/// short.
async fn adjust_first_levels(
    config: &Config,
    node: &AdminClient,
    reports: &KeyReports,
    wanted: &mut [DeclaredKey],
) -> Result<Periods> {
    let affected: Vec<_> = wanted
        .iter_mut()
        .filter(|declared| activates_or_changes_chains(reports, declared))
        .collect();
    let mut periods = Periods {
        notices: Vec::new(),
        head_check: Ok(()),
    };
    if affected.is_empty() {
        return Ok(periods);
    }

    let keys: Vec<_> = affected
        .iter()
        .map(|declared| declared.enrollment.public_key.hash())
        .collect();
    // Without an explicit octez-node, this reads the chain head from the one in `node.toml`.
    let period = ObservationPeriod::fetch(config, node, None, &keys).await?;

    for (declared, key) in affected.into_iter().zip(keys) {
        let current = reports.enrolled_key(key);
        let chains = &mut declared.enrollment.policy.chains;
        let notices = period.adjust(key, current.as_ref(), chains, declared.enabled)?;
        periods.notices.extend(notices);

        if let Some(resumed) = current.filter(|current| declared.enabled && current.is_stopped()) {
            periods.head_check = periods
                .head_check
                .and_then(|()| period.require_head(&resumed));
        }
    }
    Ok(periods)
}

fn activates_or_changes_chains(reports: &KeyReports, declared: &DeclaredKey) -> bool {
    let Some(enrolled) = reports.enrolled(declared.enrollment.public_key.hash()) else {
        return declared.enabled;
    };
    let activates = declared.enabled && !enrolled.enabled;
    activates || enrolled.policy.chains != declared.enrollment.policy.chains
}

fn print_undeclared(reports: &KeyReports, wanted: &[DeclaredKey]) {
    for report in &reports.keys {
        let is_declared = wanted
            .iter()
            .any(|declared| declared.enrollment.public_key == report.public_key);
        if report.enrolled.is_some() && !is_declared {
            let key = report.public_key_hash;
            output::line(&format!("{key} is not in the file and stays unchanged"));
        }
    }
}

fn confirm(reports: &KeyReports, steps: &[Step], prompt: Prompt) -> Result<()> {
    for line in steps.iter().flat_map(|step| &step.description) {
        output::print(&Text::plain(line));
    }

    let warnings = warnings::caused_by(reports, steps.iter().map(|step| &step.command));
    prompt.confirm_despite(&warnings, "Apply these changes?")
}

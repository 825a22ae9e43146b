//! Changes the enrolled keys to match a keys file.
//!
//! A keys file declares each key's policy, and whether the key is enabled. A key's *first level* is
//! the lowest level at which it may sign on a chain. The *observation period* is the levels that a
//! key sits out so that another signer can be detected.

use std::path::Path;

use node::admin::{KeyReports, check_deterministic_keystores, key_set_to_deterministic};
use node::config::Config;
use tezos::PublicKeyHash;

use super::change::{COMMITTING, nothing_changed};
use super::check;
use super::observation_period::{Notice, ObservationPeriod};
use crate::Result;
use crate::activation::{EntryPoint, Preflight};
use crate::keys_file::plan::{self, Step};
use crate::keys_file::{DeclaredKey, warnings};
use crate::local::{AdminClient, activated_key};
use crate::ui::{Progress, Prompt, Style, Text, output};

pub(crate) async fn apply(
    config: &Path,
    node: AdminClient,
    mut wanted: Vec<DeclaredKey>,
    prompt: Prompt,
) -> Result<()> {
    let reports = node.keys().await?;
    for notice in adjust_first_levels(config, &node, &reports, &mut wanted).await? {
        notice.print();
    }
    print_undeclared(&reports, &wanted);

    let steps = plan::plan(&reports, &wanted);
    if steps.is_empty() {
        output::line("nothing to change");
        return Ok(());
    }
    check_plan(&node, &reports, &steps).await?;

    let clearance = Preflight::new(&Config::load(config)?, EntryPoint::KeyCommand, prompt)?
        .clear_with_prompt(&activated_keys(&steps), async || {
            confirm(&reports, &steps, prompt)
        })
        .await?;

    // The chain kept advancing while the prompt was open, possibly past the whole observation
    // period, so recompute the first levels from its new head. The notices aren't repeated.
    if !prompt.assumes_yes() {
        adjust_first_levels(config, &node, &reports, &mut wanted).await?;
    }

    // Stop at the first refusal, because each step builds on the ones before it. `reports` is still
    // the state that the operator confirmed, so its generations make the cluster refuse a step for
    // a key that has changed since.
    for step in plan::plan(&reports, &wanted) {
        let _progress = Progress::start(COMMITTING);
        clearance.propose(&node, step.command).await?;
        if let Some(title) = step.description.first() {
            output::print(
                &Text::new(Style::Success, "done").then(Style::Plain, format!(": {title}")),
            );
        }
    }

    let enabled: Vec<_> = wanted
        .iter()
        .filter(|declared| declared.enabled)
        .map(|declared| declared.enrollment.public_key.hash())
        .collect();
    check::report_readiness(&node, &enabled).await;
    Ok(())
}

/// Rejects a plan that the cluster would refuse partway through.
pub(super) async fn check_plan(
    node: &AdminClient,
    reports: &KeyReports,
    steps: &[Step],
) -> Result<()> {
    plan::check(reports, steps).map_err(nothing_changed)?;

    // `deterministic` mode is unsafe for a key in an HSM, whose signatures can vary.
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

pub(super) fn activated_keys(steps: &[Step]) -> Vec<PublicKeyHash> {
    steps
        .iter()
        .filter_map(|step| activated_key(&step.command))
        .collect()
}

/// Raises the declared first levels where necessary, so that applying a file neither skips an
/// observation period nor cuts one short.
async fn adjust_first_levels(
    config: &Path,
    node: &AdminClient,
    reports: &KeyReports,
    wanted: &mut [DeclaredKey],
) -> Result<Vec<Notice>> {
    let affected: Vec<_> = wanted
        .iter_mut()
        .filter(|declared| activates_or_changes_chains(reports, declared))
        .collect();
    if affected.is_empty() {
        return Ok(Vec::new());
    }

    // Without an explicit octez-node, this reads the chain head from the one in `node.toml`.
    let period = ObservationPeriod::fetch(config, node, None).await?;
    let mut notices = Vec::new();
    for declared in affected {
        let key = declared.enrollment.public_key.hash();
        let chains = &mut declared.enrollment.policy.chains;
        notices.extend(match reports.enrolled(key) {
            // A new key has no watermarks, so only its first level keeps it from signing levels
            // that a previous signer has signed since the keys file was written.
            None => period.raise_to_head(key, chains),
            Some(enrolled) if declared.enabled && !enrolled.enabled => {
                Some(period.begin(key, enrolled, chains)?)
            }
            Some(enrolled) => period.preserve(key, enrolled, chains),
        });
    }
    Ok(notices)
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

    warnings::note_if_irreversible(reports, steps.iter().map(|step| &step.command));
    let warnings = warnings::caused_by(reports, steps.iter().map(|step| &step.command));
    prompt.confirm_despite(&warnings, "Apply these changes?")
}

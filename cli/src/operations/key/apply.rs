//! Changes the enrolled keys to match a declaration.

use std::path::Path;

use node::admin::{KeyReports, check_no_token_has, key_set_to_deterministic};
use node::config::Config;
use node::exit::ExitError;
use tezos::PublicKey;

use super::check;
use super::silence::ObservationPeriod;
use crate::Result;
use crate::activation::{EntryPoint, Preflight};
use crate::keys_file::plan::{self, Step};
use crate::keys_file::{DeclaredKey, warnings};
use crate::local::{AdminClient, activated_key};
use crate::ui::{Prompt, output};

pub(crate) async fn apply(
    config: &Path,
    node: AdminClient,
    mut wanted: Vec<DeclaredKey>,
    prompt: Prompt,
) -> Result<()> {
    let now = node.keys().await?;
    let notes = adjust_first_levels((config, &node), &now, &mut wanted).await?;
    notes.iter().for_each(|note| output::note(note));
    let declared = |key: &PublicKey| {
        wanted
            .iter()
            .any(|declared| declared.enrollment.public_key == *key)
    };
    for report in now.keys.iter().filter(|report| report.enrolled.is_some()) {
        if !declared(&report.public_key) {
            let key = report.public_key_hash;
            output::line(&format!("{key} is not in the file and stays unchanged"));
        }
    }
    let steps = plan::plan(&now, &wanted);
    if steps.is_empty() {
        output::line("nothing to change");
        return Ok(());
    }
    check_plan(&node, &now, &steps).await?;

    let confirm = async || {
        for line in steps.iter().flat_map(|step| &step.description) {
            output::line(line);
        }
        warnings::note_if_irreversible(&now, steps.iter().map(|step| &step.command));
        let warnings = warnings::caused_by(&now, steps.iter().map(|step| &step.command));
        prompt.confirm_despite(&warnings, "Apply these changes?")
    };
    let activated: Vec<_> = steps
        .iter()
        .filter_map(|step| activated_key(&step.command))
        .collect();
    let mut preflight = Preflight::new(&Config::load(config)?, EntryPoint::KeyCommand, prompt)?;
    let clearance = preflight.clear_with_prompt(&activated, confirm).await?;

    // The question may have been open for longer than the silent levels take.
    if !prompt.assumes_yes() {
        adjust_first_levels((config, &node), &now, &mut wanted).await?;
    }
    for step in plan::plan(&now, &wanted) {
        // Stops at the first refusal, because the later steps assume that this one has worked.
        clearance.propose(&node, step.command).await?;
        if let Some(title) = step.description.first() {
            output::line(&format!("done: {title}"));
        }
    }
    let enabled = wanted
        .iter()
        .filter(|declared| declared.enabled)
        .map(|declared| declared.enrollment.public_key.hash());
    check::print_missing(&node, &enabled.collect::<Vec<_>>()).await;
    Ok(())
}

/// Raises first levels as `quorate key enable` does, so that a file neither skips nor ends the silent levels.
/// Returns what to tell the operator.
async fn adjust_first_levels(
    (config, node): (&Path, &AdminClient),
    now: &KeyReports,
    wanted: &mut [DeclaredKey],
) -> Result<Vec<String>> {
    let changed = wanted.iter_mut().filter_map(|declared| {
        let key = declared.enrollment.public_key.hash();
        let (enrolled, chains) = (now.enrolled(key), &mut declared.enrollment.policy.chains);
        let enables = declared.enabled && enrolled.is_none_or(|it| !it.enabled);
        let differs = enrolled.is_some_and(|it| it.policy.chains != *chains);
        (enables || differs).then_some((key, enables, enrolled, chains))
    });
    let (changed, mut notes): (Vec<_>, _) = (changed.collect(), Vec::new());
    if !changed.is_empty() {
        let silence = ObservationPeriod::find(config, node, None).await?;
        for (key, enables, enrolled, chains) in changed {
            notes.extend(match enrolled {
                None => silence.at_head(key, chains),
                Some(enrolled) if enables => Some(silence.begin(key, enrolled, chains)?),
                Some(enrolled) => silence.keep(key, enrolled, chains),
            });
        }
    }
    Ok(notes)
}

/// Refuses a plan that the cluster would refuse in the middle.
pub(crate) async fn check_plan(node: &AdminClient, now: &KeyReports, steps: &[Step]) -> Result<()> {
    let refused = |what: String| ExitError::failed(format!("{what}\nnothing was changed"));
    plan::check(now, steps).map_err(refused)?;
    let keys = steps
        .iter()
        .filter_map(|step| key_set_to_deterministic(&step.command));
    let keys: Vec<_> = keys.collect();
    if keys.is_empty() {
        return Ok(());
    }
    let statuses = node.key_status(&keys).await?;
    keys.into_iter()
        .try_for_each(|key| check_no_token_has(key, &statuses).map_err(refused))
}

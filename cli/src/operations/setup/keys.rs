//! Enrolls the baker's keys, or recovers them from backups, unless an earlier run has done so.

use std::path::PathBuf;

use node::admin::KeyReports;
use node::exit::ExitError;
use rules::state::{KeyRole, Policy};

use super::first_run::Answers;
use super::new_keys;
use super::options::{Goal, Setup};
use crate::Result;
use crate::local::machine::Machine;
use crate::operations::onboarding::baker::Baker;
use crate::operations::onboarding::enrollment::PendingEnrollment;
use crate::operations::recover::guided;
use crate::operations::recover::restore::check_new_cluster;
use crate::recovery::{backups, recovery_files};

/// Stores and enrolls the keys. If the old signer is still running, returns the enrollment instead,
/// so that the baker can keep using that signer while the other nodes are set up.
pub(super) async fn enroll_or_defer<'a>(
    machine: &'a Machine,
    setup: &Setup,
    answers: Option<Answers>,
    extra_backups: &[PathBuf],
) -> Result<Option<PendingEnrollment<'a>>> {
    let reports = machine.admin_client()?.keys().await?;
    let files = [recovery_files::pending(machine)?.as_slice(), extra_backups].concat();
    let old_cluster = if files.is_empty() {
        None
    } else {
        Some(backups::read(&files)?)
    };

    let policies: Vec<_> = reports
        .keys
        .iter()
        .filter_map(|key| key.enrolled.as_ref())
        .map(|enrolled| &enrolled.policy)
        .collect();
    check_authorized_keys(setup, &reports, &policies)?;

    // Companion keys are enrolled first, so only another role shows that enrollment has finished.
    let is_enrolled = policies
        .iter()
        .any(|policy| policy.role != KeyRole::Companion);
    if setup.no_key || (is_enrolled && old_cluster.is_none()) {
        // `--no-key` abandons any unfinished recovery. Move its files aside, or the next run would
        // resume it.
        recovery_files::archive(machine)?;
        return Ok(None);
    }

    let status = machine.admin_client()?.status().await?;
    match &old_cluster {
        Some(old) if status.me.is_some() => check_new_cluster(&status, old)?,
        None if setup.goal == Goal::Recovery => return Err(guided::needs_backup()),
        Some(_) | None => {}
    }

    let Answers { octez_node, baker } = match answers {
        Some(answers) => answers,
        None => answers_from_config(machine, setup).await?,
    };
    if let Some(old) = old_cluster {
        guided::from_backups(machine, &setup.add, &old, &octez_node, baker).await?;
        return Ok(None);
    }

    if new_keys::is_chosen(&setup.add, &baker, &reports, &status).await? {
        new_keys::enroll(machine, &setup.add, octez_node, baker).await?;
        return Ok(None);
    }

    let Some(mut enrollment) = setup.add.prepare(machine, octez_node, baker).await? else {
        return Ok(None);
    };
    let has_stopped = enrollment.ask_if_old_signer_has_stopped().await?;
    if !has_stopped {
        return Ok(Some(enrollment));
    }

    enrollment.enroll().await?;
    Ok(None)
}

/// Setup never edits a policy, so it refuses an `--authorized-key` that it would have to ignore.
fn check_authorized_keys(setup: &Setup, reports: &KeyReports, policies: &[&Policy]) -> Result<()> {
    let has_threshold_key = reports
        .keys
        .iter()
        .any(|key| key.enrolled.is_some() && reports.has_share(key.public_key_hash));

    for key in setup.add.authorized_keys.iter().flatten() {
        if policies
            .iter()
            .all(|policy| policy.authorized_keys.contains(key))
        {
            continue;
        }

        if has_threshold_key {
            return Err(ExitError::failed(format!(
                "your keys are already enrolled, and a threshold key must have only one baker. To \
                 replace that baker, stop it and run `quorate key trust KEY --authorized-key \
                 {key}` on every node. Then run `quorate key edit KEY --authorized-key {key}` for \
                 each of its keys."
            )));
        }
        return Err(ExitError::failed(format!(
            "your keys are already enrolled. To add this authorized key, run `quorate key edit \
             KEY --add-authorized-key {key}` for each."
        )));
    }
    Ok(())
}

async fn answers_from_config(machine: &Machine, setup: &Setup) -> Result<Answers> {
    let octez_node = guided::working_octez_node(machine, &setup.add).await?;
    let baker = Baker::choose(&octez_node, machine.config()?.baker, None).await?;
    Ok(Answers { octez_node, baker })
}

//! Enrolls the baker's keys, or recovers them from backups, unless an earlier run has done so.

use std::path::PathBuf;

use rules::state::KeyRole;

use super::first_run::Answers;
use super::new_keys;
use super::options::{Goal, Setup};
use crate::Result;
use crate::local::machine::Machine;
use crate::operations::onboarding::authorized_keys;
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

    let baker = setup.add.baker.or(machine.config()?.baker);
    let hashes: Vec<_> = (reports.keys.iter())
        .filter(|key| {
            key.delegate
                .zip(baker)
                .is_none_or(|(owner, baker)| owner == baker)
        })
        .map(|key| key.public_key_hash)
        .collect();
    authorized_keys::check_not_ignored(&setup.add.authorized_keys, &hashes, &reports)?;

    // Companion keys are enrolled first, so only another role shows that enrollment has finished.
    let is_enrolled = reports
        .keys
        .iter()
        .filter_map(|key| key.enrolled.as_ref())
        .any(|enrolled| enrolled.policy.role != KeyRole::Companion);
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

async fn answers_from_config(machine: &Machine, setup: &Setup) -> Result<Answers> {
    let octez_node = guided::working_octez_node(machine, &setup.add).await?;
    let baker = Baker::choose(&octez_node, machine.config()?.baker, None).await?;
    Ok(Answers { octez_node, baker })
}

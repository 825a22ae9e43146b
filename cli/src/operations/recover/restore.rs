//! Enrolls the keys of a lost cluster in a new one.
//!
//! `OldCluster` is what the backups and surviving disks say about that cluster, and `old.lost` also
//! covers the clusters that it had replaced. `FirstLevels` determines the level at which each key
//! resumes signing.

use std::collections::BTreeMap;
use std::mem;

use node::admin::{KeyReports, check_deterministic_keystores};
use node::config::Config;
use node::exit::ExitError;
use raft_store::replica::system_clock;
use rules::change::recovery::RecoveredKey;
use rules::command::OperatorCommand;
use rules::state::{Chains, SignatureMode};
use status::phrasing::duration;
use status::{Status, manual};
use tezos::{ChainId, Level, PublicKeyHash};

use super::threshold;
use crate::Result;
use crate::activation::{Clearance, why_unmonitored};
use crate::local::AdminClient;
use crate::recovery::{FirstLevels, OldCluster};
use crate::ui::{Progress, Text, output};

/// Records the old cluster as lost, and enrolls its keys. Returns a line describing the result for
/// each key.
pub(super) async fn restore(
    config: &Config,
    node: &AdminClient,
    old: &OldCluster,
    first_levels: FirstLevels,
    clearance: &Clearance,
) -> Result<Vec<String>> {
    let _progress = Progress::start("Enrolling the keys");
    let reports = node.keys().await?;
    let mut keys = old.recovered_keys(first_levels.clone())?;
    for key in &mut keys {
        prepare_signature_mode(node, key).await?;
    }

    // These are committed with the first `LostCluster` command below.
    let mut signed = watermarks_for_enrolled_keys(old, &reports, &first_levels)?;
    threshold::restore_records(config, node, old).await?;

    // The new nodes must look for the old ones before they sign. This can't be undone, so no check
    // comes after it. Only the new placeholders come before it, because they mark the recovery as
    // unfinished.
    let mut commands = key_commands(&keys, &reports);
    let placeholder_count = keys
        .iter()
        .filter(|key| !key.enabled && reports.enrolled(key.hash()).is_none())
        .count();
    let remaining = commands.split_off(placeholder_count);
    for (id, lost) in old.lost.clone() {
        commands.push(OperatorCommand::LostCluster {
            id,
            add: Box::new(lost),
            signed: mem::take(&mut signed),
        });
    }
    commands.extend(remaining);

    clearance.commit(node, commands).await?;
    for chain in first_levels.heads.keys() {
        if let Some(reason) = why_unmonitored(config, *chain).await {
            output::warning(&format!(
                "nobody is watching for other signers before the keys start signing: {reason}"
            ));
        }
    }
    // The names only improve messages, so they must not hold up a recovery.
    node.name_old_nodes(&old.names).await.ok();
    Ok(keys
        .iter()
        .map(|key| describe_result(key, &reports))
        .collect())
}

/// Returns the commands that the new cluster still needs for these keys.
///
/// The placeholders come first, because until a disabled key is enrolled, a script could enroll it
/// as a new one. Their policies come last, so that they mark the recovery as unfinished until then.
pub(super) fn key_commands(keys: &[RecoveredKey], reports: &KeyReports) -> Vec<OperatorCommand> {
    let mut first = Vec::new();
    let mut middle = Vec::new();
    let mut last = Vec::new();

    for key in keys {
        for command in key.commands(reports.enrolled_key(key.hash()).as_ref()) {
            if !key.enabled && matches!(command, OperatorCommand::Enroll(_)) {
                first.push(command);
            } else if matches!(command, OperatorCommand::Edit { .. }) {
                last.push(command);
            } else {
                middle.push(command);
            }
        }
    }
    [first, middle, last].concat()
}

/// Adapts a key's signature mode to the new cluster, or fails if the mode is unsafe there.
async fn prepare_signature_mode(node: &AdminClient, key: &mut RecoveredKey) -> Result<()> {
    let enrollment = &mut key.enrollment;
    match enrollment.policy.signatures {
        // This mode is unsafe if a new node has the key in an HSM, whose signatures can vary.
        SignatureMode::Deterministic => {
            let hash = enrollment.public_key.hash();
            let statuses = node.key_status(&[hash]).await?;
            let cluster = node.status().await?;
            match check_deterministic_keystores(hash, &statuses, |id| cluster.node_name(id)) {
                Ok(()) => {}
                Err(error) if key.enabled => return Err(ExitError::failed(error)),
                // A disabled key must not hold up the others.
                Err(_) => enrollment.policy.signatures = SignatureMode::Recorded,
            }
        }
        SignatureMode::Auto | SignatureMode::Recorded => {}
    }
    Ok(())
}

/// A key that the new cluster already has isn't always enrolled again, so its watermarks must be
/// raised separately. Returns the level to raise them to on each chain.
fn watermarks_for_enrolled_keys(
    old: &OldCluster,
    reports: &KeyReports,
    first_levels: &FirstLevels,
) -> Result<Vec<(PublicKeyHash, ChainId, Level)>> {
    let mut signed = Vec::new();
    for (&hash, old_key) in &old.keys {
        let Some(key) = reports.enrolled_key(hash) else {
            continue;
        };

        let heads = match (key.is_stopped(), old_key.was_enabled()) {
            // This key is enrolled again.
            (true, true) => continue,
            // Another signer may be using it, so the current level says nothing about either cluster.
            (true, false) => &BTreeMap::new(),
            (false, _) => {
                first_levels.check_enrolled_key(hash, &key.policy.chains)?;
                &first_levels.heads
            }
        };
        for (chain, level) in old.watermarks(hash, &key.policy.chains, heads) {
            signed.push((hash, chain, level));
        }
    }
    Ok(signed)
}

/// Checks that the node is in a cluster other than the lost one and its predecessors.
pub(crate) fn check_new_cluster(status: &Status, old: &OldCluster) -> Result<()> {
    let Some(id) = &status.cluster_id else {
        return Err(ExitError::failed(
            "this node is not in a cluster; create a new cluster first, with `quorate cluster \
             bootstrap`",
        ));
    };

    if *id == old.id {
        return Err(ExitError::failed(
            "this node is still in the cluster that wrote the backup. If that cluster has a \
             quorum, there is nothing to recover. Otherwise, start its other nodes, or create a \
             new cluster with new data directories. If this is its only node and its data is \
             damaged, stop it and run this command again",
        ));
    }
    if old.lost.keys().any(|lost| lost.to_string() == *id) {
        return Err(ExitError::failed(
            "the backup is from a cluster that has replaced this one, so nothing was changed. Shut \
             down this cluster's nodes, because their watermarks are outdated. Then start the \
             newer cluster, or recover its backup into a new one",
        ));
    }
    Ok(())
}

/// Says how old the backups are, and why that matters.
pub(super) fn describe_age(old: &OldCluster) -> Text {
    let age = duration(
        system_clock()()
            .as_secs()
            .saturating_sub(old.backed_up_at_s),
    );
    Text::plain(format!(
        "The newest backup is {age} old. Any key that you have disabled since then will be enabled \
         again."
    ))
}

/// Says what has become of each key that was disabled, and how to enable it.
pub(super) async fn explain_disabled_keys(node: &AdminClient, old: &OldCluster) -> Result<()> {
    let reports = node.keys().await?;
    let enabled = reports.enabled();

    for key in old.disabled() {
        if enabled.contains(&key) {
            output::danger(&format!(
                "{key} was disabled in the old cluster, but is enabled in this one. Unless you \
                 meant to enable it, run `quorate key disable {key}`"
            ));
            continue;
        }

        let enable = format!("`quorate key enable {key}`");
        let steps = if old.keys.get(&key).is_some_and(|key| key.shared) {
            format!(
                "give each node a share from a new split, keeping the full key offline (see {}), \
                 and run {enable}",
                manual::section("threshold-signing", "Recover from quorum loss")
            )
        } else if reports.is_loaded(key) {
            format!("run {enable} and `quorate key send`")
        } else {
            format!(
                "run `quorate key import` or connect its keystore, and run {enable} and \
                 `quorate key send`"
            )
        };
        output::paragraph(&format!(
            "{key} stays disabled, as it was in the old cluster. If you need it, first make sure \
             that every other signer is off for good. Then {steps}."
        ));
    }
    Ok(())
}

/// Describes what the recovery has done with a key. `reports` are from before it.
fn describe_result(key: &RecoveredKey, reports: &KeyReports) -> String {
    let hash = key.hash();
    if key.commands(reports.enrolled_key(hash).as_ref()).is_empty() {
        return format!(
            "{hash} is already enrolled, and keeps its first level; its watermarks now cover the \
             old cluster's"
        );
    }
    format!("enrolled: {}", describe(key, reports))
}

pub(super) fn describe(key: &RecoveredKey, reports: &KeyReports) -> String {
    let hash = key.hash();
    if !key.enabled {
        return format!("{hash} stays disabled, and keeps its watermarks");
    }

    let mut chains = key.enrollment.policy.chains.clone();
    if let Some(enrolled) = reports.enrolled(hash) {
        chains = chains.no_lower_than(&enrolled.policy.chains);
    }
    match chains {
        Chains::Any { first_level } => {
            format!("{hash} signs on any chain from level {first_level}")
        }
        Chains::Listed(listed) => {
            let chains: Vec<_> = listed
                .iter()
                .map(|(chain, level)| format!("on {chain} from level {level}"))
                .collect();
            format!("{hash} signs {}", chains.join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use rules::command::{Action, ApplyOutcome, Edit, Proposal};
    use rules::state::{EnrolledKey, State};
    use tezos::{Curve, SecretKey};

    use super::*;
    use crate::key_policy;

    #[test]
    fn a_placeholder_marks_the_recovery_from_its_first_command_to_its_last_r39() {
        let keys = [true, false, true, false, true].map(|enabled| {
            let public_key = SecretKey::generate(Curve::Ed25519)
                .unwrap()
                .public_key()
                .clone();
            let chains = Chains::Any {
                first_level: Level::ZERO,
            };
            RecoveredKey {
                enrollment: key_policy::enrollment(public_key, chains, Edit::default()),
                former_chains: Vec::new(),
                enabled,
            }
        });
        let commands = key_commands(&keys, &KeyReports::default());

        let mut state = State::default();
        for command in &commands {
            let action = Action::Command(command.clone());
            let outcome = rules::apply(&mut state, &Proposal { at_s: 0, action });
            std::assert_matches!(outcome, ApplyOutcome::Applied { .. });

            let is_marked = state.keys.values().any(EnrolledKey::is_placeholder);
            assert_eq!(is_marked, Some(command) != commands.last());
        }
        for key in keys {
            assert_eq!(state.keys[&key.hash()].enabled, key.enabled);
        }
    }
}

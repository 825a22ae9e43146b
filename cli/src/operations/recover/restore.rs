//! Enrolls the keys of a lost cluster in a new one.

use node::admin::check_no_token_has;
use node::config::Config;
use node::exit::ExitError;
use raft_store::replica::system_clock;
use rules::command::{Enrollment, OperatorCommand};
use rules::state::{Chains, SignatureMode};
use status::Status;
use status::words::duration;

use super::threshold;
use crate::Result;
use crate::activation::Clearance;
use crate::local::AdminClient;
use crate::recovery::{FirstLevels, OldCluster};

/// Records the old cluster as lost, and enrolls its keys. Returns a line describing the result for each key.
pub(crate) async fn restore(
    config: &Config,
    node: &AdminClient,
    old: &OldCluster,
    first_levels: FirstLevels,
    clearance: &Clearance,
) -> Result<Vec<String>> {
    let reports = node.keys().await?;
    let mut enrollments = old.enrollments(first_levels.clone())?;
    for enrollment in &mut enrollments {
        // A recovery must not wait for an upgrade.
        if enrollment.policy.signatures == SignatureMode::Auto && !reports.auto_signatures_available
        {
            enrollment.policy.signatures = SignatureMode::Recorded;
        }
        if enrollment.policy.signatures == SignatureMode::Deterministic {
            let hash = enrollment.public_key.hash();
            check_no_token_has(hash, &node.key_status(&[hash]).await?)
                .map_err(ExitError::failed)?;
        }
    }

    // A key that is already enabled here isn't enrolled again, so its old levels must be closed separately.
    let mut signed = Vec::new();
    for hash in old.keys.keys().copied() {
        if let Some(key) = reports.enrolled(hash).filter(|key| key.enabled) {
            first_levels.check_above(hash, &key.policy.chains)?;
            let closed = old.closed(hash, &key.policy.chains, &first_levels.heads);
            signed.extend(closed.map(|(chain, level)| (hash, chain, level)));
        }
    }
    threshold::remember(config, node, old).await?;

    // The new nodes must look for the old ones before they sign. This can't be undone, so no check comes after it.
    for (id, lost) in old.lost.clone() {
        let signed = std::mem::take(&mut signed);
        node.propose(OperatorCommand::LostCluster {
            id,
            add: Box::new(lost),
            signed,
        })
        .await?;
    }

    let mut results = Vec::new();
    for mut enrollment in enrollments {
        let hash = enrollment.public_key.hash();
        if let Some(enrolled) = reports.enrolled(hash) {
            if enrolled.enabled {
                results.push(format!(
                    "{hash} is already enrolled, and keeps its first level; the levels of the old cluster are closed"
                ));
                continue;
            }
            enrollment.generation = enrolled.generation;
        }
        results.push(format!("enrolled: {}", describe(&enrollment)));
        clearance
            .propose(node, OperatorCommand::Enroll(Box::new(enrollment)))
            .await?;
    }
    Ok(results)
}

/// Checks that a node is in a new cluster.
pub(crate) fn check_new(status: &Status, old: &OldCluster) -> Result<()> {
    let is_lost = |id: &String| old.lost.keys().any(|lost| hex::encode(lost) == *id);
    match &status.cluster_id {
        Some(id) if *id == old.id => Err(ExitError::failed(
            "this node is still in the cluster of the backup; if that cluster has a quorum, there is nothing to \
             recover. Otherwise, start its other nodes, or create a new cluster with new data directories",
        )),
        Some(id) if is_lost(id) => Err(ExitError::failed(
            "the backup is of a cluster that has replaced this one, so nothing was changed. Switch off the nodes of \
             this cluster: they do not know what that one has signed. Then start that one, or give its backup to a new cluster",
        )),
        Some(_) => Ok(()),
        None => Err(ExitError::failed(
            "create a new cluster first, with `quorate cluster bootstrap`",
        )),
    }
}

/// Says how old the backups are, and why that matters.
pub(crate) fn describe_age(old: &OldCluster) -> String {
    let age = duration(system_clock()().as_secs().saturating_sub(old.at_s));
    format!("the newest backup is {age} old; keys that were disabled since then are enabled again")
}

pub(crate) fn describe(enrollment: &Enrollment) -> String {
    let hash = enrollment.public_key.hash();
    match &enrollment.policy.chains {
        Chains::Any { first_level } => {
            format!("{hash} signs on any chain from level {first_level}")
        }
        Chains::Listed(listed) => {
            let chains = listed.iter();
            let chains = chains.map(|(chain, level)| format!("on {chain} from level {level}"));
            format!("{hash} signs {}", chains.collect::<Vec<_>>().join(", "))
        }
    }
}

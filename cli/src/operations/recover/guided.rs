//! The guided disaster recovery, for a cluster that has lost its quorum for good.
//!
//! It creates a one-node cluster from a surviving disk or from backups. `setup` then adds the other
//! nodes as usual.
//!
//! Those sources may be outdated, so each key resumes at a [first level](rules::state::Chains) that
//! is `MARGIN` levels above the highest known one.

use std::path::PathBuf;
use std::slice;

use node::admin::WatermarkExport;
use node::exit::{Exit, ExitError};
use node::octez_node::OctezNode;
use node::peers::probe::fetch_fingerprint;
use rules::change::{Intent, Resume};
use status::phrasing::{join_with_and, join_with_or};
use status::{DelegateKey, Phase, Status, manual};
use tezos::PublicKeyHash;

use super::restore::{describe_age, explain_disabled_keys, restore};
use crate::Result;
use crate::activation::{Clearance, EntryPoint, Preflight};
use crate::local::machine::Machine;
use crate::operations::cluster::forget::forget;
use crate::operations::config::reconfigure;
use crate::operations::key::enrolled;
use crate::operations::onboarding::add::Add;
use crate::operations::onboarding::baker::Baker;
use crate::operations::onboarding::chain;
use crate::operations::onboarding::secrets::BackupKeys;
use crate::operations::{next_steps, with_progress};
use crate::recovery::backups::{read, read_each};
use crate::recovery::recovery_files;
use crate::recovery::{FirstLevels, MARGIN, OldCluster};
use crate::ui::{Progress, Prompt, output, prompt};

const UNCHANGED: &str = "the recovery was not started.";

/// Recovers from the disk of the last surviving node, once the operator has confirmed that the
/// others are lost.
pub(crate) async fn from_survivor(
    machine: &Machine,
    options: &Add,
    status: &Status,
    backups: &[PathBuf],
) -> Result<()> {
    let unreachable = status.nodes.iter().filter(|node| !node.is_responsive());
    output::paragraph(&format!(
        "No quorum: this node cannot reach {}, so it is not signing.\n\
         Check those nodes first, because they may still be signing if only the network is down. \
         If you can restart them, do that instead of a recovery, and signing will resume.",
        join_with_or(unreachable.map(|node| node.describe()))
    ));
    if !options.prompt.is_attended() {
        return Err(ExitError::failed(
            "recovering from this node requires interactive confirmation. If the other nodes are \
             lost for good, run `quorate recover` in a terminal, without --yes.",
        ));
    }

    let octez_node = working_octez_node(machine, options).await?;
    output::paragraph(
        "\nChecking whether the old nodes or another signer are still running. This takes about 20 \
         seconds.",
    );

    // Count this node as a surviving disk already: given an export of a second one, there is
    // nothing to recover.
    let mut exports = read_each(backups)?;
    exports.push(WatermarkExport {
        from_disk: true,
        ..machine.admin_client()?.watermarks().await?
    });
    let old = OldCluster::new(exports)?;
    let keys = old.enabled();

    // Run every check before this node leaves its cluster, which can't be undone. The peers are
    // checked again after the questions, because one may have come back while they were open.
    let mut preflight = prepare(machine, &old, &octez_node, options.prompt)
        .await?
        .with_intent(Intent {
            // The old cluster may have signed its distant levels, so the new one must close them
            // too.
            allows_far_ahead: true,
            is_recovery: true,
            ..Intent::default()
        });
    check_peers_unreachable(machine).await?;
    let confirm = async || {
        Prompt::interactive_only().require(
            "\nRecovery creates a new cluster in which this node signs alone.\n\
             Are the other nodes lost for good?",
            UNCHANGED,
        )?;
        confirm_old_nodes_stopped(Prompt::interactive_only())?;
        check_peers_unreachable(machine).await
    };
    preflight.clear_with_prompt(&keys, confirm).await?;

    // Set aside any files from an earlier recovery, which would be read as part of this one.
    recovery_files::archive(machine)?;
    machine.stop().await?;
    // Save the watermarks before replacing the node, so that an interrupted recovery can resume.
    recovery_files::export_disk(machine)?;
    recovery_files::store_backups(machine, backups)?;
    // The new node has no members to wait for, because `finish` bootstraps it alone.
    machine.create(&[]).await?;
    machine.listen_for_other_clusters().await?;

    // The disk can hold entries that the running node hadn't applied, including new keys and
    // members.
    let old = read(&recovery_files::pending(machine)?)?;
    old.check_quorum_lost()?;
    let clearance = preflight.recovering(&old).clear(&old.enabled()).await?;
    finish(machine, &old, &octez_node, &clearance, options.prompt).await
}

/// Recovers from backups, or resumes an interrupted recovery. Asks for the secret keys that this
/// node lacks.
pub(crate) async fn from_backups(
    machine: &Machine,
    options: &Add,
    old: &OldCluster,
    octez_node: &OctezNode,
    mut baker: Baker,
) -> Result<()> {
    let reports = machine.admin_client()?.keys().await?;
    let keys = old.keys_to_activate(&reports);
    // None of `keys` is enabled here, so any that is enrolled must have been disabled.
    for key in keys.iter().filter(|key| reports.enrolled(**key).is_some()) {
        confirm_enabling_again(key, options.prompt)?;
    }

    let disabled = old.disabled();
    let is_new_or_stays_disabled = |hash: &PublicKeyHash| {
        let current = reports.enrolled_key(*hash);
        current.is_none_or(|key| key.is_placeholder() || (!key.enabled && disabled.contains(hash)))
    };
    let intent = Intent {
        resume: Resume::OnPurpose,
        // A new cluster inherits every watermark, but a backup must not block a key that is in use.
        allows_far_ahead: old.keys.keys().all(is_new_or_stays_disabled),
        is_recovery: true,
        ..Intent::default()
    };
    let mut preflight = prepare(machine, old, octez_node, options.prompt)
        .await?
        .with_intent(intent);

    // A disabled key needs no secret, and may well be in use elsewhere.
    let backup_keys = BackupKeys {
        enabled: old.enabled(),
        disabled: baker
            .keys
            .extract_if(.., |key| disabled.contains(&key.hash))
            .map(|key| key.hash)
            .filter(|hash| old.keys.get(hash).is_some_and(|key| !key.shared))
            .collect(),
    };

    let recovered: Vec<_> = old
        .keys
        .iter()
        .filter_map(|(hash, key)| key.enrolled.to_own_key(*hash))
        .collect();
    let phase = Phase::of(&recovered, baker.address, &baker.keys);

    // If the backup predates a key rotation, a cluster that is still running has only the baker's
    // current key.
    baker
        .keys
        .retain(|key| reports.enrolled(key.hash).is_none());
    preflight
        .check_other_clusters(&[keys.clone(), baker.hashes()].concat())
        .await?;

    leave_other_keys_out(&mut baker, old, phase);
    options
        .sources
        .store(machine, &mut baker, &backup_keys, options.prompt)
        .await?;

    output::paragraph(&format!("\nRecovering {}.", join_with_and(old.keys.keys())));
    output::eprint(&describe_age(old));

    let confirm = async || confirm_old_nodes_stopped(options.prompt);
    let clearance = preflight.clear_with_prompt(&keys, confirm).await?;
    finish(machine, old, octez_node, &clearance, options.prompt).await?;

    for key in baker
        .hashes()
        .iter()
        .filter(|key| !old.keys.contains_key(key))
    {
        output::warning(&format!(
            "your baker also needs {key}, which was not recovered. Run `quorate key add` now."
        ));
    }
    Ok(())
}

/// Keeps the recovery from asking for keys that belong in another signer. Of the baker's keys that
/// the old cluster didn't have, those are the manager key and, during a migration, all others too.
fn leave_other_keys_out(baker: &mut Baker, old: &OldCluster, phase: Phase) {
    let belongs_elsewhere = |key: &mut DelegateKey| {
        !old.keys.contains_key(&key.hash) && (phase.is_waiting() || key.hash == baker.address)
    };
    for key in baker.keys.extract_if(.., belongs_elsewhere) {
        let advice = if key.hash == baker.address {
            "It is your manager key, so leave it in your current signer."
        } else {
            "That is expected while your previous signer has it. Otherwise, run `quorate key add` \
             afterward."
        };
        output::warning(&format!(
            "your baker also uses {}, which is not in the backup. {advice}",
            key.hash
        ));
    }
}

/// Reads the backups that the operator has supplied, and checks that a guided recovery can use
/// them.
pub(crate) fn check_backups(backups: &[PathBuf]) -> Result<()> {
    let old = read(backups)?;
    if old.keys.is_empty() {
        return Err(ExitError::failed(
            "this backup has no keys, so nothing was changed. Use another one.",
        ));
    }
    check_no_threshold_key(&old)
}

/// Returns the error for a recovery that has nothing to start from.
pub(crate) fn needs_backup() -> ExitError {
    ExitError::new(
        Exit::Config,
        format!(
            "this machine has no watermarks to recover from. If a node has survived, run this \
             command there.\n\
             Otherwise, pass your copy of a node's /var/lib/quorate-backups: quorate recover \
             --backup DIR\n\
             If you have no backup either, see {}.",
            manual::page("recovery")
        ),
    )
}

/// Returns an octez-node that responds. The configured one may have been lost in the same disaster
/// as the nodes, in which case this asks for another.
pub(crate) async fn working_octez_node(machine: &Machine, options: &Add) -> Result<OctezNode> {
    let configured = chain::choose_octez_node(machine, options.octez_node.as_deref()).await?;
    let Err(error) = with_progress("Querying octez-node", configured.head()).await else {
        return Ok(configured);
    };
    if !options.prompt.is_attended() {
        return Err(ExitError::failed(format!(
            "{error}.\nTo use another octez-node, add --octez-node ADDRESS."
        )));
    }

    output::paragraph(&format!(
        "\nQuorate needs the current level of the chain, but {}.",
        error.message
    ));
    let replacement = chain::ask_replacement(&configured).await?;

    // The chain monitor needs it too, and the nodes that join copy the setting from this one.
    if replacement != configured {
        reconfigure::confirm_restart(&machine.status().await?, Prompt::interactive_only())?;
        reconfigure::set(
            machine,
            "octez_node",
            &replacement.to_config_value(),
            Prompt::AssumeYes,
        )?;
        prompt::remark(&format!(
            "Saved as `octez_node` in {}. Restarting this node.",
            machine.config_file.display()
        ));
        machine.restart().await?;
        // Give the restarted node time to reconnect to any peers.
        machine.status().await?;
    }
    Ok(replacement)
}

/// Checks that a guided recovery is possible at all, and returns its preflight check.
async fn prepare(
    machine: &Machine,
    old: &OldCluster,
    octez_node: &OctezNode,
    prompt: Prompt,
) -> Result<Preflight> {
    check_no_threshold_key(old)?;
    old.check_quorum_lost()?;
    if let Err(error) = old.recovered_keys(first_levels(octez_node).await?) {
        return Err(ExitError::failed(format!(
            "{UNCHANGED} These keys need a manual recovery with `quorate cluster recover` (see \
             {}):\n{error}",
            manual::section("manual-install", "Manual recovery")
        )));
    }

    let preflight = Preflight::new(&machine.config()?, EntryPoint::Guided, prompt)?;
    Ok(preflight
        .with_octez_nodes(slice::from_ref(octez_node))
        .recovering(old))
}

/// Creates the new cluster and enrolls the recovered keys in it.
///
/// The recovery files are archived only after `restore` has committed everything, because they are
/// what makes an interrupted run resume as a recovery.
async fn finish(
    machine: &Machine,
    old: &OldCluster,
    octez_node: &OctezNode,
    clearance: &Clearance,
    prompt: Prompt,
) -> Result<()> {
    let config = machine.config()?;
    let node = machine.admin_client()?;
    recovery_files::mark_started(machine, &node.status().await?)?;
    machine.bootstrap_single().await?;
    let first_levels = first_levels(octez_node).await?;
    restore(&config, &node, old, first_levels, clearance).await?;

    // The surviving node was retired on this machine, so we know that it can't return.
    let old_nodes = node.status().await?.facts.old_nodes;
    let is_listed = old_nodes
        .iter()
        .any(|old_node| old_node.address == config.peers_address);
    if is_listed && recovery_files::has_disk_export(machine)? {
        forget(&node, Some(&config.peers_address), Prompt::AssumeYes).await?;
    }

    output::note("");
    explain_disabled_keys(&node, old).await?;
    recovery_files::archive(machine)?;

    let keys = enrolled::enabled(machine).await?;
    next_steps::finish_enrollment(machine, octez_node, &keys).await?;

    // In a terminal, the command now waits for two more machines, and the operator may never see it
    // end.
    if prompt.is_attended() {
        next_steps::show_urgent_problems(machine).await?;
    }
    Ok(())
}

async fn first_levels(octez_node: &OctezNode) -> Result<FirstLevels> {
    let _progress = Progress::start("Querying octez-node");
    Ok(FirstLevels {
        heads: [octez_node.head().await?].into(),
        given: Vec::new(),
        margin: MARGIN,
    })
}

/// A single machine could only sign with the full key, and would then send it to the machines that
/// join.
fn check_no_threshold_key(old: &OldCluster) -> Result<()> {
    let Some(key) = old.threshold_keys().next() else {
        return Ok(());
    };
    Err(ExitError::failed(format!(
        "{UNCHANGED} {} is a threshold key, so a single node cannot sign with it.\n\
         Keep the full key offline, and see {}.",
        key.public_key_hash,
        manual::section("threshold-signing", "Recover from quorum loss")
    )))
}

/// Checks that this node is really the last one. A peer that is running may only need its
/// connection repaired.
async fn check_peers_unreachable(machine: &Machine) -> Result<()> {
    let _progress = Progress::start("Looking for the old nodes");
    let status = machine.admin_client()?.status().await?;
    let peers = status
        .nodes
        .iter()
        .filter(|node| status.me != Some(node.id));

    for peer in peers {
        // A peer can be up without being connected to this node, so also try its address directly.
        let is_running = peer.is_responsive()
            || fetch_fingerprint(&peer.address).await == Some(peer.fingerprint);
        if is_running {
            let peer = peer.describe();
            return Err(ExitError::failed(format!(
                "{peer} is still running, so {UNCHANGED} Run `quorate check` there."
            )));
        }
    }
    Ok(())
}

/// A key can be disabled because another signer is using it, so only a person may override that
/// with a backup.
fn confirm_enabling_again(key: &PublicKeyHash, prompt: Prompt) -> Result<()> {
    let declined = format!(
        "this cluster has disabled {key}, so {UNCHANGED}\n\
         Run `quorate check` first. To enable the key with the backup's policy, run this in a \
         terminal without --yes."
    );
    if !prompt.is_attended() {
        return Err(ExitError::failed(declined));
    }

    let question = format!(
        "This cluster has disabled {key}, possibly because another signer is using it.\n\
         Enable it again, with the policy from the backup?"
    );
    Prompt::interactive_only().require(&question, &declined)
}

fn confirm_old_nodes_stopped(prompt: Prompt) -> Result<()> {
    prompt.require(
        "\nIf an old node ever starts again with its data, you can be slashed for double signing.\n\
         Are the old nodes shut down, and will you erase their disks?",
        UNCHANGED,
    )
}

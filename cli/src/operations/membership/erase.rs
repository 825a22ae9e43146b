//! Deletes a node and its secrets, after checking that no cluster needs it.
//!
//! `status.removal` is another node's claim that the cluster has carried on without this one.
//!
//! The order of the steps matters. The node stops before its final backup, so that the backup
//! covers everything that it has stored. Passwords are deleted after the keys that they protect,
//! and `node.toml` goes last, because a second run needs it to find whatever is left.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use node::config::{Config, KeystoreConfig, PasswordSource};
use node::exit::ExitError;
use node::keys::secret_files;
use raft_store::data_dir::DataDir;
use raft_store::data_dir::layout::{self, Lifetime};
use raft_store::disk;
use raft_store::identity::ClusterState;
use status::phrasing::join_with_and;
use status::{Status, manual};
use tezos::PublicKeyHash;

use crate::Result;
use crate::local::machine::{Machine, systemctl};
use crate::local::user;
use crate::operations::config::settings;
use crate::operations::key::pending;
use crate::recovery::backups;
use crate::ui::{Progress, Prompt, Style, Text, output, prompt};

const UNCHANGED: &str = "nothing was deleted.";

pub(crate) async fn run(machine: &Machine, prompt: Prompt) -> Result<()> {
    let config = machine.config()?;
    // Wait for the status first: a node that has just started may be about to learn that it was
    // removed.
    let status = running_status(machine).await?;
    check_unneeded(machine, &config, status.as_ref(), prompt).await?;

    let (keys, key_files): (BTreeSet<_>, Vec<_>) = secret_files(&config.keystores).unzip();
    if keys.is_empty() && !machine.has_node() {
        require_in_person(&format!(
            "{} contains no node and no keys. Is its volume mounted?",
            config.data_dir.display()
        ))?;
    }

    // A key in an HSM or a device has no file here.
    let enrolled = status.iter().flat_map(|status| &status.keys);
    let affected = Vec::from_iter(enrolled.map(|key| key.key).chain(keys.iter().copied()));
    pending::warn(&config, status.as_ref(), &affected).await;
    prompt.require(&question(&keys), UNCHANGED)?;

    // The node may have regained its quorum while the question was open.
    if let Some(status) = running_status(machine).await? {
        check_not_signing(machine, &status).await?;
    }
    machine.stop().await?;
    write_final_backup(machine, &config)?;

    if machine.is_service() {
        let _progress = Progress::start("Disabling the service");
        systemctl("disable --now quorate quorate-backup.timer")?;
    }
    user::on_own_thread(|| erase_data(&config, &key_files))?;
    report_deleted("this machine's node.");
    if !keys.is_empty() {
        report_deleted(&format!(
            "the secret key or share of {}. Deleted files can survive on SSDs and in backups.",
            join_with_and(&keys)
        ));
    }

    erase_settings(machine, &config, &key_files)?;
    if config.backup_dir.exists() {
        report_kept(&format!(
            "the high watermarks in {}. They contain no secrets.",
            config.backup_dir.display()
        ));
    }
    Ok(())
}

fn question(keys: &BTreeSet<PublicKeyHash>) -> String {
    if keys.is_empty() {
        return "This node has no key files. Delete it?".to_owned();
    }

    format!(
        "This machine may have the only copy of {}. Make sure that you have each key offline, or \
         on nodes where `quorate key check` succeeds and `quorate key list` shows it as enabled.\n\
         Delete this node and its keys?",
        join_with_and(keys)
    )
}

/// Returns whether the node belongs to a cluster, assuming that it does if we can't tell.
fn may_be_member(machine: &Machine, config: &Config) -> bool {
    let cluster = DataDir::cluster_at(&config.data_dir);
    matches!(cluster, None | Some(ClusterState::Bound(_))) && machine.has_node()
}

/// Checks that no baker depends on this node.
///
/// We never start a stopped node to find out, because its cluster may have been recovered
/// elsewhere, and both clusters could then sign.
///
/// A node is plainly unneeded if it is in no cluster or has no enabled key, and plainly needed if
/// it has both a quorum and an enabled key. That leaves a node that is stopped or has no quorum. It
/// may have been replaced, or it may be the last survivor that a recovery needs, and it can't tell
/// which. A person must then decide, unless there is proof that the key signs without it.
async fn check_unneeded(
    machine: &Machine,
    config: &Config,
    status: Option<&Status>,
    prompt: Prompt,
) -> Result<()> {
    if !may_be_member(machine, config) {
        return Ok(());
    }

    let Some(status) = status else {
        if let Ok(export) = machine.export_disk()
            && export.keys.iter().all(|key| !key.enrolled.enabled)
        {
            return Ok(());
        }
        return ask_if_unneeded("is stopped");
    };
    if status.fault_tolerance.is_some() || enabled_key(machine).await?.is_none() {
        return check_not_signing(machine, status).await;
    }

    let Some(report) = &status.removal else {
        return ask_if_unneeded("has no quorum");
    };

    // Anyone can send such a report, so a script can act on it only with proof that the key is
    // signing without this node.
    if prompt.assumes_yes() && report.has_newer_signature {
        return Ok(());
    }
    require_in_person(&format!(
        "The node at {} reports that this node was removed, but this node cannot verify that.\n\
         Run `quorate status` on a working node. Is {} missing from its list?",
        report.address.without_default_port(),
        config.peers_address.without_default_port()
    ))
}

/// Returns the node's status, or `None` if the node is stopped or exits while we wait for it.
async fn running_status(machine: &Machine) -> Result<Option<Status>> {
    match machine.status().await {
        Ok(status) => Ok(Some(status)),
        Err(_) if machine.pid()?.is_none() => Ok(None),
        Err(error) => Err(error),
    }
}

async fn enabled_key(machine: &Machine) -> Result<Option<PublicKeyHash>> {
    Ok(machine
        .admin_client()?
        .keys()
        .await?
        .enabled()
        .first()
        .copied())
}

/// Refuses if this node is part of a quorum that has an enabled key.
async fn check_not_signing(machine: &Machine, status: &Status) -> Result<()> {
    if status.fault_tolerance.is_none() {
        return Ok(());
    }
    let Some(key) = enabled_key(machine).await? else {
        return Ok(());
    };

    Err(ExitError::failed(format!(
        "this node is in a working cluster that signs with {key}, so {UNCHANGED}\n\
         To replace this machine, run `quorate invite {}` on another node.\n\
         To stop using Quorate, see {}.",
        status.own_name(),
        manual::page("uninstall")
    )))
}

fn ask_if_unneeded(state: &str) -> Result<()> {
    require_in_person(&format!(
        "This node {state}, and its cluster may still need it. To find out, run `quorate status` \
         on a working node. If this node is listed there, even as unreachable, answer no. If \
         this is your last node and you want to keep baking, answer no and run `quorate \
         recover` instead.\n\
         Has this node been removed, or is its cluster gone for good?"
    ))
}

/// Requires a yes that `--yes` can't give.
fn require_in_person(question: &str) -> Result<()> {
    if !prompt::has_terminal() {
        return Err(ExitError::failed(format!(
            "{UNCHANGED} Run this command in a terminal to answer the following:\n{question}"
        )));
    }
    Prompt::interactive_only().require(question, UNCHANGED)
}

/// Saves the stopped node's watermarks, which a later recovery or migration may need.
fn write_final_backup(machine: &Machine, config: &Config) -> Result<()> {
    match machine.export_disk() {
        Ok(export) if !export.keys.is_empty() => {
            backups::write(&export, &config.backup_dir)?;
            Ok(())
        }
        Err(_) if may_be_member(machine, config) => require_in_person(
            "This node's high watermarks cannot be read. Continue without backing them up?",
        ),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Deletes the node's data and keys. The calling thread becomes the node's user, so that a symlink
/// in the data directory can't make root delete anything else.
fn erase_data(config: &Config, key_files: &[PathBuf]) -> Result<()> {
    user::become_owner(config)?;
    if config.data_dir.exists() {
        DataDir::erase(&config.data_dir)?;
    }

    // These include the restrictions on key shares, so they must outlast the key files.
    let side_files: Vec<_> = layout::paths(&config.data_dir, Lifetime::Machine).collect();
    let files = key_files
        .iter()
        .chain(&side_files)
        .chain(&config.rollback_guard_file);
    for path in files {
        disk::remove(path)?;
    }

    for dir in config.keystores.iter().filter_map(KeystoreConfig::dir) {
        if dir.exists() {
            disk::sync_dir(dir)?;
            // This fails if the directory contains other files, which we want to keep.
            fs::remove_dir(dir).ok();
        }
    }
    Ok(())
}

/// Deletes the files that `setup` or `join` generated, and lists what is left for the operator.
fn erase_settings(machine: &Machine, config: &Config, erased_files: &[PathBuf]) -> Result<()> {
    let is_generated = settings::is_generated(machine);

    // A directory that is merely missing could be on an unmounted volume, and the keys there would
    // be lost with their password.
    let was_erased =
        |dir: &Path| !dir.exists() && erased_files.iter().any(|file| file.starts_with(dir));

    for keystore in &config.keystores {
        match keystore.secret() {
            Some(PasswordSource::File(path))
                if is_generated
                    && keystore.dir().is_none_or(was_erased)
                    && path.parent() == machine.config_file.parent() =>
            {
                disk::remove(path)?;
                report_deleted(&format!("the password or PIN in {}.", path.display()));
            }
            Some(source) => report_kept(&format!("the password or PIN in {source}.")),
            None => {}
        }

        match keystore {
            KeystoreConfig::File { .. } => {}
            KeystoreConfig::Pkcs11(_) | KeystoreConfig::Sealed { .. } => {
                report_kept("the keys in your HSM or TPM. Use the vendor's tools to delete them.");
            }
            KeystoreConfig::Signer(device) => report_kept(&format!(
                "the keys of the signer at {}. Stop it, and unplug its device.",
                device.address
            )),
        }
    }

    if is_generated {
        return Ok(disk::remove(&machine.config_file)?);
    }
    report_kept(&format!(
        "{}, which Quorate did not create.",
        machine.config_file.display()
    ));
    Ok(())
}

fn report_deleted(item: &str) {
    output::print(&Text::new(Style::Success, "Deleted: ").then(Style::Plain, item));
}

fn report_kept(item: &str) {
    output::print(&Text::new(Style::Heading, "Kept: ").then(Style::Plain, item));
}

//! Deletes a node and its secrets, after checking that no cluster needs it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use node::config::{Config, KeystoreConfig, PasswordSource};
use node::exit::ExitError;
use node::keys::secret_files;
use raft_store::data_dir::DataDir;
use raft_store::disk;
use raft_store::identity::ClusterState;
use status::Status;
use status::words::and;
use tezos::PublicKeyHash;

use super::{backups, settings};
use crate::Result;
use crate::local::machine::{Machine, systemctl};
use crate::local::user;
use crate::ui::output::line;
use crate::ui::{Prompt, prompt};

/// What else a node keeps in its data directory.
const NOTES: &str = "admin.sock drill.json invitation.json names.json other-signers.json rejected-pins shared-keys.json shared-keys.lock";

const UNCHANGED: &str = "nothing was deleted.";

pub(crate) async fn run(machine: &Machine, prompt: Prompt) -> Result<()> {
    let config = machine.config()?;
    check_unneeded(machine, &config, prompt).await?;
    let files = Vec::from_iter(secret_files(&config.keystores));
    if files.is_empty() && !machine.has_node() {
        let question = format!(
            "{} has no node and no key. Is its volume mounted?",
            config.data_dir.display()
        );
        ask_person(&question)?;
    }
    let keys = and(BTreeSet::from_iter(files.iter().map(|(key, _)| key)));
    let question = match files.is_empty() {
        true => "Delete the node of this machine? It has no key file.".to_owned(),
        false => format!(
            "This machine may have the only copy of {keys}.\nYou need each one offline, or on nodes where `quorate key \
             check` succeeds and `quorate key list`\nshows it as enabled. Delete the node and these keys?"
        ),
    };
    prompt.require(&question, UNCHANGED)?;
    // The question may have been open for long.
    if let Some(status) = running_status(machine).await? {
        check_not_signing(machine, &status).await?;
    }
    machine.stop().await?;
    let export = machine.export_disk().ok();
    if export.is_none() && is_member(machine, &config) {
        let question = "The high watermarks of this node cannot be read, so no backup of them is made. Continue?";
        ask_person(question)?;
    }
    if let Some(export) = export.filter(|export| !export.keys.is_empty()) {
        backups::write(&export, &config.backup_dir)?;
    }
    if machine.is_service() {
        systemctl("disable --now quorate quorate-backup.timer")?;
    }
    user::on_own_thread(|| erase_data(&config, &files))?;
    line("The node of this machine is deleted.");
    if !files.is_empty() {
        line(&format!(
            "Deleted: the secret key or share of {keys}.\nSSDs and backups keep deleted files."
        ));
    }
    erase_settings(machine, &config, &files)?;
    if config.backup_dir.exists() {
        line(&format!(
            "Kept: the high watermarks in {}. They have no secret.",
            config.backup_dir.display()
        ));
    }
    Ok(())
}

/// Returns whether the node may be in a cluster.
fn is_member(machine: &Machine, config: &Config) -> bool {
    matches!(
        DataDir::cluster_at(&config.data_dir),
        None | Some(ClusterState::Bound(_))
    ) && machine.has_node()
}

/// Checks that no baker depends on this node. One that is off is not started for that: it may be of a lost cluster.
async fn check_unneeded(machine: &Machine, config: &Config, prompt: Prompt) -> Result<()> {
    // This comes first, because a node that has just started may be about to learn that it was removed.
    let status = running_status(machine).await?;
    if !is_member(machine, config) {
        return Ok(());
    }

    let Some(status) = status else {
        if machine
            .export_disk()
            .is_ok_and(|export| export.keys.iter().all(|key| !key.enrolled.enabled))
        {
            return Ok(());
        }
        return ask_if_unneeded("is off");
    };
    if status.may_fail.is_some() || enabled_key(machine).await?.is_none() {
        return check_not_signing(machine, &status).await;
    }

    let Some(report) = &status.removal else {
        return ask_if_unneeded("has no quorum");
    };
    let question = format!(
        "The node at {} reports that this node was removed, but this node cannot verify that.\n\
         Run `quorate cluster status` on a working node. Is {} missing from its list?",
        report.address.short(),
        config.peers_address
    );

    // Anyone can send such a report, so a script may act on it only with proof that the key signs without this node.
    if prompt.assumes_yes() && report.has_newer_signature {
        return Ok(());
    }
    ask_person(&question)
}

/// Returns the status of the node, or `None` if it is off or exits while we wait for it.
async fn running_status(machine: &Machine) -> Result<Option<Status>> {
    match machine.status().await {
        Ok(status) => Ok(Some(status)),
        Err(_) if machine.pid()?.is_none() => Ok(None),
        Err(error) => Err(error),
    }
}

async fn enabled_key(machine: &Machine) -> Result<Option<PublicKeyHash>> {
    Ok(machine.node()?.keys().await?.enabled().first().copied())
}

/// Refuses if this node is part of a quorum that has an enabled key.
async fn check_not_signing(machine: &Machine, status: &Status) -> Result<()> {
    if status.may_fail.is_none() {
        return Ok(());
    }
    let Some(key) = enabled_key(machine).await? else {
        return Ok(());
    };
    Err(ExitError::failed(format!(
        "this node signs with {key}, so {UNCHANGED}\nTo retire only this machine, run on another node: quorate invite {}\n\
         To stop baking with Quorate, see \"Move back\" in migrate.md.",
        status.own_name()
    )))
}

fn ask_if_unneeded(state: &str) -> Result<()> {
    let question = format!(
        "This node {state}, and its cluster may still need it. Run `quorate cluster status` on a node that works.\n\
         If this is your last node and you want to keep baking, answer no and run `quorate recover` instead.\n\
         Is this one missing from that list, or is its cluster gone for good?"
    );
    ask_person(&question)
}

/// Asks a question that `--yes` does not answer.
fn ask_person(question: &str) -> Result<()> {
    if !prompt::has_terminal() {
        return Err(ExitError::failed(format!(
            "{UNCHANGED} Only a person in a terminal can answer this:\n{question}"
        )));
    }
    Prompt::in_person().require(question, UNCHANGED)
}

/// Runs as the user of the node, so no link in its directory leads root elsewhere.
fn erase_data(config: &Config, keys: &[(PublicKeyHash, PathBuf)]) -> Result<()> {
    user::become_owner(config)?;
    if config.data_dir.exists() {
        DataDir::erase(&config.data_dir)?;
    }
    let notes = NOTES.split(' ').map(|name| config.data_dir.join(name));
    for path in keys
        .iter()
        .map(|(_, path)| path.clone())
        .chain(notes)
        .chain(config.rollback_guard_file.clone())
    {
        disk::remove(&path).map_err(ExitError::io)?;
    }
    for dir in config
        .keystores
        .iter()
        .filter_map(KeystoreConfig::dir)
        .filter(|dir| dir.exists())
    {
        disk::sync_dir(dir).map_err(ExitError::io)?;
        // A directory with other files stays.
        fs::remove_dir(dir).ok();
    }
    Ok(())
}

/// Deletes what `setup` or `join` has written, and names what a person has.
fn erase_settings(
    machine: &Machine,
    config: &Config,
    keys: &[(PublicKeyHash, PathBuf)],
) -> Result<()> {
    let is_ours = settings::is_ours(machine);
    for keystore in &config.keystores {
        // A password may be the only way to the keys on a volume that is not mounted.
        let is_gone =
            |dir: &Path| !dir.exists() && keys.iter().any(|(_, file)| file.starts_with(dir));
        match keystore.secret() {
            Some(PasswordSource::File(path))
                if is_ours
                    && keystore.dir().is_none_or(is_gone)
                    && path.parent() == machine.file.parent() =>
            {
                disk::remove(path).map_err(ExitError::io)?;
                line(&format!(
                    "Deleted: the password or PIN in {}.",
                    path.display()
                ));
            }
            Some(secret) => line(&format!("Kept: the password or PIN in {secret}.")),
            None => {}
        }
        if let Some(device) = keystore.device() {
            line(&format!(
                "Kept: the keys of the signer at {}. Stop it, and unplug its device.",
                device.address
            ));
        } else if !matches!(keystore, KeystoreConfig::File { .. }) {
            line("Kept: the keys in your HSM or TPM. Only its own tools delete them.");
        }
    }
    match is_ours {
        true => disk::remove(&machine.file).map_err(ExitError::io)?,
        false => line(&format!(
            "Kept: {}, which you have written.",
            machine.file.display()
        )),
    }
    Ok(())
}

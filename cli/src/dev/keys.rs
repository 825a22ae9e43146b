//! Generates the test keys, one per curve, and stores a copy on every node.

use std::fs;
use std::path::Path;

use node::config::PasswordSource;
use node::exit::ExitError;
use node::keys::file::{self, public_keys};
use raft_store::data_dir::layout;
use raft_store::disk;
use tezos::{PublicKey, SecretKey};

use super::config::Plan;
use super::process::NodeProcess;
use super::token::{self, random_password};
use crate::Result;

/// Creates the keys that no previous run has, and returns all public keys.
pub(super) async fn create(plan: &Plan, nodes: &[NodeProcess]) -> Result<Vec<PublicKey>> {
    let list_file = plan.dir.join("public-keys");
    let password_file = plan.dir.join("password");
    let mut keys = match fs::read_to_string(&list_file) {
        Ok(text) => text
            .lines()
            .map(str::parse)
            .collect::<Result<_, _>>()
            .map_err(ExitError::failed)?,
        Err(_) => from_key_files(nodes, &password_file).unwrap_or_default(),
    };

    let mut missing = plan.curves.clone();
    missing.retain(|curve| !keys.iter().any(|key| key.curve() == *curve));
    if missing.is_empty() && !keys.is_empty() {
        return Ok(keys);
    }

    // Keep an existing password, because other keys may be encrypted with it.
    if !password_file.exists() {
        disk::write_atomically(&password_file, &[random_password()?.as_bytes()])
            .map_err(ExitError::failed)?;
    }
    let password = PasswordSource::File(password_file).read()?;

    let mut secrets = Vec::new();
    for curve in &missing {
        let secret = SecretKey::generate(*curve).map_err(ExitError::failed)?;
        let encrypted = secret
            .encrypt(password.as_bytes())
            .map_err(ExitError::failed)?;
        secrets.push((secret, encrypted));
    }

    for node in nodes {
        let dir = node.data_dir().join(layout::KEY_FILES);
        disk::create_dir(&dir).map_err(ExitError::failed)?;
        if plan.tokens.contains(&node.id()) {
            token::create(node, secrets.iter().map(|(secret, _)| secret)).await?;
            continue;
        }
        for (secret, encrypted) in &secrets {
            file::write(&dir, secret.public_key(), encrypted).map_err(ExitError::failed)?;
        }
    }

    // Write the list last, because it tells the next run that every node has its keys.
    keys.extend(
        secrets
            .iter()
            .map(|(secret, _)| secret.public_key().clone()),
    );
    keys.sort_by_key(|key| plan.curves.iter().position(|curve| *curve == key.curve()));
    let text: String = keys.iter().map(|key| format!("{key}\n")).collect();
    disk::write_atomically(&list_file, &[text.as_bytes()]).map_err(ExitError::failed)?;
    Ok(keys)
}

/// Reads the keys from the nodes' key files, provided that all nodes have the same ones. This
/// covers clusters created by the pre-release build 5d0fd31, which wrote no list.
fn from_key_files(nodes: &[NodeProcess], password_file: &Path) -> Option<Vec<PublicKey>> {
    let password = PasswordSource::File(password_file.to_owned()).read().ok()?;
    let keys_by_node: Vec<_> = nodes
        .iter()
        .map(|node| public_keys(&node.data_dir().join(layout::KEY_FILES), &password).ok())
        .collect::<Option<_>>()?;

    let first = keys_by_node.first()?;
    if first.is_empty() || keys_by_node.iter().any(|keys| keys != first) {
        return None;
    }
    Some(first.clone())
}

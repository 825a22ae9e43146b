//! The keys of the cluster: one for each curve, the same on every node.

use std::fs;
use std::path::Path;

use node::config::PasswordSource;
use node::exit::ExitError;
use node::keys::file::{self, public_keys};
use raft_store::disk;
use tezos::{PublicKey, SecretKey};

use super::config::Plan;
use super::process::NodeProcess;
use super::token::{self, random};
use crate::Result;

/// Returns the public keys. Creates the keys first, unless an earlier run did.
pub(super) async fn create(plan: &Plan, nodes: &[NodeProcess]) -> Result<Vec<PublicKey>> {
    let list = plan.dir.join("public-keys");
    if let Ok(text) = fs::read_to_string(&list) {
        let keys = text.lines().map(str::parse);
        return keys.collect::<Result<_, _>>().map_err(ExitError::failed);
    }
    let file = plan.dir.join("password");
    if let Some(keys) = listed_by_files(nodes, &file) {
        return Ok(keys);
    }
    // Other keys may be encrypted with it.
    if !file.exists() {
        disk::write_atomically(&file, &[random()?.as_bytes()]).map_err(ExitError::failed)?;
    }
    let password = PasswordSource::File(file).read()?;
    let mut secrets = Vec::new();
    for curve in &plan.curves {
        let secret = SecretKey::generate(*curve).map_err(ExitError::failed)?;
        let encrypted = secret.encrypt(password.as_bytes());
        secrets.push((secret, encrypted.map_err(ExitError::failed)?));
    }
    for node in nodes {
        let dir = node.data_dir().join("keys");
        disk::create_dir(&dir).map_err(ExitError::failed)?;
        if plan.tokens.contains(&node.id()) {
            token::create(node, secrets.iter().map(|(secret, _)| secret)).await?;
            continue;
        }
        for (secret, encrypted) in &secrets {
            file::write(&dir, secret.public_key(), encrypted).map_err(ExitError::failed)?;
        }
    }
    // Last: if this run is interrupted before, the next one creates all keys again.
    let keys = secrets.iter().map(|(secret, _)| secret.public_key());
    let text: String = keys.clone().map(|key| format!("{key}\n")).collect();
    disk::write_atomically(&list, &[text.as_bytes()]).map_err(ExitError::failed)?;
    Ok(keys.cloned().collect())
}

/// Returns the keys of a cluster that 5d0fd31 has created. It wrote no list.
fn listed_by_files(nodes: &[NodeProcess], password: &Path) -> Option<Vec<PublicKey>> {
    let password = PasswordSource::File(password.to_owned()).read().ok()?;
    let of_node = |node: &NodeProcess| public_keys(&node.data_dir().join("keys"), &password).ok();
    let keys: Vec<_> = nodes.iter().map(of_node).collect::<Option<_>>()?;
    let first = keys.first()?;
    let is_complete = !first.is_empty() && keys.iter().all(|keys| keys == first);
    is_complete.then(|| first.clone())
}

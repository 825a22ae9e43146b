//! Opens an HSM (a PKCS#11 token) for a command, using the same module and PIN as the node.

use std::sync::Arc;
use std::time::Duration;

use hsm::parent::{Ceremony, LoginLock};
use hsm::{KeyName, NewKey};
use node::config::{Config, TokenSource};
use node::exit::{Exit, ExitError};
use node::keys::file_lock::FileLock;
use node::keys::pin::PinSource;
use node::keys::token;
use raft_store::data_dir::DataDir;
use raft_store::data_dir::layout;
use tezos::PublicKeyHash;

use super::keystore::{StoredKey, StoredSecrets};
use crate::Result;
use crate::local::runtime;
use crate::ui::{Progress, output};

/// Long enough for most key operations, although some HSMs take minutes.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// Keeps other commands of this node from using an HSM until the lock is dropped.
fn lock_tokens(config: &Config) -> Result<LoginLock> {
    if DataDir::owner(&config.data_dir).is_none() {
        return Err(ExitError::new(
            Exit::Identity,
            format!(
                "{} does not contain a node; run `quorate init` first",
                config.data_dir.display()
            ),
        ));
    }

    let _progress = Progress::countdown(
        "Waiting for another command to release the HSM",
        LOCK_TIMEOUT,
    );
    let path = config.data_dir.join(layout::TOKEN_LOCK);
    match FileLock::wait(&path, LOCK_TIMEOUT)? {
        lock @ LoginLock::Acquired(_) => Ok(lock),
        LoginLock::HeldBy(process) => Err(ExitError::failed(format!(
            "{process} is using this node's HSM and has locked {}; wait for it to finish or stop \
             it, then try again",
            path.display()
        ))),
    }
}

/// Logs in to an HSM and runs `work`. A PIN that was rejected earlier is not retried, because that
/// could lock the token.
pub(crate) fn with_token<T>(
    config: &Config,
    source: &TokenSource,
    work: impl AsyncFnOnce(&mut Ceremony) -> Result<T>,
) -> Result<T> {
    let _lock = lock_tokens(config)?;
    let token_config = token::token_config(source, &config.keystores, config.times.sign_timeout);
    let pin = PinSource::new(source.pin.clone(), &config.data_dir);

    let _progress = Progress::start("Waiting for the HSM");
    runtime()?.block_on(async {
        let mut token = Ceremony::open(token_config, Arc::new(pin)).await?;
        work(&mut token).await
    })
}

/// Describes a key that is now in an HSM, and warns if the configuration hides it from the node.
pub(crate) fn describe_stored(
    source: &TokenSource,
    key: &NewKey,
    next_step: &str,
) -> StoredSecrets {
    let is_listed = source.keys.iter().any(|listed| listed.name == key.name);
    if !source.keys.is_empty() && !is_listed {
        output::warning(
            "this [[keystore]] uses only the keys in its `key` list; add this key there, then \
             restart the node",
        );
    }

    let note = format!("Stored in the HSM as the {}. {next_step}", key.name);
    StoredKey::new(&key.public_key, None, &key.name).with_note(note)
}

pub(crate) async fn find_key_name(token: &Ceremony, key: &PublicKeyHash) -> Result<KeyName> {
    for entry in token.keys().await? {
        if entry.key.is_ok_and(|public_key| public_key.hash() == *key) {
            return Ok(entry.name);
        }
    }
    Err(ExitError::failed(format!(
        "the token {:?} does not have {key}",
        token.token().label
    )))
}

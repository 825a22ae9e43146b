//! Opens an HSM for a command, with the same module, PIN and rules as the node.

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
use tezos::{PublicKey, PublicKeyHash};

use super::keystore::{Stored, StoredKey};
use crate::Result;
use crate::local::runtime;
use crate::ui::output;

/// The lock file in the data directory. Two commands that both find a name free would both use it.
const LOCK: &str = "token.lock";

/// How long to wait for the lock. Most keys take seconds, but some HSMs take minutes.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// Keeps other commands of this node from using an HSM until the lock is dropped.
fn lock_tokens(config: &Config) -> Result<LoginLock> {
    if DataDir::owner(&config.data_dir).is_none() {
        let what = format!(
            "{}: no node here; run `quorate init` first",
            config.data_dir.display()
        );
        return Err(ExitError::new(Exit::Identity, what));
    }
    let path = config.data_dir.join(LOCK);
    match FileLock::wait(&path, LOCK_TIMEOUT)? {
        lock @ LoginLock::Acquired(_) => Ok(lock),
        LoginLock::HeldBy(process) => Err(ExitError::failed(format!(
            "{process} is using an HSM of this node and has locked {}; wait for it or stop it, then \
             try again",
            path.display()
        ))),
    }
}

/// Opens an HSM and runs `work` with it. It does not try a PIN that was rejected before.
pub(crate) fn with_token<T>(
    config: &Config,
    source: &TokenSource,
    work: impl AsyncFnOnce(&mut Ceremony) -> Result<T>,
) -> Result<T> {
    let _lock = lock_tokens(config)?;
    let place = token::token_config(source, &config.keystores, config.times.sign_timeout);
    let pin = PinSource::new(source.pin.clone(), &config.data_dir);
    runtime()?.block_on(async {
        let mut token = Ceremony::open(place, Arc::new(pin)).await?;
        work(&mut token).await
    })
}

/// Describes a key in an HSM, and what to do next.
pub(crate) fn stored(source: &TokenSource, key: &NewKey, next: &str) -> Stored {
    let listed = source.keys.iter().any(|wanted| wanted.name == key.name);
    if !source.keys.is_empty() && !listed {
        output::note("add this key to the list `key` of its [[keystore]], then restart the node");
    }
    let next = format!("the HSM has it as the {}; {next}", key.name);
    StoredKey::new(&key.public_key, None, &key.name).with_note(next)
}

/// Finds the name of a key in an HSM.
pub(crate) async fn find(token: &Ceremony, key: &PublicKeyHash) -> Result<KeyName> {
    let mut keys = token.keys().await?.into_iter();
    let found = keys.find(|found| {
        let public_key = found.key.as_ref().map(PublicKey::hash);
        public_key.is_ok_and(|hash| hash == *key)
    });
    found.map(|found| found.name).ok_or_else(|| {
        let what = format!("the token {:?} does not have {key}", token.token().label);
        ExitError::failed(what)
    })
}

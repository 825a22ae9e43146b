//! Checks that a running node would have the same keys after a restart.

use std::collections::BTreeSet;

use raft_store::disk;
use tezos::PublicKeyHash;

use super::Keyring;
use crate::config::PasswordSource;
use crate::exit::ExitError;
use crate::keys::scan::secret_files;

impl Keyring {
    /// Reads every key, share and password file from the disk, without changing the keys in use. A
    /// missing file counts only for the `enabled` keys, because the others may have been retired.
    pub(crate) fn verify_files(&self, enabled: &[PublicKeyHash]) -> Result<(), ExitError> {
        for keystore in &self.config {
            let secret = keystore.secret().and_then(PasswordSource::path);
            for path in keystore.dir().into_iter().chain(secret.as_deref()) {
                disk::evict_from_cache(path);
            }
        }

        self.check_files()?;
        for store in self.stores() {
            store.verify_files()?;
        }

        // The deterministic keystores are those that sign in memory, with secrets from files.
        let on_disk: BTreeSet<_> = secret_files(&self.config).map(|(key, _)| key).collect();
        let is_lost = |key: &&PublicKeyHash| self.is_deterministic(key) && !on_disk.contains(key);
        let Some(key) = enabled.iter().find(is_lost) else {
            return Ok(());
        };
        Err(ExitError::failed(format!(
            "the file for {key} is missing, so the key exists only in memory; store it again with \
             `quorate key import`, or run `quorate key reload` if you removed it on purpose"
        )))
    }
}

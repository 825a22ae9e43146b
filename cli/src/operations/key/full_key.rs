//! The offline file that holds the full key behind a threshold key, and counts its splits.
//!
//! Only `quorate key split` reads this format, so the file can't be imported on a node by mistake.
//!
//! The file is JSON, with `whole_key_format` set to 1 and a `splits` counter. Each key's `locked`
//! field uses Octez's `encrypted:` format. The password is prefixed with `whole key:` so that no
//! other command can open the key by mistake.

use std::fs;
use std::path::Path;

use node::exit::ExitError;
use node::input;
use node::json_file;
use serde::{Deserialize, Serialize};
use tezos::{EncryptedSecretKey, PublicKey, SecretKey};

use super::passwords::{Passwords, SecretKind};
use super::shares::FULL_KEY_FILE;
use crate::Result;
use crate::ui::output;

const FORMAT: u32 = 1;
/// A real file is under 1,000 bytes.
const BYTES_MAX: usize = 16_384;

#[derive(Deserialize, Serialize)]
pub(crate) struct FullKeyFile {
    whole_key_format: u32,
    #[serde(rename = "splits")]
    pub(crate) last_split_number: u64,
    /// Whether the operator chose the password, as happens without `--whole-key`. Later splits of
    /// such a key put all shares in one directory.
    pub(crate) chosen_password: bool,
    /// The consensus key, followed by its companion key if there is one.
    keys: Vec<Key>,
}

#[derive(Deserialize, Serialize)]
struct Key {
    public_key: PublicKey,
    #[serde(rename = "locked")]
    encrypted_secret: EncryptedSecretKey,
}

impl FullKeyFile {
    pub(crate) fn new(
        keys: &[SecretKey],
        password: &[u8],
        chosen_password: bool,
        last_split_number: u64,
    ) -> Result<Self> {
        // This adds a prefix, so that Octez can't decrypt a secret that is copied out of the file.
        let password = SecretKind::FullKey.cipher_password(password);
        let keys = keys.iter().map(|key| {
            Ok(Key {
                public_key: key.public_key().clone(),
                encrypted_secret: key.encrypt(password.as_bytes())?,
            })
        });

        Ok(Self {
            whole_key_format: FORMAT,
            last_split_number,
            chosen_password,
            keys: keys.collect::<Result<_>>()?,
        })
    }

    /// Returns whether the text looks like this format, even if it is truncated.
    pub(crate) fn is_recognized(text: &str) -> bool {
        text.contains("whole_key_format") || text.contains("\"locked\":")
    }

    pub(crate) fn parse(text: &str) -> Result<Self> {
        input::extract_json(text)
            .ok()
            .and_then(|json| serde_json::from_str::<Self>(json).ok())
            .filter(|file| file.whole_key_format == FORMAT && !file.keys.is_empty())
            .ok_or_else(|| {
                ExitError::failed(
                    "the full key file is damaged or was written by a newer version; use another \
                     copy",
                )
            })
    }

    pub(crate) fn decrypt(&self, passwords: &Passwords) -> Result<Vec<SecretKey>> {
        self.keys
            .iter()
            .map(|key| passwords.decrypt(&key.encrypted_secret, None, SecretKind::FullKey))
            .collect()
    }

    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        Ok(json_file::write(path, self)?)
    }

    /// Saves the split counter. Failure is only a warning, because the key may have come from a
    /// pipe or a read-only medium.
    pub(crate) fn save_counter(&self, path: &Path) {
        // Resolve any symlink, because the atomic write would replace the link itself.
        let is_saved = match path.canonicalize() {
            Ok(target) if target.is_file() => self.write(&target).is_ok(),
            Ok(_) | Err(_) => false,
        };
        if !is_saved {
            output::warning(&format!(
                "cannot record this split in {}; next time, add `--number {}`",
                path.display(),
                self.last_split_number.saturating_add(1)
            ));
        }
    }
}

/// Warns if the full key was brought to this machine along with the shares. Searches the imported
/// path and the two directories above it.
pub(crate) fn warn_if_nearby(imported: &Path) {
    let imported = std::path::absolute(imported).unwrap_or_default();
    for dir in imported.ancestors().take(3) {
        let Ok(entries) = fs::read_dir(dir) else {
            continue;
        };

        for entry in entries.flatten() {
            let path = entry.path();
            if entry.file_type().is_ok_and(|kind| kind.is_file()) && contains_full_key(&path) {
                output::danger(&format!(
                    "{} contains a full key, and this machine can read it. Move it to your \
                     offline computer rather than deleting it, because it may be the only copy",
                    path.display()
                ));
            }
        }
    }
}

fn contains_full_key(path: &Path) -> bool {
    if path.extension().is_none_or(|extension| extension != "key") {
        return false;
    }
    path.ends_with(FULL_KEY_FILE)
        || input::read_text_file(path, BYTES_MAX)
            .is_ok_and(|text| FullKeyFile::is_recognized(&text))
}

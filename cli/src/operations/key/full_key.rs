//! The file with the whole keys of a split. Only `quorate key split` reads its JSON format.

use std::fs;
use std::path::Path;

use node::exit::ExitError;
use node::input;
use raft_store::disk;
use serde::{Deserialize, Serialize};
use tezos::{EncryptedSecretKey, PublicKey, SecretKey};

use super::passwords::{Passwords, SecretKind};
use super::shares::FULL_KEY_FILE;
use crate::Result;
use crate::ui::output;

const FORMAT: u32 = 1;
/// It has less than 1,000 bytes.
const BYTES_MAX: usize = 16_384;

#[derive(Deserialize, Serialize)]
pub(crate) struct FullKeyFile {
    whole_key_format: u32,
    /// The number of the last split.
    pub(crate) splits: u64,
    /// Whether it was created without `--whole-key`. Scripts that do so expect all shares in one directory.
    pub(crate) chosen_password: bool,
    /// The consensus key first.
    keys: Vec<Key>,
}

#[derive(Deserialize, Serialize)]
struct Key {
    public_key: PublicKey,
    locked: EncryptedSecretKey,
}

impl FullKeyFile {
    pub(crate) fn new(
        keys: &[SecretKey],
        password: &[u8],
        chosen_password: bool,
        splits: u64,
    ) -> Result<Self> {
        let password = SecretKind::FullKey.with(password);
        let keys = keys.iter().map(|key| {
            Ok(Key {
                public_key: key.public_key().clone(),
                locked: key.encrypt(password.as_bytes()).map_err(ExitError::io)?,
            })
        });
        Ok(Self {
            whole_key_format: FORMAT,
            splits,
            chosen_password,
            keys: keys.collect::<Result<_>>()?,
        })
    }

    /// Returns whether a text is such a file, or a piece of one.
    pub(crate) fn is_in(text: &str) -> bool {
        text.contains("whole_key_format") || text.contains("\"locked\":")
    }

    pub(crate) fn parse(text: &str) -> Result<Self> {
        let file = input::json(text)
            .ok()
            .and_then(|json| serde_json::from_str::<Self>(json).ok());
        let what =
            "the file with the whole key is damaged, or of a later version; use another copy";
        file.filter(|it| it.whole_key_format == FORMAT && !it.keys.is_empty())
            .ok_or_else(|| ExitError::failed(what))
    }

    pub(crate) fn open(&self, passwords: &Passwords) -> Result<Vec<SecretKey>> {
        self.keys
            .iter()
            .map(|key| passwords.decrypt(&key.locked, None, SecretKind::FullKey))
            .collect()
    }

    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        let text = serde_json::to_vec_pretty(self).map_err(ExitError::io)?;
        disk::write_atomically(path, &[&text, b"\n"]).map_err(ExitError::io)
    }

    /// Stores the number of the last split. A pipe or a read-only medium cannot take it.
    pub(crate) fn write_again(&self, path: &Path) {
        if path
            .canonicalize()
            .ok()
            .filter(|path| path.is_file())
            .is_none_or(|path| self.write(&path).is_err())
        {
            let (path, next) = (path.display(), self.splits.saturating_add(1));
            output::warning(&format!(
                "{path} cannot count this split; next time, add `--number {next}`"
            ));
        }
    }
}

/// Warns of a whole key that has come to this machine.
pub(crate) fn warn_if_nearby(imported: &Path) {
    let imported = std::path::absolute(imported).unwrap_or_default();
    let near = imported
        .ancestors()
        .take(3)
        .flat_map(fs::read_dir)
        .flatten()
        .flatten();
    let keys = near
        .filter(|file| file.file_type().is_ok_and(|it| it.is_file()))
        .map(|file| file.path());
    for path in keys.filter(|path| path.extension().is_some_and(|it| it == "key")) {
        if path.ends_with(FULL_KEY_FILE)
            || input::file(&path, BYTES_MAX).is_ok_and(|text| FullKeyFile::is_in(&text))
        {
            output::danger(&format!(
                "{} has a whole key, and this machine can read it. Move it to your offline computer: it may be \
                 the only copy",
                path.display()
            ));
        }
    }
}

//! Reads and writes share files, both in a keystore and as the output of `quorate key split`.
//!
//! In a keystore, a key's newest share is `<hash>.share`, and older ones are
//! `<hash>.old-<number>.share`. The files are JSON, and all fields are public except `secret`,
//! which is encrypted or sealed.
//!
//! Below, any t of the n holders can sign, and f is the polynomial of [`Sharing`].
//!
//! | Field | Contents |
//! |---|---|
//! | `format` | 2, or 1 if the file has no `split` field |
//! | `id` | The split's ID: a BLAKE2b-256 hash of a label containing t and n, the coefficients and the holders |
//! | `coefficients` | The t commitments, encoded as public keys. The first is the key's own public key |
//! | `holders`, `holder` | The node IDs of all shareholders, and of this share's holder |
//! | `possession` | The proof of possession |
//! | `split` | The split's `number` and `id`, and the full key's `signature` of `Quorate: split NUMBER is ID.` |
//! | `secret` | f(holder) in Octez's `encrypted:` format, or an object like the one in a sealed file |
//!
//! `quorate key split` writes one file per node and key, encrypted with a random 80-bit password
//! for each node. On import, the node re-encrypts the share with its own password.
//!
//! The format doesn't identify the dealer, so distributed key generation or online resharing could
//! produce the same files in the future.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use raft_store::disk;
use rules::NodeId;
use serde::{Deserialize, Serialize};
use tezos::user_input::is_hidden;
use tezos::{
    Digest, EncryptedSecretKey, PublicKey, PublicKeyHash, SecretKey, Sharing, Signature,
    SplitNumber,
};

use super::error::{damaged, newer_format};
use super::file;
use super::password::Password;
use super::private_file::{self, GROUP_OR_OTHER_ACCESS};
use super::sealed::Sealed;
use super::share::{self, Share};
use crate::config::KeystoreConfig;
use crate::exit::{Exit, ExitError};
use crate::input;
use crate::json_file;

/// A generous limit, since a share file is under 2,000 bytes long.
const FILE_BYTES_MAX: usize = 16_384;

pub const EXTENSION: &str = "share";

const FORMAT: u32 = 2;
const FORMAT_WITHOUT_SPLIT: u32 = 1;

/// The [`file_number`] of `<hash>.share`, which sorts after all numbered files.
const NEWEST: u32 = u32::MAX;

/// A parsed share file whose secret is still encrypted.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ShareFile {
    /// The split's public commitments and holders.
    pub sharing: Sharing,
    /// The node that this share is for.
    pub holder: NodeId,
    /// The full key's proof of possession.
    pub possession: Signature,
    /// The split's signed sequence number. Version 0.6.0 didn't number its splits.
    pub split: Option<SplitNumber>,
    pub secret: ShareSecret,
}

/// The encrypted secret of a share.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(untagged)]
pub enum ShareSecret {
    /// Encrypted with a password, like a key file.
    Encrypted(EncryptedSecretKey),
    /// Encrypted by an HSM, like a sealed file.
    Sealed(Sealed),
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Json {
    format: u32,
    /// A hash of the split. No other check would detect an edit to `holders`.
    id: Digest,
    coefficients: Vec<PublicKey>,
    holders: BTreeSet<u64>,
    holder: NodeId,
    possession: Signature,
    #[serde(skip_serializing_if = "Option::is_none")]
    split: Option<SplitNumber>,
    secret: ShareSecret,
}

impl ShareFile {
    /// Returns whether `text` looks like a share file, or a fragment of one.
    ///
    /// A share's secret has the same format as a full key, and must not be imported as one.
    #[must_use]
    pub fn is_recognized(text: &str) -> bool {
        let has_field = |name| {
            ['"', '”', '“']
                .iter()
                .any(|quote| text.contains(&format!("{name}{quote}:")))
        };

        // Catch a `secret` line that was copied on its own (`BLesk` starts an encrypted BLS key).
        // Share files with such a secret have no `value` or `public_key` field.
        let is_secret_line = has_field("secret")
            && text.contains("BLesk")
            && !has_field("value")
            && !has_field("public_key");
        has_field("coefficients") || has_field("possession") || is_secret_line
    }

    /// Parses and validates a share file. Errors never quote `text`.
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::parse_json(text).or_else(|error| Self::parse_mangled(text).ok_or(error))
    }

    /// Undoes the line breaks, curly quotes and odd spaces that email and word processors
    /// introduce. This is safe because every field is verified.
    fn parse_mangled(text: &str) -> Option<Self> {
        let json = text
            .get(text.find('{')?..=text.rfind('}')?)?
            .replace(['“', '”', '„'], "\"")
            .replace(|c: char| c == ' ' || is_hidden(c), "");
        Self::parse_json(&json).ok()
    }

    fn parse_json(text: &str) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Header {
            format: u32,
        }

        // Read the format on its own first, because a newer one may have fields that we reject.
        let text = input::extract_json(text).map_err(|_other| "it is not JSON")?;
        let Header { format } = serde_json::from_str(text).map_err(describe_json_error)?;
        if !(FORMAT_WITHOUT_SPLIT..=FORMAT).contains(&format) {
            // Avoid the word "reads", by which the CLI and the runbook recognize newer node data.
            return Err(format!(
                "it has format {format}, and this version supports up to {FORMAT}"
            ));
        }

        let json: Json = serde_json::from_str(text).map_err(describe_json_error)?;
        let sharing = Sharing::new(&json.coefficients, json.holders)
            .ok()
            .filter(|sharing| sharing.id() == json.id)
            .ok_or("its `id` does not match its coefficients and holders")?;

        let is_split_valid = match &json.split {
            Some(split) => split.id == json.id && split.is_certified_by(sharing.public_key()),
            None => format == FORMAT_WITHOUT_SPLIT,
        };
        if !is_split_valid {
            return Err("its key has not signed its `split`".to_owned());
        }

        Ok(Self {
            sharing,
            split: json.split,
            holder: json.holder,
            possession: json.possession,
            secret: json.secret,
        })
    }

    /// Returns the hash of the threshold key that this share belongs to.
    pub fn key(&self) -> PublicKeyHash {
        self.sharing.public_key().hash()
    }

    /// Returns whether this file is for the same split and holder as `share`.
    pub(super) fn describes(&self, share: &Share) -> bool {
        self.sharing == *share.sharing() && self.holder == share.holder()
    }

    /// Checks that the decrypted `secret` is the share that this file describes.
    pub fn check(&self, secret: &SecretKey) -> Result<(), &'static str> {
        share::check(&self.sharing, self.holder, &self.possession, secret)
    }

    /// Like [`Self::check`], but also turns the secret into a usable share.
    pub(super) fn open(&self, secret: SecretKey) -> Result<Share, &'static str> {
        Share::new(
            self.sharing.clone(),
            self.holder,
            self.possession.clone(),
            secret,
        )
    }

    /// Decrypts a password-protected share. `path` is only used in error messages.
    pub fn decrypt(&self, path: &Path, password: &Password) -> Result<Share, ExitError> {
        let ShareSecret::Encrypted(encrypted) = &self.secret else {
            let message = format!(
                "{} is sealed; move it to the sealed keystore's directory",
                path.display()
            );
            return Err(ExitError::new(Exit::Config, message));
        };

        let secret = file::decrypt(path, encrypted, password)?;
        self.open(secret).map_err(|reason| damaged(path, reason))
    }

    /// Writes the file atomically. The process exits if the fsync fails.
    pub fn write(&self, path: &Path) -> Result<(), ExitError> {
        let json = Json {
            format: if self.split.is_some() {
                FORMAT
            } else {
                FORMAT_WITHOUT_SPLIT
            },
            split: self.split.clone(),
            id: self.sharing.id(),
            coefficients: self.sharing.coefficients().cloned().collect(),
            holders: self.sharing.holders().clone(),
            holder: self.holder,
            possession: self.possession.clone(),
            secret: self.secret.clone(),
        };

        Ok(json_file::write(path, &json)?)
    }

    /// Stores this share in `dir` as the newest one for its key, keeping those from other splits.
    ///
    /// `source` is the file that the share was read from. If that is already in `dir`, the operator
    /// is changing its password, so it is rewritten in place.
    pub fn store(&self, dir: &Path, source: Option<&Path>) -> Result<PathBuf, ExitError> {
        let key = self.key();
        let mut stored = read_all(dir)?;
        stored.retain(|(_, file)| file.key() == key);

        if let Some(source) = source.and_then(|path| path.canonicalize().ok()) {
            for (path, file) in &stored {
                if file.sharing == self.sharing
                    && path.canonicalize().is_ok_and(|path| path == source)
                {
                    self.write(path)?;
                    return Ok(path.clone());
                }
            }
        }

        // Move the previous share aside, write the new one, and only then remove duplicates. In
        // this order, a crash at any point loses no share.
        let newest = dir.join(format!("{key}.{EXTENSION}"));
        let replaces_other_split = stored
            .iter()
            .any(|(path, file)| *path == newest && file.sharing != self.sharing);
        if replaces_other_split {
            let next = next_file_number(&stored, key);
            let old = dir.join(format!("{key}.old-{next}.{EXTENSION}"));
            disk::rename(&newest, &old)?;
        }

        self.write(&newest)?;

        for (path, file) in &stored {
            if *path != newest && file.sharing == self.sharing {
                remove(path)?;
            }
        }
        Ok(newest)
    }
}

/// Reports only the error's position, because serde's own message can quote the input.
fn describe_json_error(error: serde_json::Error) -> String {
    if error.is_eof() {
        return "it is truncated".to_owned();
    }
    format!(
        "it is invalid at line {} column {}",
        error.line(),
        error.column()
    )
}

/// Returns the number in a share file's name, or `None` if the file isn't named after `key`.
fn file_number(path: &Path, key: PublicKeyHash) -> Option<u32> {
    match path.file_stem()?.to_str()?.strip_prefix(&key.to_string())? {
        "" => Some(NEWEST),
        rest => rest.strip_prefix(".old-")?.parse().ok(),
    }
}

/// Returns the number for the next `<hash>.old-<number>.share` file.
fn next_file_number(stored: &[(PathBuf, ShareFile)], key: PublicKeyHash) -> u32 {
    let highest = stored
        .iter()
        .filter_map(|(path, _)| file_number(path, key))
        .filter(|number| *number != NEWEST)
        .max();
    highest.unwrap_or_default().saturating_add(1)
}

/// Reads the share files in `dir` without decrypting them, from oldest to newest.
pub fn read_all(dir: &Path) -> Result<Vec<(PathBuf, ShareFile)>, ExitError> {
    let mut files = Vec::new();
    for path in private_file::list(dir, EXTENSION)? {
        let file = read(&path)?;
        files.push((path, file));
    }

    // Prefer the signed split number. File names only reflect the order of the imports.
    files.sort_by_key(|(path, file)| {
        let split_number = file.split.as_ref().map(|split| split.number);
        (split_number, file_number(path, file.key()))
    });
    Ok(files)
}

fn read(path: &Path) -> Result<ShareFile, ExitError> {
    let invalid = |reason: String| damaged(path, &reason);

    let bytes = private_file::read(path, GROUP_OR_OTHER_ACCESS, FILE_BYTES_MAX)?;
    let text = input::decode_text(&bytes).map_err(|reason| invalid(format!("it {reason}")))?;
    if input::has_newer_format(text.as_bytes(), FORMAT) {
        return Err(newer_format(path));
    }
    let file = ShareFile::parse(&text).map_err(invalid)?;

    if file_number(path, file.key()).is_none() {
        let message = format!(
            "{} is not named after its key; move it to another directory, and run `quorate key \
             import --file FILE`",
            path.display()
        );
        return Err(ExitError::new(Exit::Damaged, message));
    }
    Ok(file)
}

/// Returns the share files of all keystores, skipping any directory that fails to load.
pub fn read_from_keystores(
    keystores: &[KeystoreConfig],
) -> impl Iterator<Item = (PathBuf, ShareFile)> {
    keystores
        .iter()
        .filter_map(KeystoreConfig::dir)
        .flat_map(read_all)
        .flatten()
}

/// Deletes the shares of these splits.
pub(super) fn delete(dir: &Path, ids: &BTreeSet<Digest>) -> Result<(), ExitError> {
    for (path, file) in read_all(dir)? {
        if ids.contains(&file.sharing.id()) {
            remove(&path)?;
        }
    }
    Ok(())
}

fn remove(path: &Path) -> Result<(), ExitError> {
    disk::remove(path)?;
    if let Some(dir) = path.parent() {
        disk::sync_dir(dir)?;
    }
    Ok(())
}

//! Shares in files. The newest share of a key is `<hash>.share`, and earlier ones are `<hash>.old-<number>.share`.
//!
//! `quorate key split` writes the same format. Only the field `secret` is secret, and it is encrypted or sealed.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use raft_store::disk;
use serde::{Deserialize, Serialize};
use tezos::typed::is_hidden;
use tezos::{
    Digest, EncryptedSecretKey, PublicKey, PublicKeyHash, SecretKey, Sharing, Signature,
    SplitNumber,
};

use super::error::damaged;
use super::file;
use super::password::{Password, read_private};
use super::sealed::Sealed;
use super::share::{self, Share};
use crate::config::KeystoreConfig;
use crate::exit::{Exit, ExitError};
use crate::input;

/// The maximum length of a share file. They have less than 2,000 bytes.
const FILE_BYTES_MAX: usize = 16_384;

/// The extension of share files.
pub const EXTENSION: &str = "share";
/// Format 1 has no `split`.
const FORMAT: u32 = 2;

/// The content of a share file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ShareFile {
    /// How the key is split.
    pub sharing: Sharing,
    /// The node that this share is for.
    pub holder: u64,
    /// The proof of possession of the whole key.
    pub possession: Signature,
    /// The number of the split. Those of version 0.6.0 have none.
    pub split: Option<SplitNumber>,
    /// The share.
    pub secret: Locked,
}

/// A share on disk.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Locked {
    /// Under a password, as in a key file.
    Encrypted(EncryptedSecretKey),
    /// By an HSM, as in a sealed file.
    Sealed(Sealed),
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Json {
    format: u32,
    /// Shows a changed holder, which nothing else would.
    id: Digest,
    coefficients: Vec<PublicKey>,
    holders: BTreeSet<u64>,
    holder: u64,
    possession: Signature,
    #[serde(skip_serializing_if = "Option::is_none")]
    split: Option<SplitNumber>,
    secret: Locked,
}

impl ShareFile {
    /// Returns whether a text is a share file, or a piece of one. Its secret looks like a whole key.
    #[must_use]
    pub fn is_in(text: &str) -> bool {
        let has = |field| {
            ['"', '”', '“']
                .iter()
                .any(|end| text.contains(&format!("{field}{end}:")))
        };
        let is_last_line =
            has("secret") && text.contains("BLesk") && !has("value") && !has("public_key");
        has("coefficients") || has("possession") || is_last_line
    }

    /// Reads the text of a share file.
    ///
    /// # Errors
    /// Returns what is wrong with it, and never repeats the text.
    pub fn parse(text: &str) -> Result<Self, String> {
        // Mail and word processors break lines, and change quotes and spaces. Every field is checked anyway.
        let mended = || {
            let json = text
                .get(text.find('{')?..=text.rfind('}')?)?
                .replace(['“', '”', '„'], "\"");
            Self::parse_json(&json.replace(|c: char| c == ' ' || is_hidden(c), "")).ok()
        };
        Self::parse_json(text).or_else(|error| mended().ok_or(error))
    }

    fn parse_json(text: &str) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Head {
            format: u32,
        }
        let wrong = |error: serde_json::Error| match error.is_eof() {
            true => "its end is missing".to_owned(),
            false => format!(
                "it is wrong at line {} column {}",
                error.line(),
                error.column()
            ),
        };
        let text = input::json(text).map_err(|_other| "it is not JSON")?;
        let Head { format } = serde_json::from_str(text).map_err(wrong)?;
        if !(1..=FORMAT).contains(&format) {
            return Err(format!(
                "it has format {format}, and this version reads up to {FORMAT}"
            ));
        }
        let json: Json = serde_json::from_str(text).map_err(wrong)?;
        let sharing = Sharing::new(&json.coefficients, json.holders).ok();
        let sharing = sharing.filter(|sharing| sharing.id() == json.id);
        let sharing = sharing.ok_or("its `id` does not match its coefficients and holders")?;
        if !json.split.as_ref().map_or(format == 1, |split| {
            split.id == json.id && split.is_of(sharing.public_key())
        }) {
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

    /// Returns the key that is split.
    pub fn key(&self) -> PublicKeyHash {
        self.sharing.public_key().hash()
    }

    /// Checks that this is its decrypted secret.
    pub fn check(&self, secret: &SecretKey) -> Result<(), &'static str> {
        share::check(&self.sharing, self.holder, &self.possession, secret)
    }

    /// Returns the share, after the same check.
    pub(super) fn open(&self, secret: SecretKey) -> Result<Share, &'static str> {
        let (sharing, possession) = (self.sharing.clone(), self.possession.clone());
        Share::new(sharing, self.holder, possession, secret)
    }

    /// Opens this content of the file at `path` with its password.
    pub fn decrypt(&self, path: &Path, password: &Password) -> Result<Share, ExitError> {
        let Locked::Encrypted(encrypted) = &self.secret else {
            let what = format!("{} is sealed; move it to the sealed files", path.display());
            return Err(ExitError::new(Exit::Config, what));
        };
        let secret = file::decrypt(path, encrypted, password)?;
        self.open(secret).map_err(|what| damaged(path, what))
    }

    /// Writes the file durably.
    ///
    /// # Errors
    /// Returns an error if it cannot be written. A failed fsync ends the process.
    pub fn write(&self, path: &Path) -> Result<(), ExitError> {
        let json = Json {
            format: if self.split.is_some() { FORMAT } else { 1 },
            split: self.split.clone(),
            id: self.sharing.id(),
            coefficients: self.sharing.coefficients().cloned().collect(),
            holders: self.sharing.holders().clone(),
            holder: self.holder,
            possession: self.possession.clone(),
            secret: self.secret.clone(),
        };
        let text = serde_json::to_vec_pretty(&json).map_err(ExitError::io)?;
        disk::write_atomically(path, &[&text, b"\n"]).map_err(ExitError::io)
    }

    /// Stores this as the newest share of its key, and keeps the others. After a crash at any point, all of them are
    /// there. If `source` is one of them, only its password changes.
    pub fn store(&self, dir: &Path, source: Option<&Path>) -> Result<PathBuf, ExitError> {
        let mut stored = read_all(dir)?;
        stored.retain(|(_, other)| other.key() == self.key());
        let is_same = |other: &Self| other.sharing == self.sharing;
        let source = source.and_then(|path| path.canonicalize().ok());
        let is_source = |path: &Path| source.is_some() && path.canonicalize().ok() == source;
        if let Some((path, _)) = stored
            .iter()
            .find(|(path, it)| is_same(it) && is_source(path))
        {
            return self.write(path).map(|()| path.clone());
        }
        let newest = dir.join(format!("{}.{EXTENSION}", self.key()));
        if stored
            .iter()
            .any(|(path, other)| *path == newest && !is_same(other))
        {
            let numbers = stored
                .iter()
                .filter_map(|(path, _)| file_number(path, self.key()));
            let last = numbers.filter(|number| *number != NEWEST).max();
            let next = last.unwrap_or_default().saturating_add(1);
            let old = dir.join(format!("{}.old-{next}.{EXTENSION}", self.key()));
            disk::rename(&newest, &old).map_err(ExitError::io)?;
        }
        self.write(&newest)?;
        for (path, _) in stored
            .iter()
            .filter(|(path, it)| *path != newest && is_same(it))
        {
            remove(path)?;
        }
        Ok(newest)
    }
}

/// The number of the file that has none in its name.
const NEWEST: u32 = u32::MAX;

/// Returns the number in the name of a share file, if it is named after its key.
fn file_number(path: &Path, key: PublicKeyHash) -> Option<u32> {
    match path.file_stem()?.to_str()?.strip_prefix(&key.to_string())? {
        "" => Some(NEWEST),
        rest => rest.strip_prefix(".old-")?.parse().ok(),
    }
}

/// Reads the share files of a directory without decrypting them, the newest last.
pub fn read_all(dir: &Path) -> Result<Vec<(PathBuf, ShareFile)>, ExitError> {
    let mut files = Vec::new();
    for path in file::list(dir, EXTENSION)? {
        let bytes = read_private(&path, 0o077, FILE_BYTES_MAX)?;
        let text = input::text(&bytes).map_err(|what| format!("it {what}"));
        let file = text.and_then(|text| ShareFile::parse(&text)).map_err(|what| {
            let path = path.display();
            let what = format!("{path} is damaged: {what}; move it away, and import the share of this node again");
            ExitError::new(Exit::Damaged, what)
        })?;
        if file_number(&path, file.key()).is_none() {
            let what = format!(
                "{} is not named after its key; move it to another directory, and run `quorate key import --file FILE`",
                path.display()
            );
            return Err(ExitError::new(Exit::Damaged, what));
        }
        files.push((path, file));
    }
    files.sort_by_key(|(path, file)| {
        (
            file.split.as_ref().map(|split| split.number),
            file_number(path, file.key()),
        )
    });
    Ok(files)
}

/// Returns the shares in all keystores that can be read.
pub fn stored(keystores: &[KeystoreConfig]) -> impl Iterator<Item = (PathBuf, ShareFile)> {
    keystores
        .iter()
        .filter_map(KeystoreConfig::dir)
        .flat_map(read_all)
        .flatten()
}

/// Deletes the shares of these splits.
pub(super) fn delete(dir: &Path, ids: &BTreeSet<Digest>) -> Result<(), ExitError> {
    let files = read_all(dir)?;
    let mut old = files
        .iter()
        .filter(|(_, file)| ids.contains(&file.sharing.id()));
    old.try_for_each(|(path, _)| remove(path))
}

fn remove(path: &Path) -> Result<(), ExitError> {
    let removed = disk::remove(path).and_then(|()| path.parent().map_or(Ok(()), disk::sync_dir));
    removed.map_err(ExitError::io)
}

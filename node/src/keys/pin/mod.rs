//! The PIN of a token, and the PINs that it has rejected.
//!
//! A token counts wrong PINs, and locks permanently after a few. So a node that restarts again and
//! again with a wrong PIN would lose the key. For each token, a file has the rejected PINs as
//! salted, slow hashes (PBKDF2-HMAC-SHA-256), because a wrong PIN is often the right one for
//! something else.
//!
//! A thief could guess a short PIN from its hash. So for a PIN that has worked, the node only stores which file
//! had it: the inode, and the time of its last change.

use std::fs::File;
use std::io;
use std::num::NonZeroU32;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use hsm::parent::{LoginLock, PinStore};
use hsm::{Pin, Token};
use parking_lot::Mutex;
use raft_store::disk;
use ring::pbkdf2;
use serde::{Deserialize, Serialize};

use super::credential;
use super::file_lock::FileLock;
use crate::config::PasswordSource;

/// A directory in the data directory. For each token, it has a file with the rejected PINs, one that is
/// locked during a login, and an empty one for each version of a PIN file that has worked. For each module, it
/// has one that is locked while a key is created.
const DIR: &str = "rejected-pins";

/// The recommendation of OWASP for PBKDF2-HMAC-SHA-256. It takes some tenths of a second.
const ITERATIONS: u32 = 600_000;

/// The maximum number of PINs in a file. The oldest is deleted first.
const REJECTED_MAX: usize = 16;

/// The format of [`RejectedPins`].
const FORMAT: u32 = 1;

/// The PIN of one keystore, and the PINs that its token has rejected.
#[derive(Debug)]
pub struct PinSource {
    source: Option<PasswordSource>,
    /// The version of the file from which the last PIN was read.
    pin_file_version: Mutex<Option<String>>,
    dir: PathBuf,
    /// The token of the last login.
    token: Mutex<Option<Token>>,
}

/// The file of one token.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct RejectedPins {
    format: u32,
    serial: String,
    manufacturer: String,
    #[serde(alias = "refused")]
    rejected: Vec<PinHash>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct PinHash {
    salt: String,
    iterations: NonZeroU32,
    hash: String,
}

impl PinSource {
    /// Creates a source that stores rejected PINs in the data directory.
    pub fn new(source: Option<PasswordSource>, data_dir: &Path) -> Self {
        Self {
            source,
            pin_file_version: Mutex::default(),
            dir: data_dir.join(DIR),
            token: Mutex::default(),
        }
    }

    /// Reads the file of a token. If it exists but cannot be read, no PIN may be tried.
    fn rejected(&self, id: &str) -> Result<Option<RejectedPins>, String> {
        let path = self.path_for(id, "json");
        let failed = |what: String| {
            let path = path.display();
            format!(
                "cannot read the rejected PINs in {path}: {what}; if the PIN is right, run `quorate key reload`"
            )
        };
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed(error.to_string())),
        };
        let rejected: RejectedPins =
            serde_json::from_slice(&text).map_err(|error| failed(error.to_string()))?;
        match rejected.format {
            FORMAT => Ok(Some(rejected)),
            other => Err(failed(format!("it has format {other}, not {FORMAT}"))),
        }
    }

    fn path_for(&self, id: &str, extension: &str) -> PathBuf {
        let digest = ring::digest::digest(&ring::digest::SHA256, id.as_bytes());
        let short = digest.as_ref().get(..12).unwrap_or_default();
        self.dir.join(hex::encode(short)).with_extension(extension)
    }

    /// Returns the file that exists if the token has accepted the PIN that was read last.
    fn accepted_marker(&self, token: &Token) -> Option<PathBuf> {
        let version = self.pin_file_version.lock().clone()?;
        Some(self.path_for(&format!("{}\n{version}", token.id()), "worked"))
    }
}

/// Returns the id of a token before version 0.3. The PINs that were rejected then still count, and a node of that
/// version may hold its lock.
fn legacy_id(token: &Token) -> String {
    format!("{}\n{}", token.manufacturer, token.serial)
}

/// Returns a text that changes with the file of a PIN. It leaves out the size, which is the length of the PIN, and the
/// number of the disk, which a reboot may change.
fn file_version(source: &PasswordSource) -> Option<String> {
    let changed = |path: PathBuf| {
        let file = path.metadata().ok()?;
        Some((file.ctime(), file.ctime_nsec(), file.ino()))
    };
    let mut version = changed(source.path()?)?;
    // systemd makes a new copy at each start. Its original counts, unless that has changed since.
    if let PasswordSource::Credential(name) = source
        && source.path()?.starts_with("/run/credentials")
    {
        version = version.min(changed(credential::backing_file(name).path)?);
    }
    let (seconds, nanoseconds, inode) = version;
    Some(format!("{inode} {seconds} {nanoseconds}"))
}

impl PinStore for PinSource {
    fn read(&self) -> Result<Pin, String> {
        let source = self.source.as_ref().ok_or(
            "the token needs a PIN; write pin_file, pin_credential or pin_variable in its [[keystore]], and restart the node",
        )?;
        let before = file_version(source);
        let pin = source.read().map_err(|error| error.to_string())?;
        *self.pin_file_version.lock() =
            before.filter(|before| file_version(source).as_ref() == Some(before));
        match pin.unseen() {
            Some(what) => Err(format!(
                "the PIN in {source} has {what}, so it was not tried; remove that"
            )),
            None => Ok(Pin::new(pin.as_bytes())),
        }
    }

    fn was_rejected(&self, token: &Token, pin: &Pin) -> Result<bool, String> {
        *self.token.lock() = Some(token.clone());
        let files = [
            self.rejected(&token.id())?,
            self.rejected(&legacy_id(token))?,
        ];
        let mut hashes = files.iter().flatten().flat_map(|file| &file.rejected);
        Ok(hashes.any(|hash| hash.matches(pin)))
    }

    fn has_worked(&self, token: &Token) -> bool {
        self.accepted_marker(token)
            .is_some_and(|file| file.exists())
    }

    fn set_worked(&self, token: &Token, worked: bool) -> Result<(), String> {
        let stored = match self.accepted_marker(token) {
            Some(file) if worked => {
                disk::create_dir(&self.dir).and_then(|()| disk::write_atomically(&file, &[]))
            }
            Some(file) => disk::remove(&file),
            None => Ok(()),
        };
        stored.map_err(|error| error.to_string())
    }

    fn lock_login(&self, token: &Token) -> Result<LoginLock, String> {
        let failed = |what: String| format!("no PIN was tried: {what}");
        if !self.dir.is_dir() {
            disk::create_dir(&self.dir).map_err(|error| failed(error.to_string()))?;
        }
        FileLock::try_lock(&self.path_for(&legacy_id(token), "lock"))
            .map_err(|error| failed(error.to_string()))
    }

    fn module_lock(&self, module: &Path) -> Option<File> {
        if !self.dir.is_dir() {
            disk::create_dir(&self.dir).ok()?;
        }
        // Two keystores may name one library by different links.
        let module = module.canonicalize().unwrap_or_else(|_| module.to_owned());
        let path = self.path_for(&module.to_string_lossy(), "lock");
        let mut options = File::options();
        options.append(true).create(true).mode(0o600);
        options.open(path).ok()
    }

    fn reject(&self, token: &Token, pin: &Pin) -> Result<(), String> {
        *self.token.lock() = Some(token.clone());
        let mut file = self.rejected(&token.id())?.unwrap_or_else(|| RejectedPins {
            format: FORMAT,
            serial: token.serial.clone(),
            manufacturer: token.manufacturer.clone(),
            rejected: Vec::new(),
        });
        file.rejected.push(PinHash::new(pin)?);
        let surplus = file.rejected.len().saturating_sub(REJECTED_MAX);
        file.rejected.drain(..surplus);
        let text = serde_json::to_vec_pretty(&file).map_err(|error| error.to_string())?;
        disk::create_dir(&self.dir)
            .and_then(|()| disk::write_atomically(&self.path_for(&token.id(), "json"), &[&text]))
            .map_err(|error| error.to_string())
    }

    fn clear_rejected(&self) -> Result<(), String> {
        let token = self.token.lock();
        let mut ids = token
            .iter()
            .flat_map(|token| [token.id(), legacy_id(token)]);
        ids.try_for_each(|id| disk::remove(&self.path_for(&id, "json")))
            .map_err(|error| format!("cannot delete {error}"))
    }
}

impl PinHash {
    fn new(pin: &Pin) -> Result<Self, String> {
        let mut salt = [0; 16];
        getrandom::fill(&mut salt).map_err(|error| error.to_string())?;
        let iterations = NonZeroU32::new(ITERATIONS).unwrap_or(NonZeroU32::MIN);
        let mut hash = [0; 32];
        let algorithm = pbkdf2::PBKDF2_HMAC_SHA256;
        pbkdf2::derive(algorithm, iterations, &salt, pin.as_bytes(), &mut hash);
        Ok(Self {
            salt: hex::encode(salt),
            iterations,
            hash: hex::encode(hash),
        })
    }

    /// Returns whether this is the hash of the PIN. An invalid hash matches every PIN, so that none
    /// is tried.
    fn matches(&self, pin: &Pin) -> bool {
        let (Ok(salt), Ok(hash)) = (hex::decode(&self.salt), hex::decode(&self.hash)) else {
            return true;
        };
        let algorithm = pbkdf2::PBKDF2_HMAC_SHA256;
        pbkdf2::verify(algorithm, self.iterations, &salt, pin.as_bytes(), &hash).is_ok()
    }
}

#[cfg(test)]
mod tests;

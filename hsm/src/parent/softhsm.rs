//! Makes changes to a SoftHSM token durable.
//!
//! SoftHSM never fsyncs its files, so a power cut can destroy a new key unless we fsync them for
//! it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::LaunchConfig;
use crate::{HsmError, HsmErrorKind, Token};

/// The manufacturer that SoftHSM reports (`CK_TOKEN_INFO.manufacturerID`).
const MANUFACTURER: &str = "SoftHSM project";

/// The environment variable that points to SoftHSM's configuration file.
const CONFIG_VARIABLE: &str = "SOFTHSM2_CONF";

/// Fsyncs the token's files if it is a SoftHSM token, and otherwise does nothing.
pub(super) fn sync(launch: &LaunchConfig, token: &Token) -> Result<(), HsmError> {
    if token.manufacturer != MANUFACTURER {
        return Ok(());
    }

    sync_files(launch, token).map_err(|error| {
        let message = format!(
            "the change to {token} could be lost in a power cut, because fsync failed ({error}); \
             do not rely on it"
        );
        HsmError::new(HsmErrorKind::Device, message)
    })
}

fn sync_files(launch: &LaunchConfig, token: &Token) -> io::Result<()> {
    for path in softhsm_files(&token_dir(launch)?, token)? {
        // Never retry. The kernel discards data that it failed to write, so a second fsync could
        // succeed without having saved anything.
        File::open(&path)
            .and_then(|file| file.sync_all())
            .map_err(with_path(&path))?;
    }
    Ok(())
}

/// Lists everything that must be fsynced for `token`: its files, its directories, and their
/// ancestors on the same file system. Each path comes before its parent.
pub fn softhsm_files(token_dir: &Path, token: &Token) -> io::Result<Vec<PathBuf>> {
    let dir = find_subdirectory(token_dir, token)?;
    let mut paths = Vec::new();
    add_dir(&dir, &mut paths)?;

    // An ancestor that is on another file system, or that we can't open, isn't one that we created.
    let device = fs::metadata(&dir).map_err(with_path(&dir))?.dev();
    for ancestor in dir.ancestors().skip(1) {
        let is_same_device = fs::metadata(ancestor).is_ok_and(|metadata| metadata.dev() == device);
        if !is_same_device || File::open(ancestor).is_err() {
            break;
        }
        paths.push(ancestor.to_owned());
    }
    Ok(paths)
}

/// Finds a token's own directory, whose name is a UUID that ends in the token's serial number.
fn find_subdirectory(token_dir: &Path, token: &Token) -> io::Result<PathBuf> {
    let mut found = None;
    for entry in fs::read_dir(token_dir).map_err(with_path(token_dir))? {
        let path = entry.map_err(with_path(token_dir))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.replace('-', "").ends_with(&token.serial) {
            found = Some(path);
        }
    }

    let Some(dir) = found else {
        let message = format!(
            "no directory in {} ends in {}",
            token_dir.display(),
            token.serial
        );
        return Err(io::Error::new(io::ErrorKind::NotFound, message));
    };
    dir.canonicalize().map_err(with_path(&dir))
}

fn add_dir(dir: &Path, paths: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(dir).map_err(with_path(dir))? {
        let path = entry.map_err(with_path(dir))?.path();
        let metadata = fs::symlink_metadata(&path).map_err(with_path(&path))?;
        if metadata.is_dir() {
            add_dir(&path, paths)?;
        } else if metadata.is_file() {
            paths.push(path);
        }
    }

    paths.push(dir.to_owned());
    Ok(())
}

/// Reads the directory that holds all tokens from SoftHSM's configuration.
fn token_dir(launch: &LaunchConfig) -> io::Result<PathBuf> {
    let file = config_file(launch);
    let text = fs::read_to_string(&file).map_err(with_path(&file))?;

    for (name, value) in text.lines().filter_map(|line| line.split_once('=')) {
        if name.trim() == "directories.tokendir" {
            return Ok(PathBuf::from(value.trim()));
        }
    }

    let message = format!("{} does not set directories.tokendir", file.display());
    Err(io::Error::new(io::ErrorKind::NotFound, message))
}

/// Locates the configuration file in the same way that SoftHSM does in the module process.
fn config_file(launch: &LaunchConfig) -> PathBuf {
    if let Some(path) = launch.set_env.get(CONFIG_VARIABLE) {
        return path.into();
    }
    if !launch.remove_env.contains(CONFIG_VARIABLE)
        && let Some(path) = std::env::var_os(CONFIG_VARIABLE)
    {
        return path.into();
    }

    if let Some(home) = std::env::var_os("HOME") {
        let path = PathBuf::from(home).join(".config/softhsm2/softhsm2.conf");
        if path.exists() {
            return path;
        }
    }
    PathBuf::from("/etc/softhsm/softhsm2.conf")
}

fn with_path(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

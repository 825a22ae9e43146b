//! Fsyncs the files of SoftHSM, which never does that. Without this, each power cut in our tests
//! lost the new key.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::LaunchConfig;
use crate::{HsmError, HsmErrorKind, Token};

/// The manufacturer that SoftHSM reports (`CK_TOKEN_INFO.manufacturerID`).
const MANUFACTURER: &str = "SoftHSM project";

/// The variable with the path of SoftHSM's configuration file.
const CONFIG_VARIABLE: &str = "SOFTHSM2_CONF";

/// Fsyncs a token of SoftHSM. Does nothing for other tokens.
pub(super) fn sync(launch: &LaunchConfig, token: &Token) -> Result<(), HsmError> {
    if token.manufacturer != MANUFACTURER {
        return Ok(());
    }
    let synced = token_dir(launch)
        .and_then(|dir| softhsm_files(&dir, token))
        .and_then(|paths| paths.iter().try_for_each(|path| fsync(path)));
    synced.map_err(|error| {
        let what = format!(
            "the change in {token} could be lost by a power cut, because its files cannot be fsynced \
             ({error}); do not use it"
        );
        HsmError::new(HsmErrorKind::Device, what)
    })
}

/// Fsyncs a file or directory. It is never tried again, because the kernel forgets data that it
/// could not write.
fn fsync(path: &Path) -> io::Result<()> {
    let synced = File::open(path).and_then(|file| file.sync_all());
    synced.map_err(with_path(path))
}

/// Returns the files and directories of a token in SoftHSM's token directory, and the directories
/// above it on the same disk. Each comes before the directory that names it.
pub fn softhsm_files(token_dir: &Path, token: &Token) -> io::Result<Vec<PathBuf>> {
    let mut own = None;
    for entry in fs::read_dir(token_dir).map_err(with_path(token_dir))? {
        let path = entry.map_err(with_path(token_dir))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // The name is a UUID that ends in the serial number.
        if name.replace('-', "").ends_with(&token.serial) {
            own = Some(path.clone());
        }
    }
    let own = own.ok_or_else(|| {
        let (dir, serial) = (token_dir.display(), &token.serial);
        let what = format!("no directory in {dir} ends in {serial}");
        io::Error::new(io::ErrorKind::NotFound, what)
    })?;
    let own = own.canonicalize().map_err(with_path(&own))?;
    let mut paths = Vec::new();
    add_dir(&own, &mut paths)?;
    let device = fs::metadata(&own).map_err(with_path(&own))?.dev();
    let parents = own.ancestors().skip(1);
    // Directories on another disk, or that we cannot open, existed before.
    let parents = parents.take_while(|dir| {
        fs::metadata(dir).is_ok_and(|dir| dir.dev() == device) && File::open(dir).is_ok()
    });
    paths.extend(parents.map(Path::to_owned));
    Ok(paths)
}

fn add_dir(dir: &Path, paths: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(dir).map_err(with_path(dir))? {
        let path = entry.map_err(with_path(dir))?.path();
        match fs::symlink_metadata(&path).map_err(with_path(&path))? {
            meta if meta.is_dir() => add_dir(&path, paths)?,
            meta if meta.is_file() => paths.push(path),
            _other => {}
        }
    }
    paths.push(dir.to_owned());
    Ok(())
}

/// Returns SoftHSM's token directory, as the module process finds it: `directories.tokendir` in the
/// file of `SOFTHSM2_CONF`, of the user, or of the system.
fn token_dir(launch: &LaunchConfig) -> io::Result<PathBuf> {
    let inherited = || match launch.remove.contains(CONFIG_VARIABLE) {
        true => None,
        false => std::env::var_os(CONFIG_VARIABLE).map(PathBuf::from),
    };
    let of_user = || {
        let file = PathBuf::from(std::env::var_os("HOME")?).join(".config/softhsm2/softhsm2.conf");
        file.exists().then_some(file)
    };
    let file = launch
        .set
        .get(CONFIG_VARIABLE)
        .map(PathBuf::from)
        .or_else(inherited)
        .or_else(of_user)
        .unwrap_or_else(|| PathBuf::from("/etc/softhsm/softhsm2.conf"));
    let text = fs::read_to_string(&file).map_err(with_path(&file))?;
    let dir = text.lines().find_map(|line| {
        let (name, value) = line.split_once('=')?;
        (name.trim() == "directories.tokendir").then(|| PathBuf::from(value.trim()))
    });
    dir.ok_or_else(|| {
        let what = format!("{} has no directories.tokendir", file.display());
        io::Error::new(io::ErrorKind::NotFound, what)
    })
}

/// Adds the path to an error.
fn with_path(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

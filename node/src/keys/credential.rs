//! Loads the node's systemd credentials for commands that run outside the service.
//!
//! systemd passes credentials only to the service itself. A command that an operator runs in a
//! shell has to find them in the unit file and decrypt them on its own.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use tezos::sanitize::shell_quote;
use zeroize::Zeroizing;

use crate::config::{KeystoreConfig, PasswordSource};
use crate::input;

/// systemd's unit directories, in increasing order of precedence.
const UNIT_DIRS: [&str; 3] = [
    "/usr/lib/systemd/system",
    "/run/systemd/system",
    "/etc/systemd/system",
];

/// A generous limit for a password or PIN.
const BYTES_MAX: usize = 64 * 1024;

type Content = Result<Zeroizing<Vec<u8>>, String>;

/// The credentials that [`load`] has read, by name.
static LOADED: OnceLock<BTreeMap<String, Content>> = OnceLock::new();

/// The file from which systemd loads a credential.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct BackingFile {
    pub(super) path: PathBuf,
    encrypted: bool,
}

impl BackingFile {
    /// Resolves a relative `path` against systemd's credential store.
    fn new(path: &str, encrypted: bool) -> Self {
        let store = if encrypted {
            "/etc/credstore.encrypted"
        } else {
            "/etc/credstore"
        };
        Self {
            path: Path::new(store).join(path),
            encrypted,
        }
    }
}

/// Reads the credentials that `keystores` need, unless systemd has already provided them.
///
/// Only root can decrypt credentials, so call this before switching to the node's user. Errors are
/// deferred until a credential is used.
pub fn load(keystores: &[KeystoreConfig]) {
    let mut credentials = BTreeMap::new();
    for source in keystores.iter().filter_map(KeystoreConfig::secret) {
        // A credential has a path only if systemd has set `$CREDENTIALS_DIRECTORY`.
        if let PasswordSource::Credential(name) = source
            && source.path().is_none()
        {
            credentials
                .entry(name.clone())
                .or_insert_with(|| read(name));
        }
    }
    LOADED.set(credentials).ok();
}

/// Returns a credential that [`load`] has read.
pub(super) fn loaded(name: &str) -> Content {
    match LOADED.get().and_then(|credentials| credentials.get(name)) {
        Some(content) => content.clone(),
        None => Err(format!(
            "$CREDENTIALS_DIRECTORY is not set; add LoadCredentialEncrypted={name}:FILE to the \
             systemd unit"
        )),
    }
}

fn read(name: &str) -> Content {
    let BackingFile { path, encrypted } = backing_file(name);
    let content = match File::open(&path) {
        Ok(_) if encrypted => decrypt(name, &path),
        Ok(file) => input::read_bytes(file, BYTES_MAX),
        Err(error) => Err(error.to_string()),
    };

    content.map_err(|error| {
        format!(
            "cannot read the credential {name} from {}: {error}; run this command as root. If the \
             credential is in another file, run it with `systemd-run -Ptd -p \
             LoadCredentialEncrypted={}:FILE --uid=quorate`",
            path.display(),
            shell_quote(name)
        )
    })
}

fn decrypt(name: &str, path: &Path) -> Content {
    let output = Command::new("systemd-creds")
        .arg("decrypt")
        .arg(format!("--name={name}"))
        .arg(path)
        .arg("-")
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("systemd-creds: {error}"))?;

    // Wrap the output first, so that it is zeroized even if the command failed.
    let content = Zeroizing::new(output.stdout);
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).trim().to_owned());
    }
    Ok(content)
}

/// Looks a credential up in `quorate.service` and its drop-ins, skipping unreadable files.
pub(super) fn backing_file(name: &str) -> BackingFile {
    let units = UNIT_DIRS.map(|dir| Path::new(dir).join("quorate.service"));

    let mut drop_ins = Vec::new();
    for unit in &units {
        if let Ok(entries) = fs::read_dir(unit.with_extension("service.d")) {
            drop_ins.extend(entries.flatten().map(|entry| entry.path()));
        }
    }
    drop_ins.retain(|path| path.extension() == Some("conf".as_ref()));
    // systemd orders drop-ins by file name, regardless of their directory.
    drop_ins.sort_by(|a, b| a.file_name().cmp(&b.file_name()));

    let texts: Vec<_> = units
        .iter()
        .chain(&drop_ins)
        .flat_map(fs::read_to_string)
        .collect();
    find_in_unit(name, &texts.join("\n"))
}

/// Finds the last setting that loads the credential, defaulting to systemd's encrypted store.
fn find_in_unit(name: &str, unit: &str) -> BackingFile {
    for (setting, value) in unit.lines().rev().filter_map(|line| line.split_once('=')) {
        let Some(suffix) = setting.trim().strip_prefix("LoadCredential") else {
            continue;
        };
        let (id, path) = value.split_once(':').unwrap_or((value, value));
        if id.trim() == name {
            return BackingFile::new(path.trim(), suffix == "Encrypted");
        }
    }

    BackingFile::new(name, true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_matching_unit_setting_locates_a_credential() {
        for (unit, path, encrypted) in [
            ("#LoadCredential=a:/b", "/etc/credstore.encrypted/a", true),
            ("LoadCredential = a", "/etc/credstore/a", false),
            (
                "LoadCredential=a:/b\nLoadCredentialEncrypted=a:/c\nLoadCredential=ab:/d",
                "/c",
                true,
            ),
        ] {
            let path = path.into();
            assert_eq!(find_in_unit("a", unit), BackingFile { path, encrypted });
        }
    }
}

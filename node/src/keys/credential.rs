//! Reads the systemd credentials of the node for a command in a shell, to which systemd gives none.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use tezos::printed::shell;
use zeroize::Zeroizing;

use crate::config::{KeystoreConfig, PasswordSource};
use crate::input;

/// Where systemd looks for units. A later directory counts more.
const UNIT_DIRS: [&str; 3] = [
    "/usr/lib/systemd/system",
    "/run/systemd/system",
    "/etc/systemd/system",
];

/// More than a password or PIN has.
const BYTES_MAX: usize = 64 * 1024;

type Content = Result<Zeroizing<Vec<u8>>, String>;

/// The credentials by name. Only root can decrypt them, and a command soon becomes the user of the node.
static LOADED: OnceLock<BTreeMap<String, Content>> = OnceLock::new();

/// The file from which systemd loads a credential.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct BackingFile {
    pub(super) path: PathBuf,
    encrypted: bool,
}

/// Reads the credentials of these keystores, unless systemd has passed them. An error shows when one is used.
pub fn load(keystores: &[KeystoreConfig]) {
    let mut loaded = BTreeMap::new();
    for source in keystores.iter().filter_map(KeystoreConfig::secret) {
        if let (PasswordSource::Credential(name), None) = (source, source.path()) {
            loaded.entry(name.clone()).or_insert_with(|| read(name));
        }
    }
    LOADED.set(loaded).ok();
}

/// Returns a credential that [`load`] has read.
pub(super) fn loaded(name: &str) -> Content {
    let loaded = LOADED.get().and_then(|loaded| loaded.get(name)).cloned();
    loaded.unwrap_or_else(|| {
        Err(format!("$CREDENTIALS_DIRECTORY is not set; add LoadCredentialEncrypted={name}:FILE to the systemd unit"))
    })
}

fn read(name: &str) -> Content {
    let BackingFile { path, encrypted } = backing_file(name);
    let content = File::open(&path).map_err(|error| error.to_string());
    let content = content.and_then(|file| match encrypted {
        true => decrypt(name, &path),
        false => input::bytes(file, BYTES_MAX),
    });
    content.map_err(|error| {
        format!(
            "cannot read the credential {name} from {}: {error}; run this command as root. If the credential is in another \
             file, run it with `systemd-run -Ptd -p LoadCredentialEncrypted={}:FILE --uid=quorate`",
            path.display(), shell(name)
        )
    })
}

fn decrypt(name: &str, path: &Path) -> Content {
    let failed = |error| format!("systemd-creds: {error}");
    let mut command = Command::new("systemd-creds");
    command
        .arg("decrypt")
        .arg(format!("--name={name}"))
        .arg(path)
        .arg("-");
    let output = command.stdin(Stdio::null()).output().map_err(failed)?;
    let content = Zeroizing::new(output.stdout);
    match output.status.success() {
        true => Ok(content),
        false => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
    }
}

/// Finds the file of a credential in `quorate.service` and its drop-ins.
pub(super) fn backing_file(name: &str) -> BackingFile {
    let units = UNIT_DIRS.map(|dir| Path::new(dir).join("quorate.service"));
    let drop_ins = units
        .iter()
        .flat_map(|unit| fs::read_dir(unit.with_extension("service.d")));
    let mut drop_ins: Vec<_> = drop_ins
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect();
    drop_ins.retain(|path| path.extension().is_some_and(|ending| ending == "conf"));
    drop_ins.sort_by(|one, other| one.file_name().cmp(&other.file_name()));
    let texts: Vec<_> = units
        .iter()
        .chain(&drop_ins)
        .flat_map(fs::read_to_string)
        .collect();
    find_in_unit(name, &texts.join("\n"))
}

/// Returns the file of the last line that loads a credential. Without one, it is in systemd's own store.
fn find_in_unit(name: &str, unit: &str) -> BackingFile {
    let found = unit.lines().rev().find_map(|line| {
        let (setting, value) = line.split_once('=')?;
        let encrypted = setting.trim().strip_prefix("LoadCredential")? == "Encrypted";
        let (id, path) = value.split_once(':').unwrap_or((value, value));
        (id.trim() == name).then(|| (encrypted, path.trim()))
    });
    let (encrypted, path) = found.unwrap_or((true, name));
    let store = if encrypted {
        "/etc/credstore.encrypted"
    } else {
        "/etc/credstore"
    };
    let path = Path::new(store).join(path);
    BackingFile { path, encrypted }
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

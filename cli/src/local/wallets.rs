//! Finds the directories of octez-client and octez-signer on this machine, and reads them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use node::input::{self, WRITTEN_BYTES_MAX};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tezos::typed::trim;
use tezos::{Level, PublicKey, PublicKeyHash};
use zeroize::Zeroizing;

use super::octez::Program;
use crate::migrate::octez_baker;

/// The name of the request key in a wallet.
pub(crate) const REQUESTS: &str = "quorate-requests";

/// The beginning of the name of a copy in a wallet.
pub(crate) const COPY: &str = "before-quorate-";

/// A directory of octez.
#[derive(Clone, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Wallet(pub(crate) PathBuf);

#[derive(Deserialize)]
struct Named<T> {
    name: String,
    value: T,
}

/// One name in a wallet. A key may have several.
pub(crate) struct Alias {
    pub(crate) name: String,
    pub(crate) key: PublicKeyHash,
    pub(crate) signs: Signs,
}

/// How a wallet gets the signatures of a name.
#[derive(Eq, PartialEq)]
pub(crate) enum Signs {
    /// It only knows the address.
    Never,
    /// It has the secret key.
    Itself,
    /// It asks a signer or a device.
    At(String),
}

impl Wallet {
    /// Returns those of these programs, of all users, of octez-manager and of TezBake.
    pub(crate) fn all(programs: &[Program]) -> BTreeSet<Self> {
        let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
        let homes = users
            .lines()
            .filter_map(|user| user.split(':').nth(5))
            .map(PathBuf::from)
            .chain(env::home_dir());
        let homes = homes.chain(dir_entries(Path::new("/bake-buddy")).map(|dir| dir.join("data")));
        let names = [
            ".tezos-client",
            ".octez-client",
            ".tezos-signer",
            ".octez-signer",
        ];
        let dirs = homes.flat_map(|home| {
            dir_entries(&home.join(".local/share/octez")).chain(names.map(|it| home.join(it)))
        });
        let dirs = dirs
            .chain(dir_entries(Path::new("/var/lib/octez")))
            .filter(|dir| dir.join("public_key_hashs").exists());
        dirs.chain(programs.iter().filter_map(|it| it.wallet.clone()))
            .map(Self)
            .collect()
    }

    /// Returns those of this machine.
    pub(crate) fn here() -> BTreeSet<Self> {
        Self::all(&Program::all())
    }

    /// Returns the copies that `quorate connect` has made of it.
    pub(crate) fn copies(&self) -> impl Iterator<Item = Self> {
        dir_entries(&self.0)
            .filter(|dir| {
                dir.file_name()
                    .is_some_and(|it| it.to_string_lossy().starts_with(COPY))
            })
            .map(Self)
    }

    pub(crate) fn text(&self, name: &str) -> Option<Zeroizing<String>> {
        let path = Some(self.0.join(name))
            .filter(|path| path.is_file() && super::user::check_links(path).is_ok())?;
        input::file(&path, WRITTEN_BYTES_MAX).ok()
    }

    /// Returns the content of a file, which is empty if the file is missing.
    fn json<T: DeserializeOwned + Default>(&self, name: &str) -> Option<T> {
        match self.0.join(name).try_exists().ok()? {
            true => serde_json::from_str(&self.text(name)?).ok(),
            false => Some(T::default()),
        }
    }

    /// Returns the time since its keys last changed.
    pub(crate) fn keys_age(&self) -> Option<Duration> {
        fs::metadata(self.0.join("secret_keys"))
            .ok()?
            .modified()
            .ok()?
            .elapsed()
            .ok()
    }

    /// Returns the address of its octez-node.
    pub(crate) fn endpoint(&self) -> Option<String> {
        Some(
            self.json::<Value>("config")?
                .get("endpoint")?
                .as_str()?
                .to_owned(),
        )
    }

    /// Returns all names, or `None` if they cannot be read.
    pub(crate) fn aliases(&self) -> Option<Vec<Alias>> {
        let secrets: Vec<Named<String>> = self.json("secret_keys")?;
        let secrets = Vec::from_iter(
            secrets
                .into_iter()
                .map(|it| (it.name, Zeroizing::new(it.value))),
        );
        let alias = |Named { name, value }: Named<String>| {
            let signs = match secrets.iter().find(|(other, _)| *other == name) {
                None => Signs::Never,
                Some((_, value))
                    if value.starts_with("unencrypted:") || value.starts_with("encrypted:") =>
                {
                    Signs::Itself
                }
                Some((_, value)) => Signs::At(value.replace("//localhost:", "//127.0.0.1:")),
            };
            // A later octez may know more curves.
            Some(Alias {
                name,
                key: value.parse().ok()?,
                signs,
            })
        };
        Some(
            self.json::<Vec<_>>("public_key_hashs")?
                .into_iter()
                .filter_map(alias)
                .collect(),
        )
    }

    /// Returns the public key of a name. Older versions of octez store only its locator.
    pub(crate) fn public_key(&self, name: &str) -> Option<PublicKey> {
        let value = self
            .json::<Vec<Named<Value>>>("public_keys")?
            .into_iter()
            .find(|it| it.name == name)?
            .value;
        value
            .get("key")
            .unwrap_or(&value)
            .as_str()?
            .trim_start_matches("unencrypted:")
            .parse()
            .ok()
    }

    /// Returns the highest level for which a baker has asked with this wallet and key, on any chain.
    pub(crate) fn asked_up_to(&self, key: PublicKeyHash) -> Option<Level> {
        let files = dir_entries(&self.0).filter_map(|path| {
            let name = path.file_name()?.to_str()?;
            octez_baker::watermarks(name, octez_baker::chain_of(name)?, &self.text(name)?).ok()
        });
        files
            .flatten()
            .filter(|it| it.key == key.to_string())
            .filter_map(|it| Level::new(it.level.try_into().ok()?))
            .max()
    }

    /// Returns the name under which it has the secret of a key.
    pub(crate) fn secret_of(&self, key: PublicKeyHash) -> Option<String> {
        self.aliases()?
            .into_iter()
            .find(|it| it.key == key && it.signs == Signs::Itself)
            .map(|it| it.name)
    }

    /// Returns the key that octez's package bakes with, or the one that is called `baker`, or the only one.
    pub(crate) fn baker(&self) -> Option<PublicKeyHash> {
        let defaults = input::file(Path::new("/etc/default/octez-baker"), WRITTEN_BYTES_MAX)
            .unwrap_or_default();
        let name = defaults
            .lines()
            .find_map(|line| line.strip_prefix("BAKER_KEY="))
            .map(trim);
        let (name, aliases) = (
            name.filter(|name| !name.is_empty()).unwrap_or("baker"),
            self.aliases()?,
        );
        let named = aliases
            .iter()
            .find(|alias| alias.name == name || aliases.len() == 1);
        name.parse().ok().or_else(|| named.map(|alias| alias.key))
    }
}

fn dir_entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
}

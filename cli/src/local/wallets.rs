//! Finds the directories of octez-client and octez-signer on this machine. What they say is only a suggestion.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{env, fs};

use node::input::{self, WRITTEN_BYTES_MAX};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tezos::PublicKeyHash;
use tezos::typed::trim;
use zeroize::Zeroizing;

/// A directory of octez.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Wallet(pub(crate) PathBuf);

#[derive(Deserialize)]
pub(crate) struct Alias {
    pub(crate) name: String,
    pub(crate) value: PublicKeyHash,
}

impl Wallet {
    /// Returns those in the home directories of all users.
    pub(crate) fn all() -> BTreeSet<Self> {
        let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
        let homes = users.lines().filter_map(|user| user.split(':').nth(5)).map(PathBuf::from).chain(env::home_dir());
        let names = [".tezos-client", ".octez-client", ".tezos-signer", ".octez-signer"];
        let dirs = homes.flat_map(|home| names.map(|name| home.join(name)));
        dirs.filter(|dir| dir.is_dir()).map(Self).collect()
    }

    pub(crate) fn text(&self, name: &str) -> Option<Zeroizing<String>> {
        let path = Some(self.0.join(name)).filter(|path| path.is_file() && super::user::check_links(path).is_ok())?;
        input::file(&path, WRITTEN_BYTES_MAX).ok()
    }

    fn json<T: DeserializeOwned + Default>(&self, name: &str) -> T {
        self.text(name).and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
    }

    /// Returns the address of its octez-node.
    pub(crate) fn endpoint(&self) -> Option<String> {
        Some(self.json::<Value>("config").get("endpoint")?.as_str()?.to_owned())
    }

    pub(crate) fn aliases(&self) -> Vec<Alias> {
        self.json("public_key_hashs")
    }

    pub(crate) fn name_of(&self, key: PublicKeyHash) -> Option<String> {
        self.aliases().into_iter().find(|alias| alias.value == key).map(|alias| alias.name)
    }

    /// Returns the key that octez's package bakes with, or the one that is called `baker`, or the only one.
    pub(crate) fn baker(&self) -> Option<PublicKeyHash> {
        let defaults = input::file(Path::new("/etc/default/octez-baker"), WRITTEN_BYTES_MAX).unwrap_or_default();
        let name = defaults.lines().find_map(|line| line.strip_prefix("BAKER_KEY=")).map(trim);
        let (name, aliases) = (name.filter(|name| !name.is_empty()).unwrap_or("baker"), self.aliases());
        let named = aliases.iter().find(|alias| alias.name == name || aliases.len() == 1);
        name.parse().ok().or_else(|| named.map(|alias| alias.value))
    }
}

//! Finds and reads the Octez wallets on this machine.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use node::input::{self, CONFIG_BYTES_MAX};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tezos::user_input::trim;
use tezos::{Level, PublicKey, PublicKeyHash, SecretKey};
use zeroize::Zeroizing;

use super::listing::Listing;
use super::octez::{Program, Settings, Survey, client_settings, is_owned_by_root_or, owner};
use super::signer_url::SignerUrl;
use crate::migrate::octez_baker;

/// The alias of the key with which a baker authenticates its requests.
pub(crate) const AUTHORIZED_KEY_ALIAS: &str = "quorate-requests";

/// The name prefix of the backups that `quorate connect` creates inside a wallet.
pub(crate) const BACKUP_PREFIX: &str = "before-quorate-";

/// The base directory of octez-client, octez-baker or octez-signer.
#[derive(Clone, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Wallet {
    pub(crate) dir: PathBuf,
}

/// An entry in one of a wallet's key files.
#[derive(Deserialize)]
struct Named<T> {
    name: String,
    value: T,
}

/// A wallet's name for a key. One key can have several aliases.
pub(crate) struct Alias {
    pub(crate) name: String,
    pub(crate) key: PublicKeyHash,
    pub(crate) signing_method: SigningMethod,
}

/// How a wallet obtains signatures for an alias.
#[derive(Eq, PartialEq)]
pub(crate) enum SigningMethod {
    /// It only knows the address.
    WatchOnly,
    /// It has the secret key.
    LocalSecret,
    /// It uses a remote signer or a device.
    Remote {
        /// As it is in the wallet.
        uri: String,
        /// `None` unless the signer speaks HTTP.
        url: Option<SignerUrl>,
    },
}

impl SigningMethod {
    fn from_secret_uri(uri: &str) -> Self {
        if uri.starts_with("unencrypted:") || uri.starts_with("encrypted:") {
            return Self::LocalSecret;
        }
        Self::Remote {
            uri: uri.to_owned(),
            url: uri.parse().ok(),
        }
    }
}

impl Alias {
    /// Returns the URL of its signer, if that is an HTTP one.
    pub(crate) const fn signer_url(&self) -> Option<&SignerUrl> {
        match &self.signing_method {
            SigningMethod::Remote { url, .. } => url.as_ref(),
            SigningMethod::WatchOnly | SigningMethod::LocalSecret => None,
        }
    }
}

impl Wallet {
    pub(crate) const fn new(dir: PathBuf) -> Self {
        Self { dir }
    }

    /// Returns the wallets of `programs`, and any others in the usual locations.
    pub(crate) fn all(programs: &[Program]) -> BTreeSet<Self> {
        Self::search(programs, &mut Listing::default())
    }

    /// Like [`Self::all`], for a caller that reports where we couldn't look.
    pub(crate) fn search(programs: &[Program], listing: &mut Listing) -> BTreeSet<Self> {
        usual_locations(listing)
            .into_iter()
            .map(|dir| Self::new(dir).follow_redirect(programs))
            .filter(|wallet| listing.contains(&wallet.dir, "public_key_hashs"))
            .chain(
                programs
                    .iter()
                    .filter_map(|program| program.wallet.clone().map(Self::new)),
            )
            .collect()
    }

    /// Returns the wallet that Octez uses when it's given this directory, unless one of `programs`
    /// uses the directory itself.
    pub(crate) fn follow_redirect(self, programs: &[Program]) -> Self {
        let Ok(Some(target)) = self.redirect() else {
            return self;
        };
        let is_used = programs
            .iter()
            .filter_map(|program| program.wallet.as_deref())
            .any(|dir| real_path(dir) == real_path(&self.dir));

        // A path that doesn't exist here is probably meant for a container. And one user must not
        // be able to point us at another's wallet.
        let is_trusted = owner(&target).is_some_and(|user| is_owned_by_root_or(user, &self.dir));
        if is_used || !is_trusted {
            return self;
        }
        Self::new(target)
    }

    /// Returns the other directory that its `config` file names as `base_dir`, if any. This happens
    /// when a wallet is copied.
    pub(crate) fn redirect(&self) -> Result<Option<PathBuf>, String> {
        let target = self.client_settings()?.wallet;
        Ok((real_path(&target) != real_path(&self.dir)).then_some(target))
    }

    /// Returns every wallet on this machine.
    pub(crate) fn discover() -> BTreeSet<Self> {
        Self::all(&Survey::visible().programs)
    }

    /// Returns the backups that `quorate connect` has made of it.
    pub(crate) fn backups(&self, listing: &mut Listing) -> Vec<Self> {
        listing
            .entries(&self.dir)
            .into_iter()
            .filter(|dir| {
                dir.file_name()
                    .is_some_and(|name| name.to_string_lossy().starts_with(BACKUP_PREFIX))
            })
            .filter(|dir| listing.contains(dir, "secret_keys"))
            .map(Self::new)
            .collect()
    }

    /// Reads one of the wallet's files, which can contain secret keys.
    pub(crate) fn read_file(&self, name: &str) -> Option<Zeroizing<String>> {
        let path = self.dir.join(name);
        if !path.is_file() {
            return None;
        }

        super::user::check_links(&path).ok()?;
        input::read_text_file(&path, CONFIG_BYTES_MAX).ok()
    }

    /// Parses one of the wallet's files. A missing file counts as empty, but an unreadable one
    /// yields `None`.
    fn json<T: DeserializeOwned + Default>(&self, name: &str) -> Option<T> {
        if !self.dir.join(name).try_exists().ok()? {
            return Some(T::default());
        }
        serde_json::from_str(&self.read_file(name)?).ok()
    }

    /// Returns the time since its keys last changed.
    pub(crate) fn keys_age(&self) -> Option<Duration> {
        fs::metadata(self.dir.join("secret_keys"))
            .ok()?
            .modified()
            .ok()?
            .elapsed()
            .ok()
    }

    /// Returns the settings that octez-client has with this directory as `--base-dir`.
    pub(crate) fn client_settings(&self) -> Result<Settings, String> {
        client_settings(&self.dir)
    }

    /// Returns each alias in `secret_keys` with its URI, which can contain a secret key.
    fn secret_uris(&self) -> Option<Vec<(String, Zeroizing<String>)>> {
        let entries: Vec<Named<String>> = self.json("secret_keys")?;
        let uris = entries
            .into_iter()
            .map(|entry| (entry.name, Zeroizing::new(entry.value)));
        Some(uris.collect())
    }

    /// Returns all aliases, or `None` if the wallet can't be read.
    pub(crate) fn aliases(&self) -> Option<Vec<Alias>> {
        let secret_uris = self.secret_uris()?;
        let hashes: Vec<Named<String>> = self.json("public_key_hashs")?;

        let mut aliases = Vec::new();
        for Named { name, value } in hashes {
            // A newer Octez may support curves that we don't.
            let Ok(key) = value.parse() else {
                continue;
            };
            let signing_method = match secret_uris.iter().find(|(alias, _)| *alias == name) {
                Some((_, uri)) => SigningMethod::from_secret_uri(uri),
                None => SigningMethod::WatchOnly,
            };
            aliases.push(Alias {
                name,
                key,
                signing_method,
            });
        }
        Some(aliases)
    }

    /// Returns whether it has this alias or address, even on a curve that we don't support.
    pub(crate) fn lists(&self, name: &str) -> bool {
        let entries: Vec<Named<String>> = self.json("public_key_hashs").unwrap_or_default();
        entries
            .iter()
            .any(|entry| entry.name == name || entry.value == name)
    }

    /// Returns an alias's public key. Older versions of Octez store only an `unencrypted:` URI
    /// instead of an object.
    pub(crate) fn public_key(&self, name: &str) -> Option<PublicKey> {
        let value = self
            .json::<Vec<Named<Value>>>("public_keys")?
            .into_iter()
            .find(|entry| entry.name == name)?
            .value;
        value
            .get("key")
            .unwrap_or(&value)
            .as_str()?
            .trim_start_matches("unencrypted:")
            .parse()
            .ok()
    }

    /// Returns the highest level that this wallet's baker has requested for a key, on any chain.
    pub(crate) fn highest_requested_level(&self, key: PublicKeyHash) -> Option<Level> {
        let files = fs::read_dir(&self.dir).ok()?.filter_map(|entry| {
            let path = entry.ok()?.path();
            let name = path.file_name()?.to_str()?;
            octez_baker::watermarks(name, octez_baker::chain_of(name)?, &self.read_file(name)?).ok()
        });
        files
            .flatten()
            .filter(|watermark| watermark.key == key.to_string())
            .filter_map(|watermark| Level::new(watermark.level.try_into().ok()?))
            .max()
    }

    /// Returns the alias under which the wallet stores a secret key.
    pub(crate) fn secret_key_alias(&self, key: PublicKeyHash) -> Option<String> {
        self.aliases()?
            .into_iter()
            .find(|alias| alias.key == key && alias.signing_method == SigningMethod::LocalSecret)
            .map(|alias| alias.name)
    }

    /// Returns whether the wallet really contains a key's secret, whatever its aliases claim.
    pub(crate) fn has_unencrypted_secret(&self, key: PublicKeyHash) -> bool {
        self.secret_uris()
            .iter()
            .flatten()
            .filter_map(|(_, uri)| SecretKey::parse(uri.strip_prefix("unencrypted:")?).ok())
            .any(|secret| secret.public_key().hash() == key)
    }

    /// Guesses the baker's key: the one configured for Octez's package, the alias `baker`, or the
    /// wallet's only key.
    pub(crate) fn guess_baker_key(&self) -> Option<PublicKeyHash> {
        let defaults =
            input::read_text_file(Path::new("/etc/default/octez-baker"), CONFIG_BYTES_MAX)
                .unwrap_or_default();
        let name = defaults
            .lines()
            .find_map(|line| line.strip_prefix("BAKER_KEY="))
            .map(trim)
            .filter(|name| !name.is_empty())
            .unwrap_or("baker");
        let aliases = self.aliases()?;

        // The setting is either a public key hash or an alias.
        if let Ok(key) = name.parse() {
            return Some(key);
        }
        aliases
            .iter()
            .find(|alias| alias.name == name || aliases.len() == 1)
            .map(|alias| alias.key)
    }
}

/// Returns the form in which records store a wallet's path.
pub(crate) fn real_path(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// Returns the directories in which Octez, octez-manager and TezBake keep wallets by default.
fn usual_locations(listing: &mut Listing) -> Vec<PathBuf> {
    const WALLET_NAMES: [&str; 4] = [
        ".tezos-client",
        ".octez-client",
        ".tezos-signer",
        ".octez-signer",
    ];

    let accounts = listing.text(Path::new("/etc/passwd"));
    let tezbake_services = listing.entries(Path::new("/bake-buddy"));
    let homes = accounts
        .lines()
        .filter_map(|account| account.split(':').nth(5))
        .map(PathBuf::from)
        .chain(env::home_dir())
        .chain(tezbake_services.iter().map(|dir| dir.join("data")));

    let mut locations = Vec::new();
    for home in homes {
        // Start with the home itself, so that an unreadable one is reported only once.
        if listing.contains(&home, ".local") {
            locations.extend(listing.entries(&home.join(".local/share/octez")));
        }
        locations.extend(WALLET_NAMES.map(|name| home.join(name)));
    }
    locations.extend(listing.entries(Path::new("/var/lib/octez")));
    locations
}

//! The settings for connecting to a [token](crate).

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use tezos::PublicKeyHash;

use crate::{KeyName, TokenName};

/// The timeout for each step of a key [ceremony](crate::parent::Ceremony). Small tokens take many
/// seconds to generate an RSA key.
pub(super) const CEREMONY_TIMEOUT: Duration = Duration::from_mins(2);

/// Which token and keys to use, and how to run their module.
#[derive(Clone, Debug)]
pub struct TokenConfig {
    /// The path of the vendor's PKCS#11 library.
    pub module: PathBuf,
    pub token: TokenName,
    /// The keys to sign with. If this is empty, every key that can sign for Tezos is used.
    pub keys: Vec<WantedKey>,
    /// The number of sessions, which limits the number of concurrent signatures. At least 1.
    pub sessions: usize,
    pub launch: LaunchConfig,
    pub timeouts: Timeouts,
}

/// A key that the configuration asks for.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct WantedKey {
    pub name: KeyName,
    /// If set, any other key that is found under `name` is rejected.
    pub public_key_hash: Option<PublicKeyHash>,
}

/// How to start the [module process](crate). The program calls [`crate::child::main`].
#[derive(Clone, Debug)]
pub struct LaunchConfig {
    pub program: PathBuf,
    /// These are visible to every user on the host, so they must not contain secrets.
    pub arguments: Vec<OsString>,
    /// Environment variables to set, such as `SOFTHSM2_CONF`.
    pub set_env: BTreeMap<String, String>,
    /// Environment variables that the process must not inherit, such as those that hold secrets.
    pub remove_env: BTreeSet<String>,
}

/// How long a module can take before it is considered hung and its process is replaced.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// Applies to each signature and each health check.
    pub sign: Duration,
    /// Applies to each step of connecting: finding the token, logging in, and finding the keys.
    pub connect: Duration,
}

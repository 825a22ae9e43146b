//! The node's side: starts the module process, sends it requests with a deadline, and replaces it.

mod attempts;
mod ceremony;
mod connection;
mod login;
mod module;
mod module_lock;
mod pin_store;
mod process;
mod softhsm;
mod spawn;
mod status;
mod supervisor;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use tezos::PublicKeyHash;

use crate::{KeyName, TokenName};

pub use ceremony::{Ceremony, initialize};
pub use module::Module;
pub use pin_store::{CachedPinStore, LoginLock, PinStore, SharedPinStore};
pub use softhsm::softhsm_files;
pub use status::{ModuleStatus, RejectedKey};

/// The configuration of one token, and of the module for it.
#[derive(Clone, Debug)]
pub struct TokenConfig {
    /// The module, a shared library.
    pub module: PathBuf,
    /// The token.
    pub token: TokenName,
    /// The keys to sign with. If empty, every private key on a curve of Tezos that may sign.
    pub keys: Vec<WantedKey>,
    /// The number of sessions, and so of signatures at the same time. At least 1.
    pub sessions: usize,
    /// How to start the module process.
    pub launch: LaunchConfig,
    /// How long the module may take.
    pub timeouts: Timeouts,
}

/// A key to sign with.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct WantedKey {
    /// Its name in the token.
    pub name: KeyName,
    /// Its public key hash, if configured. A different key with this name is rejected.
    pub public_key_hash: Option<PublicKeyHash>,
}

/// How to start the module process. The program calls [`crate::child::main`].
#[derive(Clone, Debug)]
pub struct LaunchConfig {
    /// The program.
    pub program: PathBuf,
    /// Its arguments. All users of the machine can read them.
    pub arguments: Vec<OsString>,
    /// Variables for the module, such as `SOFTHSM2_CONF`.
    pub set: BTreeMap<String, String>,
    /// Variables of this process that the module must not get, such as those that hold a secret.
    pub remove: BTreeSet<String>,
}

/// How long a module may take. After that it counts as hung, and its process is replaced.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// For one signature, or one check.
    pub sign: Duration,
    /// For each step of connecting: load the module and find the token, log in, find the keys.
    pub connect: Duration,
}

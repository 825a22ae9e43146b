//! The node's side of the crate, which starts module processes and sends them requests.
//!
//! A [`Module`] keeps one process running for signing, and replaces it whenever it fails. A
//! [`Ceremony`] uses short-lived processes to manage keys. Both get their PIN from a [`PinStore`].

mod attempts;
mod ceremony;
mod config;
mod connection;
mod known_keys;
mod login;
mod module;
mod module_lock;
mod pin_store;
mod process;
mod softhsm;
mod spawn;
mod status;
mod supervisor;

pub use ceremony::{Ceremony, initialize};
pub use config::{LaunchConfig, Timeouts, TokenConfig, WantedKey};
pub use module::Module;
pub use pin_store::{CachedPinStore, LoginLock, PinStore, SharedPinStore};
pub use softhsm::softhsm_files;
pub use status::{ModuleStatus, RejectedKey};

//! The interface through which the node supplies PINs and remembers the outcome of logins.
//!
//! A PKCS#11 token locks after a few wrong PINs, so no process may retry a PIN that the token has
//! rejected, even after a restart.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use super::attempts::reset_login_attempts;
use crate::{Pin, Token};

/// Supplies a PIN, and shares login results among a node's processes. Any method can block.
pub trait PinStore: Debug + Send + Sync {
    /// Reads the PIN from its source.
    fn read(&self) -> Result<Pin, String>;

    /// Returns whether this token has rejected this PIN before, in any process.
    ///
    /// # Errors
    /// Fails if the records are unreadable, in which case no login is attempted.
    fn was_rejected(&self, token: &Token, pin: &Pin) -> Result<bool, String>;

    /// Tries to lock the login of a token, so that no other process of this node tries a PIN.
    ///
    /// The lock is taken before [`Self::was_rejected`] and held until after
    /// [`Self::record_rejection`]. Otherwise, several processes with the same wrong PIN would each
    /// use up a try.
    ///
    /// # Errors
    /// Fails if the lock is unusable, in which case no login is attempted.
    fn lock_login(&self, token: &Token) -> Result<LoginLock, String>;

    /// Opens the lock file that keeps a module from being loaded or polled while it is creating a
    /// key. With `None`, processes don't wait for each other.
    fn module_lock(&self, _module: &Path) -> Option<File> {
        None
    }

    /// Durably records that `token` has rejected `pin`.
    fn record_rejection(&self, token: &Token, pin: &Pin) -> Result<(), String>;

    /// Returns whether `token` is known to have accepted the most recently read PIN, in any
    /// process. Some modules report a wrong PIN and an outage alike, and a PIN that has worked
    /// before gets more retries after such a failure.
    fn was_accepted(&self, _token: &Token) -> bool {
        false
    }

    /// Records the answer for [`Self::was_accepted`], without storing anything derived from the
    /// PIN.
    fn set_accepted(&self, _token: &Token, _accepted: bool) -> Result<(), String> {
        Ok(())
    }

    /// Forgets the token's rejected PINs, at an operator's request.
    fn clear_rejected(&self) -> Result<(), String>;
}

/// The result of [`PinStore::lock_login`].
#[derive(Debug)]
pub enum LoginLock {
    /// This process holds the lock until the guard is dropped.
    Acquired(Box<dyn Debug + Send>),
    /// The named process holds the lock.
    HeldBy(String),
}

pub type SharedPinStore = Arc<dyn PinStore>;

/// Wraps a [`PinStore`] to also remember rejected PINs in memory, in case saving them fails.
///
/// Any code that retries logins must use this wrapper.
#[derive(Debug)]
pub struct CachedPinStore {
    store: SharedPinStore,
    /// Pairs of a token ID and a PIN.
    rejected: Mutex<Vec<(String, Pin)>>,
    /// The PIN that was last considered for a login. A storage error clears it, so that the same
    /// PIN counts as new and is considered again.
    last_pin: Mutex<Option<Pin>>,
    /// The IDs of the tokens that this store has been used with.
    tokens: Mutex<BTreeSet<String>>,
}

impl CachedPinStore {
    pub fn new(store: SharedPinStore) -> Self {
        Self {
            store,
            rejected: Mutex::default(),
            last_pin: Mutex::default(),
            tokens: Mutex::default(),
        }
    }

    /// Returns whether the PIN has changed since the last login, which makes another worthwhile.
    #[must_use]
    pub fn has_new_pin(&self) -> bool {
        let current = self.store.read().ok();
        current.is_some() && current != *self.last_pin.lock()
    }
}

impl PinStore for CachedPinStore {
    fn read(&self) -> Result<Pin, String> {
        let result = self.store.read();
        *self.last_pin.lock() = result.clone().ok();
        result
    }

    fn was_rejected(&self, token: &Token, pin: &Pin) -> Result<bool, String> {
        let known = (token.id(), pin.clone());
        if self.rejected.lock().contains(&known) {
            return Ok(true);
        }

        self.store
            .was_rejected(token, pin)
            .inspect_err(|_| *self.last_pin.lock() = None)
    }

    fn lock_login(&self, token: &Token) -> Result<LoginLock, String> {
        self.tokens.lock().insert(token.id());
        self.store
            .lock_login(token)
            .inspect_err(|_| *self.last_pin.lock() = None)
    }

    fn module_lock(&self, module: &Path) -> Option<File> {
        self.store.module_lock(module)
    }

    fn record_rejection(&self, token: &Token, pin: &Pin) -> Result<(), String> {
        self.rejected.lock().push((token.id(), pin.clone()));
        self.store.record_rejection(token, pin)
    }

    fn was_accepted(&self, token: &Token) -> bool {
        self.store.was_accepted(token)
    }

    fn set_accepted(&self, token: &Token, accepted: bool) -> Result<(), String> {
        self.store.set_accepted(token, accepted)
    }

    fn clear_rejected(&self) -> Result<(), String> {
        self.store.clear_rejected()?;
        reset_login_attempts(&self.tokens.lock());
        self.rejected.lock().clear();
        Ok(())
    }
}

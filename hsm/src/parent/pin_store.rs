//! Where a PIN comes from, and which PINs a token has rejected.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use super::login::reset_login_attempts;
use crate::{Pin, Token};

/// The source of a PIN, and the PINs that tokens have rejected. Its methods may block.
pub trait PinStore: Debug + Send + Sync {
    /// Reads the PIN from its source.
    fn read(&self) -> Result<Pin, String>;

    /// Returns whether this token has rejected this PIN before, in any process.
    ///
    /// # Errors
    /// Returns an error if this is unknown. Then no PIN is tried.
    fn was_rejected(&self, token: &Token, pin: &Pin) -> Result<bool, String>;

    /// Tries to lock the login of a token, so that no other process of this node tries a PIN.
    ///
    /// The lock is taken before [`Self::was_rejected`] and held until after [`Self::reject`].
    /// Otherwise, several processes with the same wrong PIN would each use up a try.
    ///
    /// # Errors
    /// Returns an error if it cannot be locked. Then no PIN is tried.
    fn lock_login(&self, token: &Token) -> Result<LoginLock, String>;

    /// Opens the file that the processes of this node lock to load this module, or to create a key with it.
    /// Without one, they do not wait for each other.
    fn module_lock(&self, _module: &Path) -> Option<File> {
        None
    }

    /// Stores durably that this token has rejected this PIN.
    fn reject(&self, token: &Token, pin: &Pin) -> Result<(), String>;

    /// Returns whether this token has accepted the PIN that was read last, in any process. Unknown is `false`.
    fn has_worked(&self, _token: &Token) -> bool {
        false
    }

    /// Stores that for later processes, without anything from which the PIN could be guessed.
    fn set_worked(&self, _token: &Token, _worked: bool) -> Result<(), String> {
        Ok(())
    }

    /// Deletes the rejected PINs of the token, because an operator wants to try them again.
    fn clear_rejected(&self) -> Result<(), String>;
}

/// The result of [`PinStore::lock_login`].
#[derive(Debug)]
pub enum LoginLock {
    /// This process has the lock until the value is dropped.
    Acquired(Box<dyn Debug + Send>),
    /// Another process has the lock. Holds its name.
    HeldBy(String),
}

/// A shared [`PinStore`].
pub type SharedPinStore = Arc<dyn PinStore>;

/// A [`PinStore`] that also remembers rejected PINs in memory, in case the disk did not store them.
///
/// Everything that opens a token more than once needs one.
#[derive(Debug)]
pub struct CachedPinStore {
    store: SharedPinStore,
    rejected: Mutex<Vec<(String, Pin)>>,
    last: Mutex<Option<Pin>>,
    /// The ids of the tokens that it has logged in to.
    tokens: Mutex<BTreeSet<String>>,
}

impl CachedPinStore {
    /// Wraps a store.
    pub fn new(store: SharedPinStore) -> Self {
        Self {
            store,
            rejected: Mutex::default(),
            last: Mutex::default(),
            tokens: Mutex::default(),
        }
    }

    /// Returns whether the source has a PIN that was not checked at the last login.
    #[must_use]
    pub fn has_new_pin(&self) -> bool {
        let now = self.store.read().ok();
        now.is_some() && now != *self.last.lock()
    }
}

impl PinStore for CachedPinStore {
    fn read(&self) -> Result<Pin, String> {
        let read = self.store.read();
        *self.last.lock() = read.clone().ok();
        read
    }

    fn was_rejected(&self, token: &Token, pin: &Pin) -> Result<bool, String> {
        let known = (token.id(), pin.clone());
        if self.rejected.lock().contains(&known) {
            return Ok(true);
        }
        let rejected = self.store.was_rejected(token, pin);
        rejected.inspect_err(|_| *self.last.lock() = None)
    }

    fn lock_login(&self, token: &Token) -> Result<LoginLock, String> {
        self.tokens.lock().insert(token.id());
        let login = self.store.lock_login(token);
        login.inspect_err(|_| *self.last.lock() = None)
    }

    fn module_lock(&self, module: &Path) -> Option<File> {
        self.store.module_lock(module)
    }

    fn reject(&self, token: &Token, pin: &Pin) -> Result<(), String> {
        self.rejected.lock().push((token.id(), pin.clone()));
        self.store.reject(token, pin)
    }

    fn has_worked(&self, token: &Token) -> bool {
        self.store.has_worked(token)
    }

    fn set_worked(&self, token: &Token, worked: bool) -> Result<(), String> {
        self.store.set_worked(token, worked)
    }

    fn clear_rejected(&self) -> Result<(), String> {
        self.store.clear_rejected()?;
        reset_login_attempts(&self.tokens.lock());
        self.rejected.lock().clear();
        Ok(())
    }
}

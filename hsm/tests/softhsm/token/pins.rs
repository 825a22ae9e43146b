//! A PIN store for tests.

use std::fs::File;
use std::path::Path;
use std::sync::{Mutex, MutexGuard};

use hsm::parent::{LoginLock, PinStore};
use hsm::{Pin, Token};
use tempfile::NamedTempFile;

/// A PIN store whose behavior a test can change. A second module with the same store behaves like a
/// node after a restart.
#[derive(Debug)]
pub(crate) struct TestPins(Mutex<State>);

#[derive(Debug)]
struct State {
    pin: Option<Pin>,
    rejected: Vec<(String, Pin)>,
    cannot_store: bool,
    login_holder: Option<String>,
    blocked_logins: usize,
    module_lock: NamedTempFile,
}

impl TestPins {
    pub(crate) fn new(pin: &[u8]) -> Self {
        Self(Mutex::new(State {
            pin: Some(Pin::new(pin)),
            rejected: Vec::new(),
            cannot_store: false,
            login_holder: None,
            blocked_logins: 0,
            module_lock: NamedTempFile::new().unwrap(),
        }))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub(crate) fn pin(&self) -> Vec<u8> {
        let pin = self.lock().pin.clone();
        pin.unwrap().as_bytes().to_vec()
    }

    /// Changes the PIN in the source, or makes the source unreadable.
    pub(crate) fn change(&self, pin: Option<&[u8]>) {
        self.lock().pin = pin.map(Pin::new);
    }

    /// Makes storing rejected PINs fail.
    pub(crate) fn fail_to_store(&self) {
        self.lock().cannot_store = true;
    }

    /// Returns how many logins had to wait for another process.
    pub(crate) fn blocked_logins(&self) -> usize {
        self.lock().blocked_logins
    }

    /// Pretends that the named process holds the login lock. `None` releases it.
    pub(crate) fn set_login_holder(&self, process: Option<&str>) {
        self.lock().login_holder = process.map(str::to_owned);
    }

    pub(crate) fn rejected(&self) -> usize {
        self.lock().rejected.len()
    }
}

impl PinStore for TestPins {
    fn read(&self) -> Result<Pin, String> {
        let pin = self.lock().pin.clone();
        pin.ok_or_else(|| "the source of the PIN is missing".to_owned())
    }

    fn was_rejected(&self, token: &Token, pin: &Pin) -> Result<bool, String> {
        let known = (token.serial.clone(), pin.clone());
        Ok(self.lock().rejected.contains(&known))
    }

    fn lock_login(&self, _token: &Token) -> Result<LoginLock, String> {
        let mut state = self.lock();
        Ok(match state.login_holder.clone() {
            Some(process) => {
                state.blocked_logins += 1;
                LoginLock::HeldBy(process)
            }
            None => LoginLock::Acquired(Box::new(())),
        })
    }

    fn module_lock(&self, _module: &Path) -> Option<File> {
        self.lock().module_lock.reopen().ok()
    }

    fn record_rejection(&self, token: &Token, pin: &Pin) -> Result<(), String> {
        let mut state = self.lock();
        if state.cannot_store {
            return Err("the disk is full".to_owned());
        }
        state.rejected.push((token.serial.clone(), pin.clone()));
        Ok(())
    }

    fn clear_rejected(&self) -> Result<(), String> {
        self.lock().rejected.clear();
        Ok(())
    }
}

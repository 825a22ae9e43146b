//! A wrong PIN is tried only once.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use hsm::parent::{Ceremony, LoginLock, PinStore};
use hsm::{HsmErrorKind, Pin, Token};

use super::tokens::Tokens;

/// A store with a wrong PIN. It remembers that the PIN was rejected.
#[derive(Debug, Default)]
struct WrongPin {
    rejected: Mutex<bool>,
    tries: AtomicUsize,
}

impl PinStore for WrongPin {
    fn read(&self) -> Result<Pin, String> {
        Ok(Pin::new(b"not-the-pin"))
    }

    fn was_rejected(&self, _token: &Token, _pin: &Pin) -> Result<bool, String> {
        Ok(*self.rejected.lock().unwrap())
    }

    fn lock_login(&self, _token: &Token) -> Result<LoginLock, String> {
        Ok(LoginLock::Acquired(Box::new(())))
    }

    fn record_rejection(&self, _token: &Token, _pin: &Pin) -> Result<(), String> {
        self.tries.fetch_add(1, Ordering::Relaxed);
        *self.rejected.lock().unwrap() = true;
        Ok(())
    }

    fn clear_rejected(&self) -> Result<(), String> {
        Ok(())
    }
}

/// A node may open one token twice, for its keys and for the sealed files.
#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn simultaneous_logins_try_a_wrong_pin_once_r28() {
    let tokens = Tokens::new();
    tokens.initialize("one").await.unwrap();
    let pins = Arc::new(WrongPin::default());
    let open = || {
        let pins = Arc::clone(&pins);
        Ceremony::open(tokens.config("one"), pins)
    };

    let (first, second, third) = tokio::join!(open(), open(), open());
    let mut kinds = [first, second, third].map(|opened| opened.unwrap_err().kind);
    kinds.sort_by_key(|kind| *kind == HsmErrorKind::PinLocked);
    let locked = HsmErrorKind::PinLocked;
    assert_eq!(kinds, [HsmErrorKind::PinRejected, locked, locked]);
    assert_eq!(pins.tries.load(Ordering::Relaxed), 1);
}

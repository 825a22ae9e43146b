//! Decides whether a PIN may be tried again after logins that failed without rejecting it.
//!
//! Some modules return one code for a wrong PIN and for a device that is starting. The token counts wrong
//! PINs, but the node must not give up on a device that comes back. So a failed login counts if:
//!
//! 1. its error is unclear, and the PIN has never worked or the token reports a wrong one; or
//! 2. the token reports a wrong PIN, and ours has never worked, or the report began after our failed login.
//!
//! All other logins are repeated without a limit.

use std::time::Duration;

use tokio::time::Instant;

use crate::{HsmError, HsmErrorKind, Pin, PinState, Token};

/// How many failed logins may count.
const STRIKES_MAX: u32 = 3;

/// The pause after the first one, in which a device can start. The second is twice as long.
const PAUSE: Duration = Duration::from_secs(10);

/// The logins to one token with one PIN.
#[derive(Debug)]
pub(super) struct LoginAttempts {
    pub(super) pin: Pin,
    worked: bool,
    /// The last failed login, and the state of the PIN before it.
    failure: Option<(HsmError, PinState)>,
    /// Whether the token took one of our failed logins for a wrong PIN.
    suspect: bool,
    strikes: u32,
    pause_until: Option<Instant>,
}

impl LoginAttempts {
    pub(super) const fn new(pin: Pin, worked: bool) -> Self {
        Self {
            pin,
            worked,
            failure: None,
            suspect: false,
            strikes: 0,
            pause_until: None,
        }
    }

    /// Forgets the failures, but not that the PIN has worked: operators ask for this while a device is away.
    pub(super) fn reset(&mut self) {
        *self = Self::new(self.pin.clone(), self.worked);
    }

    /// Checks that the PIN may be tried now. `worked` is what other processes have stored about it.
    pub(super) fn allow(&mut self, token: &Token, worked: bool) -> Result<(), HsmError> {
        if worked && !self.worked {
            *self = Self::new(self.pin.clone(), true);
        }
        let Some((error, before)) = &self.failure else {
            return Ok(());
        };
        if (*before, token.pin) == (PinState::Fine, PinState::WrongTried) {
            self.suspect = true;
            self.strikes = self.strikes.max(1);
        }
        if self.strikes >= STRIKES_MAX {
            let what = format!(
                "logging in to {token} failed {STRIKES_MAX} times for an unclear reason, maybe a wrong PIN ({error}); \
                 check the log of the HSM, then correct the PIN or run `quorate key reload`"
            );
            return Err(HsmError::new(HsmErrorKind::PinLocked, what));
        }
        match self.pause_until.is_some_and(|end| Instant::now() < end) {
            true => Err(error.clone()),
            false => Ok(()),
        }
    }

    /// Records a login that failed without rejecting the PIN. A hang and a crash are unclear too.
    pub(super) fn failed(&mut self, token: &Token, error: &HsmError) {
        let is_unclear = !matches!(error.kind, HsmErrorKind::Device | HsmErrorKind::Session);
        let may_be_wrong = !self.worked || token.pin == PinState::WrongTried;
        let looks_wrong = !self.worked && token.pin == PinState::WrongTried;
        if self.suspect || looks_wrong || is_unclear && may_be_wrong {
            self.strikes = self.strikes.saturating_add(1);
            self.pause_until = Instant::now().checked_add(PAUSE.saturating_mul(self.strikes));
        }
        self.failure = Some((error.clone(), token.pin));
    }
}

#[cfg(test)]
mod tests {
    use HsmErrorKind::{Device, LoginUnclear, Process, TimedOut};
    use PinState::{Fine, WrongTried};

    use super::*;

    /// Fails to log in once a second. Returns the seconds in which the PIN was tried.
    async fn tries(
        attempts: &mut LoginAttempts,
        kind: HsmErrorKind,
        [first, later]: [PinState; 2],
    ) -> Vec<u32> {
        let mut tries = Vec::new();
        for second in 0..100 {
            let token = Token {
                pin: if second == 0 { first } else { later },
                ..Token::default()
            };
            if attempts.allow(&token, false).is_ok() {
                attempts.failed(&token, &HsmError::new(kind, ""));
                tries.push(second);
            }
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        tries
    }

    #[tokio::test(start_paused = true)]
    async fn only_logins_that_may_have_a_wrong_pin_count_r28() {
        let always: Vec<u32> = (0..100).collect();
        for (worked, kind, states, expected) in [
            (false, Device, [Fine; 2], &always[..]),
            (true, Device, [WrongTried; 2], &always),
            (false, Device, [WrongTried; 2], &[0, 10, 30]),
            (false, LoginUnclear, [Fine; 2], &[0, 10, 30]),
            (false, TimedOut, [Fine; 2], &[0, 10, 30]),
            (false, Process, [Fine; 2], &[0, 10, 30]),
            (true, LoginUnclear, [Fine; 2], &always),
            (true, TimedOut, [Fine; 2], &always),
            // The PIN was changed in the token. In the second row, another node has tried it first.
            (true, Device, [Fine, WrongTried], &[0, 1, 21]),
            (true, LoginUnclear, [WrongTried; 2], &[0, 10, 30]),
        ] {
            let mut attempts = LoginAttempts::new(Pin::new(b"1234"), worked);
            for _ in 0..2 {
                let tried = tries(&mut attempts, kind, states).await;
                assert_eq!(tried, expected, "{worked} {kind:?} {states:?}");
                attempts.reset();
            }
        }
    }
}

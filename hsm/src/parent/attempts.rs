//! Limits retries after logins that failed without clearly rejecting the PIN.
//!
//! Some modules return the same code for a wrong PIN and for a device that is still starting.
//! Retrying forever could lock the token, but giving up would prolong an outage. A failed login
//! therefore counts as a *strike* only in these cases:
//!
//! 1. The error is ambiguous, and either the PIN has never worked or the token flags a wrong PIN.
//! 2. The token flags a wrong PIN, and either ours has never worked or the flag appeared right
//!    after one of our failures.
//!
//! A PIN is given up after three strikes. All other failures are retried indefinitely.
//!
//! The token's flag (`PinState::WrongTried`) says only that someone has tried a wrong PIN. For a
//! PIN that has worked, the flag alone is therefore no strike, or another user's typo could make us
//! give up during an outage. We read the flags before each login, so the effect of a failure
//! becomes visible only at the start of the next one.
//!
//! The caller locks the token's history, calls `begin_login`, and logs in only if that succeeds. It
//! then calls `record_failure`, or replaces the entry if the token clearly accepted or rejected the
//! PIN. Strikes last only as long as this process, whereas the PIN store saves clear rejections.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{HsmError, HsmErrorKind, Pin, PinState, Token};

const STRIKES_MAX: u32 = 3;

/// How much each strike adds to the delay before the next login, giving the device time to start.
const BACKOFF_STEP: Duration = Duration::from_secs(10);

/// A token's login history, with one entry per PIN.
///
/// The mutex is held throughout a login, so that concurrent logins with the same wrong PIN cost
/// only one of the token's attempts.
type TokenHistory = Arc<tokio::sync::Mutex<Vec<LoginAttempts>>>;

/// The histories by [`Token::id`]. They are global because several keystores can share a token.
static HISTORIES: Mutex<BTreeMap<String, TokenHistory>> = Mutex::new(BTreeMap::new());

pub(super) fn login_history(token: &Token) -> TokenHistory {
    Arc::clone(HISTORIES.lock().entry(token.id()).or_default())
}

/// Clears the strikes for the given tokens, at an operator's request.
pub(super) fn reset_login_attempts(token_ids: &BTreeSet<String>) {
    let histories = HISTORIES.lock();
    for history in token_ids.iter().filter_map(|id| histories.get(id)) {
        // If a login is in progress, it will record its own result.
        if let Ok(mut history) = history.try_lock() {
            history.iter_mut().for_each(LoginAttempts::reset);
        }
    }
}

/// The history of one PIN on one token.
#[derive(Debug)]
pub(super) struct LoginAttempts {
    pub(super) pin: Pin,
    /// Whether the token has accepted this PIN before.
    was_accepted: bool,
    last_failure: Option<FailedLogin>,
    /// Whether the token started flagging a wrong PIN after one of our failures.
    triggered_wrong_pin_flag: bool,
    strikes: u32,
    retry_at: Option<Instant>,
}

#[derive(Debug)]
struct FailedLogin {
    error: HsmError,
    pin_state_before: PinState,
}

impl LoginAttempts {
    pub(super) const fn new(pin: Pin, was_accepted: bool) -> Self {
        Self {
            pin,
            was_accepted,
            last_failure: None,
            triggered_wrong_pin_flag: false,
            strikes: 0,
            retry_at: None,
        }
    }

    /// Clears the failures, but remembers whether the PIN has worked. Operators often reload during
    /// an outage, which must not make a good PIN look untested.
    pub(super) fn reset(&mut self) {
        *self = Self::new(self.pin.clone(), self.was_accepted);
    }

    /// Takes the token's current flags into account, and fails if the PIN must not be tried now.
    ///
    /// `was_accepted` is the PIN store's record, which another process may have updated.
    pub(super) fn begin_login(
        &mut self,
        token: &Token,
        was_accepted: bool,
    ) -> Result<(), HsmError> {
        // Another process has logged in with this PIN, so it wasn't the cause of our failures.
        if was_accepted && !self.was_accepted {
            *self = Self::new(self.pin.clone(), was_accepted);
        }
        let Some(FailedLogin {
            error,
            pin_state_before,
        }) = &self.last_failure
        else {
            return Ok(());
        };

        // The token seems to have counted our last failure as a wrong PIN, whatever code it
        // returned. That failure may already have a strike, so don't count it twice.
        if *pin_state_before == PinState::Fine && token.pin == PinState::WrongTried {
            self.triggered_wrong_pin_flag = true;
            self.strikes = self.strikes.max(1);
        }

        if self.strikes >= STRIKES_MAX {
            let message = format!(
                "logging in to {token} failed {STRIKES_MAX} times, possibly because of a wrong \
                 PIN ({error}); check the HSM's log, then correct the PIN or run `quorate key \
                 reload`"
            );
            return Err(HsmError::new(HsmErrorKind::PinLocked, message));
        }
        if self
            .retry_at
            .is_some_and(|retry_at| Instant::now() < retry_at)
        {
            // Repeat the error instead of sleeping, because the caller holds the login locks.
            return Err(error.clone());
        }
        Ok(())
    }

    /// Records a login that failed without rejecting the PIN.
    pub(super) fn record_failure(&mut self, token: &Token, error: &HsmError) {
        if self.is_strike(token, error) {
            self.strikes = self.strikes.saturating_add(1);
            self.retry_at = Instant::now().checked_add(BACKOFF_STEP.saturating_mul(self.strikes));
        }

        self.last_failure = Some(FailedLogin {
            error: error.clone(),
            pin_state_before: token.pin,
        });
    }

    /// Returns whether a failed login may have used up one of the token's attempts.
    fn is_strike(&self, token: &Token, error: &HsmError) -> bool {
        if self.triggered_wrong_pin_flag {
            return true;
        }

        let is_untested = !self.was_accepted;
        let is_flagged = token.pin == PinState::WrongTried;
        // Hangs and crashes are ambiguous too, because the token may already have seen the PIN.
        let is_ambiguous = !matches!(error.kind, HsmErrorKind::Device | HsmErrorKind::Session);
        if is_ambiguous {
            is_untested || is_flagged
        } else {
            is_untested && is_flagged
        }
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
            if attempts.begin_login(&token, false).is_ok() {
                attempts.record_failure(&token, &HsmError::new(kind, ""));
                tries.push(second);
            }
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        tries
    }

    #[tokio::test(start_paused = true)]
    async fn only_logins_that_may_have_a_wrong_pin_count_r28() {
        let always: Vec<u32> = (0..100).collect();
        for (was_accepted, kind, states, expected) in [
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
            let mut attempts = LoginAttempts::new(Pin::new(b"1234"), was_accepted);
            for _ in 0..2 {
                let tried = tries(&mut attempts, kind, states).await;
                assert_eq!(tried, expected, "{was_accepted} {kind:?} {states:?}");
                attempts.reset();
            }
        }
    }
}

//! Tracks the health of a [device](crate::keys::device) and its keys, and schedules their health
//! checks.
//!
//! Three things can go wrong: an *outage* makes the whole device unreachable, a key can fail its
//! *health check*, which involves no consensus message, and a key has a *failure* if it didn't sign
//! a consensus message.
//!
//! The three are separate because they have different effects and end in different ways:
//!
//! - An outage makes every key unavailable, and ends with any response.
//! - A failed check makes one key unavailable until a check passes.
//! - A failure leaves the key available, in case no other node can sign. A device can pass checks
//!   and still refuse consensus messages, so a passing check clears a failure only if the previous
//!   check failed. Otherwise, it takes a valid consensus signature or `quorate key reload`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tezos::{ChainId, Digest, Kind, LevelRound, PublicKey, PublicKeyHash, Signature};
use tokio::time::Instant;

use super::transport::UpstreamError;
use crate::keys::KeystoreTiming;

/// How long we wait for a late response. An unreachable device is also assumed to be restarting for
/// this long.
pub(super) const RESPONSE_TIME_MAX: Duration = Duration::from_secs(10);

/// How long a healthy key can go without signing before it is checked.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// How soon a key is checked after an error.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How long after a failure a device gets another try, even though another node's device works.
pub(crate) const TRIAL_AFTER: Duration = Duration::from_mins(1);

/// A consensus message that a device didn't sign in time. Nodes report these to their peers.
///
/// Attempts are ordered from oldest to newest.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct FailedAttempt {
    /// The index of the log entry that granted the signature.
    pub entry: u64,
    /// A hash of the key and the message.
    pub message: Digest,
    pub outcome: AttemptOutcome,
}

/// The outcome of a [`FailedAttempt`], ordered from worst to best.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum AttemptOutcome {
    /// The device returned an error or never responded.
    Failed,
    /// The device may still respond.
    Pending,
    /// The signature arrived late and is cached.
    Cached,
}

#[derive(Default)]
pub(super) struct DeviceState {
    /// Set while the device is unreachable, during which it receives only health checks.
    pub(super) outage: Option<Outage>,
    /// The consensus message that the device is currently signing.
    pub(super) pending: Option<FailedAttempt>,
    pub(super) timing: KeystoreTiming,
    pub(super) keys: BTreeMap<PublicKeyHash, KeyState>,
}

impl DeviceState {
    pub(super) fn key_mut(&mut self, key: PublicKeyHash) -> &mut KeyState {
        self.keys.entry(key).or_default()
    }

    /// Starts or continues an outage with the given reason. `None` ends the outage.
    pub(super) fn set_outage(&mut self, reason: Option<String>) {
        let since = match &self.outage {
            Some(outage) => outage.since,
            None => Instant::now(),
        };
        self.outage = reason.map(|reason| Outage { since, reason });
    }

    /// Returns the public key if the device is reachable and the key passed its last health check.
    pub(super) fn ready_key(&self, key: &PublicKeyHash) -> Option<&PublicKey> {
        if self.outage.is_some() {
            return None;
        }
        self.keys.get(key)?.last_check.as_ref()?.as_ref().ok()
    }

    /// Returns the failed or overdue attempt of a key that passed its last health check.
    ///
    /// The nodes compare these attempts to pick the device that tries next, and prefer one that has
    /// the signature or may still deliver it. A late response changes that outcome, so it is
    /// derived here rather than stored with the failure.
    pub(super) fn attempt(&self, hash: &PublicKeyHash) -> Option<FailedAttempt> {
        let key = self.keys.get(hash)?;
        if !matches!(key.last_check, Some(Ok(_))) {
            return None;
        }

        // During an outage, report the overdue request for every key, because it blocks them all.
        let attempt = if self.outage.is_some() {
            self.pending?
        } else {
            key.failure()?.attempt
        };

        let outcome = if key.has_cached(attempt.message) {
            AttemptOutcome::Cached
        } else if self.pending == Some(attempt) {
            AttemptOutcome::Pending
        } else {
            AttemptOutcome::Failed
        };
        Some(FailedAttempt { outcome, ..attempt })
    }

    /// Returns the time until the next health check, and the key to check.
    pub(super) fn next_check(&self) -> Option<(Duration, PublicKeyHash)> {
        let (due, hash) = self
            .keys
            .iter()
            .map(|(hash, key)| (self.check_due_at(hash, key), *hash))
            .min()?;

        let delay = match due {
            Some(due) => due.duration_since(Instant::now()),
            None => Duration::ZERO,
        };
        Some((delay, hash))
    }

    /// Returns `None`, which sorts first, for a key that has never been checked.
    fn check_due_at(&self, hash: &PublicKeyHash, key: &KeyState) -> Option<Instant> {
        let is_healthy = key.first_failed_at.is_none() && self.ready_key(hash).is_some();
        let interval = if is_healthy {
            IDLE_CHECK_INTERVAL
        } else {
            RECHECK_INTERVAL
        };
        key.first_failed_at
            .or(key.last_active_at)?
            .checked_add(interval)
    }
}

#[derive(Clone)]
pub(super) struct Outage {
    pub(super) since: Instant,
    pub(super) reason: String,
}

#[derive(Default)]
pub(super) struct KeyState {
    pub(super) last_check: Option<Result<PublicKey, UpstreamError>>,
    /// Whether a check has ever passed with a response that we recognize.
    pub(super) has_passed_check: bool,
    /// When the key last signed or was checked.
    last_active_at: Option<Instant>,
    /// The first signing failure since `last_active_at`. Later failures don't update this, so that
    /// they can't keep postponing the health check.
    first_failed_at: Option<Instant>,
    failure: Option<Failure>,
    /// The highest position that the key has signed on each chain.
    highest: BTreeMap<ChainId, Position>,
    /// The latest signature for each message type, since the device may refuse to sign it again.
    pub(super) cache: BTreeMap<Kind, CachedSignature>,
}

impl KeyState {
    pub(super) const fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    pub(super) fn is_due_for_trial(&self) -> bool {
        self.failure()
            .is_some_and(|failure| failure.at.elapsed() >= TRIAL_AFTER)
    }

    /// Returns whether the device has signed a later message.
    ///
    /// A Ledger has a single watermark for all message types. It is therefore right to refuse a
    /// preattestation that arrives after the matching attestation, for example.
    pub(super) fn has_signed_after(&self, position: Position) -> bool {
        self.highest
            .get(&position.chain)
            .is_some_and(|highest| *highest > position)
    }

    fn has_cached(&self, message: Digest) -> bool {
        self.cache.values().any(|cached| cached.message == message)
    }

    pub(super) fn clear_failure(&mut self) {
        self.failure = None;
    }

    pub(super) fn record_failure(&mut self, attempt: FailedAttempt, description: String) {
        // A late signature can arrive between the timeout and this call.
        if self.has_cached(attempt.message) {
            return;
        }

        self.failure = Some(Failure {
            attempt,
            description,
            at: Instant::now(),
        });
        self.first_failed_at.get_or_insert_with(Instant::now);
    }

    /// Records a valid signature, however late it was.
    pub(super) fn record_signature(&mut self) {
        self.failure = None;
        self.first_failed_at = None;
        self.last_active_at = Some(Instant::now());
    }

    /// Records that the device has raised its own watermark to `position`.
    pub(super) fn record_position(&mut self, position: Position) {
        if !self.has_signed_after(position) {
            self.highest.insert(position.chain, position);
        }
    }

    pub(super) fn record_check(&mut self, result: Result<PublicKey, UpstreamError>) {
        // A passing check alone doesn't prove that the key can sign. But if the previous check
        // failed, the checks have seen both the fault and the recovery.
        if result.is_ok() && matches!(self.last_check, Some(Err(_))) {
            self.clear_failure();
        }

        self.last_check = Some(result);
        self.first_failed_at = None;
        self.last_active_at = Some(Instant::now());
    }
}

pub(super) struct CachedSignature {
    /// The same digest as [`FailedAttempt::message`].
    pub(super) message: Digest,
    pub(super) signature: Signature,
}

/// A key's most recent failure to sign a consensus message.
pub(super) struct Failure {
    attempt: FailedAttempt,
    pub(super) description: String,
    at: Instant,
}

/// The place of a message in the order in which a baker normally signs.
///
/// The derived ordering depends on the order of the fields, and is meaningful only within a chain.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Position {
    chain: ChainId,
    level_round: LevelRound,
    phase: u8,
}

impl Position {
    pub(super) const fn new(chain: ChainId, level_round: LevelRound, kind: Kind) -> Self {
        let phase = match kind {
            Kind::Block => 0,
            Kind::Preattestation => 1,
            Kind::Attestation => 2,
        };
        Self {
            chain,
            level_round,
            phase,
        }
    }
}

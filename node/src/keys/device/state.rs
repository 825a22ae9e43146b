//! What a node knows of its device and of each key in it, and when it checks them.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tezos::{ChainId, Digest, Kind, LevelRound, PublicKey, PublicKeyHash, Signature};
use tokio::time::Instant;

use super::WireError;
use crate::keys::KeystoreTiming;

/// How long an answer may take. For so long, a silent signer also counts as restarting.
pub(super) const RESPONSE_TIME_MAX: Duration = Duration::from_secs(10);
/// A key is checked after this time without a signature.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The same after an error.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long after a failure a device is tried again although another one works.
pub(crate) const TRIAL_AFTER: Duration = Duration::from_secs(60);

/// A consensus message that a device was asked for. Later ones are greater.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Attempt {
    /// The index of the entry that has granted it.
    pub entry: u64,
    /// A hash of the key and the message.
    pub message: Digest,
    /// What has become of it.
    pub answer: Answer,
}

/// The answer of a device that has not signed in time. The best one is the greatest.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Answer {
    /// It was an error, or never came.
    Failed,
    /// It may still come.
    Pending,
    /// It was a signature, which is kept.
    Kept,
}

#[derive(Default)]
pub(super) struct DeviceState {
    /// Since when the signer has not answered, and why. It then gets only checks.
    pub(super) silent: Option<(Instant, String)>,
    /// The consensus message that it works on.
    pub(super) pending: Option<Attempt>,
    pub(super) timing: KeystoreTiming,
    pub(super) keys: BTreeMap<PublicKeyHash, KeyState>,
}

#[derive(Default)]
pub(super) struct KeyState {
    /// The result of the last check, if there was one.
    pub(super) last_check: Option<Result<PublicKey, WireError>>,
    /// Whether a check has ever passed with a response that we recognize.
    pub(super) has_passed_check: bool,
    /// When it has last signed or was checked.
    last_active_at: Option<Instant>,
    /// When it has first failed after that.
    first_failed_at: Option<Instant>,
    failure: Option<Failure>,
    /// The highest position that it has signed on each chain.
    highest: BTreeMap<ChainId, Position>,
    /// The last signature of each kind, with its [`Attempt::message`]. A device refuses to repeat it.
    pub(super) kept: BTreeMap<Kind, (Digest, Signature)>,
}

pub(super) struct Failure {
    pub(super) attempt: Attempt,
    pub(super) what: String,
    at: Instant,
}

/// The place of a message in the order in which a baker normally signs.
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

impl DeviceState {
    pub(super) fn key(&mut self, key: PublicKeyHash) -> &mut KeyState {
        self.keys.entry(key).or_default()
    }

    /// Notes why the signer has not answered, or that it has.
    pub(super) fn set_silent(&mut self, why: Option<String>) {
        let since = self
            .silent
            .take()
            .map_or_else(Instant::now, |(since, _)| since);
        self.silent = why.map(|why| (since, why));
    }

    /// Returns the public key, if the device may be asked for a signature.
    pub(super) fn ready_key(&self, key: &PublicKeyHash) -> Option<&PublicKey> {
        self.keys
            .get(key)?
            .last_check
            .as_ref()?
            .as_ref()
            .ok()
            .filter(|_| self.silent.is_none())
    }

    /// Returns the message that a key has failed although it is ready, or whose late answer it waits for.
    pub(super) fn attempt(&self, hash: &PublicKeyHash) -> Option<Attempt> {
        let key = self
            .keys
            .get(hash)
            .filter(|key| matches!(key.last_check, Some(Ok(_))))?;
        let attempt = if self.silent.is_some() {
            self.pending?
        } else {
            key.failure()?.attempt
        };
        let answer = match key.kept.values().any(|(kept, _)| *kept == attempt.message) {
            true => Answer::Kept,
            false if self.pending == Some(attempt) => Answer::Pending,
            false => Answer::Failed,
        };
        Some(Attempt { answer, ..attempt })
    }

    /// Returns how long it is until the next check, and its key.
    pub(super) fn next_check(&self) -> Option<(Duration, PublicKeyHash)> {
        let all = self.keys.iter().map(|(hash, key)| {
            let is_well = key.first_failed_at.is_none() && self.ready_key(hash).is_some();
            (
                key.first_failed_at.or(key.last_active_at).and_then(|at| {
                    at.checked_add(if is_well {
                        IDLE_CHECK_INTERVAL
                    } else {
                        RECHECK_INTERVAL
                    })
                }),
                *hash,
            )
        });
        all.min().map(|(due, key)| {
            (
                due.map_or(Duration::ZERO, |due| due.duration_since(Instant::now())),
                key,
            )
        })
    }
}

impl KeyState {
    pub(super) const fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    pub(super) fn is_due_for_trial(&self) -> bool {
        self.failure()
            .is_some_and(|failure| failure.at.elapsed() >= TRIAL_AFTER)
    }

    /// Returns whether the device has signed a later message. A Ledger has one watermark for all kinds of message, so
    /// it is right to refuse a preattestation that arrives after its attestation, for example.
    pub(super) fn has_signed_after(&self, position: Position) -> bool {
        self.highest
            .get(&position.chain)
            .is_some_and(|highest| *highest > position)
    }

    pub(super) fn clear_failure(&mut self) {
        self.failure = None;
    }

    pub(super) fn record_failure(&mut self, attempt: Attempt, what: String) {
        // A late signature can arrive between the timeout and this call.
        if self
            .kept
            .values()
            .any(|(message, _)| *message == attempt.message)
        {
            return;
        }
        self.failure = Some(Failure {
            attempt,
            what,
            at: Instant::now(),
        });
        self.first_failed_at.get_or_insert_with(Instant::now);
    }

    /// Notes a valid signature, however late it was.
    pub(super) fn record_signature(&mut self) {
        self.failure = None;
        self.first_failed_at = None;
        self.last_active_at = Some(Instant::now());
    }

    /// Notes that the device has raised its own watermark to `position`.
    pub(super) fn record_position(&mut self, position: Position) {
        if !self.has_signed_after(position) {
            self.highest.insert(position.chain, position);
        }
    }

    pub(super) fn record_check(&mut self, result: Result<PublicKey, WireError>) {
        // The check has seen the cause of the failure, and now its end.
        if result.is_ok() && matches!(self.last_check, Some(Err(_))) {
            self.clear_failure();
        }
        (self.last_check, self.first_failed_at, self.last_active_at) =
            (Some(result), None, Some(Instant::now()));
    }
}

//! Remembers why a key is disabled.
//!
//! The log doesn't say who disabled a key, because that fact must outlive a cluster's loss of history,
//! as no log entry can. The nodes therefore keep a [`StopRecord`] beside the log, which refers to the key's [generation](crate::state::EnrolledKey::generation).
//!
//! **Invariant:** every field of a record only grows, so nodes can merge their copies in any order.
//!
//! **Invariant:** a missing record permits nothing that a complete one would forbid. It makes the
//! reason [unknown](Stop::Unknown), and that lasts until the key is enabled on purpose.
//!
//! A record can be ahead of its key if the cluster has lost history. Each event is therefore
//! recorded above the ones that it supersedes, even if the key's generation is lower.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tezos::{ChainId, Kind, LevelRound, PublicKeyHash};

use super::WATCHED_LEVELS;
use crate::command::OperatorCommand;
use crate::state::EnrolledKey;

/// Why a key is disabled. All but `KeysFile` are *safety stops*, which are lifted only on purpose.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Stop {
    /// `key apply` disabled the key because its file said so.
    KeysFile,
    /// The operator ran `key disable`.
    Operator,
    /// The chain monitor found another signer.
    OtherSigner,
    /// There is no record, for example after a recovery. It may have been the chain monitor.
    Unknown,
}

/// A consensus message that the key is known to have signed. Sightings are ordered by position.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Sighting {
    /// The level and round of the message.
    pub position: LevelRound,
    /// The kind of the message.
    pub kind: Kind,
}

/// The records of the keys that have been disabled at some point.
pub type StopRecords = BTreeMap<PublicKeyHash, StopRecord>;

/// What the nodes remember about a key's stops. They store and exchange it, so its encoding is
/// fixed.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct StopRecord {
    /// The last generation at which the key was disabled only because a keys file said so.
    keys_file_generation: Option<u64>,
    /// The last generation at which the chain monitor disabled the key.
    alarm_generation: Option<u64>,
    /// The generation named by the last command that made or continued an operator's stop. That
    /// clears an earlier alarm, but leaves its stop in force, because scripts repeat `key disable`
    /// too.
    acknowledged_generation: Option<u64>,
    /// A generation at which the key was enabled, which ends an earlier alarm and its stop.
    enabled_generation: Option<u64>,
    /// The latest message from another signer on each chain. The chain monitor closes its level in
    /// the log, but can be interrupted, and a stored record may predate that.
    signed_elsewhere: BTreeMap<ChainId, Sighting>,
}

impl StopRecord {
    /// Returns why `key` is disabled, or `None` if it's enabled.
    #[must_use]
    pub fn stop(&self, key: &EnrolledKey) -> Option<Stop> {
        if !key.is_stopped() {
            return None;
        }

        if self.is_stopped_by_monitor() {
            return Some(Stop::OtherSigner);
        }
        if self.keys_file_generation == Some(key.generation) {
            return Some(Stop::KeysFile);
        }
        if self.acknowledged_generation.map(next) == Some(key.generation) {
            return Some(Stop::Operator);
        }
        Some(Stop::Unknown)
    }

    /// Returns whether the chain monitor has raised an alarm that the operator has yet to clear.
    #[must_use]
    pub fn has_alarm(&self) -> bool {
        self.is_stopped_by_monitor() && self.alarm_generation > self.acknowledged_generation
    }

    fn is_stopped_by_monitor(&self) -> bool {
        self.alarm_generation > self.enabled_generation
    }

    /// Returns the generation under which to record an alarm for a key that will be at `generation`.
    #[must_use]
    pub fn new_alarm_generation(&self, generation: u64) -> u64 {
        let resolved = self.enabled_generation.max(self.acknowledged_generation);
        resolved.map_or(generation, |resolved| generation.max(next(resolved)))
    }

    /// Records a message from another signer, under its [`Self::new_alarm_generation`].
    pub fn note_other_signer(&mut self, generation: u64, chain: ChainId, sighting: Sighting) {
        self.merge(Self {
            alarm_generation: Some(generation),
            signed_elsewhere: [(chain, sighting)].into(),
            ..Self::default()
        });
    }

    /// Records an operator's command, given the key as it was just `before`.
    ///
    /// **Invariant:** the command has been applied. Until then, a safety stop could still take its
    /// generation, and would be mistaken for it.
    pub fn note_command(
        &mut self,
        before: &EnrolledKey,
        command: &OperatorCommand,
        is_from_keys_file: bool,
    ) {
        let stop = self.stop(before);
        let generation = before.generation;
        // A command for an enabled key can cross with an alarm that its author didn't know about.
        let known_alarm = stop.and(self.alarm_generation).unwrap_or(0);

        match command {
            OperatorCommand::Disable { .. } => match stop {
                None if is_from_keys_file => self.note_stop(Stop::KeysFile, generation),
                None | Some(Stop::KeysFile | Stop::Operator) => {
                    self.note_stop(Stop::Operator, generation);
                }
                // Disabling a key again is how the operator acknowledges an alarm. `key apply` can't
                // do that by accident, because it never disables a key that is already disabled.
                Some(Stop::OtherSigner) => {
                    self.note_stop(Stop::Operator, generation.max(known_alarm));
                }
                Some(Stop::Unknown) => self.note_stop(Stop::Unknown, generation),
            },
            // These start a new generation, but the key stays disabled for the same reason.
            OperatorCommand::Edit { .. } | OperatorCommand::RaiseWatermark { .. } => {
                if let Some(stop) = stop {
                    self.note_stop(stop, generation);
                }
            }
            OperatorCommand::Enroll(_) | OperatorCommand::Enable { .. } => {
                self.note_enabled(next(generation).max(known_alarm));
            }
            OperatorCommand::Format { .. }
            | OperatorCommand::ChangeNodes { .. }
            | OperatorCommand::BackedUp { .. }
            | OperatorCommand::LostCluster { .. } => {}
        }
    }

    /// Records why the key is disabled after the command that names `generation`.
    fn note_stop(&mut self, stop: Stop, generation: u64) {
        let mut update = Self::default();
        if matches!(stop, Stop::KeysFile | Stop::Operator) {
            update.acknowledged_generation = Some(generation);
        }

        let current = next(generation);
        if stop == Stop::KeysFile {
            update.keys_file_generation = Some(current);
        } else if self.keys_file_generation == Some(current) {
            // This entry is from a lost history, and must not come to describe a safety stop.
            update.keys_file_generation = Some(next(current));
        }
        self.merge(update);
    }

    /// Ends the chain monitor's stop if the key has been enabled by a command that nobody recorded.
    ///
    /// A key is also enabled if the cluster has lost the entry that disabled it. In that case, no
    /// observation period has begun since the other signer was seen.
    pub fn note_if_enabled(&mut self, key: &EnrolledKey) {
        let was_observed_since = self.signed_elsewhere().all(|(chain, sighting)| {
            let first_level = key.policy.chains.first_level(chain);
            first_level.is_none_or(|level| {
                level.get().saturating_sub(WATCHED_LEVELS) > sighting.position.level.get()
            })
        });
        if key.enabled && was_observed_since {
            self.note_enabled(key.generation);
        }
    }

    /// Does nothing unless there is a stop to end, so that most keys never need a record.
    fn note_enabled(&mut self, generation: u64) {
        if self.is_stopped_by_monitor() {
            self.enabled_generation = self.enabled_generation.max(Some(generation));
        }
    }

    /// Adds whatever another copy of the record knows.
    pub fn merge(&mut self, other: Self) {
        self.keys_file_generation = self.keys_file_generation.max(other.keys_file_generation);
        self.alarm_generation = self.alarm_generation.max(other.alarm_generation);
        self.acknowledged_generation = self
            .acknowledged_generation
            .max(other.acknowledged_generation);
        self.enabled_generation = self.enabled_generation.max(other.enabled_generation);

        for (chain, sighting) in other.signed_elsewhere {
            let latest = self.signed_elsewhere.entry(chain).or_insert(sighting);
            *latest = sighting.max(*latest);
        }
    }

    /// Returns the other signer's messages, for as long as the chain monitor's stop lasts.
    pub(super) fn signed_elsewhere(&self) -> impl Iterator<Item = (ChainId, Sighting)> {
        self.signed_elsewhere
            .iter()
            .filter(|_| self.is_stopped_by_monitor())
            .map(|(chain, sighting)| (*chain, *sighting))
    }
}

const fn next(generation: u64) -> u64 {
    generation.saturating_add(1)
}

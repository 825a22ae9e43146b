//! Remembers why a key is disabled.
//!
//! The log doesn't say who disabled a key. Adding that would take a new log format, and stopping a
//! key must neither wait for one nor rule out a rollback. The nodes therefore keep a [`StopRecord`]
//! beside the log, which refers to the key's [generation](crate::state::EnrolledKey::generation).
//!
//! **Invariant:** every field of a record only grows, so nodes can merge their copies in any order.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tezos::{ChainId, Kind, LevelRound, PublicKeyHash};

use crate::command::OperatorCommand;
use crate::state::EnrolledKey;

/// Why a key is disabled. All but `KeysFile` are *safety stops*, which are lifted only on purpose.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Stop {
    /// `key apply` disabled the key because its file said so.
    KeysFile,
    /// The operator ran `key disable`, or there is no record of what happened.
    Operator,
    /// The chain monitor found another signer.
    OtherSigner,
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
    /// The last generation at which an operator disabled the key. That clears an earlier alarm, but
    /// leaves its stop in force, because scripts repeat `key disable` too.
    acknowledged_generation: Option<u64>,
    /// A generation at which the key was enabled, which ends an earlier alarm and its stop.
    enabled_generation: Option<u64>,
    /// The latest message from another signer on each chain. This outlives the alarm, because
    /// clearing an alarm doesn't make that level safe to sign.
    signed_elsewhere: BTreeMap<ChainId, Sighting>,
}

impl StopRecord {
    /// Returns why `key` is disabled, or `None` if it's enabled.
    #[must_use]
    pub fn stop(&self, key: &EnrolledKey) -> Option<Stop> {
        if key.enabled {
            return None;
        }

        // An alarm is recorded just before the command that disables the key.
        if self.is_stopped_by_monitor() && self.alarm_generation <= Some(key.generation) {
            return Some(Stop::OtherSigner);
        }
        if self.keys_file_generation == Some(key.generation) {
            return Some(Stop::KeysFile);
        }
        Some(Stop::Operator)
    }

    /// Returns whether the chain monitor has raised an alarm that the operator has yet to clear.
    #[must_use]
    pub fn has_alarm(&self) -> bool {
        self.is_stopped_by_monitor() && self.alarm_generation > self.acknowledged_generation
    }

    fn is_stopped_by_monitor(&self) -> bool {
        self.alarm_generation > self.enabled_generation
    }

    /// Records a message from another signer. `generation` is the key's generation once the chain
    /// monitor has disabled it.
    pub fn note_other_signer(&mut self, generation: u64, chain: ChainId, sighting: Sighting) {
        self.merge(Self {
            alarm_generation: Some(generation),
            signed_elsewhere: [(chain, sighting)].into(),
            ..Self::default()
        });
    }

    /// Records an operator's command.
    ///
    /// **Invariant:** the command has been applied. Until then, a safety stop could still take its
    /// generation, and would be mistaken for it.
    pub fn note_command(&mut self, command: &OperatorCommand, is_from_keys_file: bool) {
        let mut update = Self::default();
        match *command {
            // Disabling a key again is how the operator acknowledges an alarm. `key apply` can't do
            // that by accident, because it never disables a key that is already disabled.
            OperatorCommand::Disable { generation, .. } => {
                update.acknowledged_generation = Some(generation);
                if is_from_keys_file {
                    update.keys_file_generation = generation.checked_add(1);
                }
            }
            // These start a new generation, but the key stays disabled for the same reason.
            OperatorCommand::Edit { generation, .. }
            | OperatorCommand::RaiseWatermark { generation, .. } => {
                if self.keys_file_generation == Some(generation) {
                    update.keys_file_generation = generation.checked_add(1);
                }
            }
            OperatorCommand::Enroll(ref enrollment) => {
                self.note_enabled(enrollment.generation.saturating_add(1));
            }
            OperatorCommand::Enable { generation, .. } => {
                self.note_enabled(generation.saturating_add(1));
            }
            OperatorCommand::Format { .. }
            | OperatorCommand::ChangeNodes { .. }
            | OperatorCommand::BackedUp { .. }
            | OperatorCommand::LostCluster { .. } => {}
        }
        self.merge(update);
    }

    /// Ends the chain monitor's stop if the key has been enabled since, through whichever node.
    pub fn note_if_enabled(&mut self, key: &EnrolledKey) {
        if key.enabled {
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

    pub(super) fn signed_elsewhere(&self) -> impl Iterator<Item = (ChainId, Sighting)> {
        self.signed_elsewhere
            .iter()
            .map(|(chain, sighting)| (*chain, *sighting))
    }
}

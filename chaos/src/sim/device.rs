//! The state of a simulated hardware signer, which survives restarts of its node.

use std::collections::BTreeMap;
use std::time::Duration;

use tezos::message::ConsensusMessage;
use tezos::{ChainId, Kind, LevelRound, PublicKeyHash};

/// Faults that only devices have, in addition to those that can affect any signer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum DeviceFault {
    Unplugged,
    Locked,
    Hangs,
    /// Passes health checks, but refuses to sign.
    Refuses,
    /// Passes health checks and signs, but the signature never arrives.
    LosesReplies,
    /// Passes health checks, but takes two seconds longer to sign.
    RepliesLate,
}

#[derive(Debug, Default)]
pub(super) struct Device {
    pub(super) fault: Option<DeviceFault>,
    pub(super) delay: Duration,
    watermarks: BTreeMap<(PublicKeyHash, ChainId, Kind), LevelRound>,
}

impl Device {
    pub(super) fn new(delay: Duration) -> Self {
        Self {
            delay,
            ..Self::default()
        }
    }

    /// Raises the device's own high watermark, and returns whether it may sign the message. Like a
    /// real device, it refuses even an exact retry.
    pub(super) fn advance_watermark(
        &mut self,
        key: PublicKeyHash,
        message: &ConsensusMessage,
    ) -> bool {
        let scope = (key, message.chain(), message.kind());
        let requested = message.level_round();
        if self.fault == Some(DeviceFault::Refuses)
            || self.watermarks.get(&scope) >= Some(&requested)
        {
            return false;
        }

        self.watermarks.insert(scope, requested);
        true
    }
}

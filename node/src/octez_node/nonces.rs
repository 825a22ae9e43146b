//! RPCs for seed nonces. Octez's default access list allows them.
//!
//! The baker of every 112th block or so commits to a secret *seed nonce*, which it must reveal early
//! in the next cycle. Otherwise, it forfeits the attestation and DAL rewards of that next cycle.

use std::num::NonZeroUsize;

use serde::Deserialize;
use serde::de::IgnoredAny;
use tezos::Level;

use super::{OctezError, OctezNode, deserialize_int64};

/// Mainnet has 128. This only limits what a faulty octez-node can make us request.
const COMMITMENTS_MAX: usize = 1024;

/// The protocol's constants for seed nonces.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct NonceSchedule {
    blocks_per_cycle: u32,
    blocks_per_commitment: NonZeroUsize,
    /// The first position in a cycle at which a block can no longer contain a revelation.
    pub(crate) nonce_revelation_threshold: u32,
    /// In seconds.
    #[serde(deserialize_with = "deserialize_int64")]
    pub(crate) minimal_block_delay: u64,
}

impl NonceSchedule {
    /// Returns the levels with a commitment in the cycle that ends just before the level `end`.
    pub(crate) fn commitments_before(self, end: u32) -> impl Iterator<Item = Level> {
        let spacing = self.blocks_per_commitment.get();
        (end.saturating_sub(self.blocks_per_cycle)..end)
            .skip(spacing.saturating_sub(1))
            .step_by(spacing)
            .take(COMMITMENTS_MAX)
            .filter_map(Level::new)
    }
}

/// The chain answers with an empty object for any other level, which is neither of these.
#[derive(Debug, Deserialize)]
pub(crate) enum NonceStatus {
    #[serde(rename = "nonce")]
    Revealed(IgnoredAny),
    #[serde(rename = "hash")]
    Unrevealed(IgnoredAny),
}

#[derive(Deserialize)]
struct Metadata {
    baker: String,
}

impl OctezNode {
    pub(crate) async fn nonce_schedule(&self, block: Level) -> Result<NonceSchedule, OctezError> {
        let path = format!("/chains/main/blocks/{block}/context/constants");
        self.get(&path).await
    }

    /// Returns the status of the nonce that was committed at `level`, as of `block`.
    pub(crate) async fn nonce_status(
        &self,
        level: Level,
        block: Level,
    ) -> Result<NonceStatus, OctezError> {
        self.get(&format!(
            "/chains/main/blocks/{block}/context/nonces/{level}"
        ))
        .await
    }

    /// Returns the delegate that signed a block, and so committed to its nonce. This stays text,
    /// because other bakers can have types of addresses that we don't know.
    pub(crate) async fn baker_of(&self, block: Level) -> Result<String, OctezError> {
        let path = format!("/chains/main/blocks/{block}/metadata");
        Ok(self.get::<Metadata>(&path).await?.baker)
    }
}

//! Facts about the chain that the chain monitor follows.

use serde::{Deserialize, Serialize};
use tezos::{ChainId, Level};

#[derive(Clone, Debug)]
pub struct ChainFacts {
    pub id: ChainId,
    /// The head, and how many seconds ago octez-node reported it.
    pub head: (Level, u64),
    /// The current cycle, unless octez-node has been silent for so long that it must be over.
    pub cycle: Option<Cycle>,
    /// The hash and first level of an upcoming protocol.
    pub upcoming_protocol: Option<(String, Level)>,
}

/// One of the chain's cycles.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Cycle {
    pub number: u32,
    pub first_level: u32,
    /// The number of levels in it, once octez-node has reported that.
    pub length: Option<u32>,
}

impl Cycle {
    /// Returns the level at which a later cycle begins.
    pub(crate) fn first_level_of(self, later: u32) -> Option<Level> {
        let offset = later.checked_sub(self.number)?.checked_mul(self.length?)?;
        Level::new(self.first_level.checked_add(offset)?)
    }
}

//! A hash of the applied state, used to detect diverging nodes and incomplete snapshots.

use serde::{Deserialize, Serialize};

use crate::database::backend::Row;

/// The version of the [row](crate::state_machine::rows) encoding. Hashes with different layouts
/// can't be compared.
const LAYOUT: u8 = 1;
const LEN: usize = 16;

/// The XOR of the truncated SHA-256 hashes of all rows. XOR makes updates incremental: changing a
/// row takes two hash computations, however large the state is.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct StateHash {
    layout: u8,
    sum: [u8; LEN],
}

impl StateHash {
    pub(super) fn of(rows: &[Row]) -> Self {
        let mut hash = Self {
            layout: LAYOUT,
            sum: [0; LEN],
        };
        for row in rows {
            hash.toggle(row);
        }
        hash
    }

    /// Adds a row to the hash, or removes it if it is already included.
    pub(super) fn toggle(&mut self, (name, value): &Row) {
        // No separator is needed, because no row name is a prefix of another.
        let mut context = ring::digest::Context::new(&ring::digest::SHA256);
        context.update(name);
        context.update(value);
        let digest = context.finish();

        for (sum, byte) in self.sum.iter_mut().zip(digest.as_ref()) {
            *sum ^= byte;
        }
    }

    /// Returns whether two states are equal, or `None` if their hashes have different layouts.
    #[must_use]
    pub fn matches(self, other: Self) -> Option<bool> {
        if self.layout != other.layout {
            return None;
        }
        Some(self.sum == other.sum)
    }
}

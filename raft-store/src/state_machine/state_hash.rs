//! A hash of the applied state. Nodes compare it with each other, and with a snapshot when they read it.

use serde::{Deserialize, Serialize};

use crate::database::Row;

/// The layout of the rows. Hashes of different layouts cannot be compared.
const LAYOUT: u8 = 1;
const LEN: usize = 16;

/// The XOR of the hashes of all rows. So a changed row costs two hashes, however many there are.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct StateHash {
    layout: u8,
    sum: [u8; LEN],
}

impl StateHash {
    /// Returns the hash of these rows.
    pub(super) fn of(rows: &[Row]) -> Self {
        let mut hash = Self {
            layout: LAYOUT,
            sum: [0; LEN],
        };
        rows.iter().for_each(|row| hash.toggle(row));
        hash
    }

    /// Adds a row, or removes one that was added.
    pub(super) fn toggle(&mut self, (key, value): &Row) {
        let mut context = ring::digest::Context::new(&ring::digest::SHA256);
        // No name of a row is the beginning of another one.
        context.update(key);
        context.update(value);
        let digest = context.finish();
        for (sum, byte) in self.sum.iter_mut().zip(digest.as_ref()) {
            *sum ^= byte;
        }
    }

    /// Returns whether the states are the same, if the hashes can be compared.
    #[must_use]
    pub fn same(self, other: Self) -> Option<bool> {
        (self.layout == other.layout).then_some(self.sum == other.sum)
    }
}

//! Seeded random numbers.
//!
//! Each component has its own stream, so that an extra draw in the network, for example, doesn't
//! change what the bakers do.

use std::time::Duration;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng as _;

/// What a stream of random numbers is used for.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum RngStream {
    /// The parameters of the schedule.
    Plan,
    /// The faults and the machines that they hit.
    Nemesis,
    /// Delays, losses and repetitions of messages.
    Network,
    /// The duration of fsyncs, and what survives a power cut.
    Disk,
    /// The requests of a baker.
    Baker,
    /// The commands of an operator.
    Operator,
    /// The duration of a signature, and its nonce.
    Signer,
    /// What the node itself draws: election timeouts, nonces, keys.
    Product,
    /// The attacks of a Byzantine node.
    Byzantine,
    /// Which keys use the default signature mode.
    SignatureMode,
    /// The outages, the other signer and the octez-nodes of the look-back's theme.
    Chain,
}

/// A stream of random numbers.
#[derive(Clone, Debug)]
pub struct SimRng(ChaCha8Rng);

impl SimRng {
    /// Creates a stream. `index` distinguishes streams with the same use, such as those of two
    /// disks.
    pub fn new(seed: u64, stream: RngStream, index: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(
            stream
                .number()
                .saturating_mul(STREAMS)
                .saturating_add(index),
        );
        Self(rng)
    }

    /// Draws a number from `low` to `high`, inclusive.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        self.0.random_range(low..=high.max(low))
    }

    /// Like [`Self::between`], for levels and rounds.
    pub fn between_u32(&mut self, low: u32, high: u32) -> u32 {
        u32::try_from(self.between(low.into(), high.into())).unwrap_or(low)
    }

    /// Returns true in `per_mille` of 1000 cases.
    pub fn chance(&mut self, per_mille: u64) -> bool {
        self.between(1, 1000) <= per_mille
    }

    /// Draws a duration from `low` to `high` microseconds.
    pub fn micros(&mut self, low: u64, high: u64) -> Duration {
        Duration::from_micros(self.between(low, high))
    }

    /// Draws a duration from `low` to `high` milliseconds.
    pub fn millis(&mut self, low: u64, high: u64) -> Duration {
        Duration::from_millis(self.between(low, high))
    }

    /// Draws an item, or returns `None` if there are none.
    pub fn choose<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        let last = u64::try_from(items.len()).ok()?.checked_sub(1)?;
        items.get(usize::try_from(self.between(0, last)).ok()?)
    }

    /// Draws an item in proportion to its weight, or returns `None` if all weights are zero.
    pub fn choose_weighted<'a, T>(&mut self, items: &'a [(u64, T)]) -> Option<&'a T> {
        let total = items.iter().map(|(weight, _)| *weight).sum::<u64>();
        let mut remaining = self.between(0, total.checked_sub(1)?);
        for (weight, item) in items {
            match remaining.checked_sub(*weight) {
                Some(rest) => remaining = rest,
                None => return Some(item),
            }
        }
        None
    }

    pub fn bytes<const N: usize>(&mut self) -> [u8; N] {
        self.0.random()
    }

    pub fn inner_mut(&mut self) -> &mut ChaCha8Rng {
        &mut self.0
    }
}

impl RngStream {
    const fn number(self) -> u64 {
        match self {
            Self::Plan => 1,
            Self::Nemesis => 2,
            Self::Network => 3,
            Self::Disk => 4,
            Self::Baker => 5,
            Self::Operator => 6,
            Self::Signer => 7,
            Self::Product => 8,
            Self::Byzantine => 9,
            Self::SignatureMode => 11,
            Self::Chain => 12,
        }
    }
}

/// The maximum number of streams for one use.
const STREAMS: u64 = 1_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_independent() {
        let mut network = SimRng::new(7, RngStream::Network, 12);
        let mut baker = SimRng::new(7, RngStream::Baker, 1);
        let undisturbed: Vec<u64> = (0..8).map(|_| baker.between(0, 1000)).collect();

        let mut baker = SimRng::new(7, RngStream::Baker, 1);
        let disturbed = (0..8).map(|_| {
            network.between(0, 9);
            baker.between(0, 1000)
        });
        assert_eq!(disturbed.collect::<Vec<_>>(), undisturbed);

        let mut other = SimRng::new(7, RngStream::Baker, 2);
        let other: Vec<u64> = (0..8).map(|_| other.between(0, 1000)).collect();
        assert_ne!(other, undisturbed);
    }

    #[test]
    fn weighted_draws_follow_the_weights() {
        let mut rng = SimRng::new(1, RngStream::Plan, 0);
        let drawn = (0..3000).filter(|_| rng.choose_weighted(&[(1, 'a'), (2, 'b')]) == Some(&'b'));
        assert!((1800..2200).contains(&drawn.count()));
        assert_eq!(rng.choose_weighted(&[(0, 'a')]), None);
        assert_eq!(rng.choose::<u8>(&[]), None);
    }
}

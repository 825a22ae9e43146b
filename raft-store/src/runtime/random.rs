//! Provides openraft's random numbers, which the simulator derives from its seed.

use std::cell::Cell;

use openraft::AsyncRuntime as _;
use openraft_rt_tokio::TokioRuntime;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

thread_local! {
    /// The seed of the next generator, during a simulation in this thread.
    static NEXT_SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Keeps this thread's seed in effect until it is dropped.
#[derive(Debug)]
#[must_use = "the seed is in force until this is dropped"]
pub struct SeedGuard {
    before: Option<u64>,
    // Not `Send`, because the seed belongs to this thread.
    _thread: std::marker::PhantomData<*const ()>,
}

/// Derives openraft's random numbers in this thread from `seed`. They only spread election
/// timeouts, so the seed need not be secret.
pub fn seed(seed: u64) -> SeedGuard {
    let before = NEXT_SEED.replace(Some(seed));
    SeedGuard {
        before,
        _thread: std::marker::PhantomData,
    }
}

impl Drop for SeedGuard {
    fn drop(&mut self) {
        NEXT_SEED.set(self.before);
    }
}

/// Returns a random number generator for one draw.
pub(super) fn generator() -> ChaCha8Rng {
    let Some(seed) = NEXT_SEED.get() else {
        return ChaCha8Rng::from_rng(&mut TokioRuntime::thread_rng());
    };

    let mut random = ChaCha8Rng::seed_from_u64(seed);
    NEXT_SEED.set(Some(random.next_u64()));
    random
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draws() -> [u64; 3] {
        [(); 3].map(|()| generator().next_u64())
    }

    #[test]
    fn a_seed_determines_the_random_numbers() {
        let [first, again, other] = [7, 7, 8].map(|value| {
            let _guard = seed(value);
            draws()
        });

        assert_eq!(first, again);
        assert_ne!(first, other);
        assert_ne!(first[0], first[1], "consecutive draws should differ");
    }

    #[test]
    fn random_numbers_vary_once_the_seed_is_dropped() {
        let guard = seed(7);
        drop(guard);
        assert_ne!(draws(), draws());
    }
}

//! Activates deliberate bugs one at a time, and checks that the simulator detects each of them.

use std::env;
use std::thread;

use chaos::mutants::{Options, search};
use rules::mutant::{Mutant, activate, active};

/// The number of seeds for each mutant, from `make chaos-mutants SEEDS=100`.
const SEEDS: &str = "QUORATE_MUTANT_SEEDS";
/// Only mutants whose name contains this.
const ONLY: &str = "QUORATE_MUTANT";

#[test]
fn the_simulation_catches_every_mutant() {
    let seeds = env::var(SEEDS).map_or(40, |seeds| seeds.parse().unwrap());
    let options = Options {
        seeds,
        only: env::var(ONLY).ok(),
        threads: 2,
    };

    let all_caught = search(&options).unwrap();

    assert!(all_caught, "not every mutant was caught; see the output");
}

#[test]
fn a_mutant_is_active_only_in_its_thread_and_scope() {
    {
        let _active = activate(Mutant::FirstLevelIgnored);
        assert!(active(Mutant::FirstLevelIgnored));
        assert!(!active(Mutant::RecordSkipped));
        thread::spawn(|| assert!(!active(Mutant::FirstLevelIgnored)))
            .join()
            .unwrap();
    }
    assert!(Mutant::ALL.into_iter().all(|mutant| !active(mutant)));
}

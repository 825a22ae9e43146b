//! All scenarios, in one file for each kind of fault.

mod clocks;
mod data_dirs;
mod disks;
mod disks_lying;
mod disks_slow;
mod flipped_bits;
mod leader_changes;
mod networks;
mod pauses;
mod power;
mod power_moments;
mod power_setup;
mod probe;
mod swapped;

use super::scenario::Scenario;

/// Returns all scenarios, in the order in which they run.
pub(super) fn all() -> Vec<Scenario> {
    let parts: [&[Scenario]; 13] = [
        power::ALL,
        power_moments::ALL,
        power_setup::ALL,
        disks::ALL,
        disks_slow::ALL,
        disks_lying::ALL,
        leader_changes::ALL,
        networks::ALL,
        data_dirs::ALL,
        swapped::ALL,
        flipped_bits::ALL,
        clocks::ALL,
        pauses::ALL,
    ];
    parts.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `--only NAME` must choose one scenario.
    #[test]
    fn every_scenario_has_a_unique_name_and_a_description() {
        for scenario in all() {
            let chosen = all()
                .into_iter()
                .filter(|other| other.name.contains(scenario.name));
            assert_eq!(chosen.count(), 1, "{}", scenario.name);
            assert!(scenario.text.ends_with('.'), "{}", scenario.name);
        }
    }
}

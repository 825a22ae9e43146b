//! Reports a baker that has no rights, or is about to lose them for lack of baking power.
//!
//! Both are one topic, so that a shortfall which turns into a cycle without rights raises no new alert.

use super::allowance::advisory;
use crate::{KeyFacts, LowBakingPower, Problem};

const TOPIC: &str = "rights";

/// Reports a key that has attested before, but whose delegate has no rights in this cycle.
pub(super) fn no_rights(key: &KeyFacts) -> Problem {
    let baker = key
        .delegate
        .as_ref()
        .map_or(key.hash, |delegate| delegate.address);

    let cause = match key.low_baking_power {
        Some(power) => format!("It has {}, so stake more.", describe(power)),
        None => "The chain gives rights only to an active baker with enough baking power, and \
                 enough stake of its own. Unless you have seen to that, stake more."
            .to_owned(),
    };
    let diagnosis = format!("Your baker {baker} has no rights in this cycle, so it earns nothing");
    advisory(key, TOPIC, diagnosis).with_fix(format!(
        "{cause} Rights return two full cycles after that, so keep your baker running. The chain \
         may deactivate it in the meantime, and you then need its manager key to register again."
    ))
}

/// Reports a key that has attested before, if its delegate still has rights but will lose them.
pub(super) fn low_power(key: &KeyFacts) -> Option<Problem> {
    let power = key.low_baking_power.filter(|_| !key.has_no_rights)?;
    key.last_attestation_age_s()?;

    let diagnosis = format!(
        "Your baker {} has {}",
        key.baker()?.address,
        describe(power)
    );
    Some(advisory(key, TOPIC, diagnosis).with_fix(
        "Stake more before this cycle ends. The power at the end of each cycle decides whether your \
         baker has rights three cycles later. New stake counts at once, and this problem then clears \
         within five minutes.",
    ))
}

fn describe(power: LowBakingPower) -> String {
    const MUTEZ_PER_TEZ: u64 = 1_000_000;
    format!(
        "only {} tez of baking power, of the {} that the chain requires",
        power.mutez / MUTEZ_PER_TEZ,
        power.minimum_mutez / MUTEZ_PER_TEZ
    )
}

//! Reports a baker that has no rights, or is about to lose them for lack of baking power.
//!
//! Both are one topic, so that a shortfall which turns into a cycle without rights raises no new alert.

use super::allowance::advisory;
use crate::{BakerFacts, LowBakingPower, Problem};

const TOPIC: &str = "rights";

pub(super) fn no_rights(baker: &BakerFacts) -> Problem {
    let cause = match baker.low_baking_power {
        Some(power) => format!("It has {}, so stake more.", describe(power)),
        None => "The chain gives rights only to an active baker with enough baking power, and \
                 enough stake of its own. Unless you have seen to that, stake more."
            .to_owned(),
    };
    let diagnosis = format!(
        "Your baker {} has no rights in this cycle, so it earns nothing",
        baker.address()
    );
    advisory(TOPIC, diagnosis).with_fix(format!(
        "{cause} Rights return two full cycles after that, so keep your baker running. The chain \
         may deactivate it in the meantime, and you then need its manager key to register again."
    ))
}

/// Reports a baker that still has rights, but will lose them.
pub(super) fn low_power(baker: &BakerFacts) -> Option<Problem> {
    let power = baker.low_baking_power.filter(|_| !baker.has_no_rights)?;
    let diagnosis = format!("Your baker {} has {}", baker.address(), describe(power));
    Some(advisory(TOPIC, diagnosis).with_fix(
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

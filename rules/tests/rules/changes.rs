//! R49: explores every sequence of operator commands and events up to [`DEPTH`].
//!
//! `world` feeds the steps to the real planner, review and state machine. `properties` judges each
//! step by what the key can then sign, without using any of them but the state machine.
//!
//! The search starts from an empty cluster, one that is signing, and one that the chain monitor has
//! stopped. A second test removes each rule in turn, and expects a counterexample.
//!
//! The model has one key and one copy of its stop record. End-to-end tests cover restarts, mixed
//! versions and the exchange of records between nodes.

mod boundaries;
mod examples;
mod plans;
mod properties;
mod records;
mod recovery;
mod steps;
mod world;

use std::collections::BTreeSet;

use rules::change::Objection;

use self::properties::Violation;
use self::steps::{Command, Event, Step};
use self::world::World;

/// The number of steps after each starting point.
const DEPTH: usize = 5;

/// Selects the objections to ignore, which removes a rule.
type Removed = fn(&Objection) -> bool;

/// Returns an empty cluster, one that is signing after a migration, and one that has then detected
/// another signer.
fn starting_points() -> Vec<World> {
    let play = |world: &World, steps: &[Step]| {
        steps
            .iter()
            .fold(world.clone(), |world, step| world.after(*step, |_| false).0)
    };

    let empty = play(&World::new(), &[Step::Event(Event::OtherSigns)]);
    let quiet = play(&empty, &[Step::Event(Event::Wait(10))]);
    let migrate = Step::Command(Command::Migrate(empty.other_signed));
    let signing = play(&quiet, &[migrate, Step::Event(Event::Sign)]);
    let stopped = play(
        &signing,
        &[Event::OtherSigns, Event::Detect].map(Step::Event),
    );
    vec![empty, signing, stopped]
}

/// Searches breadth first. Returns the number of steps checked, or a shortest counterexample.
fn explore(removed: Removed) -> Result<usize, (Violation, Vec<Step>)> {
    let mut frontier = starting_points();
    let mut seen = BTreeSet::new();
    let mut checked = 0;

    for depth in 1..=DEPTH {
        let mut next = Vec::new();
        for before in &frontier {
            for step in before.possible_steps() {
                let (after, is_accepted) = before.after(step, removed);
                if let Err(violation) = properties::check(before, step, is_accepted, &after) {
                    return Err((violation, after.trace));
                }

                checked += 1;
                if depth < DEPTH && seen.insert(after.fingerprint()) {
                    next.push(after);
                }
            }
        }
        frontier = next;
    }
    Ok(checked)
}

#[test]
#[expect(clippy::print_stdout, reason = "shows the size of the search")]
fn no_sequence_of_commands_breaks_a_safety_rule_r49() {
    let checked = explore(|_| false).unwrap();
    println!("checked {checked} steps");
}

#[test]
fn the_search_fails_without_any_one_rule_r49() {
    macro_rules! assert_needed {
        ($objection:ident, $violation:ident) => {
            let result = explore(|objection| matches!(objection, Objection::$objection { .. }));
            let (violation, trace) = result.expect_err(stringify!($objection));
            assert_eq!(violation, Violation::$violation, "{trace:?}");
        };
    }

    assert_needed!(NoPreflight, OpenedWithoutPreflight);
    assert_needed!(StoppedByMonitor, StopLifted);
    assert_needed!(StoppedByOperator, StopLifted);
    assert_needed!(StoppedForUnknownReason, StopLifted);
    assert_needed!(UnconfirmedHandover, StopLifted);
    assert_needed!(UnfinishedRecovery, StopLifted);
    assert_needed!(StillAttesting, StartedBesideSigner);
    assert_needed!(ChainUnreadable, StartedUnchecked);
    assert_needed!(StillClaimed, StopLifted);
    assert_needed!(SignedElsewhere, OpenedSignedLevel);
    assert_needed!(LoweredIntoPast, LoweredIntoPast);
    assert_needed!(FarAhead, ClosedFarAhead);
}

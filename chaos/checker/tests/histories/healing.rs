//! The end of a run.

use checker::Invariant;
use checker::history::Event;

use crate::baker::Message;
use crate::world::{FRESH, World, accepted, rejected};

/// Returns a run in which these nodes are healed.
fn healed(nodes: &[u64]) -> World {
    let mut world = World::new();
    world.say(Event::Healed {
        bound_us: 1_000_000,
        nodes: nodes.to_vec(),
    });
    world.sign(&Message::attestation(FRESH, 0));
    world.states();
    world
}

#[test]
fn healing_needs_a_majority() {
    accepted(&healed(&[1, 3]).result());
    for nodes in [&[][..], &[2], &[2, 2]] {
        rejected(&healed(nodes).result(), Invariant::Evidence, "no majority");
    }
}

#[test]
fn a_fault_after_healing_needs_another_healing() {
    for mut world in [healed(&[1, 2, 3]), World::new()] {
        world.healed();
        world.say(Event::Fault {
            fault: 1,
            name: "kill".to_owned(),
            nodes: vec![1],
            proof: "exit by signal 9".to_owned(),
        });
        world.sign(&Message::attestation(FRESH + 1, 0));
        world.states();
        rejected(&world.result(), Invariant::Evidence, "not healed again");
        world.healed();
        world.sign(&Message::attestation(FRESH + 2, 0));
        world.states();
        accepted(&world.result());
    }
}

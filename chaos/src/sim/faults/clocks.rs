//! Jumps of the wall clock.

use std::sync::Arc;

use super::start_fault;
use crate::sim::rng::SimRng;
use crate::sim::world::World;

/// Moves all wall clocks forward or back.
pub fn jump(world: &Arc<World>, rng: &mut SimRng) {
    let forward = rng.chance(500);
    world.jump_clock(forward, rng.between(1, 1_000_000));
    let fault = start_fault(world, "clock jump", &world.machines(), "the clock was set");
    world.history.record_fault_end(fault);
}

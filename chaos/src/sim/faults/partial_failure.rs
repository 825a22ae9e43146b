//! Nodes that run and send messages, but would not help if another one failed.

use std::sync::Arc;

use node::peers::transport::PACKET_MAX;

use super::{end_fault_after, start_fault};
use crate::sim::dice::Dice;
use crate::sim::network::{Filter, Machine};
use crate::sim::world::World;

/// What is wrong with a machine.
#[derive(Clone, Debug)]
pub enum PartialFailure {
    /// No fsync of its disk ends.
    Disk(Machine),
    /// These directions lose a kind of message.
    Links(Vec<(Machine, Machine)>, Filter),
}

impl PartialFailure {
    /// Draws a harm for a machine: its disk, or one or all of its links in one direction.
    pub fn draw(world: &World, machine: Machine, dice: &mut Dice) -> Self {
        let most = usize::try_from(dice.between(400, PACKET_MAX.into())).unwrap_or_default();
        let filters = [
            None,
            Some(Filter::Requests),
            Some(Filter::LargerThan(most)),
            Some(Filter::Raft),
        ];
        let Some(filter) = dice.one_of(&filters).copied().flatten() else {
            return Self::Disk(machine);
        };
        let mut others = world.others(machine);
        // No hello can show that only Raft's messages are lost between two followers.
        let (is_one, is_out) = match filter {
            Filter::Raft | Filter::Announcements => (false, false),
            Filter::Requests | Filter::LargerThan(_) => (dice.chance(500), dice.chance(500)),
        };
        if is_one {
            others = Vec::from_iter(dice.one_of(&others).copied());
        }
        let link = |other| {
            if is_out {
                (machine, other)
            } else {
                (other, machine)
            }
        };
        Self::Links(others.into_iter().map(link).collect(), filter)
    }

    /// Starts it, and returns the number of the fault.
    pub fn start(&self, world: &World) -> u64 {
        self.set(world, true);
        let (name, machines) = match self {
            Self::Disk(machine) => ("hanging disk", vec![*machine]),
            Self::Links(links, filter) => {
                let name = match filter {
                    Filter::Requests => "closed port",
                    Filter::LargerThan(_) => "large packets lost",
                    Filter::Raft | Filter::Announcements => "entries lost",
                };
                (name, links.iter().map(|(_, to)| *to).collect())
            }
        };
        start_fault(world, name, &machines, "the node runs all the same")
    }

    /// Ends it.
    pub fn end(&self, world: &World) {
        self.set(world, false);
    }

    fn set(&self, world: &World, is_on: bool) {
        match self {
            Self::Disk(machine) => world
                .host(*machine)
                .iter()
                .for_each(|host| host.sim_disk.set_hanging(is_on)),
            Self::Links(links, filter) => {
                for (from, to) in links {
                    world
                        .network
                        .set_filter(*from, *to, is_on.then_some(*filter));
                }
            }
        }
    }
}

/// Harms a machine for up to some seconds.
pub fn inject(world: &Arc<World>, machine: Machine, dice: &mut Dice) {
    let failure = PartialFailure::draw(world, machine, dice);
    let fault = failure.start(world);
    end_fault_after(world, fault, dice.millis(500, 6_000), move |world| {
        failure.end(world)
    });
}

//! Partial failures, in which a node looks alive but couldn't take over if another node failed.

use std::sync::Arc;

use node::peers::transport::PACKET_MAX;

use super::{end_fault_after, start_fault};
use crate::sim::network::{Filter, Machine};
use crate::sim::rng::SimRng;
use crate::sim::world::World;

#[derive(Clone, Debug)]
pub enum PartialFailure {
    /// The machine's fsyncs hang.
    Disk(Machine),
    /// These `(from, to)` links drop the messages that match the filter.
    Links(Vec<(Machine, Machine)>, Filter),
}

impl PartialFailure {
    /// Draws a failure of a machine's disk, or of one or all of its links in one direction.
    pub fn draw(world: &World, machine: Machine, rng: &mut SimRng) -> Self {
        let mtu = usize::try_from(rng.between(400, PACKET_MAX.into())).unwrap_or_default();
        let filters = [
            None,
            Some(Filter::Requests),
            Some(Filter::LargerThan(mtu)),
            Some(Filter::Raft),
        ];
        let Some(filter) = rng.choose(&filters).copied().flatten() else {
            return Self::Disk(machine);
        };

        // Followers exchange no Raft messages, so no node could detect their loss on a link between
        // two followers. Such a filter therefore always applies to all inbound links.
        let is_detectable = matches!(filter, Filter::Requests | Filter::LargerThan(_));
        let is_single_link = is_detectable && rng.chance(500);
        let is_outbound = is_detectable && rng.chance(500);

        let mut peers = world.others(machine);
        if is_single_link && let Some(&peer) = rng.choose(&peers) {
            peers = vec![peer];
        }
        let links = peers
            .into_iter()
            .map(|peer| {
                if is_outbound {
                    (machine, peer)
                } else {
                    (peer, machine)
                }
            })
            .collect();
        Self::Links(links, filter)
    }

    /// Injects the failure, and returns its fault ID.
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

    pub fn end(&self, world: &World) {
        self.set(world, false);
    }

    fn set(&self, world: &World, is_on: bool) {
        match self {
            Self::Disk(machine) => {
                if let Some(host) = world.host(*machine) {
                    host.sim_disk.set_hanging(is_on);
                }
            }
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

/// Injects a random partial failure that lasts up to six seconds.
pub fn inject(world: &Arc<World>, machine: Machine, rng: &mut SimRng) {
    let failure = PartialFailure::draw(world, machine, rng);
    let fault = failure.start(world);
    end_fault_after(world, fault, rng.millis(500, 6_000), move |world| {
        failure.end(world)
    });
}

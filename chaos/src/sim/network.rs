//! The simulated network, which delays, drops, duplicates and reorders messages.
//!
//! Links are directional: each `(from, to)` pair of machines can be cut or filtered separately.
//! This module only decides the fate of a message, and [`transport`](super::transport) delivers it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use node::peers::pins::PinSet;
use node::peers::transport::{PACKET_MAX, PeerService, RequestKind};
use parking_lot::Mutex;
use rules::member::Fingerprint;

use super::fault_point::SimProcess;
use super::rng::{RngStream, SimRng};

/// Identifies a machine. Unlike a node ID, it distinguishes a clone from the original.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Machine(pub u64);

/// The difference between a clone's machine number and the original's.
const COPY_OFFSET: u64 = 100;

impl Machine {
    /// Returns the machine for a copy of this one's disk.
    pub const fn copy(self) -> Self {
        Self(self.0.saturating_add(COPY_OFFSET))
    }

    /// Returns whether this machine has a copied disk.
    #[must_use]
    pub const fn is_copy(self) -> bool {
        self.0 > COPY_OFFSET
    }
}

/// The quality of a link.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LinkConditions {
    /// The minimum and maximum delay of one direction, in microseconds.
    pub delay_us: (u64, u64),
    pub lost_per_mille: u64,
    /// Applies only to requests.
    pub duplicated_per_mille: u64,
}

/// The properties of a message that a [`Filter`] can match.
#[derive(Clone, Copy, Debug, Default)]
pub struct Packet {
    /// `None` for a response.
    pub request: Option<RequestKind>,
    /// The length of the body.
    pub bytes: usize,
}

/// Selects the messages that a link always drops.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Filter {
    /// Requests, but no responses: a firewall has closed the port, or the address has changed.
    Requests,
    /// Messages that need a packet larger than this many bytes, as with a wrong MTU.
    LargerThan(usize),
    /// Raft messages. This stands for any problem that blocks replication but not status messages.
    Raft,
    /// Cluster announcements, which delays a fencing order.
    Announcements,
}

impl Filter {
    fn drops(self, Packet { request, bytes }: Packet) -> bool {
        match self {
            Self::Requests => request.is_some(),
            Self::LargerThan(limit) => bytes.min(PACKET_MAX.into()) > limit,
            Self::Announcements => request == Some(RequestKind::Announcement),
            Self::Raft => matches!(request, Some(RequestKind::Raft | RequestKind::Snapshot)),
        }
    }
}

/// When a message arrives.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Delivery {
    pub delay: Duration,
    /// If the message is duplicated, the time between the two arrivals.
    pub repeat_after: Option<Duration>,
}

/// A process that listens for its peers.
#[derive(Clone, Debug)]
pub struct ListeningProcess {
    pub key: Fingerprint,
    pub process: Arc<SimProcess>,
    /// The keys that it accepts.
    pub pins: PinSet,
    pub service: Arc<dyn PeerService>,
}

/// The links between all machines, and the processes that listen on them.
#[derive(Debug)]
pub struct Network(Mutex<State>);

#[derive(Debug)]
struct State {
    seed: u64,
    conditions: LinkConditions,
    /// Overrides `conditions` for individual links.
    link_conditions: BTreeMap<(Machine, Machine), LinkConditions>,
    /// The added delay of congested directions.
    congestion: BTreeMap<(Machine, Machine), Duration>,
    cut: BTreeSet<(Machine, Machine)>,
    filters: BTreeMap<(Machine, Machine), Filter>,
    /// These machines drop everything, without refusing or closing connections.
    powered_off: BTreeSet<Machine>,
    /// The one-way latency between each machine and the center of the network.
    distances_us: BTreeMap<Machine, u64>,
    rng: BTreeMap<(Machine, Machine), SimRng>,
    addresses: BTreeMap<Machine, String>,
    /// The listener at each address, with the ticket that identifies it.
    listeners: BTreeMap<String, (u64, ListeningProcess)>,
    last_ticket: u64,
}

impl Network {
    /// Creates a network with the same conditions everywhere.
    pub fn new(seed: u64, conditions: LinkConditions) -> Self {
        Self(Mutex::new(State {
            seed,
            conditions,
            link_conditions: BTreeMap::new(),
            congestion: BTreeMap::new(),
            cut: BTreeSet::new(),
            filters: BTreeMap::new(),
            powered_off: BTreeSet::new(),
            distances_us: BTreeMap::new(),
            rng: BTreeMap::new(),
            addresses: BTreeMap::new(),
            listeners: BTreeMap::new(),
            last_ticket: 0,
        }))
    }

    /// Draws when a message arrives, or returns `None` if it is lost.
    pub fn delivery(&self, from: Machine, to: Machine, packet: Packet) -> Option<Delivery> {
        let mut state = self.0.lock();
        let link = (from, to);
        let conditions = *state
            .link_conditions
            .get(&link)
            .unwrap_or(&state.conditions);

        let distance_us: u64 = [from, to]
            .iter()
            .filter_map(|end| state.distances_us.get(end))
            .sum();
        let jitter_us = distance_us / 10;
        let (min, max) = conditions.delay_us;
        let min = min.saturating_add(distance_us).saturating_sub(jitter_us);
        let max = max.saturating_add(distance_us).saturating_add(jitter_us);

        // Make every draw even if the link is blocked, so that a cut doesn't affect later messages.
        let rng = state.link_rng(from, to);
        let delay = rng.micros(min, max);
        let repeat_after = rng.micros(min, max);
        let is_lost = rng.chance(conditions.lost_per_mille);
        let is_duplicated = rng.chance(conditions.duplicated_per_mille);
        if is_lost || state.blocks(from, to, packet) {
            return None;
        }

        let congestion = state.congestion.get(&link).copied().unwrap_or_default();
        Some(Delivery {
            delay: delay.saturating_add(congestion),
            repeat_after: is_duplicated.then_some(repeat_after),
        })
    }

    /// Sets or clears the filter of one link.
    pub fn set_filter(&self, from: Machine, to: Machine, filter: Option<Filter>) {
        let filters = &mut self.0.lock().filters;
        match filter {
            Some(filter) => filters.insert((from, to), filter),
            None => filters.remove(&(from, to)),
        };
    }

    pub fn set_power(&self, machine: Machine, has_power: bool) {
        let powered_off = &mut self.0.lock().powered_off;
        if has_power {
            powered_off.remove(&machine);
        } else {
            powered_off.insert(machine);
        }
    }

    /// Sets a machine's latency. Between two machines with the same setting, a round trip takes
    /// `round_trip_ms`, give or take 10%.
    pub fn set_rtt(&self, machine: Machine, round_trip_ms: u64) {
        let quarter_us = round_trip_ms.saturating_mul(250);
        self.0.lock().distances_us.insert(machine, quarter_us);
    }

    /// Returns the round-trip time between a machine and the middle of the network.
    pub fn distance(&self, machine: Machine) -> Duration {
        let one_way_us = self.0.lock().distances_us.get(&machine).copied();
        Duration::from_micros(one_way_us.unwrap_or_default()).saturating_mul(2)
    }

    /// Sets how much longer than usual a round trip between two machines takes.
    pub fn set_congestion(&self, machine: Machine, other: Machine, round_trip: Duration) {
        let one_way = round_trip.checked_div(2).unwrap_or_default();
        self.0
            .lock()
            .congestion
            .extend([((machine, other), one_way), ((other, machine), one_way)]);
    }

    /// Cuts one direction.
    pub fn cut(&self, from: Machine, to: Machine) {
        self.0.lock().cut.insert((from, to));
    }

    /// Cuts both directions between a machine and the others.
    pub fn isolate(&self, machine: Machine) {
        let mut state = self.0.lock();
        for other in state.others(machine) {
            state.cut.insert((machine, other));
            state.cut.insert((other, machine));
        }
    }

    /// Ends the cuts in the direction from a machine to the others.
    pub fn reconnect_from(&self, machine: Machine) {
        let mut state = self.0.lock();
        for other in state.others(machine) {
            state.cut.remove(&(machine, other));
        }
    }

    /// Ends all cuts between a machine and the others.
    pub fn reconnect(&self, machine: Machine) {
        self.reconnect_from(machine);
        let mut state = self.0.lock();
        for other in state.others(machine) {
            state.cut.remove(&(other, machine));
        }
    }

    /// Sets the conditions from a machine to the others. `None` restores the usual ones.
    pub fn set_conditions_from(&self, machine: Machine, conditions: Option<LinkConditions>) {
        let mut state = self.0.lock();
        for other in state.others(machine) {
            match conditions {
                Some(conditions) => state.link_conditions.insert((machine, other), conditions),
                None => state.link_conditions.remove(&(machine, other)),
            };
        }
    }

    /// Sets the conditions of all links that don't override them.
    pub fn set_conditions(&self, conditions: LinkConditions) {
        self.0.lock().conditions = conditions;
    }

    /// Clears all cuts, filters and per-link conditions.
    pub fn heal(&self) {
        let mut state = self.0.lock();
        state.cut.clear();
        state.filters.clear();
        state.link_conditions.clear();
    }

    /// Registers a machine, or updates its address.
    pub fn add_machine(&self, machine: Machine, address: &str) {
        let mut state = self.0.lock();
        state.addresses.insert(machine, address.to_owned());
    }

    /// Returns the machine at `address`, or the unused machine 0 if there is none.
    #[must_use]
    pub fn machine_at(&self, address: &str) -> Machine {
        self.0
            .lock()
            .addresses
            .iter()
            .find(|(_, registered)| *registered == address)
            .map_or(Machine(0), |(machine, _)| *machine)
    }

    /// Lets a process listen at `address`. Returns the ticket for [`Self::stop_listening`].
    pub fn listen(&self, address: &str, listener: ListeningProcess) -> u64 {
        let mut state = self.0.lock();
        state.last_ticket = state.last_ticket.saturating_add(1);
        let ticket = state.last_ticket;
        let listener = (ticket, listener);
        state.listeners.insert(address.to_owned(), listener);
        ticket
    }

    /// Removes a listener, unless another process listens there by now.
    pub fn stop_listening(&self, address: &str, ticket: u64) {
        let mut state = self.0.lock();
        let listener = state.listeners.get(address);
        if listener.is_some_and(|(current, _)| *current == ticket) {
            state.listeners.remove(address);
        }
    }

    /// Returns the process that listens at `address`.
    #[must_use]
    pub fn listener(&self, address: &str) -> Option<ListeningProcess> {
        let state = self.0.lock();
        let (_, listener) = state.listeners.get(address)?;
        let listener = listener.clone();
        listener.process.is_alive().then_some(listener)
    }
}

impl State {
    fn blocks(&self, from: Machine, to: Machine, packet: Packet) -> bool {
        let link = (from, to);
        self.cut.contains(&link)
            || self
                .filters
                .get(&link)
                .is_some_and(|filter| filter.drops(packet))
            || self.powered_off.contains(&from)
            || self.powered_off.contains(&to)
    }

    fn link_rng(&mut self, from: Machine, to: Machine) -> &mut SimRng {
        let index = from.0.saturating_mul(1000).saturating_add(to.0);
        self.rng
            .entry((from, to))
            .or_insert_with(|| SimRng::new(self.seed, RngStream::Network, index))
    }

    /// Returns all other machines, except those with a copied disk.
    fn others(&self, machine: Machine) -> Vec<Machine> {
        self.addresses
            .keys()
            .copied()
            .filter(|other| *other != machine && !other.is_copy())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONDITIONS: LinkConditions = LinkConditions {
        delay_us: (100, 900),
        lost_per_mille: 0,
        duplicated_per_mille: 500,
    };
    const ONE: Machine = Machine(1);
    const TWO: Machine = Machine(2);

    fn deliveries(network: &Network, count: usize) -> Vec<Option<Delivery>> {
        (0..count)
            .map(|_| network.delivery(ONE, TWO, Packet::default()))
            .collect()
    }

    #[test]
    fn a_cut_link_draws_the_same_numbers() {
        let uncut = deliveries(&Network::new(3, CONDITIONS), 8);
        assert!(uncut.iter().all(Option::is_some));

        let network = Network::new(3, CONDITIONS);
        network.cut(ONE, TWO);
        assert_eq!(network.delivery(ONE, TWO, Packet::default()), None);
        assert!(network.delivery(TWO, ONE, Packet::default()).is_some());

        network.heal();
        assert_eq!(deliveries(&network, 7), uncut[1..]);
    }

    #[test]
    fn some_messages_are_lost_and_some_repeated() {
        let conditions = LinkConditions {
            lost_per_mille: 300,
            ..CONDITIONS
        };
        let network = Network::new(3, conditions);
        let arrived: Vec<Delivery> = deliveries(&network, 1000).into_iter().flatten().collect();

        assert!((600..800).contains(&arrived.len()), "{}", arrived.len());
        assert!(
            arrived
                .iter()
                .any(|delivery| delivery.repeat_after.is_some())
        );
        assert!(
            arrived
                .iter()
                .any(|delivery| delivery.repeat_after.is_none())
        );
    }
}

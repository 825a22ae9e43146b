//! The network between the nodes. It can delay, lose, repeat and reorder messages. Each direction between two
//! machines can be cut, or lose one kind of message.
//!
//! The messages and the router are the node's own. TLS is left out, except that each side checks
//! the other's key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use node::peers::pins::PinSet;
use node::peers::transport::{PACKET_MAX, PeerService, RequestKind};
use parking_lot::Mutex;
use rules::member::Fingerprint;

use super::dice::{Dice, RngStream};
use super::fault_point::ProcessRun;

/// A machine on the network. A machine with a copy of another one's disk has its own number.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Machine(pub u64);

/// The number of a machine with a copied disk is that of the original plus this.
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
    /// How many of 1000 messages are lost.
    pub lost_per_mille: u64,
    /// How many of 1000 requests arrive twice.
    pub duplicated_per_mille: u64,
}

/// What a link sees of a message.
#[derive(Clone, Copy, Debug, Default)]
pub struct Packet {
    /// Its kind, unless it is a response.
    pub request: Option<RequestKind>,
    /// The length of its body.
    pub bytes: usize,
}

/// The messages that one direction of a link always loses.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Filter {
    /// Requests, but no responses: a firewall has closed the port, or the address has changed.
    Requests,
    /// Those that need a packet of more bytes than this.
    LargerThan(usize),
    /// Those of Raft. It stands for any reason why hellos pass and entries do not.
    Raft,
    /// Cards, so that an order to stop comes late.
    Announcements,
}

impl Filter {
    fn drops(self, Packet { request, bytes }: Packet) -> bool {
        match self {
            Self::Requests => request.is_some(),
            Self::LargerThan(most) => bytes.min(PACKET_MAX.into()) > most,
            Self::Announcements => request == Some(RequestKind::Card),
            Self::Raft => matches!(request, Some(RequestKind::Raft | RequestKind::Snapshot)),
        }
    }
}

/// When a message arrives.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Delivery {
    /// How long it takes.
    pub delay: Duration,
    /// When it arrives a second time, counted from the first.
    pub repeat_after: Option<Duration>,
}

/// A process that listens for its peers.
#[derive(Clone, Debug)]
pub struct ListeningProcess {
    /// Its key.
    pub key: Fingerprint,
    /// The process.
    pub process: Arc<ProcessRun>,
    /// The keys that it accepts.
    pub pins: PinSet,
    /// Handles its requests.
    pub service: Arc<dyn PeerService>,
}

/// The network.
#[derive(Debug)]
pub struct Network(Mutex<State>);

#[derive(Debug)]
struct State {
    seed: u64,
    conditions: LinkConditions,
    /// Conditions of single directions.
    link_conditions: BTreeMap<(Machine, Machine), LinkConditions>,
    /// The added delay of congested directions.
    congestion: BTreeMap<(Machine, Machine), Duration>,
    cut: BTreeSet<(Machine, Machine)>,
    filters: BTreeMap<(Machine, Machine), Filter>,
    /// The machines without power. They refuse nothing, and close no connection.
    powered_off: BTreeSet<Machine>,
    /// How long a message takes between each far machine and the middle of the network, in microseconds.
    distances_us: BTreeMap<Machine, u64>,
    dice: BTreeMap<(Machine, Machine), Dice>,
    addresses: BTreeMap<Machine, String>,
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
            dice: BTreeMap::new(),
            addresses: BTreeMap::new(),
            listeners: BTreeMap::new(),
            last_ticket: 0,
        }))
    }

    /// Draws when a message arrives; `None` if it is lost. Draws the same numbers if the link is
    /// cut, so that a cut does not change later messages.
    pub fn delivery(&self, from: Machine, to: Machine, packet: Packet) -> Option<Delivery> {
        let mut state = self.0.lock();
        let conditions = state.link_conditions.get(&(from, to));
        let conditions = *conditions.unwrap_or(&state.conditions);
        let is_cut = state.cut.contains(&(from, to))
            || state
                .filters
                .get(&(from, to))
                .is_some_and(|filter| filter.drops(packet))
            || [from, to].iter().any(|end| state.powered_off.contains(end));
        let far_us: u64 = [from, to]
            .iter()
            .filter_map(|end| state.distances_us.get(end))
            .sum();
        let index = from.0.saturating_mul(1000).saturating_add(to.0);
        let seed = state.seed;
        let dice = state
            .dice
            .entry((from, to))
            .or_insert_with(|| Dice::new(seed, RngStream::Network, index));
        let (min, max) = conditions.delay_us;
        let jitter_us = far_us / 10;
        let min = min.saturating_add(far_us).saturating_sub(jitter_us);
        let max = max.saturating_add(far_us).saturating_add(jitter_us);
        let (delay, repeat_after) = (dice.micros(min, max), dice.micros(min, max));
        let (is_lost, is_repeated) = (
            dice.chance(conditions.lost_per_mille),
            dice.chance(conditions.duplicated_per_mille),
        );
        let delay = delay.saturating_add(
            state
                .congestion
                .get(&(from, to))
                .copied()
                .unwrap_or_default(),
        );
        (!is_cut && !is_lost).then_some(Delivery {
            delay,
            repeat_after: is_repeated.then_some(repeat_after),
        })
    }

    /// Lets one direction lose a kind of message, or ends that.
    pub fn set_filter(&self, from: Machine, to: Machine, filter: Option<Filter>) {
        let filters = &mut self.0.lock().filters;
        filters.remove(&(from, to));
        filters.extend(filter.map(|filter| ((from, to), filter)));
    }

    /// Sets whether a machine has power.
    pub fn set_power(&self, machine: Machine, has_power: bool) {
        let powered_off = &mut self.0.lock().powered_off;
        powered_off.remove(&machine);
        powered_off.extend((!has_power).then_some(machine));
    }

    /// Moves a machine away. Two machines with the same `round_trip_ms` are that far apart, give or take a tenth.
    pub fn set_distance(&self, machine: Machine, round_trip_ms: u64) {
        let quarter_us = round_trip_ms.saturating_mul(250);
        self.0.lock().distances_us.insert(machine, quarter_us);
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

    /// Sets the conditions of all links that have no own ones.
    pub fn set_conditions(&self, conditions: LinkConditions) {
        self.0.lock().conditions = conditions;
    }

    /// Ends all cuts and filters, and removes the conditions of single directions.
    pub fn heal(&self) {
        let mut state = self.0.lock();
        state.cut.clear();
        state.filters.clear();
        state.link_conditions.clear();
    }

    /// Remembers the address of a machine.
    pub fn add_machine(&self, machine: Machine, address: &str) {
        let mut state = self.0.lock();
        state.addresses.insert(machine, address.to_owned());
    }

    /// Returns the machine with an address; machine 0 if there is none.
    #[must_use]
    pub fn machine_at(&self, address: &str) -> Machine {
        let state = self.0.lock();
        let mut machines = state.addresses.iter();
        let found = machines.find(|(_, own)| *own == address);
        found.map_or(Machine(0), |(machine, _)| *machine)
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
    /// Returns all other machines, except those with a copied disk.
    fn others(&self, machine: Machine) -> Vec<Machine> {
        let all = self.addresses.keys().copied();
        all.filter(|other| *other != machine && !other.is_copy())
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
        let deliveries = (0..count).map(|_| network.delivery(ONE, TWO, Packet::default()));
        deliveries.collect()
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
        let all = deliveries(&Network::new(3, conditions), 1000);
        let arrived: Vec<Delivery> = all.into_iter().flatten().collect();
        assert!((600..800).contains(&arrived.len()), "{}", arrived.len());
        assert!(arrived.iter().any(|machine| machine.repeat_after.is_some()));
        assert!(arrived.iter().any(|machine| machine.repeat_after.is_none()));
    }
}

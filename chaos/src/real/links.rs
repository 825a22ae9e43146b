//! Virtual network links that can delay and drop packets.
//!
//! Each host has a TUN device, and threads forward packets between the devices. Unlike netem, this
//! needs no additional kernel module.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use lossyfs::Control;
use parking_lot::{Mutex, MutexGuard};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tun_tap::Iface;

/// The faults that are currently injected, and traffic statistics. Links are directional and keyed
/// by `(from, to)`.
#[derive(Debug, Default)]
pub(crate) struct Conditions {
    /// The round-trip time between two `remote_hosts`, with 10% jitter.
    pub(crate) round_trip: Duration,
    /// The packet loss between two `remote_hosts`, in each direction.
    pub(crate) loss_percent: f64,
    /// The hosts that are subject to latency and packet loss.
    pub(crate) remote_hosts: BTreeSet<u64>,
    /// Two of those hosts that are at the same site, so that their link is exempt.
    pub(crate) neighbors: [u64; 2],
    /// A host with a congested uplink, and the time that this adds to each of its round trips.
    pub(crate) slow_uplink: Option<(u64, Duration)>,
    /// The number of packets that `slow_uplink` has delayed.
    pub(crate) slowed: u64,
    /// The links that drop every packet.
    pub(crate) cut: BTreeSet<(u64, u64)>,
    /// A host is unreachable while its disk has no power.
    pub(crate) disks: BTreeMap<u64, Control>,
    /// The number of packets dropped for any reason.
    pub(crate) dropped: u64,
    /// The length of the largest packet in each direction.
    pub(crate) largest_packet: BTreeMap<(u64, u64), usize>,
    /// The number of TCP connection attempts on each link.
    pub(crate) connections: BTreeMap<(u64, u64), u64>,
}

/// A full mesh of links. Its threads exit when the devices are deleted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Links(Arc<Mutex<Conditions>>);

struct DelayedPacket {
    due: Instant,
    bytes: Vec<u8>,
}

impl Links {
    pub(crate) fn connect(devices: &BTreeMap<u64, Arc<Iface>>) -> Self {
        let links = Self::default();

        for (&from, source) in devices {
            // Each link has its own thread, so that a delayed packet doesn't hold up other links.
            let mut queues = BTreeMap::new();
            for (&to, destination) in devices.iter().filter(|(to, _)| **to != from) {
                let (sender, packets) = channel();
                let destination = Arc::clone(destination);
                thread::spawn(move || deliver(&packets, &destination));
                queues.insert(to, sender);
            }

            let links = links.clone();
            let source = Arc::clone(source);
            thread::spawn(move || links.forward(from, &source, &queues));
        }

        links
    }

    pub(crate) fn conditions(&self) -> MutexGuard<'_, Conditions> {
        self.0.lock()
    }

    fn forward(&self, from: u64, device: &Iface, queues: &BTreeMap<u64, Sender<DelayedPacket>>) {
        let mut buffer = [0; 2048];
        let mut random = ChaCha8Rng::seed_from_u64(from);

        while let Ok(length) = device.recv(&mut buffer) {
            let packet = buffer.get(..length).unwrap_or_default();
            let Some(to) = destination_host(packet) else {
                continue;
            };
            let Some(queue) = queues.get(&to) else {
                continue;
            };

            let delay = self.conditions().transmit((from, to), packet, &mut random);
            if let Some(delay) = delay
                && let Some(due) = Instant::now().checked_add(delay)
            {
                let bytes = packet.to_vec();
                queue.send(DelayedPacket { due, bytes }).ok();
            }
        }
    }
}

impl Conditions {
    /// Counts a packet and draws its delay. Returns `None` if the packet is dropped.
    fn transmit(
        &mut self,
        link: (u64, u64),
        packet: &[u8],
        random: &mut ChaCha8Rng,
    ) -> Option<Duration> {
        let largest_packet = self.largest_packet.entry(link).or_default();
        *largest_packet = packet.len().max(*largest_packet);
        if is_tcp_syn(packet) {
            let connections = self.connections.entry(link).or_default();
            *connections = connections.saturating_add(1);
        }

        let (from, to) = link;
        let are_neighbors = self.neighbors.contains(&from) && self.neighbors.contains(&to);
        let is_remote =
            self.remote_hosts.contains(&from) && self.remote_hosts.contains(&to) && !are_neighbors;
        let is_lost = is_remote && random.random_range(0.0..100.0) < self.loss_percent;
        if is_lost
            || self.cut.contains(&link)
            || self.is_powered_off(from)
            || self.is_powered_off(to)
        {
            self.dropped = self.dropped.saturating_add(1);
            return None;
        }

        let one_way = self.round_trip.mul_f64(random.random_range(0.45..0.55));
        let mut delay = if is_remote { one_way } else { Duration::ZERO };
        if let Some((host, round_trip)) = self.slow_uplink
            && (host == from || host == to)
        {
            self.slowed = self.slowed.saturating_add(1);
            delay = delay.saturating_add(round_trip.mul_f64(0.5));
        }
        Some(delay)
    }

    fn is_powered_off(&self, host: u64) -> bool {
        self.disks
            .get(&host)
            .is_some_and(|disk| disk.power_cut().is_some())
    }
}

/// Delivers one link's packets in order.
fn deliver(packets: &Receiver<DelayedPacket>, device: &Iface) {
    for DelayedPacket { due, bytes } in packets {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        device.send(&bytes).ok();
    }
}

/// Returns the last byte of the destination address, which identifies the host.
fn destination_host(packet: &[u8]) -> Option<u64> {
    if packet.first() != Some(&IPV4_WITHOUT_OPTIONS) {
        return None;
    }
    packet.get(DESTINATION_HOST_OFFSET).copied().map(u64::from)
}

fn is_tcp_syn(packet: &[u8]) -> bool {
    packet.get(PROTOCOL_OFFSET) == Some(&TCP) && packet.get(TCP_FLAGS_OFFSET) == Some(&SYN)
}

/// The first byte of a 20-byte IPv4 header, which the offsets below assume.
const IPV4_WITHOUT_OPTIONS: u8 = 0x45;
const PROTOCOL_OFFSET: usize = 9;
const DESTINATION_HOST_OFFSET: usize = 19;
const TCP_FLAGS_OFFSET: usize = 33;

const TCP: u8 = 6;
const SYN: u8 = 2;

//! Carries the packets between the hosts of a network. Each host has a TUN device, as with WireGuard, so that this needs
//! no module of the kernel.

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

/// What the cables do with packets, and what they have seen.
#[derive(Debug, Default)]
pub(crate) struct Conditions {
    /// The round trip between two of the `far` hosts, give or take a tenth.
    pub(crate) round_trip: Duration,
    /// How many of 100 packets between them are lost, in each direction.
    pub(crate) lost_percent: f64,
    /// The hosts that are far from each other.
    pub(crate) far: BTreeSet<u64>,
    /// The directions that lose all packets.
    pub(crate) cut: BTreeSet<(u64, u64)>,
    /// The disks of the hosts. While one has no power, its host has none either.
    pub(crate) disks: BTreeMap<u64, Control>,
    /// The number of packets that were lost or cut.
    pub(crate) dropped: u64,
    /// The length of the largest packet in each direction.
    pub(crate) largest: BTreeMap<(u64, u64), usize>,
    /// How often each host has tried to connect to another.
    pub(crate) connections: BTreeMap<(u64, u64), u64>,
}

/// The cables of a network. Their threads end when the devices are deleted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cables(Arc<Mutex<Conditions>>);

/// A packet, and when it arrives.
type OnTheWay = (Instant, Vec<u8>);

impl Cables {
    /// Connects each of these hosts with all others.
    pub(crate) fn connect(devices: &BTreeMap<u64, Arc<Iface>>) -> Self {
        let cables = Self::default();
        for (from, device) in devices {
            let others = devices.iter().filter(|(to, _)| *to != from);
            let ways = others.map(|(to, device)| {
                let ((sender, packets), device) = (channel(), Arc::clone(device));
                thread::spawn(move || deliver(&packets, &device));
                (*to, sender)
            });
            let (cables, from, device, ways) =
                (cables.clone(), *from, Arc::clone(device), ways.collect());
            thread::spawn(move || cables.carry(from, &device, &ways));
        }
        cables
    }

    /// Returns the conditions, to change them.
    pub(crate) fn conditions(&self) -> MutexGuard<'_, Conditions> {
        self.0.lock()
    }

    fn carry(&self, from: u64, device: &Iface, ways: &BTreeMap<u64, Sender<OnTheWay>>) {
        let (mut buffer, mut random) = ([0; 2048], ChaCha8Rng::seed_from_u64(from));
        while let Ok(length) = device.recv(&mut buffer) {
            let packet = buffer.get(..length).unwrap_or_default();
            // An IPv4 header without options ends with the address of the receiver.
            let to = packet.get(19).filter(|_| packet.first() == Some(&0x45));
            if let Some((to, way)) = to.and_then(|to| ways.get_key_value(&u64::from(*to)))
                && let Some(delay) = self.conditions().delay((from, *to), packet, &mut random)
                && let Some(due) = Instant::now().checked_add(delay)
            {
                way.send((due, packet.to_vec())).ok();
            }
        }
    }
}

impl Conditions {
    /// Draws how long a packet takes; `None` if it is lost.
    fn delay(
        &mut self,
        way: (u64, u64),
        packet: &[u8],
        random: &mut ChaCha8Rng,
    ) -> Option<Duration> {
        let largest = self.largest.entry(way).or_default();
        *largest = packet.len().max(*largest);
        // TCP, with only the flag SYN.
        if packet.get(9) == Some(&6) && packet.get(33) == Some(&2) {
            let connections = self.connections.entry(way).or_default();
            *connections = connections.saturating_add(1);
        }
        let ends = [way.0, way.1];
        let is_far = ends.iter().all(|host| self.far.contains(host));
        let is_dark = |host| {
            self.disks
                .get(host)
                .is_some_and(|disk| disk.is_cut().is_some())
        };
        let is_lost = is_far && random.random_range(0.0..100.0) < self.lost_percent;
        if is_lost || self.cut.contains(&way) || ends.iter().any(is_dark) {
            self.dropped = self.dropped.saturating_add(1);
            return None;
        }
        let one_way = self.round_trip.mul_f64(random.random_range(0.45..0.55));
        Some(if is_far { one_way } else { Duration::ZERO })
    }
}

/// Delivers the packets of one direction, in their order.
fn deliver(packets: &Receiver<OnTheWay>, device: &Iface) {
    for (due, packet) in packets {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        device.send(&packet).ok();
    }
}

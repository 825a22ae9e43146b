//! Assigns ports to local nodes, so that several clusters can run side by side.

use std::collections::VecDeque;
use std::io;
use std::net::Ipv4Addr;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use node::exit::ExitError;
use parking_lot::Mutex;
use tokio::net::TcpSocket;

use crate::Result;

/// The ports of one node, all on 127.0.0.1.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Ports {
    /// The signer API.
    pub signer: u16,
    /// Connections from the other nodes.
    pub peers: u16,
    /// The status page, health checks and metrics.
    pub ops: u16,
}

/// The offsets between the default ports: 6732, 7101 and 7201.
const PEERS_ABOVE_SIGNER: u16 = 369;
const OPS_ABOVE_SIGNER: u16 = 469;

/// The start of the range to search. The range ends below the ephemeral ports of Linux, because an
/// outgoing connection could otherwise take the port of a node that is restarting.
const SEARCH_START: u16 = 10_000;
/// Clusters of up to four nodes share no port if their first ports are a multiple of this apart.
const STRIDE: u16 = 15;
const CANDIDATES: u16 = 1_300;
const ATTEMPTS_MAX: usize = 200;

/// This process's most recent reservations. A port that looks free may belong to a stopped node, so
/// each cluster also holds an abstract Unix socket named after its first port. The kernel makes
/// that name exclusive, and releases it when the process exits.
static RESERVED: Mutex<VecDeque<UnixDatagram>> = Mutex::new(VecDeque::new());
const RESERVED_MAX: usize = 500;

impl Ports {
    /// Returns the ports of `count` nodes. `first` is the signer port of the first one; 0 chooses
    /// free ports.
    pub fn plan(first: u16, count: u16) -> Result<Vec<Self>> {
        if first != 0 {
            return Self::consecutive(first, count).ok_or_else(|| {
                ExitError::failed(format!(
                    "`--signer-port {first}` is too high: the nodes also use the ports above it"
                ))
            });
        }

        for _ in 0..ATTEMPTS_MAX {
            let mut random = [0; 2];
            getrandom::fill(&mut random).map_err(ExitError::failed)?;
            let offset = (u16::from_be_bytes(random) % CANDIDATES).saturating_mul(STRIDE);
            let first = SEARCH_START.saturating_add(offset);

            let Ok(reservation) = reserve(first) else {
                continue;
            };
            if let Some(ports) = Self::consecutive(first, count)
                && ports.iter().all(|node| node.unavailable().is_none())
            {
                let mut reserved = RESERVED.lock();
                reserved.push_front(reservation);
                reserved.truncate(RESERVED_MAX);
                return Ok(ports);
            }
        }
        Err(ExitError::failed(
            "cannot find free ports; choose them with `--signer-port`",
        ))
    }

    fn consecutive(first: u16, count: u16) -> Option<Vec<Self>> {
        (0..count)
            .map(|index| {
                let signer = first.checked_add(index)?;
                Some(Self {
                    signer,
                    peers: signer.checked_add(PEERS_ABOVE_SIGNER)?,
                    ops: signer.checked_add(OPS_ABOVE_SIGNER)?,
                })
            })
            .collect()
    }

    /// Returns the first port that a node cannot listen on now, and why.
    pub(super) fn unavailable(&self) -> Option<(u16, io::Error)> {
        self.all()
            .into_iter()
            .find_map(|port| probe(port).err().map(|error| (port, error)))
    }

    const fn all(&self) -> [u16; 3] {
        [self.signer, self.peers, self.ops]
    }
}

/// Binds to a port without listening on it. A process that another thread is spawning inherits the
/// socket for a moment, and a listening socket would keep the port busy until then.
fn probe(port: u16) -> io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())
}

fn reserve(first: u16) -> io::Result<UnixDatagram> {
    let name = SocketAddr::from_abstract_name(format!("quorate-ports-{first}"))?;
    UnixDatagram::bind_addr(&name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn default_ports_match_the_default_configuration() {
        let ports = Ports::plan(6732, 3).unwrap();
        let ports = ports.iter().map(|node| (node.signer, node.peers, node.ops));
        let expected = [(6732, 7101, 7201), (6733, 7102, 7202), (6734, 7103, 7203)];
        assert_eq!(ports.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn reserved_ports_are_not_handed_out_twice() {
        let mut seen = BTreeSet::new();
        for ports in (0..500).flat_map(|_| Ports::plan(0, 3).unwrap()) {
            assert!(ports.all().iter().all(|port| seen.insert(*port)));
        }
    }

    #[test]
    fn probed_ports_stay_available_while_another_thread_spawns_processes() {
        let ports = Ports::plan(0, 1).unwrap()[0];
        let spawner = std::thread::spawn(|| {
            for _ in 0..200 {
                std::process::Command::new("true").status().unwrap();
            }
        });

        while !spawner.is_finished() {
            let unavailable = ports.unavailable();
            assert!(unavailable.is_none(), "{unavailable:?}");
        }
        spawner.join().unwrap();
    }

    #[test]
    fn a_port_without_room_above_it_is_an_error() {
        assert_eq!(Ports::plan(65_064, 3).unwrap().len(), 3);
        for first in [65_065, 65_535] {
            let error = Ports::plan(first, 3).unwrap_err().to_string();
            assert!(error.contains("`--signer-port"), "{error}");
        }
    }
}

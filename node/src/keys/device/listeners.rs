//! Inspects local sockets to detect an upstream signer that is reachable without Quorate.
//!
//! A baker that connects to such a signer directly bypasses the high watermarks and can double
//! sign.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use tezos::sanitize::shell_quote;

use crate::config::SignerAddress;

/// The `TCP_LISTEN` state, as shown in `/proc/net/tcp`.
const STATE_LISTEN: &str = "0A";

/// A listening TCP socket on this host.
#[derive(Debug)]
pub struct Listener {
    pub address: SocketAddr,
    inode: u64,
}

impl Listener {
    /// Returns every listening socket in this network namespace.
    pub fn all() -> Vec<Self> {
        // Go through `/proc/self`, because the node's systemd unit hides `/proc/net`.
        let tables = ["/proc/self/net/tcp", "/proc/self/net/tcp6"].map(fs::read_to_string);
        tables
            .iter()
            .flatten()
            .flat_map(|table| table.lines())
            .filter_map(Self::parse)
            .collect()
    }

    /// Returns the listening sockets of one process.
    pub fn for_process(pid: impl std::fmt::Display) -> impl Iterator<Item = Self> {
        let open_files: Vec<_> = match fs::read_dir(format!("/proc/{pid}/fd")) {
            Ok(entries) => entries
                .flatten()
                .flat_map(|entry| fs::read_link(entry.path()))
                .collect(),
            Err(_) => Vec::new(),
        };

        Self::all().into_iter().filter(move |listener| {
            open_files.contains(&PathBuf::from(format!("socket:[{}]", listener.inode)))
        })
    }

    /// Returns whether `signer` is a loopback address with this socket's port.
    pub fn is_at(&self, signer: &SignerAddress) -> bool {
        signer
            .socket()
            .is_some_and(|socket| socket.ip().is_loopback() && socket.port() == self.address.port())
    }

    /// Parses a line of `/proc/net/tcp` or `tcp6`, if it describes a listening socket.
    fn parse(line: &str) -> Option<Self> {
        const LOCAL_ADDRESS_COLUMN: usize = 1;
        const STATE_COLUMN: usize = 3;
        const INODE_COLUMN: usize = 9;

        let column = |index: usize| line.split_whitespace().nth(index);
        let (ip, port) = column(LOCAL_ADDRESS_COLUMN)?.split_once(':')?;
        let inode = column(INODE_COLUMN)?.parse().ok()?;
        if column(STATE_COLUMN)? != STATE_LISTEN {
            return None;
        }

        let ip = parse_ip(ip)?.to_canonical();
        let port = u16::from_str_radix(port, 16).ok()?;
        Some(Self {
            address: SocketAddr::new(ip, port),
            inode,
        })
    }
}

/// Parses an address that Linux has printed in hex, as 32-bit words in native byte order.
fn parse_ip(text: &str) -> Option<IpAddr> {
    let decoded = hex::decode(text).ok()?;
    let (words, _) = decoded.as_chunks::<4>();
    let bytes: Vec<u8> = words
        .iter()
        .flat_map(|word| u32::from_be_bytes(*word).to_ne_bytes())
        .collect();

    if let Ok(ipv4) = <[u8; 4]>::try_from(&*bytes) {
        return Some(ipv4.into());
    }
    <[u8; 16]>::try_from(&*bytes).ok().map(IpAddr::from)
}

/// Describes a signer that can be reached without going through Quorate.
#[derive(Debug)]
pub struct Exposure {
    pub problem: String,
    pub advice: String,
}

/// If other users or hosts can connect to `signer`, returns the problem and its fix.
pub fn diagnose_exposure(signer: &SignerAddress) -> Option<Exposure> {
    let exposed_to;
    let fix;
    if let SignerAddress::Unix(path) = signer {
        let path = path.canonicalize().ok()?;
        if !is_world_writable(&path) {
            return None;
        }
        exposed_to = "every user on this host".to_owned();
        fix = format!(
            "Run `chmod o-w {}`, and set `UMask=0007` in the signer's systemd unit",
            shell_quote(&path)
        );
    } else {
        let listener = Listener::all()
            .into_iter()
            .find(|listener| listener.is_at(signer) && !listener.address.ip().is_loopback())?;
        exposed_to = format!("other hosts at {}", listener.address);
        fix = format!(
            "Configure the signer to listen only on {}",
            signer.socket()?
        );
    }

    Some(Exposure {
        problem: format!("The signer at {signer} is open to {exposed_to}"),
        advice: format!(
            "A baker that connects to it directly bypasses Quorate and could get you slashed for \
             double signing. {fix}."
        ),
    })
}

/// Returns whether any user can write to `path` and traverse all of its parent directories.
fn is_world_writable(path: &Path) -> bool {
    const OTHER_WRITE: u32 = 0o002;
    const OTHER_EXECUTE: u32 = 0o001;

    let allows =
        |path: &Path, bit| fs::metadata(path).is_ok_and(|metadata| metadata.mode() & bit != 0);
    allows(path, OTHER_WRITE)
        && path
            .ancestors()
            .skip(1)
            .all(|dir| allows(dir, OTHER_EXECUTE))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_sockets_that_listen_are_found() {
        for (local, state, expected) in [
            ("0109090A:1A4C", "0A", Some("10.9.9.1:6732")),
            (
                "000000FD000000000000000001000000:1E34",
                "0A",
                Some("[fd00::1]:7732"),
            ),
            (
                "0000000000000000FFFF00000100007F:1E34",
                "0A",
                Some("127.0.0.1:7732"),
            ),
            ("0109090A:1A4C", "01", None),
        ] {
            let found = super::Listener::parse(&format!(
                " 0: {local} 00000000:0000 {state} 0:0 0:0 0 999 0 42 1"
            ));
            assert_eq!(
                found.map(|listener| (listener.address.to_string(), listener.inode)),
                expected.map(|address| (address.to_owned(), 42))
            );
        }
    }
}

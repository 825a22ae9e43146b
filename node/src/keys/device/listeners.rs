//! The ports that programs of this machine listen on.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use tezos::printed::shell;

use crate::config::SignerAddress;

/// A TCP socket that waits for connections.
#[derive(Debug)]
pub struct Listener {
    /// Where it waits.
    pub address: SocketAddr,
    inode: u64,
}

impl Listener {
    /// Returns all of them. The unit of the node hides `/proc/net`.
    pub fn all() -> Vec<Self> {
        let tables = ["/proc/self/net/tcp", "/proc/self/net/tcp6"].map(fs::read_to_string);
        tables
            .iter()
            .flatten()
            .flat_map(|table| table.lines())
            .filter_map(Self::parse)
            .collect()
    }

    /// Returns those of a process.
    pub fn of(pid: impl std::fmt::Display) -> impl Iterator<Item = Self> {
        let files = fs::read_dir(format!("/proc/{pid}/fd"))
            .into_iter()
            .flatten()
            .flatten();
        let files = Vec::from_iter(files.flat_map(|file| fs::read_link(file.path())));
        Self::all()
            .into_iter()
            .filter(move |it| files.contains(&PathBuf::from(format!("socket:[{}]", it.inode))))
    }

    /// Returns whether it has the port of a signer on this machine.
    pub fn is_at(&self, signer: &SignerAddress) -> bool {
        signer
            .socket()
            .is_some_and(|it| it.ip().is_loopback() && it.port() == self.address.port())
    }

    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split_whitespace();
        let (ip, port) = fields.nth(1)?.split_once(':')?;
        let (port, listens) = (u16::from_str_radix(port, 16).ok()?, fields.nth(1)? == "0A");
        // Linux prints each four bytes as a number of this machine.
        let printed = hex::decode(ip).ok()?;
        let words = printed.as_chunks::<4>().0.iter();
        let bytes: Vec<u8> = words
            .flat_map(|word| u32::from_be_bytes(*word).to_ne_bytes())
            .collect();
        let ip = <[u8; 4]>::try_from(&*bytes).map(IpAddr::from);
        let ip = ip
            .or_else(|_long| <[u8; 16]>::try_from(&*bytes).map(IpAddr::from))
            .ok()?;
        let inode = fields.nth(5)?.parse().ok()?;
        listens.then(|| Self {
            address: SocketAddr::new(ip.to_canonical(), port),
            inode,
        })
    }
}

/// Says how others can ask a signer directly, and what to do about it.
pub fn open_to_others(signer: &SignerAddress) -> Option<(String, String)> {
    let (what, next) = if let SignerAddress::Unix(path) = signer {
        let (path, lets) = (path.canonicalize().ok()?, |path: &Path, bit| {
            fs::metadata(path).is_ok_and(|it| it.mode() & bit != 0)
        });
        let next = format!(
            "Run `chmod o-w {}`, and start it with `UMask=0007` from now on",
            shell(&path)
        );
        let is_open = lets(&path, 0o2) && path.ancestors().skip(1).all(|dir| lets(dir, 0o1));
        is_open.then(|| ("every user of this machine".to_owned(), next))?
    } else {
        let open = Listener::all()
            .into_iter()
            .find(|it| it.is_at(signer) && !it.address.ip().is_loopback())?;
        (
            format!("other machines, at {}", open.address),
            format!("Let it listen only on {}", signer.socket()?),
        )
    };
    Some((
        format!("The signer at {signer} is open to {what}"),
        format!("A baker that asks it directly gets you slashed. {next}."),
    ))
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
                found.map(|it| (it.address.to_string(), it.inode)),
                expected.map(|it| (it.to_owned(), 42))
            );
        }
    }
}

//! An invitation lets new machines introduce themselves to a node. They are its guests.
//!
//! **Invariant:** a guest gets no vote and no key until the operator of the inviting node has confirmed.

mod code;

use std::collections::BTreeSet;

use raft_store::member::Member;
use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;

pub(crate) use self::code::Code;

/// An invitation, as its node stores it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Invitation {
    pub(crate) code: Code,
    /// When it ends, in seconds since 1970.
    pub(crate) ends_at_s: u64,
    /// The nodes that the guests replace. If there are none, two guests are added.
    pub(crate) replaces: BTreeSet<u64>,
    pub(crate) guests: Vec<Guest>,
    /// The keys that the guests get, once the operator has said yes. A script says that before they come.
    pub(crate) confirmed: Option<Vec<PublicKeyHash>>,
    /// What has failed, once the node has done all that it can.
    pub(crate) finished: Option<Vec<String>>,
}

/// A node that waits to be added.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Guest {
    pub(crate) name: String,
    pub(crate) member: Member,
}

/// What `quorate join` sends.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Visit {
    /// Before it has written anything. It would like to have this name.
    Ask {
        address: String,
        name: Option<String>,
    },
    /// When its node runs.
    Arrive(Guest),
}

/// The answer to a [`Visit`]. It has no secret.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Welcome {
    /// The names of the inviting node, and of the guest.
    pub(crate) host: String,
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) now_s: u64,
    pub(crate) members: Vec<Member>,
    pub(crate) guests: Vec<Guest>,
    /// How many guests are still expected.
    pub(crate) missing: usize,
    pub(crate) is_confirmed: bool,
    /// Settings for the guest.
    pub(crate) octez_node: Option<String>,
    pub(crate) baker: Option<PublicKeyHash>,
    pub(crate) has_hsm: bool,
}

impl Invitation {
    /// Returns how many guests are still expected.
    pub(crate) fn missing(&self) -> usize {
        let places = if self.replaces.is_empty() {
            2
        } else {
            self.replaces.len()
        };
        places.saturating_sub(self.guests.len())
    }

    /// Returns whether all guests are here and confirmed. The code is worthless from then on.
    pub(crate) fn is_used(&self) -> bool {
        self.missing() == 0 && self.confirmed.is_some()
    }

    /// Adds a guest, in place of an earlier one at its address.
    pub(crate) fn admit(&mut self, guest: Guest) -> Result<(), String> {
        self.guests
            .retain(|other| other.member.address != guest.member.address);
        if self.missing() == 0 {
            let here: Vec<_> = self.guests.iter().map(Guest::describe).collect();
            return Err(format!(
                "all places are taken, by {}.\nIf you do not know one of them, answer no on the first machine.",
                here.join(" and ")
            ));
        }
        let is_same = |other: &&Guest| {
            other.name == guest.name || other.member.fingerprint == guest.member.fingerprint
        };
        if let Some(other) = self.guests.iter().find(is_same) {
            return Err(format!(
                "{} has the same name or node key. Is this machine a copy of it?",
                other.describe()
            ));
        }
        self.guests.push(guest);
        Ok(())
    }
}

impl Guest {
    pub(crate) fn describe(&self) -> String {
        format!("{} at {}", self.name, short(&self.member.address))
    }
}

/// Returns `HOST:PORT` as people type it: without the usual port, and then without brackets.
pub(crate) fn short(address: &str) -> &str {
    address
        .strip_suffix(":7101")
        .map_or(address, |host| host.trim_matches(['[', ']']))
}

/// Says that the machine `who` at `from` cannot reach a port of another.
pub(crate) fn firewall(who: &str, from: &str, to: &str, why: &str) -> String {
    let host = |address: &str| {
        address
            .rsplit_once(':')
            .map_or(address, |(host, _)| host)
            .replace(['[', ']'], "")
    };
    let (from, port, to) = (
        host(from),
        to.rsplit(':').next().unwrap_or_default(),
        host(to),
    );
    let why = why.split(" (os error").next().unwrap_or(why);
    format!(
        "{to} does not answer on port {port}: {why}.\nIs Quorate running there? Does its firewall let {who} in? On {to}:\n\n    \
         ufw allow proto tcp from {from} to any port {port}"
    )
}

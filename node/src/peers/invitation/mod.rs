//! An invitation lets new machines introduce themselves to a node. They are its guests.
//!
//! **Invariant:** a guest gets no vote and no key until the operator of the inviting node has confirmed.

mod code;

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use rules::member::Member;
use rules::names::{Address, NodeName, Version};
use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;

pub use self::code::{Code, CodeError};
use crate::config::HeartbeatUrl;
use crate::octez_node::OctezNode;

/// An invitation, as its node stores it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Invitation {
    /// What a guest must know.
    pub code: Code,
    /// When it ends, in seconds since 1970.
    pub ends_at_s: u64,
    /// The nodes that the guests replace. If there are none, two guests are added.
    pub replaces: BTreeSet<u64>,
    /// The guests that have arrived.
    pub guests: Vec<Guest>,
    /// The keys that the guests get, once the operator has said yes. A script says that before they come.
    pub confirmed: Option<Vec<PublicKeyHash>>,
    /// What has failed, once the node has done all that it can.
    pub finished: Option<Vec<String>>,
}

/// A node that waits to be added.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Guest {
    /// Its name.
    pub name: NodeName,
    /// Its address and its key.
    pub member: Member,
}

/// What `quorate join` sends.
#[derive(Debug, Deserialize, Serialize)]
pub enum Visit {
    /// Before it has written anything.
    Ask {
        /// `host:port` of its peer port.
        address: Address,
        /// The name that it would like to have.
        name: Option<NodeName>,
    },
    /// When its node runs.
    Arrive(Guest),
}

/// The answer to a [`Visit`]. Its only secret is the URL for heartbeats.
#[derive(Debug, Deserialize, Serialize)]
pub struct Welcome {
    /// The name of the inviting node.
    pub host: NodeName,
    /// The name of the guest.
    pub name: NodeName,
    /// The version of the inviting node.
    pub version: Version,
    /// Its clock, in seconds since 1970.
    pub now_s: u64,
    /// The nodes of its cluster.
    pub members: Vec<Member>,
    /// The guests that have arrived.
    pub guests: Vec<Guest>,
    /// How many guests are still expected.
    pub missing: usize,
    /// Whether the operator has said yes.
    pub is_confirmed: bool,
    /// The setting `octez_node` for the guest.
    pub octez_node: Option<OctezNode>,
    /// Whether the inviting node has an `octez_node` that may contain a secret.
    #[serde(default)]
    pub has_secret_octez_node: bool,
    /// The settings in `[times]` for the guest.
    #[serde(default)]
    pub times: BTreeMap<String, u64>,
    /// The setting `heartbeat_url` for the guest.
    pub heartbeat_url: Option<HeartbeatUrl>,
    /// The [marks](crate::config::Config::common_settings) of what must be the same on all nodes.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// The setting `baker` for the guest.
    pub baker: Option<PublicKeyHash>,
    /// Whether the inviting node keeps its keys in an HSM.
    pub has_hsm: bool,
    /// Whether it has a share of a key, which it never sends.
    #[serde(default)]
    pub has_shares: bool,
    /// The keys that are in devices, and not disabled.
    #[serde(default)]
    pub device_keys: BTreeSet<PublicKeyHash>,
}

/// Why a [`Visit`] gets no [`Welcome`].
#[derive(Debug, Deserialize, Serialize)]
#[serde(untagged)]
pub enum Refusal {
    /// What is wrong, in words.
    Text(String),
    /// The guest writes the advice itself, because it has a command for root.
    Unreachable {
        /// Why the inviting node cannot connect to the guest.
        unreachable: String,
    },
}

impl Invitation {
    /// Returns how many guests are still expected.
    pub fn missing(&self) -> usize {
        let places = if self.replaces.is_empty() {
            2
        } else {
            self.replaces.len()
        };
        places.saturating_sub(self.guests.len())
    }

    /// Returns whether all guests are here and confirmed. The code is worthless from then on.
    pub fn is_used(&self) -> bool {
        self.missing() == 0 && self.confirmed.is_some()
    }

    /// Adds a guest, in place of an earlier one at its address.
    pub(crate) fn admit(&mut self, guest: Guest) -> Result<(), String> {
        self.guests
            .retain(|other| other.member.address != guest.member.address);
        if self.missing() == 0 {
            let here: Vec<_> = self.guests.iter().map(Guest::describe).collect();
            return Err(format!(
                "all places are taken, by {}. If you do not know one of them, answer no on the first machine.",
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
    /// Returns its name and its address.
    pub fn describe(&self) -> String {
        format!("{} at {}", self.name, self.member.address.short())
    }
}

/// Says that the machine `who` at `from` cannot reach a port of another.
pub fn firewall(who: &str, from: &Address, (to, port): (&Address, u16), why: &str) -> String {
    let (from, to) = (from.bare_host(), to.bare_host());
    let why = why.split(" (os error").next().unwrap_or(why);
    format!(
        "{to} does not answer on port {port}: {why}.\nIs Quorate running there? Does its firewall let {who} in? On {to}:\n\n    \
         ufw allow proto tcp from {from} to any port {port}"
    )
}

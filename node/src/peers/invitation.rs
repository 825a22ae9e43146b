//! Invitations, through which new nodes join a cluster, and the messages of the join protocol.
//!
//! A machine that knows the invitation code first fetches the cluster's settings, and then starts
//! its node and registers it with the inviting node.
//!
//! **Invariant:** a joining node receives neither a vote nor a signing key until the operator has
//! confirmed on the inviting node.

mod code;

use std::collections::{BTreeMap, BTreeSet};

use rules::NodeId;
use rules::member::{Fingerprint, Member};
use rules::names::{Address, NodeName, Version};
use serde::{Deserialize, Serialize};
use status::OpenInvitation;
use tezos::PublicKeyHash;

pub use self::code::{CodeError, InvitationCode};
use crate::config::EqualSettings;
use crate::octez_node::OctezNode;

/// An invitation that replaces no nodes adds two, which keeps the number of voters odd.
const NODES_ADDED: usize = 2;

/// An invitation and its progress, as stored by the inviting node.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Invitation {
    pub code: InvitationCode,
    /// When the invitation expires, in seconds since the Unix epoch.
    pub ends_at_s: u64,
    /// The members to replace. If this is empty, the cluster grows by two nodes.
    pub replaces: BTreeSet<NodeId>,
    /// The joining nodes that have registered so far.
    pub guests: Vec<JoiningNode>,
    /// Set when the operator confirms, to the keys that the new nodes will receive. With `--yes`,
    /// that happens before they register.
    pub confirmed: Option<Vec<PublicKeyHash>>,
    /// Set when the inviting node has finished its work, to the errors that occurred, if any.
    pub finished: Option<Vec<String>>,
}

impl Invitation {
    /// Returns how many more nodes are expected to register.
    pub fn remaining_slots(&self) -> usize {
        let expected = if self.replaces.is_empty() {
            NODES_ADDED
        } else {
            self.replaces.len()
        };
        expected.saturating_sub(self.guests.len())
    }

    /// Returns whether every node has registered and been confirmed, which invalidates the code.
    pub fn is_used(&self) -> bool {
        self.remaining_slots() == 0 && self.confirmed.is_some()
    }

    /// Returns the joining nodes that a confirmation allows to receive keys.
    pub fn key_recipients(&self) -> Vec<Fingerprint> {
        self.guests
            .iter()
            .filter(|node| !node.is_keyless())
            .map(|node| node.member.fingerprint)
            .collect()
    }

    /// Describes the invitation for the status, unless it is used or has expired.
    pub(crate) fn if_open(&self, now_s: u64) -> Option<OpenInvitation> {
        if self.is_used() || self.ends_at_s <= now_s {
            return None;
        }
        Some(OpenInvitation {
            minutes_left: self.ends_at_s.saturating_sub(now_s).div_ceil(60),
            is_confirmed: self.confirmed.is_some(),
        })
    }

    /// Registers a joining node, or returns the error to show to its operator.
    pub(crate) fn admit(&mut self, node: JoiningNode) -> Result<(), String> {
        // A machine that runs `quorate join` again replaces its earlier registration.
        self.guests
            .retain(|other| other.member.address != node.member.address);

        if self.remaining_slots() == 0 {
            let registered: Vec<_> = self.guests.iter().map(JoiningNode::describe).collect();
            return Err(format!(
                "this invitation has already been claimed by {}. If you do not recognize a node, \
                 decline the confirmation on the inviting machine.",
                registered.join(" and ")
            ));
        }

        let duplicate = self.guests.iter().find(|other| {
            other.name == node.name || other.member.fingerprint == node.member.fingerprint
        });
        if let Some(duplicate) = duplicate {
            return Err(format!(
                "{} has the same name or node key. Is this machine a copy of it?",
                duplicate.describe()
            ));
        }

        self.guests.push(node);
        Ok(())
    }
}

/// A node that is waiting to be added to the cluster.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct JoiningNode {
    pub name: NodeName,
    pub member: Member,
    /// Whether it has no keystore, and so must not be offered any key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_voting_only: bool,
    /// Whether it has a keystore, but may be replacing a voting-only node. The inviting node sets
    /// this, and then sends it no keys, because they could never be taken back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_role_unknown: bool,
}

impl JoiningNode {
    /// Returns whether the invitation sends this node no keys.
    pub const fn is_keyless(&self) -> bool {
        self.is_voting_only || self.is_role_unknown
    }

    /// Returns "NAME at ADDRESS", for use in messages.
    pub fn describe(&self) -> String {
        format!(
            "{} at {}",
            self.name,
            self.member.address.without_default_port()
        )
    }
}

/// A request from `quorate join` to the inviting node.
#[derive(Debug, Deserialize, Serialize)]
pub enum JoinRequest {
    /// Fetches the cluster's settings, before the joining machine has written any files.
    Ask {
        /// The address of the joining node's peer port.
        address: Address,
        /// Its preferred name.
        name: Option<NodeName>,
    },
    /// Registers the joining node, once it is running.
    Arrive(JoiningNode),
}

/// The response to a [`JoinRequest`]. The only secret that it contains is `heartbeat_url`.
#[derive(Debug, Deserialize, Serialize)]
pub struct JoinResponse {
    /// The inviting node's name.
    pub host: NodeName,
    /// The name assigned to the joining node.
    pub name: NodeName,
    /// The inviting node's Quorate version.
    pub version: Version,
    /// The inviting node's clock, in seconds since the Unix epoch.
    pub now_s: u64,
    /// The members that stay in the cluster, which excludes any that are being replaced.
    pub members: Vec<Member>,
    /// The joining nodes that have registered so far.
    pub guests: Vec<JoiningNode>,
    /// How many more nodes are expected to register.
    pub missing: usize,
    /// Whether the operator has confirmed the joining nodes.
    pub is_confirmed: bool,
    /// Whether the joining node takes the place of a voting-only node.
    pub replaces_voting_only: bool,
    /// The `octez_node` setting to adopt, which may contain a secret.
    pub octez_node: Option<OctezNode>,
    /// The other settings to adopt.
    pub inherited: EqualSettings,
    /// Whether a test ping would resolve an alert.
    pub has_outage: bool,
    /// The [fingerprints](crate::config::Fingerprints) of the inviting node's settings.
    pub settings: BTreeMap<String, String>,
    /// Whether the inviting node keeps its keys in an HSM.
    pub has_hsm: bool,
    /// Whether the inviting node holds shares of threshold keys, which it never sends.
    pub has_shares: bool,
    /// The keys held by hardware signers, excluding disabled keys.
    pub device_keys: BTreeSet<PublicKeyHash>,
}

/// Why the inviting node rejected a [`JoinRequest`].
#[derive(Debug, Deserialize, Serialize)]
#[serde(untagged)]
pub enum Refusal {
    /// A message to show to the operator.
    Text(String),
    /// The inviting node can't connect back. The joining machine composes the advice itself,
    /// because a command to run as root shouldn't come from the network.
    Unreachable {
        /// The connection error.
        unreachable: String,
    },
}

/// Explains that the machine at `source` can't reach a port on `target`, and suggests a firewall
/// rule.
pub fn firewall_advice(
    source_name: &str,
    source: &Address,
    (target, port): (&Address, u16),
    error: &str,
) -> String {
    let source = source.bare_host();
    let target = target.bare_host();
    let cause = error.split(" (os error").next().unwrap_or(error);

    format!(
        "{target} is unreachable on port {port}: {cause}.\n\
         Check that Quorate is running there and that its firewall allows connections from \
         {source_name}. To open the port, run this on {target}:\n\n    \
         ufw allow proto tcp from {source} to any port {port}"
    )
}

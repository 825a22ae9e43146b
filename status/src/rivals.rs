//! Others that may sign with a key of this cluster.

use std::collections::BTreeSet;
use std::fmt;

use rules::member::{Fingerprint, Member};
use rules::names::Address;
use rules::state::State;
use serde::{Deserialize, Serialize};
use tezos::printed::shell;
use tezos::{ChainId, Level, PublicKeyHash, Round, Signature};

use crate::{Code, Cost, Problem};

/// An attestation or preattestation that another signer has signed. Anyone can verify it with the public key.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Finding {
    /// Its chain.
    pub chain: ChainId,
    /// Its level.
    pub level: Level,
    /// Its round.
    pub round: Round,
    /// The signed bytes, in hexadecimal.
    pub bytes: String,
    /// Their signature.
    pub signature: Signature,
    /// When it was found, in seconds since 1970.
    pub at_s: u64,
    /// The generation that the key has after it was disabled for this.
    pub generation: u64,
    /// The address of the node of another cluster that has shown it; `None` if the chain has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shown_by: Option<Address>,
}

/// What this cluster does about one key on a card. Later ones weigh more.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The key is enabled only there, and that cluster has no majority.
    Stranded,
    /// The key is enabled only there.
    Elsewhere,
    /// It signs, and warns.
    Warn,
    /// It signs, and pages.
    Page,
    /// It leaves out the first levels that it could sign.
    GiveWay,
    /// It signs nothing while it gets such cards.
    Wait,
    /// It disables the key.
    Disable,
    /// It first closes the levels on the card.
    Close,
}

/// A node of another cluster that says it has a key.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Rival {
    /// What this cluster does about it.
    pub verdict: Verdict,
    /// The key.
    pub key: PublicKeyHash,
    /// `host:port` of the node.
    pub address: Address,
}

impl Rival {
    /// Returns whether both clusters could sign with the key now.
    #[must_use]
    pub fn is_dangerous(&self) -> bool {
        self.verdict >= Verdict::Page
    }

    /// Returns what is wrong, and what to do.
    pub(crate) fn words(&self) -> (String, &'static str) {
        let (at, key) = (self.address.short(), self.key);
        match self.verdict {
            Verdict::Stranded => (
                format!("the node at {at} has {key}, but its cluster has no majority"),
                "Run `quorate check` there. If you are recovering that cluster here, that node must not run, so \
                 switch it off and finish the recovery",
            ),
            Verdict::Elsewhere => (
                format!(
                    "the cluster of the node at {at} signs with {key}, so your baker must use that one"
                ),
                "If it needs this machine, run `quorate invite` there",
            ),
            Verdict::Warn | Verdict::Page => (
                format!(
                    "the node at {at} says that it has {key} too, without a proof, so this cluster continues"
                ),
                "If both sign, you get slashed. If it is yours, switch it off. If not, block it",
            ),
            Verdict::GiveWay | Verdict::Disable => (
                format!("the cluster of the node at {at} had {key} first, so this one gives way"),
                "To keep that cluster, run `quorate invite` there. To keep this one, switch that one off permanently",
            ),
            Verdict::Wait => (
                format!("the node at {at} is part of a separate quorum that has {key} enabled"),
                "Nothing is signed here until you switch it off, even if it only votes or its device is unplugged",
            ),
            Verdict::Close => (
                format!(
                    "the old node at {at} has stopped, and its levels of {key} are not closed here yet"
                ),
                "Try again",
            ),
        }
    }
}

impl fmt::Display for Rival {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, next) = self.words();
        write!(out, "{what}. {next}")
    }
}

/// An unauthenticated claim that this node was removed from its cluster.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct RemovalReport {
    /// The node that makes the claim.
    pub address: Address,
    /// Whether it has shown a valid signature above this node's watermarks, which proves that the key has been used
    /// without this node.
    pub has_newer_signature: bool,
}

/// A node of a lost cluster that may still sign.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct OldNode {
    /// The id of the lost cluster, in hexadecimal.
    pub cluster_id: String,
    /// The id that it has there.
    pub id: u64,
    /// Its last address.
    pub address: Address,
    /// The fingerprint of its key.
    pub fingerprint: Fingerprint,
    /// Why it does not stop although it runs; `None` if no node was found at its address.
    pub runs: Option<String>,
    /// Whether this cluster cannot order it to stop, because all its keys are shared or in devices.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_no_order: bool,
}

impl OldNode {
    /// Returns all old nodes in the state of a cluster.
    pub fn all(state: &State) -> Vec<Self> {
        Self::with(state, &BTreeSet::new())
    }

    /// The same with those that run, also if an operator said that they cannot return.
    pub fn with(state: &State, running: &BTreeSet<Fingerprint>) -> Vec<Self> {
        let nodes = Self::lost(state).filter_map(|(mut node, has_stopped)| {
            let runs = running.contains(&node.fingerprint);
            node.runs = runs.then(|| "it has accepted no order".to_owned());
            (!has_stopped || runs).then_some(node)
        });
        nodes.collect()
    }

    /// Returns the nodes of lost clusters that cannot return.
    pub fn stopped(state: &State) -> impl Iterator<Item = Self> {
        Self::lost(state).filter_map(|(node, has_stopped)| has_stopped.then_some(node))
    }

    /// Creates the report of a node that was not found.
    pub fn new(cluster: [u8; 16], id: u64, member: Member) -> Self {
        Self {
            cluster_id: hex::encode(cluster),
            id,
            address: member.address,
            fingerprint: member.fingerprint,
            runs: None,
            has_no_order: false,
        }
    }

    fn lost(state: &State) -> impl Iterator<Item = (Self, bool)> {
        state.lost_clusters.iter().flat_map(|(cluster, lost)| {
            let nodes = lost.nodes.iter();
            nodes.map(|(id, node)| (Self::new(*cluster, *id, node.member.clone()), node.stopped))
        })
    }

    /// Says what is wrong and what to do.
    pub fn problem(&self) -> Problem {
        let Self { id, address, .. } = self;
        let problem = |what| {
            Problem::new(
                Code::OldNode,
                Cost::Stake,
                format!("Node {id} of the lost cluster {what}"),
            )
        };
        match &self.runs {
            Some(reason) => problem(format!("runs at {address} and does not stop ({reason})"))
                .next("It signs too and you get slashed, unless you switch it off now."),
            None => problem(format!("may return at {address}, and is looked for there")).run(
                match self.has_no_order {
                    true => "Keep it off even if its device is unplugged, because old nodes that return can halt signing here.\n\
                             Its disk may hold the last copy of a key, so first check that you have every key elsewhere.\n\
                             With only shared keys or devices, this cluster cannot stop it. Erase its disk, then run",
                    false => "Keep it off: it can double sign unless it reaches this cluster, which then stops it permanently.\n\
                              Its disk may hold the last copy of a key, so first check that you have every key elsewhere.\n\
                              Once its disk is erased or destroyed, or its machine has joined this cluster, run",
                },
                format!("quorate cluster forget {}", shell(&**address)),
            ),
        }
    }
}

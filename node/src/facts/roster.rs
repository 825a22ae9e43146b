//! The nodes and keys that a baker host needs to know about: `GET /nodes`.
//!
//! Released versions of `quorate connect` read these types, so their fields can't be renamed.

use std::collections::BTreeMap;

use rules::command::WRITTEN_FORMAT;
use rules::member::Fingerprint;
use rules::names::{Address, NodeName};
use rules::state::{Chains, KeyRole};
use serde::{Deserialize, Serialize};
use status::{Delegate, Facts, KeyView, NodeReport};
use tezos::message::OperationName;
use tezos::{ChainId, Kind, Level, PublicKey, PublicKeyHash};

use super::{Observer, milliseconds};

/// The number of recent attestations that are listed for each key.
const LEVELS_MAX: usize = 8;

/// One node's description of its cluster's nodes and enabled keys. It is unauthenticated, so no
/// field can hold free text.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Roster {
    /// The ID of the cluster, in hexadecimal, if the node is in one.
    pub cluster_id: Option<String>,
    /// The voters, starting with the node that sent this roster.
    pub nodes: Vec<RosterNode>,
    /// Whether the signer API requires HTTPS.
    pub https: bool,
    /// The timeout for a signing request.
    pub deadline_ms: u64,
    /// The log format that a baker can rely on, which the cluster activates before its next command.
    pub log_format: u16,
    /// The log format in use.
    pub active_log_format: u16,
    /// The enabled keys.
    pub keys: Vec<RosterKey>,
}

/// A node, as a load balancer knows it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct RosterNode {
    /// Unique within the roster.
    pub name: NodeName,
    /// The address of the signer API.
    pub signer: Address,
    /// The port for health checks, on the same host.
    pub ops_port: u16,
    /// Whether the roster's sender can reach this node.
    pub answers: bool,
    /// The fingerprint of its identity key.
    pub fingerprint: Option<Fingerprint>,
}

/// An enabled key.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct RosterKey {
    pub key: PublicKeyHash,
    pub role: KeyRole,
    /// The delegate that it signs for, with that delegate's active and pending keys, if the chain
    /// monitor knows them.
    pub delegate: Option<Delegate>,
    /// `None` if the key can sign on any chain.
    pub chains: Option<Vec<ChainId>>,
    /// The keys that can authenticate a request. If empty, no authentication is required.
    pub authorized_keys: Vec<PublicKey>,
    /// The last level signed for each authorized key that a baker has used.
    pub bakers: BTreeMap<PublicKeyHash, Level>,
    /// Whether this is a threshold key.
    pub shared: bool,
    /// Whether it signs for `octez-client sign message`.
    pub signs_text: bool,
    /// Whether its policy rules out attestations, as for a payout key.
    pub never_attests: bool,
    /// Whether its delegate has no rights in this cycle.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_no_rights: bool,
    /// Recently attested levels, newest first.
    pub attested: Vec<Level>,
    /// The seconds since the last attestation.
    pub attested_s: Option<u64>,
}

impl Roster {
    /// Returns the only key that isn't a companion key. If there are several, the operator has to
    /// say which of them a baker should use.
    pub fn sole_non_companion_key(&self) -> Option<&RosterKey> {
        let mut candidates = self
            .keys
            .iter()
            .filter(|key| key.role != KeyRole::Companion);
        match (candidates.next(), candidates.next()) {
            (Some(only), None) => Some(only),
            _ => None,
        }
    }
}

impl RosterKey {
    fn new(facts: &Facts, key: KeyView<'_>) -> Self {
        let mut attested = key.attested_levels.clone();
        attested.sort_by(|a, b| b.cmp(a));
        attested.truncate(LEVELS_MAX);

        // The replicated state tracks bakers only for a key that has several authorized keys.
        let last_attestation = key.last_signed.get(&Kind::Attestation);
        let mut bakers = key.last_level_by_baker.clone();
        if let Some(client) = key.policy.sole_authorized_key()
            && let Some((level, _)) = last_attestation
        {
            bakers.entry(client).or_insert(*level);
        }

        let shared = facts.shared_keys.contains(&key.hash);
        Self {
            key: key.hash,
            role: key.policy.role,
            delegate: key.registration().cloned(),
            chains: match &key.policy.chains {
                Chains::Listed(chains) => Some(chains.keys().copied().collect()),
                Chains::Any { .. } => None,
            },
            authorized_keys: key.policy.authorized_keys.clone(),
            bakers,
            shared,
            has_no_rights: key.has_no_rights(),
            // Octez signs text as a `failing_noop` operation. Whatever the policy allows, threshold
            // keys can't sign operations, and neither can most hardware signers.
            signs_text: key.policy.operations.contains(&OperationName::FailingNoop)
                && !shared
                && !facts.is_in_device(&key.hash),
            never_attests: !key.policy.kinds.contains(&Kind::Attestation),
            attested,
            attested_s: last_attestation.map(|(_, age_s)| *age_s),
        }
    }

    pub fn authorizes(&self, client: PublicKeyHash) -> bool {
        self.authorized_keys.iter().any(|key| key.hash() == client)
    }

    /// Returns whether a baker whose last signature was for `level` is still active.
    pub fn is_current(&self, level: Level) -> bool {
        self.is_baking() && self.is_latest(level)
    }

    /// Returns whether a level is among the last two attested, however long ago. Two levels count
    /// because the slower of two bakers may not have requested the newest one yet.
    pub fn is_latest(&self, level: Level) -> bool {
        self.attested
            .iter()
            .take(2)
            .min()
            .is_none_or(|last| level >= *last)
    }

    /// Returns whether a baker has used it in the last minute.
    pub fn is_baking(&self) -> bool {
        self.attested_s.is_some_and(|age_s| age_s < 60)
    }
}

impl Observer {
    pub(crate) fn roster(&self) -> Roster {
        let facts = self.facts();

        // `hosts` has a unique name and a host for each voter, in the same order as `nodes`.
        let mut voters: Vec<_> = facts
            .nodes
            .iter()
            .filter(|node| node.votes)
            .zip(facts.hosts())
            .collect();
        voters.sort_by_key(|(node, _)| facts.me != Some(node.id));
        let nodes = voters
            .into_iter()
            .filter_map(|(node, (name, host))| self.roster_node(node, &name, host))
            .collect();

        let active_log_format = self
            .cluster
            .replica()
            .map_or(0, |replica| replica.state().format);

        Roster {
            cluster_id: facts.cluster_id.clone(),
            nodes,
            https: self.config.signer.tls.is_some(),
            deadline_ms: milliseconds(self.config.times.deadline),
            log_format: active_log_format.max(WRITTEN_FORMAT),
            active_log_format,
            keys: facts
                .enabled_keys()
                .map(|key| RosterKey::new(&facts, key))
                .collect(),
        }
    }

    fn roster_node(&self, node: &NodeReport, name: &str, host: &str) -> Option<RosterNode> {
        let (signer, ops_port) = match &node.facts.diagnostics.ports {
            Some(reported) => reported.clone(),
            // A node that is down reports no ports, but probably uses ours.
            None => {
                let signer = format!("{host}:{}", self.config.signer.listen.port());
                (signer.parse().ok()?, self.config.ops_listen.port())
            }
        };

        Some(RosterNode {
            name: name.parse().ok()?,
            signer,
            ops_port,
            answers: node.is_responsive(),
            fingerprint: Some(node.fingerprint),
        })
    }
}

//! What a baker's machine must know of the cluster: `GET /nodes`.

use std::collections::BTreeMap;

use rules::command::BAKERS_FORMAT;
use rules::member::Fingerprint;
use rules::names::{Address, NodeName};
use rules::state::{Chains, KeyRole};
use serde::{Deserialize, Serialize};
use status::{Baker, KeyFacts, NodeReport};
use tezos::message::OperationName;
use tezos::{ChainId, Kind, Level, PublicKey, PublicKeyHash};

use super::{Observer, milliseconds};

/// How many of the last attestations of a key are listed.
const LEVELS_MAX: usize = 8;

/// The nodes and keys of a cluster. No field can hold free text.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Roster {
    /// The ID of the cluster, in hexadecimal. Version 0.7.0 doesn't report it.
    pub cluster_id: Option<String>,
    /// The voters, the one that was asked first.
    pub nodes: Vec<Server>,
    /// Whether they take requests only over HTTPS.
    pub https: bool,
    /// The time limit of a request.
    pub deadline_ms: u64,
    /// The log format that a baker can rely on. Released clients require 3 before they connect a
    /// second baker, so formats up to 3 count as soon as the cluster can activate them on demand.
    pub log_format: u16,
    /// The log format in use. Versions up to 0.7.0 don't report it.
    pub active_log_format: Option<u16>,
    /// The enabled keys.
    pub keys: Vec<RosterKey>,
}

/// A node, as a load balancer knows it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Server {
    /// No other one has it.
    pub name: NodeName,
    /// Where it takes requests.
    pub signer: Address,
    /// Its port for health checks.
    pub ops_port: u16,
    /// Whether the node that was asked hears it.
    pub answers: bool,
    /// The fingerprint of its identity key. Version 0.7.0 doesn't report it.
    pub fingerprint: Option<Fingerprint>,
}

/// An enabled key.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct RosterKey {
    /// The hash of its public key.
    pub key: PublicKeyHash,
    /// How the baker uses it.
    pub role: KeyRole,
    /// The delegate that it signs for, with that delegate's active and pending keys, if the chain monitor knows them.
    pub delegate: Option<Baker>,
    /// The chains that it signs on, unless that is any.
    pub chains: Option<Vec<ChainId>>,
    /// The keys that may sign its requests. Without any, everybody may ask.
    pub authorized_keys: Vec<PublicKey>,
    /// Those of them that have baked, each with the last level that it got.
    pub bakers: BTreeMap<PublicKeyHash, Level>,
    /// Whether each node has only a share of it.
    pub shared: bool,
    /// Whether it signs for `octez-client sign message`.
    pub signs_text: bool,
    /// Whether its policy rules out attestations, as for a payout key. Version 0.7.0 doesn't report it.
    #[serde(default)]
    pub never_attests: bool,
    /// The last levels that it has attested, the newest first.
    pub attested: Vec<Level>,
    /// The seconds since the last one.
    pub attested_s: Option<u64>,
}

impl Roster {
    /// Returns the key, if all others are companions. Otherwise, only a person knows which keys a baker has.
    pub fn only_key(&self) -> Option<&RosterKey> {
        let mut main = self.keys.iter().filter(|it| it.role != KeyRole::Companion);
        main.next().filter(|_| main.next().is_none())
    }
}

impl RosterKey {
    /// Returns whether this is one of its authorized keys.
    pub fn authorizes(&self, client: PublicKeyHash) -> bool {
        self.authorized_keys.iter().any(|it| it.hash() == client)
    }

    /// Returns whether a baker with this last level bakes now. The slower of two may lack the newest one.
    pub fn is_current(&self, level: Level) -> bool {
        self.is_baking() && self.is_latest(level)
    }

    /// Returns whether a level is among the last two that it has attested, however long ago.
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
        let (facts, config) = (self.facts(), &self.config);
        let server = |(node, (name, host)): (&NodeReport, (String, &str))| {
            // A node that is off, or has version 0.6.0, probably has the ports of this one.
            let usual = || {
                Some((
                    format!("{host}:{}", config.signer.listen.port())
                        .parse()
                        .ok()?,
                    config.ops_listen.port(),
                ))
            };
            let (signer, ops_port) = node.facts.note.ports.clone().or_else(usual)?;
            Some((
                facts.me != Some(node.id),
                Server {
                    name: name.parse().ok()?,
                    signer,
                    ops_port,
                    answers: node.answers(),
                    fingerprint: Some(node.fingerprint),
                },
            ))
        };
        let mut nodes = Vec::from_iter(
            facts
                .nodes
                .iter()
                .filter(|node| node.votes)
                .zip(facts.hosts())
                .filter_map(server),
        );
        nodes.sort_by_key(|(is_other, _)| *is_other);
        let key = |key: &KeyFacts| {
            let mut attested = key.attested.clone();
            attested.sort_by(|a, b| b.cmp(a));
            attested.truncate(LEVELS_MAX);
            let only = key
                .policy
                .only_client()
                .zip(key.signed.get(&Kind::Attestation).map(|(level, _)| *level));
            RosterKey {
                key: key.hash,
                role: key.policy.role,
                delegate: key.baker.clone(),
                chains: match &key.policy.chains {
                    Chains::Listed(chains) => Some(chains.keys().copied().collect()),
                    Chains::Any { .. } => None,
                },
                authorized_keys: key.policy.authorized_keys.clone(),
                bakers: only.into_iter().chain(key.bakers.clone()).collect(),
                shared: facts.shared_keys.contains(&key.hash),
                signs_text: key.policy.operations.contains(&OperationName::FailingNoop)
                    && !facts.shared_keys.contains(&key.hash)
                    && !facts.is_in_device(&key.hash),
                never_attests: !key.policy.kinds.contains(&Kind::Attestation),
                attested,
                attested_s: key.signed.get(&Kind::Attestation).map(|(_, age_s)| *age_s),
            }
        };

        let active_log_format = self
            .cluster
            .replica()
            .map_or(0, |replica| replica.state().format);
        let on_demand = (active_log_format..=BAKERS_FORMAT)
            .rfind(|format| self.cluster.supports_format(*format));
        Roster {
            cluster_id: facts.cluster_id.clone(),
            nodes: nodes.into_iter().map(|(_, node)| node).collect(),
            https: config.signer.tls.is_some(),
            deadline_ms: milliseconds(config.times.deadline),
            log_format: on_demand.unwrap_or(active_log_format),
            active_log_format: Some(active_log_format),
            keys: facts
                .enrolled
                .values()
                .filter(|key| key.enabled)
                .map(key)
                .collect(),
        }
    }
}

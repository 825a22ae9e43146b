//! The format of `connection.json`, in which a baker host remembers one cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;

use node::facts::RosterNode;
use rules::member::Fingerprint;
use rules::names::{Address, NodeName};
use serde::{Deserialize, Serialize};
use tezos::{ChainId, PublicKeyHash};

use crate::local::systemd::Unit;

/// Any change to the stored fields needs a new number and a new golden file.
pub(super) const FORMAT: u32 = 1;

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConnectionRecord {
    format: u32,
    /// Unknown in an adopted configuration, until the nodes have signed their list.
    pub(crate) cluster_id: Option<String>,
    /// The nodes that this host trusts.
    pub(crate) nodes: BTreeSet<Node>,
    /// Where the load balancer listens. The operator can edit its configuration, which therefore
    /// takes precedence.
    pub(crate) listen: SocketAddr,
    /// The cluster's keys at the last `connect`. With `chains`, they identify its successor after a
    /// disaster recovery.
    pub(crate) keys: BTreeSet<PublicKeyHash>,
    /// Empty if the chains are unknown or unrestricted.
    pub(crate) chains: BTreeSet<ChainId>,
    /// The wallets that use the cluster, each with its baker's unit.
    pub(crate) wallets: BTreeMap<PathBuf, Option<Unit>>,
}

#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Node {
    pub(crate) name: NodeName,
    pub(crate) signer: Address,
    pub(crate) ops_port: u16,
    /// Unknown in an adopted configuration, until the nodes have signed their list.
    pub(crate) fingerprint: Option<Fingerprint>,
}

impl ConnectionRecord {
    pub(crate) const fn new(listen: SocketAddr, nodes: BTreeSet<Node>) -> Self {
        Self {
            format: FORMAT,
            cluster_id: None,
            nodes,
            listen,
            keys: BTreeSet::new(),
            chains: BTreeSet::new(),
            wallets: BTreeMap::new(),
        }
    }

    /// The error continues a sentence that starts with the file's name.
    pub(super) fn decode(text: &str) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Header {
            format: u32,
        }

        let damaged = |error: serde_json::Error| format!("is damaged: {error}");
        let Header { format } = serde_json::from_str(text).map_err(damaged)?;
        if format != FORMAT {
            return Err(format!(
                "has format {format}, which needs a newer version of Quorate"
            ));
        }
        serde_json::from_str(text).map_err(damaged)
    }

    pub(super) fn encode(&self) -> serde_json::Result<String> {
        serde_json::to_string_pretty(self).map(|text| format!("{text}\n"))
    }
}

impl Node {
    pub(crate) fn page_url(&self) -> String {
        format!("http://{}/", self.ops_address())
    }

    /// Returns the address of its monitoring API.
    pub(crate) fn ops_address(&self) -> String {
        format!("{}:{}", self.signer.host(), self.ops_port)
    }
}

impl From<&RosterNode> for Node {
    fn from(node: &RosterNode) -> Self {
        let RosterNode {
            name,
            signer,
            ops_port,
            fingerprint,
            ..
        } = node.clone();
        Self {
            name,
            signer,
            ops_port,
            fingerprint,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = include_str!("connection-format-1.golden");

    #[test]
    fn format_1_is_read_and_written_unchanged_r34() {
        assert_eq!(
            ConnectionRecord::decode(GOLDEN).unwrap().encode().unwrap(),
            GOLDEN
        );
    }

    #[test]
    fn a_newer_or_damaged_record_is_rejected() {
        assert!(
            ConnectionRecord::decode(r#"{ "format": 2 }"#)
                .unwrap_err()
                .contains("newer version")
        );
        for damaged in [
            "",
            &GOLDEN[..100],
            &GOLDEN.replace("paris", "paris\\n    bind :80"),
        ] {
            assert!(
                ConnectionRecord::decode(damaged)
                    .unwrap_err()
                    .contains("is damaged")
            );
        }
    }
}

//! Finds out which nodes can sign with which keys.
//!
//! A node reports that it can sign only after its secret key has signed for that public key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use node::admin::NodeKeyStatus;
use node::cluster::NodeShares;
use node::exit::ExitError;
use serde::Serialize;
use status::words::NEEDS_DEVICE;
use status::{Code, Facts, Problem};
use tezos::PublicKeyHash;
use tokio::time::sleep;

use super::shares::ShareDistribution;
use crate::Result;
use crate::local::AdminClient;
use crate::operations::status::settled;
use crate::ui::output;

/// What a node reports for a key that it does not have.
const NO_SECRET_KEY: &str = "this node does not have the secret key";

/// Which nodes can sign with a key.
#[derive(Debug, Eq, PartialEq, Serialize)]
pub(crate) struct KeyAvailability {
    key: PublicKeyHash,
    /// By node id; `None` if the node does not respond.
    nodes: BTreeMap<u64, Option<bool>>,
    /// Why a node cannot sign, or what is left to do about its shares, by node id.
    errors: BTreeMap<u64, String>,
    /// The nodes that have just deleted their old shares of it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    deleted_old_shares: BTreeSet<u64>,
    /// The nodes without a keystore.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    votes_only: BTreeSet<u64>,
}

/// Returns what the nodes have beside their shares. What was just changed on another node needs a moment to get here.
pub(crate) async fn threshold_key_problems(node: &AdminClient) -> Result<Vec<Problem>> {
    if node.status().await?.shared_keys.is_empty() {
        return Ok(Vec::new());
    }
    sleep(Duration::from_millis(1_500)).await;
    let mut problems = node.status().await?.problems();
    problems.retain(|it| {
        matches!(
            it.code,
            Code::WholeKey | Code::RequestKey | Code::RetiredShare
        )
    });
    Ok(problems)
}

/// Prints which nodes cannot sign with these keys yet, and what to do there. Returns whether every node
/// can. An error is only a note, because the command before has worked.
pub(crate) async fn print_missing(node: &AdminClient, keys: &[PublicKeyHash]) -> bool {
    if keys.is_empty() {
        return true;
    }
    let missing = rows(node, keys, false).await.map(|mut rows| {
        rows.retain(|row| !row.is_complete());
        rows
    });
    match missing {
        Ok(missing) if missing.is_empty() => return true,
        Ok(missing) => {
            output::line(match missing.iter().all(KeyAvailability::can_sign) {
                true => "the shares are not as they should be yet:",
                false => "some nodes cannot sign yet:",
            });
            missing.iter().for_each(KeyAvailability::print);
        }
        Err(error) => output::note(&error.to_string()),
    }
    output::line("run `quorate key check` until it reports no error");
    false
}

/// Returns the keys that may sign, after this node has applied everything that was committed.
pub(crate) async fn enabled_keys(node: &AdminClient) -> Result<Vec<PublicKeyHash>> {
    let state = node.watermarks().await?;
    if !state.confirmed {
        return Err(ExitError::failed(
            "cannot check the keys: no majority confirms which ones are enrolled; see `quorate cluster \
             status`",
        ));
    }
    let enabled = state.keys.iter().filter(|key| key.enrolled.enabled);
    Ok(enabled.map(|key| key.public_key_hash).collect())
}

/// Asks each node about these keys. With `delete_old`, the nodes first delete the shares that none of them needs.
pub(crate) async fn rows(
    node: &AdminClient,
    keys: &[PublicKeyHash],
    delete_old: bool,
) -> Result<Vec<KeyAvailability>> {
    // A node that has just started does not reach the others yet.
    let status = settled(node).await?;
    let (mut statuses, shares) = tokio::join!(node.key_status(keys), node.shares(false));
    let mut shares = match shares {
        // The node has not restarted since the package was installed.
        Err(_unknown) if status.version != env!("CARGO_PKG_VERSION") => BTreeMap::new(),
        shares => shares?,
    };
    let holdings = shares.values().flatten().flat_map(|node| &node.holdings);
    let with_old = holdings.filter(|(_, holding)| delete_old && !holding.old().is_empty());
    let with_old: BTreeSet<_> = with_old.map(|(key, _)| *key).collect();
    let mut keys = keys.to_vec();
    if !with_old.is_empty() {
        // Old shares are a danger also while their key is disabled.
        let more: Vec<_> = with_old
            .into_iter()
            .filter(|key| !keys.contains(key))
            .collect();
        keys.extend(more);
        shares = node.shares(true).await?;
        statuses = node.key_status(&keys).await;
    }
    let statuses = statuses?;
    let shares = shares
        .into_iter()
        .filter_map(|(id, node)| Some((id, node.ok()?)));
    let shares: BTreeMap<u64, NodeShares> = shares.collect();
    let members = status
        .nodes
        .iter()
        .filter(|node| node.status.stays())
        .map(|node| node.id)
        .collect();
    let rows = keys.iter().map(|key| {
        KeyAvailability::new(*key, &statuses)
            .with_shares(&shares, &members)
            .with_devices(&status)
    });
    Ok(rows.collect())
}

impl KeyAvailability {
    fn new(key: PublicKeyHash, statuses: &[NodeKeyStatus]) -> Self {
        let (mut nodes, mut errors) = (BTreeMap::new(), BTreeMap::new());
        for status in statuses {
            let mut keys = status.keys.iter();
            let error = match keys.find(|status| status.key == key) {
                Some(status) => status.error.clone(),
                None => Some(status.error.clone().unwrap_or_default()),
            };
            let responds = status.error.is_none();
            nodes.insert(status.node, responds.then_some(error.is_none()));
            errors.extend(error.map(|error| (status.node, with_command(error))));
        }
        Self {
            key,
            nodes,
            errors,
            deleted_old_shares: BTreeSet::new(),
            votes_only: BTreeSet::new(),
        }
    }

    /// Adds what only the comparison of all nodes shows, if the key is shared.
    fn with_shares(mut self, shares: &BTreeMap<u64, NodeShares>, members: &BTreeSet<u64>) -> Self {
        let Some(shared) = ShareDistribution::new(self.key, shares, members) else {
            return self;
        };
        for (id, can_sign) in &mut self.nodes {
            let Some(node) = shares.get(id) else {
                if can_sign.is_some() {
                    let error = "it does not report its shares; install this version there";
                    self.errors.insert(*id, error.to_owned());
                }
                continue;
            };
            if node.deleted.contains(&self.key) {
                self.deleted_old_shares.insert(*id);
            }
            if shared.has_whole_key(*id) {
                *can_sign = can_sign.map(|_| true);
            } else if shared.can_sign(*id) == Some(false) {
                *can_sign = can_sign.map(|_| false);
            }
            // An error in the configuration of a node with a share comes first.
            let has_own_error = self.errors.contains_key(id) && shared.has_own_share(*id);
            self.errors.extend(
                shared
                    .problem(*id)
                    .filter(|_| !has_own_error)
                    .map(|what| (*id, what)),
            );
        }
        self
    }

    /// Excuses the nodes that only vote, unless all do. No command imports the key of a device.
    fn with_devices(mut self, facts: &Facts) -> Self {
        for node in facts
            .nodes
            .iter()
            .filter(|node| self.nodes.get(&node.id) == Some(&Some(false)))
        {
            if node.votes_only && !facts.nodes.iter().all(|node| node.votes_only) {
                self.votes_only.insert(node.id);
                self.errors.remove(&node.id);
            } else if facts.is_in_device(&self.key) {
                // The signers of all nodes may have the same address.
                let error = self
                    .errors
                    .remove(&node.id)
                    .filter(|_| node.device_keys.contains(&self.key));
                self.errors.insert(
                    node.id,
                    format!(
                        "on {}, {}",
                        node.name,
                        error.as_deref().unwrap_or(NEEDS_DEVICE)
                    ),
                );
            }
        }
        self
    }

    pub(crate) fn can_sign(&self) -> bool {
        self.nodes
            .iter()
            .all(|(id, can_sign)| *can_sign == Some(true) || self.votes_only.contains(id))
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.can_sign() && self.errors.is_empty()
    }

    pub(crate) fn print(&self) {
        output::line(&self.to_string());
        for (node, error) in &self.errors {
            output::line(&format!("  node {node}: {error}"));
        }
        if !self.deleted_old_shares.is_empty() {
            let nodes: Vec<_> = self
                .deleted_old_shares
                .iter()
                .map(|id| format!("node {id}"))
                .collect();
            output::line(&format!("  deleted the old shares on {}", nodes.join(", ")));
        }
    }
}

/// Adds the next command to the error of a node that does not have a key.
fn with_command(error: String) -> String {
    match error == NO_SECRET_KEY {
        true => format!("{error}; run `quorate key import` there"),
        false => error,
    }
}

impl std::fmt::Display for KeyAvailability {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{} ", self.key)?;
        for (index, (id, can_sign)) in self.nodes.iter().enumerate() {
            let comma = if index > 0 { "," } else { "" };
            let can_sign = match can_sign {
                Some(true) => "can sign",
                Some(false) if self.votes_only.contains(id) => "votes only",
                Some(false) => "cannot sign",
                None => "does not respond",
            };
            write!(out, "{comma} node {id} {can_sign}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use node::keys::KeyStatus;

    use super::*;

    #[test]
    fn a_row_has_an_error_for_each_node_that_cannot_sign() {
        let secret = tezos::SecretKey::generate(tezos::Curve::P256).unwrap();
        let key = secret.public_key().hash();
        let status = |node, error: Option<&str>| NodeKeyStatus {
            node,
            keys: vec![KeyStatus {
                key,
                deterministic: None,
                error: error.map(str::to_owned),
            }],
            error: None,
        };
        let offline = NodeKeyStatus {
            node: 4,
            keys: Vec::new(),
            error: Some("connection refused".to_owned()),
        };
        let statuses = [
            status(1, None),
            status(2, Some("the PIN is wrong")),
            status(3, Some(NO_SECRET_KEY)),
            offline,
        ];
        let row = KeyAvailability::new(key, &statuses);
        assert!(!row.is_complete());
        let shown = format!(
            "{key}  node 1 can sign, node 2 cannot sign, node 3 cannot sign, node 4 does not respond"
        );
        assert_eq!(row.to_string(), shown);
        let errors: Vec<&str> = row.errors.values().map(String::as_str).collect();
        assert_eq!(
            errors,
            [
                "the PIN is wrong",
                "this node does not have the secret key; run `quorate key import` there",
                "connection refused",
            ]
        );
        assert!(KeyAvailability::new(key, &statuses[..1]).is_complete());
    }
}

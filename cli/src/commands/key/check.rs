//! `quorate key check`: checks that every node can sign with every enrolled key.
//!
//! A node reports that it can sign only after its secret key has signed for that public key.

use std::collections::BTreeMap;
use std::path::Path;

use node::admin::{AdminClient, NodeKeyStatus};
use node::exit::ExitError;
use serde::Serialize;
use tezos::PublicKeyHash;

use super::super::status::settled;
use super::super::{output, with_node};

/// What a node reports for a key that it does not have.
const NO_SECRET_KEY: &str = "this node does not have the secret key";

/// Which nodes can sign with a key.
#[derive(Debug, Eq, PartialEq, Serialize)]
struct Row {
    key: PublicKeyHash,
    /// By node id; `None` if the node does not respond.
    nodes: BTreeMap<u64, Option<bool>>,
    /// Why a node cannot sign, by node id.
    errors: BTreeMap<u64, String>,
}

/// Prints which nodes can sign with each key.
///
/// # Errors
/// Returns an error if a node cannot sign with a key, or the newest keys are not known.
pub(super) fn run(file: &Path, json: bool) -> Result<(), ExitError> {
    let rows = with_node(file, async |node| {
        let keys = enabled_keys(&node).await?;
        rows(&node, &keys).await
    })?;
    if json {
        output::json(&rows)?;
    } else {
        if rows.is_empty() {
            output::line("no enrolled key may sign; see `quorate key list`");
        }
        rows.iter().for_each(Row::print);
    }
    match rows.iter().all(Row::is_complete) {
        true => Ok(()),
        false => Err(ExitError::failed(
            "some nodes cannot sign with some keys; fix the errors above, then run `quorate key \
             reload` on these nodes",
        )),
    }
}

/// Prints which nodes cannot sign with these keys yet, and what to do there. Returns whether every node
/// can. An error is only a note, because the command before has worked.
pub(in crate::commands) async fn print_missing(node: &AdminClient, keys: &[PublicKeyHash]) -> bool {
    let missing = rows(node, keys).await.map(|mut rows| {
        rows.retain(|row| !row.is_complete());
        rows
    });
    match missing {
        Ok(missing) if missing.is_empty() => return true,
        Ok(missing) => {
            output::line("some nodes cannot sign yet:");
            missing.iter().for_each(Row::print);
        }
        Err(error) => output::note(&error.to_string()),
    }
    output::line("run `quorate key check` until it reports no error");
    false
}

/// Returns the keys that may sign, after this node has applied everything that was committed.
///
/// # Errors
/// Returns an error if no majority confirms the keys.
pub(in crate::commands) async fn enabled_keys(
    node: &AdminClient,
) -> Result<Vec<PublicKeyHash>, ExitError> {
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

/// Asks each node about these keys.
async fn rows(node: &AdminClient, keys: &[PublicKeyHash]) -> Result<Vec<Row>, ExitError> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    // A node that has just started does not reach the others yet.
    settled(node).await?;
    let statuses = node.key_status(keys).await?;
    Ok(keys.iter().map(|key| Row::new(*key, &statuses)).collect())
}

impl Row {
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
        Self { key, nodes, errors }
    }

    fn is_complete(&self) -> bool {
        self.nodes.values().all(|can_sign| *can_sign == Some(true))
    }

    fn print(&self) {
        output::line(&self.to_string());
        for (node, error) in &self.errors {
            output::line(&format!("  node {node}: {error}"));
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

impl std::fmt::Display for Row {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{} ", self.key)?;
        for (index, (id, can_sign)) in self.nodes.iter().enumerate() {
            let comma = if index > 0 { "," } else { "" };
            let can_sign = match can_sign {
                Some(true) => "can sign",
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
    use super::*;
    use node::keys::KeyStatus;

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
        let row = Row::new(key, &statuses);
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
        assert!(Row::new(key, &statuses[..1]).is_complete());
    }
}

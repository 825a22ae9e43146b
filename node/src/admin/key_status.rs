//! Asks every node which of a set of keys it can sign with, and what is wrong with the others.

use std::time::Duration;

use futures_util::future::join_all;
use rules::NodeId;
use rules::command::OperatorCommand;
use rules::state::SignatureMode;
use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;

use super::Admin;
use crate::keys::KeyStatus;

/// Peers answer from memory, so this doesn't have to allow for a slow keystore.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// One node's response to a key status query.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeKeyStatus {
    pub node: NodeId,
    /// The status of each key; empty if the node did not respond.
    pub keys: Vec<KeyStatus>,
    /// Why the node did not respond.
    pub error: Option<String>,
}

pub(super) async fn query_all_nodes(admin: &Admin, keys: &[PublicKeyHash]) -> Vec<NodeKeyStatus> {
    let view = admin.cluster.view().borrow().clone();
    let queries = view.members.keys().map(|&node| async move {
        let response = if view.own_id == Some(node) {
            let state = admin.cluster.replica().map(|replica| replica.state());
            Ok(admin.keyring.status(keys, state.as_deref()))
        } else {
            admin.cluster.key_status(node, keys, PEER_TIMEOUT).await
        };

        match response {
            Ok(keys) => NodeKeyStatus {
                node,
                keys,
                error: None,
            },
            Err(error) => NodeKeyStatus {
                node,
                keys: Vec::new(),
                error: Some(error.to_string()),
            },
        }
    });
    join_all(queries).await
}

/// Returns the key that a command sets to deterministic signatures.
pub fn key_set_to_deterministic(command: &OperatorCommand) -> Option<PublicKeyHash> {
    let (key, signatures) = match command {
        OperatorCommand::Enroll(new) => (new.public_key.hash(), Some(new.policy.signatures)),
        OperatorCommand::Edit { key, edit, .. } => (*key, edit.signatures),
        OperatorCommand::Disable { .. }
        | OperatorCommand::Enable { .. }
        | OperatorCommand::RaiseWatermark { .. }
        | OperatorCommand::Format { .. }
        | OperatorCommand::ChangeNodes { .. }
        | OperatorCommand::BackedUp { .. }
        | OperatorCommand::LostCluster { .. } => return None,
    };
    (signatures == Some(SignatureMode::Deterministic)).then_some(key)
}

/// Fails if any node holds `key` in an HSM or a hardware signer, which can't sign in deterministic
/// mode. Unreachable nodes are skipped.
///
/// Skipping them is safe because this check only protects availability. Each node's keyring refuses
/// to use such a keystore for a `deterministic` key anyway.
pub fn check_deterministic_keystores(
    key: PublicKeyHash,
    statuses: &[NodeKeyStatus],
    node_name: impl Fn(NodeId) -> String,
) -> Result<(), String> {
    let nodes: Vec<String> = statuses
        .iter()
        .filter(|status| {
            status
                .keys
                .iter()
                .any(|held| held.key == key && held.deterministic == Some(false))
        })
        .map(|status| node_name(status.node))
        .collect();
    if nodes.is_empty() {
        return Ok(());
    }

    Err(format!(
        "refused: {} has {key} in an HSM or hardware signer, which cannot sign deterministically; \
         use `--signatures recorded`, or give that node the key as a key file or a sealed file",
        nodes.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_in_an_hsm_cannot_become_deterministic_r31() {
        let secret = tezos::SecretKey::generate(tezos::Curve::P256).unwrap();
        let key = secret.public_key().hash();
        let held = |node, deterministic| NodeKeyStatus {
            node,
            keys: vec![KeyStatus {
                key,
                deterministic,
                error: None,
            }],
            error: None,
        };
        let unreachable = NodeKeyStatus {
            node: NodeId(3),
            keys: Vec::new(),
            error: Some("no response".to_owned()),
        };

        let name = |id: NodeId| format!("signer-{id}");
        let files = [
            held(NodeId(1), Some(true)),
            held(NodeId(2), None),
            unreachable.clone(),
        ];
        assert_eq!(check_deterministic_keystores(key, &files, name), Ok(()));

        let token = [
            held(NodeId(1), Some(true)),
            held(NodeId(2), Some(false)),
            unreachable,
        ];
        let refused = check_deterministic_keystores(key, &token, name).unwrap_err();
        assert!(refused.contains("signer-2 has"), "{refused}");
        assert!(refused.contains("--signatures recorded"), "{refused}");
    }
}

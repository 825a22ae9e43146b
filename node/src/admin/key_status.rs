//! Asks all nodes whether they can sign with a key, and why not.

use std::time::Duration;

use futures_util::future::join_all;
use rules::command::OperatorCommand;
use rules::state::SignatureMode;
use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;

use super::Admin;
use crate::keys::KeyStatus;

/// The time limit for a peer. It only reads its memory.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether one node can sign.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeKeyStatus {
    /// The node.
    pub node: u64,
    /// The status of each key; empty if the node did not respond.
    pub keys: Vec<KeyStatus>,
    /// Why the node did not respond.
    pub error: Option<String>,
}

/// Asks every node about these keys.
pub(super) async fn query_all_nodes(admin: &Admin, keys: &[PublicKeyHash]) -> Vec<NodeKeyStatus> {
    let view = admin.cluster.view().borrow().clone();
    let queries = view.members.keys().map(|id| {
        let node = *id;
        let me = view.me == Some(node);
        async move {
            let response = match me {
                true => {
                    let state = admin.cluster.replica().map(|replica| replica.state());
                    Ok(admin.keyring.status(keys, state.as_deref()))
                }
                false => admin.cluster.key_status(node, keys, PEER_TIMEOUT).await,
            };
            let (keys, error) = match response {
                Ok(keys) => (keys, None),
                Err(error) => (Vec::new(), Some(error.to_string())),
            };
            NodeKeyStatus { node, keys, error }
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

/// Checks that no node has this key in an HSM. With deterministic signatures, that node could no
/// longer sign. Offline nodes are not checked.
pub fn check_no_token_has(key: PublicKeyHash, statuses: &[NodeKeyStatus]) -> Result<(), String> {
    let in_token = |status: &&NodeKeyStatus| {
        let mut keys = status.keys.iter();
        keys.any(|held| held.key == key && held.deterministic == Some(false))
    };
    let nodes = statuses.iter().filter(in_token);
    let nodes: Vec<String> = nodes
        .map(|status| format!("node {}", status.node))
        .collect();
    match nodes.is_empty() {
        true => Ok(()),
        false => Err(format!(
            "refused: {} has {key} in an HSM or a device, which cannot repeat a signature; use `--signatures \
             recorded`, or give that node the key as a key file or a sealed file",
            nodes.join(", ")
        )),
    }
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
            node: 3,
            keys: Vec::new(),
            error: Some("no response".to_owned()),
        };
        let files = [held(1, Some(true)), held(2, None), unreachable.clone()];
        assert_eq!(check_no_token_has(key, &files), Ok(()));
        let token = [held(1, Some(true)), held(2, Some(false)), unreachable];
        let refused = check_no_token_has(key, &token).unwrap_err();
        assert!(refused.contains("node 2 has"), "{refused}");
        assert!(refused.contains("--signatures recorded"), "{refused}");
    }
}

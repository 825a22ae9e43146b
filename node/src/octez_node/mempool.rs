//! The preattestations of a key in the mempool. One stays there for its level and the next.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use tezos::message::{ConsensusMessage, Preattestation};
use tezos::{ChainId, Curve, Level, LevelRound, PublicKeyHash, Round, Signature};

use super::OctezError;
use super::OctezNode;

/// A preattestation, and a signature that is not verified yet.
#[derive(Clone, Debug)]
pub struct Pending {
    /// The message.
    pub message: ConsensusMessage,
    /// The signature.
    pub signature: Signature,
}

#[derive(Deserialize)]
struct Operation {
    branch: String,
    contents: [Content; 1],
    signature: String,
}

#[derive(Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Content {
    Preattestation {
        slot: u16,
        level: Level,
        round: Round,
        block_payload_hash: String,
    },
}

/// Only consensus operations, and not the lists in which old ones stay for long.
const QUERY: &str = "validation_pass=0&refused=false&outdated=false&branch_refused=false";

impl OctezNode {
    /// Returns the preattestations that the octez-node shows for a key.
    pub(crate) async fn pending(&self, key: PublicKeyHash) -> Result<Vec<Pending>, OctezError> {
        let path = format!("/chains/main/mempool/pending_operations?source={key}&{QUERY}");
        Ok(read(&self.get(&path).await?, key.curve(), self.chain))
    }
}

/// Reads the preattestations in all lists of an answer. A signature is a proof wherever it stands.
fn read(lists: &BTreeMap<String, Vec<Value>>, curve: Curve, chain: ChainId) -> Vec<Pending> {
    let operations = lists.values().flatten().filter_map(|operation| {
        let operation = Operation::deserialize(operation).ok()?;
        let [
            Content::Preattestation {
                slot,
                level,
                round,
                block_payload_hash,
            },
        ] = &operation.contents;
        let fields = Preattestation {
            branch: &operation.branch,
            slot: *slot,
            level_round: LevelRound::new(*level, *round),
            payload_hash: block_payload_hash,
        };
        Some(Pending {
            message: fields.message(curve, chain)?,
            signature: Signature::parse(curve, &operation.signature).ok()?,
        })
    });
    operations.collect()
}

//! Reads a key's preattestations from the mempool, where each stays for its level and the next.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use tezos::message::{ConsensusMessage, Preattestation};
use tezos::{ChainId, Curve, Level, LevelRound, PublicKeyHash, Round, Signature};

use super::{OctezError, OctezNode};

/// A preattestation whose signature hasn't been verified yet.
#[derive(Clone, Debug)]
pub struct MempoolPreattestation {
    pub message: ConsensusMessage,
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

/// Selects consensus operations, and skips the categories in which old operations accumulate.
const QUERY: &str = "validation_pass=0&refused=false&outdated=false&branch_refused=false";

impl OctezNode {
    /// Returns the preattestations that the octez-node shows for a key.
    pub(crate) async fn mempool_preattestations(
        &self,
        key: PublicKeyHash,
    ) -> Result<Vec<MempoolPreattestation>, OctezError> {
        let path = format!("/chains/main/mempool/pending_operations?source={key}&{QUERY}");
        let categories: BTreeMap<String, Vec<Value>> = self.get(&path).await?;

        // A valid signature is evidence regardless of how the mempool classified the operation.
        Ok(categories
            .values()
            .flatten()
            .filter_map(|operation| parse_preattestation(operation, key.curve(), self.chain))
            .collect())
    }
}

fn parse_preattestation(
    operation: &Value,
    curve: Curve,
    chain: ChainId,
) -> Option<MempoolPreattestation> {
    let operation = Operation::deserialize(operation).ok()?;
    let [content] = &operation.contents;
    let Content::Preattestation {
        slot,
        level,
        round,
        block_payload_hash,
    } = content;

    let fields = Preattestation {
        branch: &operation.branch,
        slot: *slot,
        level_round: LevelRound::new(*level, *round),
        payload_hash: block_payload_hash,
    };
    Some(MempoolPreattestation {
        message: fields.message(curve, chain)?,
        signature: Signature::parse(curve, &operation.signature).ok()?,
    })
}

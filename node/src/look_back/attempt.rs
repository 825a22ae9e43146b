//! One attempt at reading the outstanding blocks from octez-node.

use std::collections::{BTreeMap, BTreeSet};

use tezos::{Level, PublicKeyHash};

use crate::octez_node::OctezNode;

/// What octez-node has said so far, so that one attempt requests nothing twice, however many keys
/// need it.
#[derive(Debug, Default)]
pub(super) struct Attempt {
    head: Option<Result<Level, ReadError>>,
    skipped: BTreeMap<Level, ReadError>,
}

/// Why the attestations for a level couldn't be read.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("{node} is behind, and does not have block {block} yet")]
    NoBlockYet { node: String, block: u32 },
    #[error("{0}")]
    Failed(String),
}

impl Attempt {
    /// Returns the head as of the first call. It must be read before any block, or a block that
    /// arrives in between would seem to be missing for good.
    pub(super) async fn head(&mut self, node: &OctezNode) -> Result<Level, ReadError> {
        if let Some(head) = &self.head {
            return head.clone();
        }

        // Past blocks need neither a synced octez-node nor a correct clock, and either can be
        // missing after an outage.
        let head = node.unconfirmed_head().await;
        self.head
            .insert(head.map_err(|error| ReadError::Failed(error.message)))
            .clone()
    }

    pub(super) fn skip(&mut self, level: Level, error: ReadError) {
        self.skipped.insert(level, error);
    }

    pub(super) fn error_at(&self, level: Level) -> Option<&ReadError> {
        self.skipped.get(&level)
    }
}

/// Returns the keys that are known to have attested `level`.
pub(super) async fn attesting_keys(
    node: &OctezNode,
    level: Level,
    head: Level,
) -> Result<BTreeSet<PublicKeyHash>, ReadError> {
    // The attestations for a level are in the following block.
    let block = level.get().saturating_add(1);
    let no_block_yet = || ReadError::NoBlockYet {
        node: node.name(),
        block,
    };
    if block > head.get() {
        return Err(no_block_yet());
    }

    match node.attesting_keys_in(block).await {
        Ok(Some(keys)) => Ok(keys),
        // Octez-node will never have this block, as after a snapshot import, so waiting for it would
        // withhold the key's blocks for good.
        Ok(None) if block < head.get() => {
            tracing::warn!(
                block,
                "cannot look for another signer in this block, because octez-node lacks it or its \
                 metadata; make sure that no other signer is using your keys"
            );
            Ok(BTreeSet::new())
        }
        Ok(None) => Err(no_block_yet()),
        Err(error) => Err(ReadError::Failed(error.message)),
    }
}

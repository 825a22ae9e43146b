//! The mempool that the nodes' chain monitors poll.
//!
//! Every preattestation appears here as soon as it is released. There is no other signer, so a node
//! that reports one has mistaken its own cluster's signature (I21).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use node::chain_monitor::Mempool;
use node::octez_node::mempool::MempoolPreattestation;
use parking_lot::Mutex;
use tezos::message::SignableMessage;
use tezos::{ChainId, Kind, Level, PublicKeyHash, Signature};
use tokio::time::sleep;

use super::plan::MAINNET;

/// The polling interval. It's much shorter than in production because a run lasts only seconds.
pub const INTERVAL: Duration = Duration::from_millis(50);

/// Long enough for the cluster to sign or change leaders while a poll is in flight.
const RESPONSE_TIME: Duration = Duration::from_millis(20);

const RETAINED_PER_KEY: usize = 4;

/// The last preattestations of each key. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SimMempool(Arc<Mutex<BTreeMap<PublicKeyHash, VecDeque<MempoolPreattestation>>>>);

impl SimMempool {
    /// Adds a released message, if it is a preattestation of the watched chain.
    pub fn add(&self, key: PublicKeyHash, bytes: &[u8], signature: &Signature) {
        let decoded = SignableMessage::decode(key.curve(), bytes.to_vec());
        if let Ok(SignableMessage::Consensus(message)) = decoded
            && (message.chain(), message.kind()) == (MAINNET, Kind::Preattestation)
        {
            let mut by_key = self.0.lock();
            let pending = by_key.entry(key).or_default();
            pending.push_front(MempoolPreattestation {
                message,
                signature: signature.clone(),
            });
            pending.truncate(RETAINED_PER_KEY);
        }
    }
}

impl Mempool for SimMempool {
    fn chain(&self) -> ChainId {
        MAINNET
    }

    fn level(&self) -> Option<Level> {
        Some(Level::ZERO)
    }

    /// Always reports level 0, so that checks against the chain head can't hide a bug.
    async fn head(&self) -> Result<(Level, Duration), String> {
        Ok((Level::ZERO, Duration::ZERO))
    }

    async fn preattestations(
        &self,
        key: PublicKeyHash,
    ) -> Result<Vec<MempoolPreattestation>, String> {
        sleep(RESPONSE_TIME).await;
        let pending = self.0.lock().get(&key).cloned();
        Ok(pending.unwrap_or_default().into())
    }
}

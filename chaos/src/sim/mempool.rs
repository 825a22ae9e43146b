//! The mempool of the simulated network. It has every preattestation from the moment of its release, and no
//! other signer exists. So each finding of a node is a mistake.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use node::octez_node::mempool::Pending;
use node::witness::Mempool;
use parking_lot::Mutex;
use tezos::message::SignableMessage;
use tezos::{ChainId, Kind, Level, PublicKeyHash, Signature};
use tokio::time::sleep;

use super::plan::MAINNET;

/// How often a leader looks. Much more often than a real one, because a schedule takes only seconds.
pub const INTERVAL: Duration = Duration::from_millis(50);

/// How long an answer takes. The cluster signs, and changes its leader, meanwhile.
const RESPONSE_TIME: Duration = Duration::from_millis(20);

/// How many preattestations of a key stay.
const RETAINED_PER_KEY: usize = 4;

/// The last preattestations of each key. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SimMempool(Arc<Mutex<BTreeMap<PublicKeyHash, VecDeque<Pending>>>>);

impl SimMempool {
    /// Adds a released message, if it is a preattestation of the watched chain.
    pub fn add(&self, key: PublicKeyHash, bytes: &[u8], signature: &Signature) {
        let decoded = SignableMessage::decode(key.curve(), bytes.to_vec());
        if let Ok(SignableMessage::Consensus(message)) = decoded
            && (message.chain(), message.kind()) == (MAINNET, Kind::Preattestation)
        {
            let mut all = self.0.lock();
            let (pending, signature) = (all.entry(key).or_default(), signature.clone());
            pending.push_front(Pending { message, signature });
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

    /// It lies, so that the head protects nothing.
    async fn head(&self) -> Result<(Level, Duration), String> {
        Ok((Level::ZERO, Duration::ZERO))
    }

    async fn preattestations(&self, key: PublicKeyHash) -> Result<Vec<Pending>, String> {
        sleep(RESPONSE_TIME).await;
        let pending = self.0.lock().get(&key).cloned();
        Ok(pending.unwrap_or_default().into())
    }
}

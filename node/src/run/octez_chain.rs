//! Connects the look-back to the configured octez-node.

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryFutureExt as _};
use tezos::{ChainId, Level};

use crate::look_back::{Attesters, Chain};
use crate::octez_node::OctezNode;
use crate::sign::chain_head::ChainHead;

#[derive(Debug)]
pub(super) struct OctezChain {
    pub(super) node: OctezNode,
    pub(super) cached_head: ChainHead,
}

impl Chain for OctezChain {
    fn id(&self) -> ChainId {
        self.node.chain()
    }

    fn name(&self) -> String {
        self.node.name()
    }

    fn was_current(&self) -> bool {
        self.cached_head.level().is_some()
    }

    fn is_current(&self) -> BoxFuture<'_, bool> {
        self.node.head().map(|head| head.is_ok()).boxed()
    }

    /// Past blocks need neither a synced octez-node nor a correct clock, and either can be missing
    /// after an outage.
    fn head(&self) -> BoxFuture<'_, Result<Level, String>> {
        let head = self.node.unconfirmed_head();
        head.map_err(|error| error.message).boxed()
    }

    fn attesters_in(&self, block: u32) -> BoxFuture<'_, Result<Option<Attesters>, String>> {
        let attesters = self.node.attesting_keys_in(block);
        attesters.map_err(|error| error.message).boxed()
    }
}

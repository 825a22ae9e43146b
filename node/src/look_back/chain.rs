//! The look-back's only view of the chain.

use std::collections::BTreeSet;
use std::fmt::Debug;

use futures_util::future::BoxFuture;
use tezos::{ChainId, Level, PublicKeyHash};

/// The consensus keys whose attestations are in one block.
pub type Attesters = BTreeSet<PublicKeyHash>;

/// An untrusted chain, provided by octez-node or by the simulator.
pub trait Chain: Debug + Send + Sync {
    fn id(&self) -> ChainId;

    /// Returns the name of the source, for messages.
    fn name(&self) -> String;

    /// Returns whether the source was reachable and synced at its last poll, up to a minute ago.
    fn was_current(&self) -> bool;

    /// Asks whether the source is reachable and synced right now.
    fn is_current(&self) -> BoxFuture<'_, bool>;

    /// Returns the level of the head, even if the source is still catching up.
    fn head(&self) -> BoxFuture<'_, Result<Level, String>>;

    /// Returns `None` if the source lacks the block or its metadata.
    fn attesters_in(&self, block: u32) -> BoxFuture<'_, Result<Option<Attesters>, String>>;
}

//! Asks a wallet's octez-node which chain it follows.

use tezos::ChainId;

use crate::local::http::get;

/// The octez-node that a wallet's baker uses.
pub(crate) struct WalletEndpoint {
    pub(crate) url: String,
    /// Whether the URL belongs to a container's network, and so means something else on the host.
    pub(super) is_in_other_network: bool,
}

impl WalletEndpoint {
    pub(crate) async fn chain(&self) -> Option<ChainId> {
        serde_json::from_str(&self.rpc("/chains/main/chain_id").await?).ok()
    }

    /// Returns whether the node responds, and is one that Octez recognizes as Mainnet's.
    pub(super) async fn is_mainnet(&self) -> bool {
        let version = self.rpc("/version").await;
        version.is_some_and(|version| version.contains("\"TEZOS_MAINNET"))
    }

    async fn rpc(&self, path: &str) -> Option<String> {
        if self.is_in_other_network {
            return None;
        }

        let url = format!("{}{path}", self.url.trim_end_matches('/'));
        Some(get(&url, None).await.ok()?.body)
    }
}

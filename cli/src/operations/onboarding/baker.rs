//! Asks which baker to sign for, and looks up its keys on the chain.

use node::exit::ExitError;
use node::octez_node::OctezNode;
use rules::state::KeyRole;
use status::DelegateKey;
use tezos::PublicKeyHash;

use crate::Result;
use crate::local::wallets::Wallet;
use crate::operations::key::parse::key_hash;
use crate::operations::with_progress;
use crate::ui::{output, prompt};

#[derive(Clone)]
pub(crate) struct Baker {
    pub(crate) address: PublicKeyHash,
    /// Initially, all of its active and pending keys. Later steps drop those they won't enroll.
    pub(crate) keys: Vec<DelegateKey>,
}

impl Baker {
    /// Looks up the `given` baker, or asks for one and offers the `suggested` address.
    pub(crate) async fn choose(
        octez_node: &OctezNode,
        given: Option<PublicKeyHash>,
        suggested: Option<PublicKeyHash>,
    ) -> Result<Self> {
        if let Some(address) = given {
            output::paragraph(&format!("Your baker is {address}."));
            return Self::look_up_and_show(octez_node, address).await;
        }

        let default = suggested
            .or_else(|| Wallet::discover().iter().find_map(Wallet::guess_baker_key))
            .map(|address| address.to_string());
        let check = async |text: &str| {
            let address = key_hash(text)
                .map_err(|error| ExitError::failed(format!("{error}. Copy it again.")))?;
            Self::look_up_and_show(octez_node, address).await
        };
        prompt::ask(
            "Address of your baker (tz...)",
            default,
            "--baker tz...",
            check,
        )
        .await
    }

    async fn look_up_and_show(octez_node: &OctezNode, address: PublicKeyHash) -> Result<Self> {
        let keys =
            match with_progress("Querying octez-node", octez_node.delegate_keys(address)).await {
                Ok(keys) => keys,
                // Octez responds with one of these if the address isn't a registered delegate.
                Err(error) if matches!(error.status, Some(404 | 500)) => Vec::new(),
                Err(error) => return Err(error.into()),
            };
        if keys.is_empty() {
            return Err(ExitError::failed(
                "There is no baker with this address. Copy it again.",
            ));
        }

        for key in &keys {
            prompt::remark(&describe(key));
        }
        Ok(Self { address, keys })
    }

    pub(crate) fn hashes(&self) -> Vec<PublicKeyHash> {
        self.keys.iter().map(|key| key.hash).collect()
    }
}

fn describe(key: &DelegateKey) -> String {
    let description = match key.role {
        KeyRole::Baker => "Consensus key: same as the manager key".to_owned(),
        KeyRole::Consensus => format!("Consensus key: {}", key.hash),
        KeyRole::Companion => format!("Companion key: {}", key.hash),
    };
    match key.pending {
        Some(cycle) => format!("{description} (from cycle {cycle})"),
        None => description,
    }
}

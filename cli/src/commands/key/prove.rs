//! `quorate key prove-possession`: prints the proof that the chain requires to register a key.

use std::path::Path;

use tezos::{ChainId, PublicKeyHash};

use crate::Result;
use crate::local::{AdminClient, with_node};
use crate::operations::key::parse::key_hash;
use crate::operations::key::registration::{chain_name, only_chain};
use crate::operations::with_progress;
use crate::ui::output;

const WAITING: &str = "Waiting for the proof of possession";

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct ProveArgs {
    /// Public key hash (tz1... to tz4...)
    #[arg(value_parser = key_hash)]
    key: PublicKeyHash,
    /// Address of the baker that will register the key, under protocol 027 or later
    #[arg(long, value_name = "ADDRESS", value_parser = key_hash)]
    baker: Option<PublicKeyHash>,
    /// Chain of that baker: mainnet or a chain ID. Default: the key's only chain
    #[arg(long, value_name = "CHAIN", requires = "baker")]
    chain: Option<ChainId>,
}

impl ProveArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        with_node(config_file, async |node| match self.baker {
            Some(baker) => self.print_registration_proof(&node, baker).await,
            None => self.print_plain_proof(&node).await,
        })
    }

    async fn print_registration_proof(
        &self,
        node: &AdminClient,
        baker: PublicKeyHash,
    ) -> Result<()> {
        let key = self.key;
        let chain = match self.chain {
            Some(chain) => chain,
            None => only_chain(key, &node.keys().await?)?,
        };

        let proof = with_progress(WAITING, node.prove_registration(key, chain, baker)).await?;
        output::line(&proof.to_string());
        output::paragraph(&format!(
            "With this proof, the baker {baker} can register {key} on {}, under protocol 027 or \
             later. Under protocol 026, omit `--baker`.",
            chain_name(chain)
        ));
        Ok(())
    }

    async fn print_plain_proof(&self, node: &AdminClient) -> Result<()> {
        let proof = with_progress(WAITING, node.prove_possession(self.key)).await?;
        output::line(&proof.to_string());
        output::warning(
            "this proof can register the key only up to protocol 026. For protocol 027 or later, \
             add `--baker ADDRESS`.",
        );
        Ok(())
    }
}

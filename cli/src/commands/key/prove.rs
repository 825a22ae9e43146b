//! `quorate key prove-possession`: prints the proof that the chain requires to register a key.

use std::path::Path;

use tezos::{ChainId, PublicKeyHash};

use crate::Result;
use crate::local::with_node;
use crate::operations::key::parse::key_hash;
use crate::operations::key::registration::only_chain;
use crate::ui::{Progress, output};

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
        let Self { key, baker, chain } = self;
        let proof = with_node(config_file, async |node| {
            let _progress = Progress::start("Waiting for the proof of possession");
            let Some(baker) = baker else {
                return node.prove_possession(key).await;
            };

            let chain = match chain {
                Some(chain) => chain,
                None => only_chain(key, &node.keys().await?)?,
            };
            node.prove_registration(key, chain, baker).await
        })?;
        output::line(&proof.to_string());

        if baker.is_some() {
            output::paragraph(
                "This proof is for protocol 027 or later. Under protocol 026, omit `--baker`.",
            );
        } else {
            output::warning(
                "this proof can register the key only up to protocol 026. For protocol 027 or \
                 later, add `--baker ADDRESS`.",
            );
        }
        Ok(())
    }
}

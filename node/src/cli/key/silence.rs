//! Keeps a key silent for some levels when it is enabled again. Another signer may have signed while it was
//! disabled, and one that still runs is found in these levels.

use std::path::Path;

use raft_store::state::Chains;
use tezos::{ChainId, Level, PublicKeyHash};

use super::super::output;
use super::enroll::first_level;
use crate::admin::{AdminClient, KeyPolicyReport};
use crate::config::Config;
use crate::exit::ExitError;
use crate::octez_node::OctezNode;

/// The first level after the silent ones.
#[derive(Clone, Copy, Debug)]
pub(super) struct Silence {
    chain: ChainId,
    first: Level,
}

impl Silence {
    /// Asks the octez-node of `--head`, or that of the configuration. Returns `None` if the configuration has
    /// none that answers, so that a baker can sign again without it.
    ///
    /// # Errors
    /// Returns an error if `head` does not answer, or if one of the keys that are `enabled` needs the silence.
    pub(super) async fn find(
        (file, node): (&Path, &AdminClient),
        head: Option<&OctezNode>,
        enabled: &[PublicKeyHash],
    ) -> Result<Option<Self>, ExitError> {
        let configured = Config::load(file)?.octez_node;
        let problem = match head.or(configured.as_ref()) {
            None => "there is no `octez_node` in node.toml".to_owned(),
            Some(octez_node) => match first_level(octez_node).await {
                Ok((chain, first)) => return Ok(Some(Self { chain, first })),
                Err(error) if head.is_some() => return Err(ExitError::failed(error.problem())),
                Err(error) => error.problem(),
            },
        };
        let mut keys = node.status().await?.keys.into_iter();
        let stopped = keys.find(|key| key.other_signer.is_some() && enabled.contains(&key.key));
        if let Some(key) = stopped.map(|key| key.key) {
            return Err(ExitError::failed(format!(
                "another signer has used {key}, and the level of the chain is unknown: {problem}. Start the \
                 octez-node, or run `quorate key enable {key} --head URL` with another one\nnothing was changed"
            )));
        }
        if !enabled.is_empty() {
            output::note(&format!(
                "warning: the key signs immediately, without first looking for another signer: {problem}"
            ));
        }
        Ok(None)
    }

    /// Returns the `wanted` chains with the first level that a key needs. Unless the command `enables` it, it only
    /// keeps the silent levels that it has.
    pub(super) fn chains(self, now: &KeyPolicyReport, wanted: &Chains, enables: bool) -> Chains {
        let has = now.chains.first_level(self.chain).unwrap_or(Level::ZERO);
        let lowest = if enables {
            self.first
        } else {
            has.min(self.first)
        };
        let mut chains = wanted.clone();
        let first = match &mut chains {
            Chains::Listed(levels) => levels.get_mut(&self.chain),
            // One level is for all chains, so it would stop the others.
            Chains::Any { .. } if now.watermarks.iter().any(|it| it.chain != self.chain) => None,
            Chains::Any { first_level } => Some(first_level),
        };
        if let Some(first) = first {
            *first = lowest.max(*first);
        }
        chains
    }

    /// Says when a key with these chains signs.
    pub(super) fn describe(self, key: PublicKeyHash, chains: &Chains) -> String {
        let chain = self.chain;
        match chains.first_level(chain).filter(|it| *it >= self.first) {
            Some(first) => format!(
                "{key} stays silent until level {first}. If another signer still uses it, it is disabled again"
            ),
            None => format!(
                "warning: {key} signs immediately, without first looking for another signer: it is not a key for {chain} alone"
            ),
        }
    }
}

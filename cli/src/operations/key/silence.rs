//! Keeps a key silent for some levels when it is enabled again. Another signer may have signed while it was
//! disabled, and one that still runs is found in these levels.

use std::collections::BTreeMap;
use std::path::Path;

use node::admin::KeyPolicyReport;
use node::config::Config;
use node::exit::ExitError;
use node::octez_node::{OctezError, OctezNode};
use rules::state::Chains;
use tezos::{ChainId, Level, PublicKeyHash};

use crate::Result;
use crate::local::AdminClient;

/// What is known for the silent levels.
#[derive(Debug)]
pub(crate) struct ObservationPeriod {
    /// The chain of the octez-node.
    chain: Option<ChainId>,
    /// The first level after the silent ones, or why it is unknown.
    first: Result<Level, String>,
    /// Why the octez-node of the configuration cannot watch them.
    unwatched: Option<String>,
    /// The keys that another signer has used, and where.
    stopped: BTreeMap<PublicKeyHash, ChainId>,
}

impl ObservationPeriod {
    /// Asks the octez-node of `--head`, or that of the configuration.
    pub(crate) async fn find(
        file: &Path,
        node: &AdminClient,
        head: Option<&OctezNode>,
    ) -> Result<Self> {
        let ask = async |octez_node| {
            let answer = first_level(octez_node).await;
            answer.map(|(_, first)| first).map_err(|it| it.what)
        };
        let configured = Config::load(file)?.octez_node;
        let mut first = match &configured {
            Some(octez_node) => ask(octez_node).await,
            None => Err("there is no `octez_node` in node.toml".to_owned()),
        };
        let unwatched = first.clone().err();
        if let Some(head) = head {
            first = Ok(ask(head).await.map_err(ExitError::failed)?);
        }
        let keys = node.status().await?.keys.into_iter();
        let stopped = keys.filter_map(|key| Some((key.key, key.other_signer?.chain)));
        Ok(Self {
            chain: head.or(configured.as_ref()).map(OctezNode::chain),
            stopped: stopped.collect(),
            first,
            unwatched,
        })
    }

    /// Raises the first level of a key that is about to be enabled. Returns what to tell the operator.
    ///
    /// # Errors
    /// Returns an error if another signer has used the key, and it would sign immediately. Without a finding, a
    /// baker can sign again while the octez-node is down.
    pub(crate) fn begin(
        &self,
        key: PublicKeyHash,
        now: &KeyPolicyReport,
        chains: &mut Chains,
    ) -> Result<String> {
        let silent = self.first.clone().and_then(|first| {
            let level = self
                .level(now, chains)
                .ok_or("the key is not only for the chain of the octez-node")?;
            *level = first.max(*level);
            Ok(*level)
        });
        let stopped = self.stopped.get(&key);
        if let Some(chain) = stopped.filter(|it| silent.is_err() || self.chain != Some(**it)) {
            let why = silent
                .err()
                .unwrap_or_else(|| "the octez-node is on another chain".to_owned());
            return Err(ExitError::failed(format!(
                "another signer has used {key}, so it must first stay silent on {chain}, but {why}. Start the \
                 octez-node, or run `quorate key enable {key} --head {chain}=URL` with another one\nnothing was changed"
            )));
        }
        Ok(match (silent, &self.unwatched) {
            (Ok(first), None) => {
                format!(
                    "{key} stays silent until level {first}. If another signer still uses it, it is disabled again"
                )
            }
            (Ok(first), Some(why)) => {
                format!(
                    "warning: {key} stays silent until level {first}, but another signer would not be seen: {why}"
                )
            }
            (Err(why), _) => {
                format!(
                    "warning: {key} signs immediately, without first looking for another signer: {why}"
                )
            }
        })
    }

    /// Raises the first level of a new key to the head: an old file does not know what was signed since. Returns what
    /// to tell the operator.
    pub(crate) fn at_head(&self, key: PublicKeyHash, chains: &mut Chains) -> Option<String> {
        let head = Level::new(
            self.first
                .as_ref()
                .ok()?
                .get()
                .checked_sub(OBSERVATION_LEVELS)?,
        )?;
        let Chains::Listed(levels) = chains else {
            return None;
        };
        *levels
            .get_mut(&self.chain?)
            .filter(|level| **level < head)? = head;
        Some(format!(
            "{key} gets the first level {head}, because the chain has passed the one in the file. Another signer may \
             already have signed that level, so if one was running in the last minute, put a higher level in the file"
        ))
    }

    /// Keeps the first level that a key has, as far as it is one of the silent levels or before them. Returns
    /// what to tell the operator.
    pub(crate) fn keep(
        &self,
        key: PublicKeyHash,
        now: &KeyPolicyReport,
        chains: &mut Chains,
    ) -> Option<String> {
        let has = now.policy.chains.first_level(self.chain?)?;
        let lowest = self.first.as_ref().map_or(has, |first| has.min(*first));
        let level = self.level(now, chains).filter(|level| **level < lowest)?;
        *level = lowest;
        Some(format!(
            "{key} gets or keeps the first level {lowest}; `quorate key edit` can lower it further"
        ))
    }

    /// Returns the first level on the chain of the octez-node.
    fn level<'a>(&self, now: &KeyPolicyReport, chains: &'a mut Chains) -> Option<&'a mut Level> {
        let chain = self.chain?;
        match chains {
            Chains::Listed(levels) => levels.get_mut(&chain),
            // One level is for all chains, so it would stop the others.
            Chains::Any { .. } if now.watermarks.iter().any(|it| it.chain != chain) => None,
            Chains::Any { first_level } => Some(first_level),
        }
    }
}

/// The old signer may have signed the next two levels, and the head may be 90 seconds old, which is 15
/// levels on Mainnet. Twice that costs three minutes.
pub(crate) const OBSERVATION_LEVELS: u32 = 30;

/// Returns a level that the old signer cannot have signed.
pub(crate) async fn first_level(node: &OctezNode) -> Result<(ChainId, Level), OctezError> {
    let (chain, head) = node.head().await?;
    Ok((
        chain,
        Level::new(head.get().saturating_add(OBSERVATION_LEVELS)).unwrap_or(Level::MAX),
    ))
}

//! The observation period: the levels that a key sits out before it starts signing.
//!
//! Another signer may have used the key while it wasn't enabled here. Setting the key's first level
//! above the chain head skips anything that signer has signed, and gives the chain monitor time to
//! notice if it is still running.
//!
//! After `ObservationPeriod::fetch`, callers use one method per key: `begin` for a disabled key
//! that is being enabled, `raise_to_head` for a new key in a keys file, and `preserve` for a key
//! whose chains that file changes. These only adjust `chains`, which the caller must then commit.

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
use crate::ui::{Progress, output};

/// The old signer may have signed two levels ahead, and the reported head can be 90 seconds old,
/// which is 15 levels on Mainnet. Roughly doubling that costs three minutes.
pub(super) const OBSERVATION_LEVELS: u32 = 30;

/// An observation period that starts at the current chain head.
#[derive(Debug)]
pub(super) struct ObservationPeriod {
    /// The chain that the octez-node follows.
    chain: Option<ChainId>,
    /// The first level after the period, or the reason why it is unknown.
    end: Result<Level, String>,
    /// Why the chain monitor can't work. It always uses the octez-node in `node.toml`.
    monitor_error: Option<String>,
    /// The keys that the chain monitor has caught another signer using, and on which chain.
    used_elsewhere: BTreeMap<PublicKeyHash, ChainId>,
}

impl ObservationPeriod {
    /// Reads the chain head from `head` or, by default, from the configured octez-node.
    pub(super) async fn fetch(
        file: &Path,
        node: &AdminClient,
        head: Option<&OctezNode>,
    ) -> Result<Self> {
        let configured = Config::load(file)?.octez_node;
        let mut end = match &configured {
            Some(octez_node) => end_of_period(octez_node).await,
            None => Err("there is no `octez_node` in node.toml".to_owned()),
        };
        let monitor_error = end.clone().err();
        if let Some(head) = head {
            end = Ok(end_of_period(head).await.map_err(ExitError::failed)?);
        }

        let status = node.status().await?;
        let used_elsewhere = status
            .keys
            .into_iter()
            .filter_map(|key| Some((key.key, key.other_signer?.chain)))
            .collect();
        Ok(Self {
            chain: head.or(configured.as_ref()).map(OctezNode::chain),
            end,
            monitor_error,
            used_elsewhere,
        })
    }

    /// Raises the first level in `chains` for a key that is about to be enabled again.
    ///
    /// If that isn't possible, the key is normally enabled with a warning, so that an unavailable
    /// octez-node doesn't block the operator. It is an error if another signer is known to have
    /// used the key.
    pub(super) fn begin(
        &self,
        key: PublicKeyHash,
        enrolled: &KeyPolicyReport,
        chains: &mut Chains,
    ) -> Result<Notice> {
        let raised = self.raise_to_end(enrolled, chains);

        self.require_period_if_used_elsewhere(key, &raised)?;

        Ok(match (raised, &self.monitor_error) {
            (Ok(level), None) => Notice::Info(format!(
                "{key} starts signing at level {level}. If Quorate detects another signer before \
                 then, it disables the key again."
            )),
            (Ok(level), Some(reason)) => Notice::Warning(format!(
                "{key} starts signing at level {level}, but Quorate cannot detect other signers: \
                 {reason}"
            )),
            (Err(reason), _) => Notice::Warning(format!(
                "{key} starts signing immediately, without an observation period to detect other \
                 signers: {reason}"
            )),
        })
    }

    /// A key that another signer has used must get its period, and on the chain where that
    /// happened. `raised` is the result of `raise_to_end`.
    fn require_period_if_used_elsewhere(
        &self,
        key: PublicKeyHash,
        raised: &Result<Level, String>,
    ) -> Result<()> {
        let Some(chain) = self.used_elsewhere.get(&key) else {
            return Ok(());
        };
        let reason = match raised {
            Ok(_) if self.chain == Some(*chain) => return Ok(()),
            Ok(_) => "the octez-node is on another chain",
            Err(reason) => reason.as_str(),
        };

        Err(ExitError::failed(format!(
            "another signer has used {key}, so it needs an observation period on {chain}, but \
             {reason}. Start the octez-node, or use a different one: `quorate key enable {key} \
             --head {chain}=URL`\n\
             nothing was changed"
        )))
    }

    /// Raises the first level of a new key to the chain head, because a keys file can't account for
    /// what was signed after it was written.
    pub(super) fn raise_to_head(&self, key: PublicKeyHash, chains: &mut Chains) -> Option<Notice> {
        let (Some(chain), Some(head)) = (self.chain, self.head()) else {
            // Without a working octez-node, the level in the file is all that we have.
            return None;
        };
        let level = match chains {
            Chains::Listed(levels) => levels.get_mut(&chain)?,
            // One chain's head says nothing about the others that this level applies to.
            Chains::Any { .. } => return None,
        };
        if *level >= head {
            return None;
        }

        *level = head;
        Some(Notice::Info(format!(
            "Using first level {head} for {key}, because the chain has passed the level in the \
             file. If another signer was running in the last minute, it may already have signed \
             that level, so put a higher one in the file."
        )))
    }

    /// Keeps `chains` from cutting an observation period short. The key's first level can drop, but
    /// only as far as the end of a period that starts now.
    ///
    /// Only the octez-node's chain is protected, and only if the key already has a level on it.
    pub(super) fn preserve(
        &self,
        key: PublicKeyHash,
        enrolled: &KeyPolicyReport,
        chains: &mut Chains,
    ) -> Option<Notice> {
        let current = enrolled.policy.chains.first_level(self.chain?)?;
        let floor = match self.end {
            Ok(end) => current.min(end),
            // We can't tell whether a period is still running, so the level must not drop at all.
            Err(_) => current,
        };
        let level = self.first_level_mut(enrolled, chains)?;
        if *level >= floor {
            return None;
        }

        *level = floor;
        Some(Notice::Info(format!(
            "Using first level {floor} for {key} instead of the lower one in the file. To lower \
             it further, use `quorate key edit`."
        )))
    }

    /// Returns the chain head at which the period starts, if it is known.
    fn head(&self) -> Option<Level> {
        let end = self.end.as_ref().ok()?;
        Level::new(end.get().checked_sub(OBSERVATION_LEVELS)?)
    }

    fn raise_to_end(
        &self,
        enrolled: &KeyPolicyReport,
        chains: &mut Chains,
    ) -> Result<Level, String> {
        let end = self.end.clone()?;
        let level = self
            .first_level_mut(enrolled, chains)
            .ok_or("the key has no separate first level for the octez-node's chain")?;
        *level = end.max(*level);
        Ok(*level)
    }

    /// Returns the entry in `chains` that applies to the octez-node's chain.
    fn first_level_mut<'a>(
        &self,
        enrolled: &KeyPolicyReport,
        chains: &'a mut Chains,
    ) -> Option<&'a mut Level> {
        let chain = self.chain?;
        let uses_other_chains = enrolled
            .watermarks
            .iter()
            .any(|watermark| watermark.chain != chain);

        match chains {
            Chains::Listed(levels) => levels.get_mut(&chain),
            // This level applies to every chain, so raising it could stop signing on the others.
            Chains::Any { .. } if uses_other_chains => None,
            Chains::Any { first_level } => Some(first_level),
        }
    }
}

/// Tells the operator when a key will start signing.
pub(super) enum Notice {
    Info(String),
    Warning(String),
}

impl Notice {
    pub(super) fn print(&self) {
        match self {
            Self::Info(text) => output::paragraph(text),
            Self::Warning(text) => output::warning(text),
        }
    }
}

/// Returns the octez-node's chain, and a level on it that the old signer cannot have signed.
pub(crate) async fn first_level(node: &OctezNode) -> Result<(ChainId, Level), OctezError> {
    let _progress = Progress::start("Reading the chain head from octez-node");
    let (chain, head) = node.head().await?;
    let level = Level::new(head.get().saturating_add(OBSERVATION_LEVELS)).unwrap_or(Level::MAX);
    Ok((chain, level))
}

async fn end_of_period(node: &OctezNode) -> Result<Level, String> {
    let (_, level) = first_level(node).await.map_err(|error| error.message)?;
    Ok(level)
}

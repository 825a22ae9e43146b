//! The observation period: the levels that a key sits out before it starts signing.
//!
//! Another signer may have used the key while it wasn't enabled here. Setting the key's first level
//! above the chain head skips anything that signer has signed, and gives the chain monitor time to
//! notice if it is still running.
//!
//! `rules::change::plan` chooses the levels. This module supplies its evidence, and explains the
//! result to the operator.

use node::config::Config;
use node::exit::{Exit, ExitError};
use node::octez_node::{OctezError, OctezNode};
use rules::change::plan::{can_have_period, end_of_observation, safe_first_levels};
use rules::change::{ChainView, Evidence, Head, first_open_level};
use rules::state::{Chains, EnrolledKey};
use tezos::{ChainId, Level, PublicKeyHash};

use crate::Result;
use crate::activation::why_unmonitored;
use crate::local::AdminClient;
use crate::ui::{Progress, output};

/// An observation period that starts at the current chain head.
#[derive(Debug)]
pub(super) struct ObservationPeriod {
    evidence: Evidence,
    /// The octez-node's chain and its head, or the reason why they are unknown.
    head: Result<(ChainId, Level), String>,
    /// Why the chain monitor can't work. It always uses the octez-node in `node.toml`.
    monitor_error: Option<String>,
}

impl ObservationPeriod {
    /// Reads the chain head from the `given` octez-node or, by default, from the configured one.
    pub(super) async fn fetch(
        config: &Config,
        node: &AdminClient,
        given: Option<&OctezNode>,
        keys: &[PublicKeyHash],
    ) -> Result<Self> {
        let head = match (given, &config.octez_node) {
            (Some(given), _) => Ok(read_head(given).await.map_err(|error| {
                ExitError::failed(format!("{}\nnothing was changed", error.message))
            })?),
            (None, Some(configured)) => read_head(configured).await.map_err(|error| error.message),
            (None, None) => Err("there is no `octez_node` in node.toml".to_owned()),
        };
        let monitor_error = match given {
            Some(given) => why_unmonitored(config, given.chain()).await,
            None => head.clone().err(),
        };

        let mut evidence = Evidence {
            stops: node.stop_records(keys).await?,
            ..Evidence::default()
        };
        if let Some(octez_node) = given.or(config.octez_node.as_ref()) {
            let mut view = ChainView::default();
            if let Ok((_, level)) = head {
                let _progress = Progress::start("Checking the chain for recent signatures");
                // The preflight check reports any blocks that can't be read.
                (view, _) = octez_node.view(keys).await;
                view.head = Head::Current(level);
            }
            evidence.chains.insert(octez_node.chain(), view);
        }

        Ok(Self {
            evidence,
            head,
            monitor_error,
        })
    }

    /// Raises the first levels in `chains` where necessary, which the caller must then commit.
    /// `enabled` says whether the key is meant to be enabled.
    pub(super) fn adjust(
        &self,
        key: PublicKeyHash,
        current: Option<&EnrolledKey>,
        chains: &mut Chains,
        enabled: bool,
    ) -> Result<Vec<Notice>> {
        let wanted = chains.clone();
        *chains = safe_first_levels(key, current, &wanted, enabled, &self.evidence);

        if let Some(current) = current.filter(|current| enabled && current.is_stopped()) {
            return Ok(vec![self.resumption_notice(current, chains)?]);
        }
        let chain_ids = self.evidence.chains.keys();
        Ok(chain_ids
            .filter_map(|chain| raised_level_notice(key, current, *chain, &wanted, chains))
            .collect())
    }

    /// Refuses to enable a key without its period. Only a key for any chain may do without, if it couldn't
    /// have one anyway.
    pub(super) fn require_head(&self, key: &EnrolledKey) -> Result<()> {
        let observed = self.evidence.chains.keys().next().copied();
        let usable = observed.filter(|chain| can_have_period(key, *chain));
        let chain = match &key.policy.chains {
            Chains::Listed(levels) => usable.or_else(|| levels.keys().next().copied()),
            // Such a key, as in `quorate dev`, may not belong to a real chain.
            Chains::Any { .. } => usable,
        };
        let Some(chain) = chain else {
            return Ok(());
        };

        let reason = match (&self.head, observed) {
            (_, Some(other)) if other != chain => {
                format!("it doesn't sign on {other}, which the octez-node follows")
            }
            (Err(reason), _) => format!("the chain head is unknown: {reason}"),
            (Ok(_), _) => return Ok(()),
        };
        Err(ExitError::failed(format!(
            "{} needs an observation period, because another signer may have used it, but {reason}.\n\
             To name a synced octez-node, run `quorate key enable --head {chain}=URL` with the \
             keys that sign on that chain\n\
             nothing was changed",
            key.public_key.hash()
        )))
    }

    /// Says when a disabled key will sign again, given its new `chains`.
    ///
    /// During the chain monitor's alarm, it is an error if the key gets no period.
    fn resumption_notice(&self, current: &EnrolledKey, chains: &Chains) -> Result<Notice> {
        let key = current.public_key.hash();
        let mut resumed = current.clone();
        resumed.enabled = true;
        resumed.policy.chains = chains.clone();

        let end = self.end_for(&resumed);
        if self.evidence.has_alarm(key) {
            self.require_period_where_detected(key, &end)?;
        }

        Ok(match (end, &self.monitor_error) {
            (Ok((_, level)), None) => Notice::Info(format!(
                "{key} starts signing at level {level}. If Quorate detects another signer before \
                 then, it disables the key again."
            )),
            (Ok((_, level)), Some(reason)) => Notice::Warning(format!(
                "{key} starts signing at level {level}, but nobody is watching for other signers: \
                 {reason}"
            )),
            (Err(reason), _) => Notice::Warning(format!(
                "{key} starts signing immediately{}, without an observation period to detect other \
                 signers: {reason}",
                describe_first_levels(&resumed)
            )),
        })
    }

    /// Returns the chain and level at which `key` starts signing, or why it gets no period.
    fn end_for(&self, key: &EnrolledKey) -> Result<(ChainId, Level), String> {
        let (chain, head) = self.head.clone()?;
        let level = first_open_level(key, chain)
            .or_else(|| key.policy.chains.first_level(chain))
            .filter(|level| *level >= end_of_observation(head))
            .ok_or("the key has no separate first level for the octez-node's chain")?;
        Ok((chain, level))
    }

    /// A key that another signer has used must get its period on a chain where that happened.
    fn require_period_where_detected(
        &self,
        key: PublicKeyHash,
        end: &Result<(ChainId, Level), String>,
    ) -> Result<()> {
        let chains: Vec<_> = self
            .evidence
            .detected(key)
            .map(|(chain, _)| chain)
            .collect();
        let Some(chain) = chains.first() else {
            return Ok(());
        };
        let reason = match end {
            Ok((observed, _)) if chains.contains(observed) => return Ok(()),
            Ok(_) => "the octez-node is on another chain",
            Err(reason) => reason.as_str(),
        };

        Err(ExitError::failed(format!(
            "another signer has used {key}, so it needs an observation period on {chain}, but \
             {reason}. Once that signer is off for good, start the octez-node, or name another by \
             running `quorate key enable --head {chain}=URL` with the keys that sign on that chain\n\
             nothing was changed"
        )))
    }
}

/// Tells the operator when a key will start signing.
#[derive(PartialEq)]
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

/// Refuses to give a new key an observation period that nobody would watch.
pub(crate) async fn require_monitor(config: &Config, chain: ChainId) -> Result<()> {
    let Some(reason) = why_unmonitored(config, chain).await else {
        return Ok(());
    };

    let refusal = format!(
        "no key was enrolled, because nobody would watch for another signer during its \
         observation period: {reason}.\n\
         Give every node a working octez-node, for example with `quorate setup --octez-node ADDRESS`."
    );
    if config.monitored_chain() == Some(chain) {
        return Err(ExitError::failed(refusal));
    }
    Err(ExitError::new(
        Exit::Config,
        format!(
            "{refusal} To do without, stop every other signer, and run `quorate key enroll` with \
             `--watermarks` or `--chain`."
        ),
    ))
}

/// Returns the octez-node's chain, and a level on it that the old signer cannot have signed.
pub(crate) async fn first_level(node: &OctezNode) -> Result<(ChainId, Level), OctezError> {
    let (chain, head) = read_head(node).await?;
    Ok((chain, end_of_observation(head)))
}

async fn read_head(node: &OctezNode) -> Result<(ChainId, Level), OctezError> {
    let _progress = Progress::start("Reading the chain head from octez-node");
    node.head().await
}

/// Explains why a key doesn't get the first level that its keys file asks for on `chain`.
fn raised_level_notice(
    key: PublicKeyHash,
    current: Option<&EnrolledKey>,
    chain: ChainId,
    wanted: &Chains,
    raised: &Chains,
) -> Option<Notice> {
    let level = raised.first_level(chain)?;
    if wanted.first_level(chain) == Some(level) {
        return None;
    }

    let text = match current.and_then(|current| current.policy.chains.first_level(chain)) {
        Some(_) => format!(
            "Using first level {level} for {key} instead of the lower one in the file. To lower \
             it further, use `quorate key edit`."
        ),
        None => format!(
            "Using first level {level} for {key}, because the chain has passed the level in the \
             file. If another signer may have signed level {level}, put a higher one in the file."
        ),
    };
    Some(Notice::Info(text))
}

/// Formats the first levels that are in force as a parenthesis, or as nothing if none is known.
fn describe_first_levels(key: &EnrolledKey) -> String {
    let levels: Vec<_> = key
        .known_chains()
        .into_iter()
        .filter_map(|chain| {
            Some(format!(
                "on {chain} from level {}",
                first_open_level(key, chain)?
            ))
        })
        .collect();
    if levels.is_empty() {
        return String::new();
    }
    format!(" ({})", levels.join(", "))
}

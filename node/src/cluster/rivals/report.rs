//! Reports the nodes of other clusters that say they have a key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rules::state::KEYS_MAX;
use status::Rival;
use tokio::time::Instant;

use super::removal::claims_removal;
use crate::cluster::Cluster;
use crate::request::reply::Failed;
use status::OldNode;
use status::Verdict;

/// A verdict is logged again only after this time without it.
const QUIET_TIME: Duration = Duration::from_secs(600);

impl From<Rival> for Failed {
    fn from(rival: Rival) -> Self {
        let reason = rival.to_string();
        Self::LostClusterSigns { reason }
    }
}

impl Cluster {
    /// Returns the rival that weighs most for each key, the heaviest first.
    pub fn rivals(&self) -> Vec<Rival> {
        let is_reported_removed = self.removal_report().is_some();
        let all: BTreeSet<Rival> = self.0.rivals.with_announcements(|local, cards| {
            // The cluster that has removed this node is reported separately. Advice to switch it off would be wrong.
            let cards = cards.iter().filter(|verified| {
                !(is_reported_removed && claims_removal(local, &verified.content))
            });
            let claims = cards.flat_map(|verified| {
                verified
                    .content
                    .claims
                    .iter()
                    .map(move |claim| (verified, claim))
            });
            let rivals = claims.filter_map(|(verified, claim)| {
                // A key for all chains is new on each unused one, which is no news.
                let mut others = verified
                    .content
                    .claims
                    .iter()
                    .filter(|it| it.chain.is_some());
                let is_used = claim.chain.is_none() && others.any(|it| it.key == claim.key);
                let chains = local
                    .chains_of(&verified.content, claim)
                    .filter(|chain| chain.is_some() || !is_used);
                let verdicts = chains.filter_map(|chain| {
                    local.verdict((verified.sender, &verified.content), claim, chain)
                });
                let verdict = verdicts.max()?;
                // These pass in a moment: a node that is behind cannot tell its own cluster's signature.
                let passes = verdict == Verdict::Close
                    || verdict == Verdict::Disable && verified.content.cluster == local.cluster;
                let (key, address) = (claim.key, verified.content.address.clone());
                (!passes).then_some(Rival {
                    verdict,
                    key,
                    address,
                })
            });
            rivals.collect()
        });
        let (all, mut keys) = (all.into_iter().rev(), BTreeSet::new());
        all.filter(|rival| keys.insert(rival.key))
            .take(KEYS_MAX)
            .collect()
    }

    /// Returns the nodes of lost clusters that may still sign.
    pub fn old_nodes(&self) -> Vec<OldNode> {
        let running: BTreeSet<_> = self.0.rivals.with_announcements(|_, cards| {
            let running = cards
                .iter()
                .filter(|verified| verified.content.stopped.is_empty());
            running.map(|verified| verified.sender).collect()
        });
        let replica = self.replica();
        replica.map_or_else(Vec::new, |replica| {
            OldNode::with(&replica.state(), &running)
        })
    }

    /// Logs the rival that weighs most, unless one with that verdict was `seen` lately. So a stranger cannot fill the log.
    pub(super) fn log_rivals(&self, seen: &mut BTreeMap<Verdict, Instant>) {
        let rivals = self.rivals();
        let Some(rival) = rivals.first().filter(|it| it.verdict >= Verdict::Warn) else {
            return;
        };
        let before = seen.insert(rival.verdict, Instant::now());
        if before.is_none_or(|at| at.elapsed() > QUIET_TIME) {
            tracing::error!("{rival}");
        }
    }
}

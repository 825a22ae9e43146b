//! Reports competing clusters to the status page, the chain monitor and the log.
//!
//! A node of another cluster sends an [announcement](crate::hello::announcement::Announcement),
//! with one *claim* for each key and chain that it uses. [`super::rule`] turns each claim into a
//! [`Verdict`], which says how this cluster responds. Verdicts are ordered by severity, and a
//! [`Rival`] sorts by its verdict first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rules::names::Address;
use rules::state::KEYS_MAX;
use status::{OldNode, Rival, Verdict};
use tokio::time::Instant;

use super::removal::claims_removal;
use super::rule::LocalCluster;
use crate::cluster::Cluster;
use crate::hello::VerifiedAnnouncement;
use crate::hello::announcement::{Claim, LastSigned};

/// A verdict is logged again only after it has been absent for this long.
const QUIET_TIME: Duration = Duration::from_mins(10);

impl Cluster {
    /// Returns the most serious rival for each key, in descending order of severity.
    pub fn rivals(&self) -> Vec<Rival> {
        let is_reported_removed = self.removal_report().is_some();
        let rivals = self.0.rivals.with_announcements(|local, announcements| {
            let mut rivals = BTreeSet::new();
            for verified in announcements {
                // The cluster that removed this node is reported separately, because the usual
                // advice to shut it down would be wrong.
                if is_reported_removed && claims_removal(local, &verified.content) {
                    continue;
                }
                for claim in &verified.content.claims {
                    rivals.extend(rival_to_report(local, verified, claim));
                }
            }
            rivals
        });

        let mut seen_keys = BTreeSet::new();
        let mut worst = Vec::new();
        for rival in rivals.into_iter().rev() {
            if seen_keys.insert(rival.key) {
                worst.push(rival);
            }
        }
        worst.truncate(KEYS_MAX);
        worst
    }

    /// Returns the nodes from before a recovery that aren't known to have been fenced.
    pub fn old_nodes(&self) -> Vec<OldNode> {
        let running: BTreeSet<_> = self.0.rivals.with_announcements(|_, announcements| {
            announcements
                .iter()
                .filter(|verified| !verified.content.is_fenced())
                .map(|verified| verified.sender)
                .collect()
        });

        match self.replica() {
            Some(replica) => OldNode::unfenced_or_running(&replica.state(), &running),
            None => Vec::new(),
        }
    }

    /// Returns the announced signatures that appear to prove another signer, with their senders'
    /// addresses. This node's state may be stale, so check them again after a read barrier.
    pub(crate) fn other_signer_evidence(&self) -> Vec<(Address, LastSigned)> {
        self.0.rivals.with_announcements(|local, announcements| {
            let mut proofs = Vec::new();
            for verified in announcements {
                let announcement = &verified.content;
                for claim in &announcement.claims {
                    let verdict = local.worst_verdict(verified.sender, announcement, claim);
                    if verdict == Some(Verdict::Disable)
                        && let Some(signed) = &claim.last_signed
                    {
                        proofs.push((announcement.address.clone(), signed.clone()));
                    }
                }
            }
            proofs
        })
    }

    /// Logs the most serious rival. The rate limit is per verdict rather than per sender, so that
    /// an outsider can't flood the log.
    pub(super) fn log_rivals(&self, last_seen: &mut BTreeMap<Verdict, Instant>) {
        let rivals = self.rivals();
        let Some(rival) = rivals.first() else {
            return;
        };
        // The lower verdicts mean that the key is enabled only in the other cluster.
        if rival.verdict < Verdict::Warn {
            return;
        }

        let previous = last_seen.insert(rival.verdict, Instant::now());
        if previous.is_none_or(|seen_at| seen_at.elapsed() > QUIET_TIME) {
            tracing::error!("{rival}");
        }
    }
}

/// Evaluates a claim, leaving out the verdicts that an operator doesn't need to see.
fn rival_to_report(
    local: &LocalCluster<'_>,
    verified: &VerifiedAnnouncement,
    claim: &Claim,
) -> Option<Rival> {
    let announcement = &verified.content;

    // A claim without a chain stands for all chains that the key hasn't used, where it always
    // counts as new. Once the key has a claim for a specific chain, that would only be noise.
    let skip_unused_chains = claim.chain.is_none()
        && announcement
            .claims
            .iter()
            .any(|other| other.chain.is_some() && other.key == claim.key);
    let verdict = local
        .chains_of(announcement, claim)
        .filter(|chain| chain.is_some() || !skip_unused_chains)
        .filter_map(|chain| local.verdict(verified.sender, announcement, claim, chain))
        .max()?;

    // `Close` resolves with the next commit, which raises our watermarks past a fenced node's. A
    // node that is behind mistakes its own cluster's signature for another signer's, but only until
    // it catches up.
    let is_transient = verdict == Verdict::Close
        || (verdict == Verdict::Disable && announcement.cluster == local.cluster);
    if is_transient {
        return None;
    }

    Some(Rival {
        verdict,
        key: claim.key,
        address: announcement.address.clone(),
    })
}

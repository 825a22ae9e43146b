//! Applies the verdicts about competing clusters to the baker's signing requests.
//!
//! Verdicts come from [`super::rule`] and are ordered by severity. Those below [`Verdict::GiveWay`]
//! never delay a request. `GiveWay` skips a few levels, and those above it block signing until they
//! clear.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use rules::command::Refusal;
use rules::mutant::{self, Mutant};
use status::{Rival, Verdict};
use tezos::message::ConsensusMessage;
use tezos::{ChainId, Level, PublicKeyHash};
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, after};
use crate::hello::announcement::{Claim, DISCOVERY_TIME};
use crate::request::reply::{Failed, Refused};

/// The number of levels that a newly enrolled key leaves to a cluster that had it first.
const DEFERRED_LEVELS: usize = 3;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Cluster {
    /// Waits until no competing cluster prevents this leader from signing `message`. Fails if this
    /// cluster must defer, or if the conflict isn't resolved in time.
    pub(crate) async fn wait_for_rivals(
        &self,
        key: PublicKeyHash,
        message: &ConsensusMessage,
    ) -> Result<(), Failed> {
        let rivals = &self.0.rivals;
        let chain = message.chain();
        let level = message.level_round().level;
        let deadline = after(self.plus_round_trips(rivals.context.times.leader_wait, 3));

        while let Some(rival) = rivals.worst_rival(key, chain)
            && rival.verdict >= Verdict::GiveWay
        {
            {
                let view = rivals.context.view.borrow();
                if !view.is_leader {
                    return Err(Failed::NotLeader {
                        leader: view.leader,
                    });
                }
            }

            if rival.verdict == Verdict::GiveWay {
                // `None` leaves the request to the signing rules, which still apply after `Ok`.
                let ours = rivals.with_local_cluster(|local| {
                    // A message that its watermark already covers must not use up the deferral.
                    if local.state.keys.get(&key)?.may_have_signed(message) {
                        return None;
                    }
                    local.claim(key, Some(chain))
                });
                let Some(ours) = ours else {
                    return Ok(());
                };
                let is_deferred = rivals.deferrals.record_request(&ours, chain, level);
                return if is_deferred {
                    Err(rival.into())
                } else {
                    Ok(())
                };
            }

            // The remaining verdicts often clear quickly, once the cluster has committed its
            // response or the other node has been fenced.
            if Instant::now() >= deadline {
                return Err(rival.into());
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns a failure to send in place of `refused`, if the key is inactive here and another
    /// cluster with a quorum claims to be signing with it. A load balancer tries the next node
    /// after a failure, but not after a refusal.
    pub(crate) fn signed_elsewhere(&self, refused: &Refused) -> Option<Failed> {
        let is_inactive = matches!(
            refused.refusal,
            Refusal::UnknownKey | Refusal::Disabled | Refusal::BelowFirstLevel { .. }
        );
        if !is_inactive {
            return None;
        }

        let (chain, ..) = refused.consensus?;
        let rival = self.0.rivals.worst_rival(refused.key, chain)?;
        let lacks_quorum = matches!(rival.verdict, Verdict::Stranded | Verdict::Warn);
        if lacks_quorum {
            return None;
        }
        Some(rival.into())
    }
}

impl From<Rival> for Failed {
    fn from(rival: Rival) -> Self {
        let reason = rival.to_string();
        Self::LostClusterSigns { reason }
    }
}

/// The levels that this node has left to another cluster, by key, chain and the key's first level.
///
/// Deferring lets the established cluster produce a signature that proves its claim. It is limited
/// to a few levels, because anyone could have made that claim. Each leader keeps its own count, in
/// memory.
#[derive(Default)]
pub(super) struct Deferrals(Mutex<BTreeMap<(PublicKeyHash, ChainId, Level), Deferral>>);

struct Deferral {
    levels: BTreeSet<Level>,
    started: Instant,
}

impl Deferrals {
    /// Records a request at `level`, and returns whether it must be left to the other cluster.
    fn record_request(&self, ours: &Claim, chain: ChainId, level: Level) -> bool {
        // The signing rules refuse these levels anyway, so they must not use up the deferral.
        if level < ours.first_level {
            return false;
        }

        let mut deferrals = self.0.lock();
        let deferral = deferrals
            .entry((ours.key, chain, ours.first_level))
            .or_insert_with(|| Deferral {
                levels: BTreeSet::new(),
                started: Instant::now(),
            });
        if mutant::active(Mutant::GivesWayForEver) {
            return true;
        }
        if deferral.levels.len() < DEFERRED_LEVELS {
            deferral.levels.insert(level);
        }

        // On a fast chain, those levels can pass before the other cluster's signature gets here.
        deferral.levels.contains(&level) || deferral.started.elapsed() < DISCOVERY_TIME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An imported watermark leaves the higher rounds of its level open.
    #[test]
    fn a_request_at_the_level_of_an_imported_watermark_is_deferred() {
        let level = Level::new(100).unwrap();
        let ours = Claim {
            key: "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx".parse().unwrap(),
            chain: Some(ChainId::MAINNET),
            enabled: true,
            first_level: level,
            highest_level: Some(level),
            is_new: true,
            last_signed: None,
        };

        let deferrals = Deferrals::default();
        assert!(!deferrals.record_request(&ours, ChainId::MAINNET, Level::new(99).unwrap()));
        assert!(deferrals.record_request(&ours, ChainId::MAINNET, level));
    }
}

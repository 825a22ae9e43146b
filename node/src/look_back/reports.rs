//! Remembers why blocks are withheld and keys are paused, for the status.

use std::collections::BTreeMap;
use std::time::Duration;

use rules::state::State;
use status::{Fault, LookBackObstacle, SuspectedSigner};
use tezos::{ChainId, Kind, Level, PublicKeyHash};
use tokio::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Reports {
    failures: BTreeMap<PublicKeyHash, Failure>,
    pauses: BTreeMap<PublicKeyHash, PauseReason>,
}

/// What keeps a key's lookups from ending with a clean result.
#[derive(Debug)]
struct Failure {
    obstacle: LookBackObstacle,
    since: Instant,
    /// Whether a block has been withheld, or an earlier leader was already reporting this failure.
    is_urgent: bool,
}

/// Why this node has paused a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct PauseReason {
    pub(super) first_level: Level,
    /// A level that another signer attested, or `None` if the evidence was lost.
    pub(super) attested_level: Option<Level>,
}

impl Reports {
    /// Notes the result of a key's lookup, and keeps track of how long it has been failing.
    pub(super) fn note_lookup(&mut self, key: PublicKeyHash, obstacle: Option<&LookBackObstacle>) {
        let Some(obstacle) = obstacle else {
            self.failures.remove(&key);
            return;
        };

        self.failures
            .entry(key)
            .and_modify(|failure| failure.obstacle = obstacle.clone())
            .or_insert_with(|| Failure {
                obstacle: obstacle.clone(),
                since: Instant::now(),
                is_urgent: false,
            });
    }

    pub(super) fn note_withheld_block(&mut self, key: PublicKeyHash, obstacle: &LookBackObstacle) {
        self.note_lookup(key, Some(obstacle));
        if let Some(failure) = self.failures.get_mut(&key) {
            failure.is_urgent = true;
        }
    }

    /// Mirrors the leader's report, so that a failover doesn't resolve its alert. If this node takes
    /// over, only a successful lookup of its own does.
    pub(super) fn adopt<'a>(&mut self, leaders_faults: impl IntoIterator<Item = &'a Fault>) {
        self.failures.clear();
        for fault in leaders_faults {
            if let Fault::BlocksWithheld { key, obstacle } = fault {
                self.note_withheld_block(*key, obstacle);
            }
        }
    }

    /// Reports one key that has lost a block, or has been failing for longer than `grace`. Any others
    /// usually share its obstacle.
    pub(super) fn fault(&self, state: &State, grace: Duration) -> Option<Fault> {
        let can_bake = |key| {
            let enrolled = state.keys.get(key);
            enrolled.is_some_and(|enrolled| enrolled.policy.kinds.contains(&Kind::Block))
        };

        let (key, failure) = self.failures.iter().find(|(key, failure)| {
            can_bake(key) && (failure.is_urgent || failure.since.elapsed() >= grace)
        })?;
        Some(Fault::BlocksWithheld {
            key: *key,
            obstacle: failure.obstacle.clone(),
        })
    }

    pub(super) fn note_pause(&mut self, key: PublicKeyHash, reason: PauseReason) {
        self.pauses.insert(key, reason);
    }

    pub(super) fn forget_finished_pauses(&mut self, state: &State, chain: ChainId) {
        self.pauses.retain(|hash, pause| {
            let key = state.keys.get(hash).filter(|key| key.enabled);
            key.is_some_and(|key| {
                let highest = key.highest_watermark(chain);
                highest.is_none_or(|highest| highest.level < pause.first_level)
            })
        });
    }

    pub(super) fn suspected_signers(&self) -> BTreeMap<PublicKeyHash, SuspectedSigner> {
        let suspicion = |pause: &PauseReason| {
            Some(SuspectedSigner {
                attested_level: pause.attested_level?,
                first_level: pause.first_level,
            })
        };
        self.pauses
            .iter()
            .filter_map(|(key, pause)| Some((*key, suspicion(pause)?)))
            .collect()
    }

    pub(super) fn pauses_for_lost_evidence(&self) -> BTreeMap<PublicKeyHash, Level> {
        self.pauses
            .iter()
            .filter(|(_, pause)| pause.attested_level.is_none())
            .map(|(key, pause)| (*key, pause.first_level))
            .collect()
    }
}

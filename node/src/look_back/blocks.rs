//! Reads who attested each level, once for all keys.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use rules::change::{OBSERVATION_LEVELS, RECENT_LEVELS};
use rules::mutant::{self, Mutant};
use tezos::{Level, PublicKeyHash};
use tokio::time::Instant;

use super::chain::{Attesters, Chain};

/// What this node has read so far.
#[derive(Debug)]
pub(super) struct Blocks {
    pub(super) chain: Box<dyn Chain>,
    readings: Mutex<BTreeMap<Level, Reading>>,
}

#[derive(Debug)]
enum Reading {
    Attested(Attesters),
    MissingSince(Instant),
}

/// What has failed in one attempt at the outstanding blocks, so that it requests nothing twice.
#[derive(Debug, Default)]
pub(super) struct Attempt {
    head: Option<Result<Level, ReadError>>,
    errors: BTreeMap<Level, ReadError>,
}

/// Why the attestations for a level couldn't be read.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("{node} is behind, and does not have block {block} yet")]
    NoBlockYet { node: String, block: u32 },
    #[error("{node} lacks block {block} or its metadata")]
    Missing {
        node: String,
        block: u32,
        duration: Duration,
    },
    #[error("{0}")]
    Failed(String),
}

/// What is known about one key at one level.
#[derive(Clone, Debug)]
pub(super) enum Evidence {
    Attested,
    NotAttested,
    Untried,
    Unreadable(ReadError),
}

impl Blocks {
    pub(super) fn new(chain: Box<dyn Chain>) -> Self {
        Self {
            chain,
            readings: Mutex::default(),
        }
    }

    pub(super) fn evidence(&self, key: PublicKeyHash, level: Level, attempt: &Attempt) -> Evidence {
        match (self.readings.lock().get(&level), attempt.errors.get(&level)) {
            (Some(Reading::Attested(keys)), _) if keys.contains(&key) => Evidence::Attested,
            (Some(Reading::Attested(_)), _) => Evidence::NotAttested,
            (_, Some(error)) => Evidence::Unreadable(error.clone()),
            (_, None) => Evidence::Untried,
        }
    }

    /// Reads the attestations for `levels` concurrently. Each result is kept as it arrives, because a
    /// request can run out of time.
    pub(super) async fn read(&self, levels: Vec<Level>, attempt: &mut Attempt) {
        let head = self.head(attempt).await;
        let read = async |level| (level, self.read_level(level, head.clone()).await);
        for (level, result) in join_all(levels.into_iter().map(read)).await {
            if let Err(error) = result {
                attempt.errors.insert(level, error);
            }
        }
    }

    /// Returns whether the source serves its newest blocks with their metadata, so that it could
    /// supply the evidence for a gap that ends now.
    pub(super) async fn serves_newest(&self, attempt: &mut Attempt) -> bool {
        let Ok(head) = self.head(attempt).await else {
            return false;
        };
        let newest = (head.get().saturating_sub(RECENT_LEVELS)..head.get()).filter_map(Level::new);

        let untried = newest
            .clone()
            .filter(|level| !self.has_read(*level) && !attempt.errors.contains_key(level))
            .collect();
        self.read(untried, attempt).await;
        newest.into_iter().all(|level| self.has_read(level))
    }

    /// Keeps only the `wanted` levels and the newest ones, which keys that return a little later share.
    pub(super) fn retain(&self, wanted: &BTreeSet<Level>) {
        let mut readings = self.readings.lock();
        let newest = readings.keys().next_back().map_or(0, |level| level.get());
        let oldest = newest.saturating_sub(OBSERVATION_LEVELS);
        readings.retain(|level, _| level.get() >= oldest || wanted.contains(level));
    }

    fn has_read(&self, level: Level) -> bool {
        matches!(self.readings.lock().get(&level), Some(Reading::Attested(_)))
    }

    /// Returns the head as of the attempt's first call. It must be read before any block, or a block
    /// that arrives in between would seem to be missing.
    async fn head(&self, attempt: &mut Attempt) -> Result<Level, ReadError> {
        if let Some(head) = &attempt.head {
            return head.clone();
        }

        let head = self.chain.head().await.map_err(ReadError::Failed);
        attempt.head.insert(head).clone()
    }

    async fn read_level(
        &self,
        level: Level,
        head: Result<Level, ReadError>,
    ) -> Result<(), ReadError> {
        let head = head?.get();
        let node = self.chain.name();
        // The attestations for a level are in the following block.
        let block = level.get().saturating_add(1);
        if block > head {
            return Err(ReadError::NoBlockYet { node, block });
        }

        let attesters = self.chain.attesters_in(block).await;
        let mut attesters = attesters.map_err(ReadError::Failed)?;
        if mutant::active(Mutant::MissingBlockIsClean) {
            attesters.get_or_insert_default();
        }

        let mut readings = self.readings.lock();
        if let Some(attesters) = attesters {
            readings.insert(level, Reading::Attested(attesters));
            return Ok(());
        }
        // Behind a proxy, the head may have come from a node that received this block first.
        if block == head {
            return Err(ReadError::NoBlockYet { node, block });
        }

        let missing = Reading::MissingSince(Instant::now());
        match readings.entry(level).or_insert(missing) {
            // Another attempt has read it in the meantime.
            Reading::Attested(_) => Ok(()),
            Reading::MissingSince(since) => Err(ReadError::Missing {
                node,
                block,
                duration: since.elapsed(),
            }),
        }
    }
}

//! Remembers the last signature of each key, and how long retired nodes were called, in `last-signed.json`.
//!
//! **Invariant:** this file never allows a signature. Without it, a node only has less to show.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use raft_store::data_dir::DataDir;
use raft_store::state_machine::run_blocking;
use rules::member::Member;
use tezos::{ChainId, Kind, LevelRound, PublicKeyHash};
use tokio::time::Instant;

use super::Rivals;
use crate::cluster::{Cluster, rotating_batch};
use crate::hello::announcement::{Claim, LastSigned};
use crate::hello::{SignatureRecord, SigningHistory};

/// How often the file is written.
const MINUTE: Duration = Duration::from_secs(60);

/// How long a node calls the address of one that was removed, stopped or forgotten: 30 days. It counts minutes, because
/// its clock may be wrong.
const PROBE_MINUTES: u32 = 30 * 24 * 60;

#[derive(Debug, Default)]
pub(super) struct History {
    signed: BTreeMap<(PublicKeyHash, ChainId), ((LevelRound, Kind), SignatureRecord)>,
    called_minutes: BTreeMap<Member, u32>,
}

impl History {
    pub(super) fn load(data_dir: &DataDir) -> Self {
        let file = data_dir.last_signed().map(|bytes| {
            serde_json::from_slice(&bytes).unwrap_or_else(|_damaged| {
                tracing::warn!(file = "last-signed.json", "ignoring a damaged file");
                SigningHistory::default()
            })
        });
        let mut history = Self::default();
        history.merge(file.unwrap_or_default());
        history
    }

    fn merge(&mut self, other: SigningHistory) {
        for (node, minutes) in other.called_minutes {
            let known = self.called_minutes.entry(node).or_default();
            *known = minutes.max(*known);
        }
        for noted in other.signed {
            self.note(noted);
        }
    }

    /// Keeps a signature if it is the last one. Returns whether it is the first of its era.
    fn note(&mut self, noted: SignatureRecord) -> bool {
        let Some(message) = noted.last.message() else {
            return false;
        };
        let (name, place) = (
            (noted.last.key, message.chain()),
            (message.level_round(), message.kind()),
        );
        let before = self
            .signed
            .get(&name)
            .map(|(place, noted)| (*place, noted.era));
        if before.is_some_and(|(before, _)| before >= place) {
            return false;
        }
        let is_first = before.is_none_or(|(_, era)| era != noted.era);
        self.signed.insert(name, (place, noted));
        is_first
    }

    /// Adds the last signatures to claims.
    pub(super) fn attach_signatures(&self, claims: &mut [Claim]) {
        for claim in claims {
            let known = claim
                .chain
                .and_then(|chain| self.signed.get(&(claim.key, chain)));
            claim.last = known.map(|(_, noted)| noted.last.clone());
        }
    }

    /// Returns whether a node that cannot return is still called.
    pub(super) fn is_called(&mut self, node: &Member) -> bool {
        *self.called_minutes.entry(node.clone()).or_default() < PROBE_MINUTES
    }

    fn count_minute(&mut self) {
        for minutes in self.called_minutes.values_mut() {
            *minutes = minutes.saturating_add(1).min(PROBE_MINUTES);
        }
    }

    fn file(&self) -> SigningHistory {
        SigningHistory {
            signed: self
                .signed
                .values()
                .map(|(_, noted)| noted.clone())
                .collect(),
            called_minutes: self.called_minutes.clone().into_iter().collect(),
        }
    }
}

impl SigningHistory {
    fn eras(&self) -> BTreeSet<(PublicKeyHash, u64)> {
        self.signed.iter().map(|it| (it.last.key, it.era)).collect()
    }
}

/// Writes the file once a minute, and after the first signature of an era. Runs until it is aborted.
pub(in crate::cluster) async fn save_history_periodically(rivals: Arc<Rivals>) {
    let history = &rivals.history;
    let (mut written, mut minute) = (history.lock().file(), Instant::now());
    let mut has_failed = false;
    loop {
        rivals
            .context
            .ticker
            .next(rivals.context.times.hello_interval)
            .await;
        let is_due = minute.elapsed() >= MINUTE;
        if is_due {
            minute = Instant::now();
            history.lock().count_minute();
        }
        let file = history.lock().file();
        if is_due && (has_failed || file != written) || file.eras() != written.eras() {
            (has_failed, written) = (!rivals.save_history(), file);
        }
    }
}

impl Rivals {
    /// Returns whether the file is up to date.
    pub(in crate::cluster) fn save_history(&self) -> bool {
        let file = self.history.lock().file();
        let store = || {
            run_blocking(|| {
                self.context
                    .data_dir
                    .store_last_signed(&serde_json::to_vec(&file)?)
            })
        };
        file == SigningHistory::default()
            || store()
                .inspect_err(|error| tracing::warn!(%error, "cannot store the last signatures"))
                .is_ok()
    }

    /// Returns the records for the next hello. Sharing them keeps a new member from restarting the 30 days.
    pub(super) fn history_batch(&self) -> SigningHistory {
        let turn = usize::try_from((self.context.clock)().as_secs()).unwrap_or_default();
        let history = self.history.lock();
        SigningHistory {
            signed: rotating_batch(history.signed.values(), turn)
                .map(|(_, noted)| noted.clone())
                .collect(),
            called_minutes: rotating_batch(history.called_minutes.iter(), turn)
                .map(|(node, minutes)| (node.clone(), *minutes))
                .collect(),
        }
    }

    /// Merges the batch from the hello of a trusted peer.
    pub(in crate::cluster) fn merge_history(&self, batch: SigningHistory) {
        self.history.lock().merge(batch);
    }
}

impl Cluster {
    /// Remembers a signature that was released, to show it to other clusters.
    pub(crate) fn note_signed(&self, last: LastSigned) {
        let era = self.replica().and_then(|replica| {
            let state = replica.state();
            let nodes = u64::try_from(state.nodes.len()).ok()?;
            state.keys.get(&last.key)?.generation.checked_add(nodes)
        });
        let era = era.unwrap_or_default();
        if self
            .0
            .rivals
            .history
            .lock()
            .note(SignatureRecord { last, era })
        {
            self.0.rivals.news.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retired_node_is_probed_for_30_days() {
        let (mut history, node) = (History::default(), Member::default());
        let mut minutes = 0;
        while history.is_called(&node) && minutes < 100_000 {
            history.count_minute();
            minutes += 1;
        }
        assert_eq!(minutes, 43_200);
        let address = "10.0.0.2:7101".to_owned();
        assert!(history.is_called(&Member {
            address: address.parse().unwrap(),
            ..node
        }));
    }
}

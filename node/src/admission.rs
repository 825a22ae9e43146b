//! Admission control for requests and peer connections (R43).
//!
//! A request keeps running after its baker disconnects, so tasks would pile up behind a hung HSM.
//! Connections use file descriptors, and a node that runs out of those can't write its rollback
//! guard. Besides the total, there is a limit per signing key or address, so that one of them can't
//! starve the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// Limits concurrent work in total and per key `K`. Clones share the same counts.
#[derive(Debug, Clone)]
pub struct Admission<K: Ord + Copy> {
    max: usize,
    max_per_key: usize,
    per_key: Arc<Mutex<BTreeMap<K, usize>>>,
    /// The total count, which changes only while `per_key` is locked.
    in_progress: watch::Sender<usize>,
}

/// Counts toward the limits until dropped.
#[derive(Debug)]
pub struct AdmissionPermit<K: Ord + Copy> {
    admission: Admission<K>,
    key: K,
}

/// The limit that prevented an admission.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmissionError {
    pub limit: usize,
    /// Whether this is the per-key limit rather than the total one.
    pub is_per_key: bool,
}

impl<K: Ord + Copy> Admission<K> {
    pub fn new(max: usize, max_per_key: usize) -> Self {
        Self {
            max,
            max_per_key,
            per_key: Arc::default(),
            in_progress: watch::Sender::new(0),
        }
    }

    /// Admits one more request or connection for `key`, without waiting.
    pub fn admit(&self, key: K) -> Result<AdmissionPermit<K>, AdmissionError> {
        let mut per_key = self.per_key.lock();
        if *self.in_progress.borrow() >= self.max {
            return Err(AdmissionError {
                limit: self.max,
                is_per_key: false,
            });
        }
        let count = per_key.get(&key).copied().unwrap_or(0);
        if count >= self.max_per_key {
            return Err(AdmissionError {
                limit: self.max_per_key,
                is_per_key: true,
            });
        }

        per_key.insert(key, count.saturating_add(1));
        self.in_progress
            .send_modify(|total| *total = total.saturating_add(1));
        Ok(AdmissionPermit {
            admission: self.clone(),
            key,
        })
    }

    /// Subscribes to the total count. A draining node waits for it to reach zero.
    pub fn in_progress(&self) -> watch::Receiver<usize> {
        self.in_progress.subscribe()
    }
}

impl<K: Ord + Copy> Drop for AdmissionPermit<K> {
    fn drop(&mut self) {
        let mut per_key = self.admission.per_key.lock();
        if let Some(count) = per_key.get_mut(&self.key) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                per_key.remove(&self.key);
            }
        }

        self.admission
            .in_progress
            .send_modify(|total| *total = total.saturating_sub(1));
    }
}

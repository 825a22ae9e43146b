//! Limits the number of requests and connections in progress: in total, and for one key or address
//! (R43).
//!
//! A request runs on after its baker has hung up, so behind a hung HSM the number of tasks would grow
//! without limit. A connection takes an open file, and a node without a free one cannot write its
//! rollback guard. The limit for one keeps a key whose HSM hangs, or an address that opens idle
//! connections, from taking everything.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// Counts what is in progress, up to a limit. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Admission<K: Ord + Copy> {
    max: usize,
    max_per_key: usize,
    /// The number for each key or address.
    per_key: Arc<Mutex<BTreeMap<K, usize>>>,
    /// The number in total. Changes only while `of_one` is locked.
    in_progress: watch::Sender<usize>,
}

/// One request or connection in progress, until it is dropped.
#[derive(Debug)]
pub struct Admitted<K: Ord + Copy> {
    admission: Admission<K>,
    key: K,
}

/// A limit is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmissionError {
    /// The limit.
    pub limit: usize,
    /// Whether it is the limit for one key or address, or for all of them.
    pub for_one: bool,
}

impl<K: Ord + Copy> Admission<K> {
    /// Allows `max` at the same time, and `max_for_one` of them for one key or address.
    pub fn new(max: usize, max_per_key: usize) -> Self {
        Self {
            max,
            max_per_key,
            per_key: Arc::default(),
            in_progress: watch::Sender::new(0),
        }
    }

    /// Starts a request or connection of `one`.
    pub fn admit(&self, key: K) -> Result<Admitted<K>, AdmissionError> {
        let full = |limit, for_one| Err(AdmissionError { limit, for_one });
        let mut per_key = self.per_key.lock();
        if *self.in_progress.borrow() >= self.max {
            return full(self.max, false);
        }
        let count = per_key.get(&key).copied().unwrap_or(0);
        if count >= self.max_per_key {
            return full(self.max_per_key, true);
        }
        per_key.insert(key, count.saturating_add(1));
        self.in_progress
            .send_modify(|total| *total = total.saturating_add(1));
        Ok(Admitted {
            admission: self.clone(),
            key,
        })
    }

    /// Watches the number in progress. A node that drains waits for zero.
    pub fn in_progress(&self) -> watch::Receiver<usize> {
        self.in_progress.subscribe()
    }
}

impl<K: Ord + Copy> Drop for Admitted<K> {
    fn drop(&mut self) {
        let mut per_key = self.admission.per_key.lock();
        if let Some(count) = per_key.get_mut(&self.key) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                per_key.remove(&self.key);
            }
        }
        let in_progress = &self.admission.in_progress;
        in_progress.send_modify(|total| *total = total.saturating_sub(1));
    }
}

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
    max_for_one: usize,
    /// The number for each key or address.
    of_one: Arc<Mutex<BTreeMap<K, usize>>>,
    /// The number in total. Changes only while `of_one` is locked.
    in_progress: watch::Sender<usize>,
}

/// One request or connection in progress, until it is dropped.
#[derive(Debug)]
pub struct Admitted<K: Ord + Copy> {
    admission: Admission<K>,
    of: K,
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
    pub fn new(max: usize, max_for_one: usize) -> Self {
        Self {
            max,
            max_for_one,
            of_one: Arc::default(),
            in_progress: watch::Sender::new(0),
        }
    }

    /// Starts a request or connection of `one`.
    pub fn admit(&self, one: K) -> Result<Admitted<K>, AdmissionError> {
        let full = |limit, for_one| Err(AdmissionError { limit, for_one });
        let mut of_one = self.of_one.lock();
        if *self.in_progress.borrow() >= self.max {
            return full(self.max, false);
        }
        let count = of_one.get(&one).copied().unwrap_or(0);
        if count >= self.max_for_one {
            return full(self.max_for_one, true);
        }
        of_one.insert(one, count.saturating_add(1));
        self.in_progress
            .send_modify(|all| *all = all.saturating_add(1));
        Ok(Admitted {
            admission: self.clone(),
            of: one,
        })
    }

    /// Watches the number in progress. A node that drains waits for zero.
    pub fn in_progress(&self) -> watch::Receiver<usize> {
        self.in_progress.subscribe()
    }
}

impl<K: Ord + Copy> Drop for Admitted<K> {
    fn drop(&mut self) {
        let mut of_one = self.admission.of_one.lock();
        if let Some(count) = of_one.get_mut(&self.of) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                of_one.remove(&self.of);
            }
        }
        let in_progress = &self.admission.in_progress;
        in_progress.send_modify(|all| *all = all.saturating_sub(1));
    }
}

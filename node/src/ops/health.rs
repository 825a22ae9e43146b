//! Liveness, readiness and leadership probes for load balancers and orchestrators.
//!
//! A follower counts as ready if it can forward requests, so every node stays in the load
//! balancer's pool during an election. Health is evaluated in the background to keep probes cheap.

mod evaluate;
mod facts;
mod metrics;

#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::cluster::Ticker;
use crate::config::Times;
use crate::tasks::Tasks;

pub use evaluate::{Check, Health, HealthEvaluator, NodeRole};
pub use facts::{HealthFacts, HealthFactsSource};
pub use metrics::ClusterMetrics;
pub(super) use metrics::family;

/// The evaluation interval. As a multiple of the default heartbeat interval, it adds no wake-ups.
const INTERVAL: Duration = Duration::from_millis(200);

/// How long evaluations can stall before the liveness probe fails. That triggers a restart, so the
/// limit must far exceed any delay that would resolve by itself.
const STUCK_AFTER: Duration = Duration::from_secs(10);

/// Evaluates health in the background, until the last clone is dropped.
#[derive(Clone)]
pub struct Monitor {
    source: HealthFactsSource,
    latest: watch::Receiver<Evaluation>,
    _tasks: Arc<Tasks>,
}

#[derive(Debug)]
struct Evaluation {
    health: Health,
    at: Instant,
}

impl Monitor {
    /// Starts evaluating the facts from `source`.
    pub fn start(source: HealthFactsSource, times: &Times, ticker: Ticker, tasks: Tasks) -> Self {
        let mut evaluator = HealthEvaluator::new(times);
        let facts = Arc::clone(&source);
        let mut evaluate = move || {
            let now = Instant::now();
            Evaluation {
                health: evaluator.evaluate(&facts(), now),
                at: now,
            }
        };

        let (sender, latest) = watch::channel(evaluate());
        tasks.spawn("health check", async move {
            let mut ticks = ticker.interval(INTERVAL);
            loop {
                ticks.tick().await;
                sender.send_replace(evaluate());
            }
        });

        Self {
            source,
            latest,
            _tasks: Arc::new(tasks),
        }
    }

    pub fn facts(&self) -> HealthFacts {
        (self.source)()
    }

    /// Returns the result of the most recent evaluation.
    pub fn health(&self) -> Health {
        self.latest.borrow().health.clone()
    }

    /// Returns whether the runtime still runs tasks. Peers, disk and keys do not matter here,
    /// because a restart repairs none of them.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.latest.borrow().at.elapsed() < STUCK_AFTER
    }
}

impl fmt::Debug for Monitor {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("Monitor").field(&self.latest).finish()
    }
}

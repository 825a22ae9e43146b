//! Measures how long a level waits for the signer, healthy and during each kind of failover.
//!
//! The [standard baker](crate::baker) uses the load balancer that `quorate connect` sets up. It is
//! at the same site as node 1, and as far from the other nodes as they are from each other.

mod trial;

use std::time::Duration;

pub(crate) use self::trial::Setup;
use self::trial::{Fault, Trial};
use super::measure;
use crate::baker::LevelResult;

/// One row of the results.
#[derive(Debug)]
pub(crate) struct Situation {
    pub(crate) name: &'static str,
    pub(crate) lower_bound: Duration,
    /// For a fault, this has the worst level of each trial.
    pub(crate) levels: Vec<LevelResult>,
}

impl Situation {
    const fn new(name: &'static str, lower_bound: Duration) -> Self {
        Self {
            name,
            lower_bound,
            levels: Vec::new(),
        }
    }
}

pub(crate) async fn measure(
    setup: &Setup<'_>,
    trials: usize,
) -> Result<Vec<Situation>, Box<dyn std::error::Error>> {
    let round_trip = Duration::from_millis(setup.round_trip_ms);
    let fsync = Duration::from_micros(measure::fdatasync(setup.directory)?.p50_us);
    let commit = round_trip.saturating_add(fsync);
    // Each signature needs a commit. A failover adds the baker's round trips to another site.
    let mut healthy = Situation::new("healthy", commit.saturating_mul(3));
    let failover_bound = healthy
        .lower_bound
        .saturating_add(round_trip.saturating_mul(12));

    let mut situations = Vec::new();
    for fault in Fault::ALL {
        let mut situation = Situation::new(fault.name(), failover_bound);
        for seed in (0..).take(trials) {
            // A failover changes the leader and the order, so each trial needs a new cluster.
            let mut trial = Trial::start(setup, fault, seed).await?;

            // A new cluster's first level is slower than any that a baker would see later.
            trial.bake().await?;
            let level = trial.bake().await?;
            let healthy_wait = level.waited;
            if fault.hits_leader() {
                healthy.levels.push(level);
            }

            let worst = trial.worst_level(healthy_wait).await?;
            situation.levels.push(worst);
        }
        situations.push(situation);
    }

    situations.insert(0, healthy);
    Ok(situations)
}

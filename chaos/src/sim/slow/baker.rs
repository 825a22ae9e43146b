//! Requests both votes of each level through the load balancer, as Octez does.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cli::dev::message::consensus;
use futures_util::future::join_all;
use tezos::{Kind, PublicKeyHash};
use tokio::time::{Instant, sleep, timeout};

use super::balancer::{BAD_GATEWAY, Balancer};
use crate::sim::plan::{MAINNET, level_round};
use crate::sim::request::SigningRequest;
use crate::sim::time::ms;
use crate::sim::world::World;

/// The block time, which is also the deadline for both votes.
pub(super) const LEVEL: Duration = ms(6_000);

/// Octez retries only after status 502, and pauses a little longer each time.
const ATTEMPTS: u32 = 10;
const RETRY_STEP: Duration = ms(100);

/// How much later a redundant baker sees each proposal.
const SECOND_BAKER_LAG: Duration = ms(40);

pub(super) struct Baker {
    world: Arc<World>,
    balancer: Balancer,
    pub(super) key: PublicKeyHash,
    /// The last level that was requested.
    pub(super) level: u32,
    pub(super) results: Vec<LevelResult>,
}

pub(super) struct LevelResult {
    began: Duration,
    /// How long the signatures took, or `None` if the level was lost.
    pub(super) signed_in: Option<Duration>,
    attempts: Vec<String>,
}

impl Baker {
    pub(super) fn new(world: &Arc<World>, balancer: Balancer) -> Option<Self> {
        let plan = world.plan.keys.first()?;
        Some(Self {
            world: Arc::clone(world),
            balancer,
            key: plan.hash()?,
            level: plan.start_level,
            results: Vec::new(),
        })
    }

    /// Bakes whole levels until `time` has passed.
    pub(super) async fn bake_for(&mut self, time: Duration) {
        let began = Instant::now();
        while began.elapsed() < time {
            tokio::join!(
                self.sign_next_level(&[Kind::Preattestation, Kind::Attestation]),
                sleep(LEVEL)
            );
        }
    }

    /// Requests these votes for a new level, and returns how long the fastest baker waited for
    /// them.
    pub(super) async fn sign_next_level(&mut self, kinds: &[Kind]) -> Option<Duration> {
        self.level = self.level.saturating_add(1);
        let bakers = if self.world.plan.features.redundant_bakers {
            2
        } else {
            1
        };
        let results = join_all((1..=bakers).map(|client| self.vote(client, kinds))).await;

        let fastest = results
            .into_iter()
            .min_by_key(|result| result.signed_in.unwrap_or(Duration::MAX))?;
        let signed_in = fastest.signed_in;
        self.results.push(fastest);
        signed_in
    }

    pub(super) fn lost_levels(&self) -> usize {
        self.results
            .iter()
            .filter(|result| result.signed_in.is_none())
            .count()
    }

    async fn vote(&self, client: u64, kinds: &[Kind]) -> LevelResult {
        let began = self.world.history.elapsed();
        let mut attempts = Vec::new();
        let votes = async {
            if client > 1 {
                sleep(SECOND_BAKER_LAG).await;
            }
            let mut all_signed = true;
            for kind in kinds {
                all_signed &= self.request(client, *kind, &mut attempts).await;
            }
            all_signed
        };

        let is_signed = timeout(LEVEL, votes).await == Ok(true);
        let signed_in = is_signed.then(|| self.world.history.elapsed().saturating_sub(began));
        attempts.dedup();
        LevelResult {
            began,
            signed_in,
            attempts,
        }
    }

    async fn request(&self, client: u64, kind: Kind, attempts: &mut Vec<String>) -> bool {
        let Some(at) = level_round(self.level, 0) else {
            return false;
        };
        let request = SigningRequest {
            client,
            key: self.key,
            bytes: consensus(self.key.curve(), kind, MAINNET, at, 0),
        };
        for attempt in 0..ATTEMPTS {
            match self.balancer.forward(&request, attempts).await {
                BAD_GATEWAY => sleep(RETRY_STEP.saturating_mul(attempt)).await,
                status => return status == 200,
            }
        }
        false
    }
}

impl fmt::Display for LevelResult {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.signed_in {
            Some(time) => write!(out, "{:.1?}={}ms", self.began, time.as_millis()),
            None => write!(out, "{:.1?}=LOST({})", self.began, self.attempts.join(",")),
        }
    }
}

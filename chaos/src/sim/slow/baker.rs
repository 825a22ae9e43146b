//! Runs the [standard baker](crate::baker) against the simulated load balancer.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cli::dev::message::consensus;
use futures_util::future::join_all;
use parking_lot::Mutex;
use rules::state::KeyRole;
use tezos::{LevelRound, PublicKeyHash};
use tokio::time::{Instant, sleep, timeout_at};

use super::balancer::Balancer;
use crate::baker::{
    COLLECTION_TIME, LEVEL_TIME, Request, Response, Signer, Step, after, bake_level,
};
use crate::sim::key_plan::KeyPlan;
use crate::sim::plan::{MAINNET, level_round};
use crate::sim::request::{NO_RESPONSE, SigningRequest};
use crate::sim::time::ms;
use crate::sim::world::World;

/// How much later a redundant baker sees each proposal.
const SECOND_BAKER_LAG: Duration = ms(40);

pub(super) struct Baker {
    world: Arc<World>,
    balancer: Balancer,
    pub(super) key: PublicKeyHash,
    companion: Option<PublicKeyHash>,
    /// The last level that was requested.
    pub(super) level: u32,
    pub(super) results: Vec<LevelResult>,
}

pub(super) struct LevelResult {
    began: Duration,
    /// How long the baker waited for the signer, or `None` if the level was lost.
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
            companion: world
                .plan
                .keys
                .iter()
                .find(|key| key.role == KeyRole::Companion)
                .and_then(KeyPlan::hash),
            level: plan.start_level,
            results: Vec::new(),
        })
    }

    /// Bakes whole levels until `time` has passed.
    pub(super) async fn bake_for(&mut self, time: Duration) {
        let mut steps = Step::VOTES.to_vec();
        steps.retain(|step| *step != Step::Companion || self.companion.is_some());

        let began = Instant::now();
        while began.elapsed() < time {
            tokio::join!(self.sign_next_level(&steps), sleep(LEVEL_TIME));
        }
    }

    /// Requests these votes for a new level, and returns how long the fastest baker waited for
    /// them.
    pub(super) async fn sign_next_level(&mut self, steps: &[Step]) -> Option<Duration> {
        self.level = self.level.saturating_add(1);
        let at = level_round(self.level, 0)?;
        let bakers = if self.world.plan.features.redundant_bakers {
            2
        } else {
            1
        };
        let results = join_all((1..=bakers).map(|client| self.vote(client, at, steps))).await;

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

    async fn vote(&self, client: u64, at: LevelRound, steps: &[Step]) -> LevelResult {
        let began = self.world.history.elapsed();
        let deadline = after(COLLECTION_TIME);
        if client > 1 {
            sleep(SECOND_BAKER_LAG).await;
        }

        let requests = LevelRequests {
            baker: self,
            client,
            at,
            attempts: Mutex::default(),
        };
        let result = bake_level(&requests, steps, deadline).await;

        let mut attempts = requests.attempts.into_inner();
        attempts.dedup();
        LevelResult {
            began,
            signed_in: result.error.is_none().then_some(result.waited),
            attempts,
        }
    }
}

/// One client's requests for one level.
struct LevelRequests<'a> {
    baker: &'a Baker,
    client: u64,
    at: LevelRound,
    attempts: Mutex<Vec<String>>,
}

impl LevelRequests<'_> {
    fn signing_request(&self, step: Step) -> SigningRequest {
        let key = match self.baker.companion {
            Some(companion) if step == Step::Companion => companion,
            Some(_) | None => self.baker.key,
        };
        SigningRequest {
            client: self.client,
            key,
            bytes: consensus(key.curve(), step.kind(), MAINNET, self.at, 0),
        }
    }
}

impl Signer for LevelRequests<'_> {
    async fn send(&self, request: Request, deadline: Instant) -> Response {
        let signing = match request {
            Request::AuthorizedKeys => None,
            Request::Sign(step) => Some(self.signing_request(step)),
        };

        let mut attempts = Vec::new();
        let forwarded = self.baker.balancer.forward(signing.as_ref(), &mut attempts);
        let status = timeout_at(deadline, forwarded).await.unwrap_or(NO_RESPONSE);
        self.attempts.lock().extend(attempts);
        Response {
            status,
            text: String::new(),
        }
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

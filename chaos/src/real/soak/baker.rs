//! A mock baker with the pace and retries of Octez, and a second one that contradicts it.

use std::sync::Arc;
use std::time::Duration;

use checker::history::Event;
use cli::dev::deadline::Deadline;
use cli::dev::message::consensus;
use reqwest::RequestBuilder;
use serde::{Deserialize, Serialize};
use test_kit::octez_node::MockOctezNode;
use tezos::{Kind, Level, LevelRound, PublicKey, Round, Signature};
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::plan::LONG_LIVED;
use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::journal::Journal;
use crate::real::machine::NODES;
use crate::real::test_keys::CHAIN;
use crate::screen;

/// The time between levels, which is also the deadline for all of a level's signatures.
pub(super) const LEVEL_TIME: Duration = Duration::from_secs(6);
/// The time between a level's preattestation and its attestations.
const QUORUM_TIME: Duration = Duration::from_secs(1);
/// Conflicting requests come late in a level, so that they often reach a different leader than the
/// original request did.
const CONFLICT_TIME: Duration = Duration::from_secs(4);
const LEVELS_PER_BLOCK: u32 = 5;

/// Octez only retries on status 502, and waits one step longer each time.
const RETRIES: u32 = 9;
const RETRY_STEP: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Serialize)]
pub(super) struct LevelResult {
    /// How long the baker spent waiting for the signer.
    pub(super) waited: Duration,
    /// Why the level was lost, if it was.
    pub(super) error: Option<String>,
}

#[derive(Debug, Default)]
struct Progress {
    started_levels: usize,
    results: Vec<LevelResult>,
    refused_conflicts: u64,
}

/// The running bakers. Dropping it stops them.
pub(super) struct Baking {
    progress: watch::Receiver<Progress>,
    head: Arc<Mutex<u32>>,
    task: JoinSet<()>,
}

impl Baking {
    pub(super) fn start(
        context: &ScenarioContext,
        chain: MockOctezNode,
    ) -> Result<Self, ScenarioError> {
        let keys = context.test_keys();
        let [consensus, companion] = keys.as_slice() else {
            return Err(ScenarioError::step("the baker needs exactly two keys"));
        };
        let delegate = consensus.public_key.hash();
        chain.facts().baker = Some((delegate, delegate));
        let head = Arc::new(Mutex::new(chain.facts().level));

        // Octez opens a connection for each request.
        let http = node::http_client::builder()
            .pool_max_idle_per_host(0)
            .build();
        let (sender, progress) = watch::channel(Progress::default());
        let baker = Baker {
            http: http.map_err(|error| ScenarioError::step(error.to_string()))?,
            // Every node's signer URL leads to the same HAProxy frontend.
            url: context.process(LONG_LIVED)?.signer_url(),
            consensus: consensus.public_key.clone(),
            companion: companion.public_key.clone(),
            chain,
            head: Arc::clone(&head),
            journal: Arc::clone(&context.journal),
            progress: sender,
        };

        let mut task = JoinSet::new();
        task.spawn(baker.run());
        Ok(Self {
            progress,
            head,
            task,
        })
    }

    /// Pauses the bakers between two levels. When the guard is dropped, they resume and leave out
    /// one level, which counts as neither baked nor lost.
    pub(super) async fn pause_and_skip_level(&self) -> OwnedMutexGuard<u32> {
        let mut head = Arc::clone(&self.head).lock_owned().await;
        *head = head.saturating_add(1);
        head
    }

    /// Waits until the next level starts, and returns the number of levels before it.
    pub(super) async fn next_level(&mut self) -> Result<usize, ScenarioError> {
        let started = self.progress.borrow().started_levels;
        self.progress
            .wait_for(|progress| progress.started_levels > started)
            .await
            .map_err(|_closed| ScenarioError::step("the baker has stopped"))?;
        Ok(started)
    }

    /// Waits until the next level has started and ended.
    pub(super) async fn bake_level(&mut self) -> Result<(), ScenarioError> {
        let index = self.next_level().await?;
        self.progress
            .wait_for(|progress| progress.results.len() > index)
            .await
            .map(drop)
            .map_err(|_closed| ScenarioError::step("the baker has stopped"))
    }

    pub(super) fn results(&self) -> Vec<LevelResult> {
        self.progress.borrow().results.clone()
    }

    pub(super) fn refused_conflicts(&self) -> u64 {
        self.progress.borrow().refused_conflicts
    }

    pub(super) async fn stop(&mut self) {
        self.task.shutdown().await;
    }
}

struct Baker {
    http: reqwest::Client,
    url: String,
    consensus: PublicKey,
    companion: PublicKey,
    chain: MockOctezNode,
    /// The latest level. The bakers release this lock only between levels.
    head: Arc<Mutex<u32>>,
    journal: Arc<Journal>,
    progress: watch::Sender<Progress>,
}

impl Baker {
    async fn run(self) {
        let mut ticks = interval(LEVEL_TIME);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        for node in NODES.into_iter().cycle() {
            let mut head = self.head.lock().await;
            *head = head.saturating_add(1);
            let Some(level) = Level::new(*head) else {
                return;
            };
            let at = LevelRound::new(level, Round::ZERO);

            ticks.tick().await;
            let deadline = Deadline::after(LEVEL_TIME);
            let conflict_time = Deadline::after(CONFLICT_TIME);
            self.chain.facts().level = at.level.get();
            self.progress.send_modify(|progress| {
                progress.started_levels = progress.started_levels.saturating_add(1);
            });

            let (result, signed) = self.bake(at, deadline).await;
            if let Some(error) = &result.error {
                screen::note(&format!("  lost level {}: {error}", at.level));
                self.chain.facts().missed_at.push(at.level.get());
            }
            self.progress
                .send_modify(|progress| progress.results.push(result));

            sleep(conflict_time.remaining()).await;
            self.contradict(signed, node, deadline).await;
        }
    }

    /// Requests a level's signatures one after another. Also returns the requests that succeeded.
    async fn bake(&self, at: LevelRound, deadline: Deadline) -> (LevelResult, Vec<Request>) {
        let has_block = at.level.get().is_multiple_of(LEVELS_PER_BLOCK);
        let block = has_block.then_some((&self.consensus, Kind::Block));
        let votes = [
            (&self.consensus, Kind::Preattestation),
            (&self.consensus, Kind::Attestation),
            (&self.companion, Kind::Attestation),
        ];

        let mut result = LevelResult {
            waited: Duration::ZERO,
            error: None,
        };
        let mut signed = Vec::new();
        for (key, kind) in block.into_iter().chain(votes) {
            let request = Request {
                baker: 1,
                node: None,
                key: key.clone(),
                kind,
                at,
            };
            let began = Instant::now();
            let response = self.sign(&request, deadline).await;
            result.waited = result.waited.saturating_add(began.elapsed());

            let Some(signature) = response.signature(key) else {
                let Response { status, text } = response;
                result.error = Some(format!("{}: status {status}: {}", kind.name(), text.trim()));
                break;
            };
            if kind == Kind::Preattestation {
                // The chain monitor must recognize this signature as the cluster's own.
                self.chain
                    .facts()
                    .inject(key.hash(), &request.bytes(), &signature);
                sleep(QUORUM_TIME.min(deadline.remaining())).await;
            }
            signed.push(request);
        }
        (result, signed)
    }

    /// Asks `node` to double sign each message. The checker judges the responses.
    ///
    /// A refusal costs a log entry too, so this stops before it would compete with the next level.
    async fn contradict(&self, signed: Vec<Request>, node: u64, deadline: Deadline) {
        for original in signed {
            if deadline.has_expired() {
                return;
            }

            let request = Request {
                baker: 2,
                node: Some(node),
                ..original
            };
            if self.sign(&request, deadline).await.status == 409 {
                self.progress.send_modify(|progress| {
                    progress.refused_conflicts = progress.refused_conflicts.saturating_add(1);
                });
            }
        }
    }

    async fn sign(&self, request: &Request, deadline: Deadline) -> Response {
        // Octez fetches the authorized keys before every signature.
        let url = format!("{}/authorized_keys", self.url);
        let response = with_retries(deadline, || Response::to(self.http.get(&url), deadline)).await;
        if response.status != 200 {
            return response;
        }
        with_retries(deadline, || self.post(request, deadline)).await
    }

    /// Sends one signing request, and records it in the history.
    async fn post(&self, request: &Request, deadline: Deadline) -> Response {
        let key = request.key.hash().to_string();
        let bytes = hex::encode(request.bytes());
        let mut post = self
            .http
            .post(format!("{}/keys/{key}?version=3", self.url))
            .json(&bytes);
        if let Some(node) = request.node {
            post = post.header("x-quorate-node", format!("n{node}"));
        }

        let number = self.journal.next_number();
        self.journal.record(Event::Asked {
            request: number,
            client: request.baker,
            // Only HAProxy knows the actual node, so name one that is always a member.
            node: LONG_LIVED,
            key,
            bytes,
        });
        let response = Response::to(post, deadline).await;
        self.journal.record(Event::Answered {
            request: number,
            status: response.status,
            signature: response
                .signature(&request.key)
                .map(|signature| signature.to_string()),
            text: response.text.clone(),
        });
        response
    }
}

struct Request {
    /// Also determines the payload, so that different bakers conflict.
    baker: u64,
    /// The machine that HAProxy should prefer.
    node: Option<u64>,
    key: PublicKey,
    kind: Kind,
    at: LevelRound,
}

impl Request {
    fn bytes(&self) -> Vec<u8> {
        consensus(self.key.curve(), self.kind, CHAIN, self.at, self.baker)
    }
}

struct Response {
    /// The HTTP status, or 0 if there was no response in time.
    status: u16,
    text: String,
}

impl Response {
    async fn to(request: RequestBuilder, deadline: Deadline) -> Self {
        let exchange = async {
            let response = request.timeout(deadline.remaining()).send().await?;
            Ok(Self {
                status: response.status().as_u16(),
                text: response.text().await?,
            })
        };
        exchange.await.unwrap_or_else(|error: reqwest::Error| Self {
            status: 0,
            text: if error.is_timeout() {
                "no response by the deadline".to_owned()
            } else {
                error.to_string()
            },
        })
    }

    /// Parses the signature, which the checker verifies later.
    fn signature(&self, key: &PublicKey) -> Option<Signature> {
        #[derive(Deserialize)]
        struct Body {
            signature: String,
        }

        let body: Body = serde_json::from_str(&self.text).ok()?;
        Signature::parse(key.curve(), &body.signature).ok()
    }
}

async fn with_retries<F>(deadline: Deadline, send: impl Fn() -> F) -> Response
where
    F: Future<Output = Response>,
{
    let mut response = send().await;
    for retry in 0..RETRIES {
        let pause = RETRY_STEP.saturating_mul(retry);
        if response.status != 502 || pause >= deadline.remaining() {
            break;
        }
        sleep(pause).await;
        response = send().await;
    }
    response
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_status_502_is_retried_and_only_until_the_deadline() {
        for (status, limit_ms, expected) in [
            (502, 6_000, 10),
            (502, 250, 3),
            (503, 6_000, 1),
            (0, 6_000, 1),
        ] {
            let attempts = Cell::new(0);
            let send = || async {
                attempts.set(attempts.get() + 1);
                Response {
                    status,
                    text: String::new(),
                }
            };
            with_retries(Deadline::after(Duration::from_millis(limit_ms)), send).await;
            assert_eq!(attempts.get(), expected, "status {status}");
        }
    }
}

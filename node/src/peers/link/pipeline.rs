//! Replicates the leader's log to one peer in as few round trips as possible.
//!
//! Openraft supplies a stream of `AppendEntries` requests, and expects a stream of responses. In
//! between, this module merges requests that carry no entries, and keeps several requests in flight
//! on high-latency links.
//!
//! **Invariant:** every acknowledgment that openraft receives is the peer's own response to a
//! message that was sent after openraft requested it. Nothing here can therefore commit an entry or
//! confirm a leader by mistake. The only synthetic response is a conflict that shortens the
//! [search for the end of the peer's log](super::log_search).

use std::future::pending;
use std::io;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::stream::{Fuse, FuturesOrdered, StreamExt as _, unfold};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use raft_store::database::Log;
use raft_store::types::{LogId, Types};
use rules::mutant::{self, Mutant};
use tokio::time::{Instant, sleep, sleep_until};

use super::raft_client::{RaftClient, last_log_id, network_error};

/// How long a request without entries waits for a later one that could carry its commit index.
/// Followers may apply an entry this much later as a result.
const COMMIT_NOTICE_DELAY: Duration = Duration::from_millis(5);

/// The round-trip time from which pipelining pays off. On faster links, it's better to wait for
/// each response, so that the entries that accumulate in the meantime share one fsync.
const HIGH_LATENCY_RTT: Duration = Duration::from_millis(5);

const IN_FLIGHT_MAX: usize = 8;

/// Nothing is pipelined behind a request with more entries than this, so that a peer that is
/// catching up still receives its heartbeats on time.
const PIPELINED_ENTRIES_MAX: usize = 16;

/// A peer that takes this long to store entries is considered to have a slow disk.
const SLOW_APPEND: Duration = Duration::from_millis(200);

/// See [`Pipeline::needs_commit_delay`].
const COMMIT_DELAY: Duration = Duration::from_millis(10);

type Request = AppendEntriesRequest<Types>;

/// One item in the stream of responses to openraft.
pub(super) type StreamItem = Result<AppendResult<Types>, RPCError<Types>>;

/// Sends `requests` to the peer, and returns a stream of its responses. The stream ends after the
/// first request that doesn't fully succeed.
pub(super) fn send(
    client: RaftClient,
    log: Log,
    requests: BoxStream<'static, Request>,
    rpc_timeout: Duration,
) -> BoxStream<'static, StreamItem> {
    let pipeline = Pipeline {
        client,
        log,
        rpc_timeout,
        requests: requests.fuse(),
        in_flight: FuturesOrdered::new(),
        last_sent: None,
        last_sent_at: Instant::now(),
        last_batch_len: 0,
        sent_commit_index: 0,
    };

    Box::pin(unfold(Some(pipeline), async |pipeline| {
        let mut pipeline = pipeline?;
        let outcome = pipeline.next_outcome().await?;
        let next = if outcome.is_complete {
            Some(pipeline)
        } else {
            None
        };
        Some((outcome.result, next))
    }))
}

struct Outcome {
    result: StreamItem,
    /// Whether the peer has stored every entry in the request.
    is_complete: bool,
}

struct Pipeline {
    client: RaftClient,
    /// This node's own log.
    log: Log,
    rpc_timeout: Duration,
    requests: Fuse<BoxStream<'static, Request>>,
    in_flight: FuturesOrdered<BoxFuture<'static, Outcome>>,
    /// The entry at which the latest request ended.
    last_sent: Option<LogId>,
    last_sent_at: Instant,
    /// The number of entries in the latest request.
    last_batch_len: usize,
    /// The latest commit index that was sent to the peer.
    sent_commit_index: u64,
}

impl Pipeline {
    /// Waits for the next response, sending more requests in the meantime if that is worthwhile.
    /// Returns `None` when openraft has no more requests.
    ///
    /// Responses are returned in the order of their requests. Requests are delayed or skipped only
    /// while nothing is in flight, so those waits never hold up an acknowledgment.
    async fn next_outcome(&mut self) -> Option<Outcome> {
        if self.in_flight.is_empty() {
            if self.needs_commit_delay() {
                sleep(COMMIT_DELAY).await;
            }

            let request = self.requests.next().await?;
            if let Some(conflict) = self.client.skip_search_step(&request) {
                return Some(Outcome {
                    result: Ok(Err(conflict)),
                    is_complete: false,
                });
            }

            let request = self.delay_if_empty(request).await;
            self.start(request);
        }

        loop {
            let can_pipeline = self.in_flight.len() < IN_FLIGHT_MAX
                && self.last_batch_len <= PIPELINED_ENTRIES_MAX
                && self.benefits_from_pipelining();

            // Only new entries are worth sending early, so wait for one before taking a request.
            let next_request = async {
                self.log.wait_for_append_after(self.last_sent).await;
                self.requests.next().await
            };

            tokio::select! {
                biased;
                outcome = self.in_flight.next() => return outcome,
                Some(request) = next_request, if can_pipeline => self.start(request),
            }
        }
    }

    /// Returns whether to briefly hold back the entries that have queued up behind a slow fsync.
    ///
    /// The signing requests that this fsync committed are about to append their next entries. If
    /// those just missed the next message, overlapping requests would alternate on the disk, and
    /// every commit would wait for two fsyncs.
    fn needs_commit_delay(&self) -> bool {
        if mutant::active(Mutant::NoCommitDelay) {
            return false;
        }

        let was_slow = self.last_sent_at.elapsed() >= SLOW_APPEND.saturating_add(self.client.rtt());
        was_slow && self.has_unsent_entries()
    }

    fn has_unsent_entries(&self) -> bool {
        self.log
            .wait_for_append_after(self.last_sent)
            .now_or_never()
            .is_some()
    }

    /// Returns whether to send a request before the previous one is acknowledged. That saves a
    /// round trip but costs the peer an extra fsync, so a slow disk is better served by one larger
    /// request.
    fn benefits_from_pipelining(&self) -> bool {
        let fsync = self
            .client
            .read_peer(|peer| Some(peer.extensions.latency.as_ref()?.disk));
        let has_slow_disk = fsync.is_some_and(|fsync| fsync >= SLOW_APPEND.max(self.client.rtt()));

        self.client.rtt() >= HIGH_LATENCY_RTT && !has_slow_disk
    }

    /// Briefly holds back a request without entries, in case a later request supersedes it. An
    /// urgent commit, which the peer must apply before it can return a partial signature, ends the
    /// wait.
    async fn delay_if_empty(&mut self, mut request: Request) -> Request {
        let mut urgent_index = self.client.clients.urgent_commit_index.subscribe();
        let now = Instant::now();
        let deadline = now.checked_add(COMMIT_NOTICE_DELAY).unwrap_or(now);

        while request.entries.is_empty() {
            request = tokio::select! {
                biased;
                next = self.requests.next() => match next {
                    Some(next) => next,
                    None => break,
                },
                _ = urgent_index.wait_for(|index| *index > self.sent_commit_index) => break,
                () = sleep_until(deadline) => break,
            };
        }
        request
    }

    fn start(&mut self, request: Request) {
        let is_pipelined = !self.in_flight.is_empty();

        self.last_sent = last_log_id(&request);
        self.last_sent_at = Instant::now();
        self.last_batch_len = request.entries.len();
        if let Some(committed) = request.leader_commit {
            self.sent_commit_index = committed.index;
        }

        let call = send_request(self.client.clone(), request, self.rpc_timeout, is_pipelined);
        self.in_flight.push_back(call.boxed());
    }
}

/// Sends one request. `is_pipelined` means that its predecessor hadn't been answered yet.
async fn send_request(
    client: RaftClient,
    request: Request,
    rpc_timeout: Duration,
    is_pipelined: bool,
) -> Outcome {
    let last = last_log_id(&request);
    let heartbeat = if request.entries.is_empty() {
        Some(request.clone())
    } else {
        None
    };

    let response = tokio::select! {
        biased;
        response = client.append(request, rpc_timeout) => response,
        never = repeat_heartbeat(&client, heartbeat) => match never {},
    };

    // A pipelined request may just have overtaken its predecessor, but openraft would conclude
    // from the conflict that the peer has lost an entry.
    let mut is_reordered =
        is_pipelined && matches!(response, Ok(Err(AppendError::Conflict { .. })));
    if mutant::active(Mutant::EarlyConflictPassedOn) {
        is_reordered = false;
    }
    let result = if is_reordered {
        Err(network_error(&io::Error::other(
            "a pipelined request arrived out of order",
        )))
    } else {
        response
    };

    let is_complete = matches!(result, Ok(Ok(stored)) if stored == last);
    Outcome {
        result,
        is_complete,
    }
}

/// Resends a heartbeat at the regular interval for the length of one round trip. Never returns.
///
/// Openraft waits for each response before its next heartbeat. The copies let a high-latency peer
/// hear from its leader as often as any other, and help TCP detect a lost packet sooner.
async fn repeat_heartbeat(client: &RaftClient, heartbeat: Option<Request>) -> ! {
    let interval = client.clients.heartbeat;
    let started = Instant::now();

    if let Some(heartbeat) = heartbeat
        && client.rtt() > interval
    {
        sleep(interval).await;
        while started.elapsed() < client.rtt() {
            // The sleep keeps the pace even if the call fails immediately.
            let _ignored =
                tokio::join!(client.append(heartbeat.clone(), interval), sleep(interval));
        }
    }

    pending().await
}

//! Replicates the leader's log to one peer in as few round trips as possible.
//!
//! Openraft supplies a stream of `AppendEntries` requests, and expects a stream of responses. In
//! between, this module skips redundant requests, shortcuts a new leader's search for the end of
//! the peer's log, and keeps several requests in flight on high-latency links.
//!
//! In openraft, a leader's *vote* identifies it and its term, and a *conflict* is the response of a
//! peer that lacks the entry preceding a request. `mutant::active` injects bugs to test the
//! simulator, and is always `false` in production.
//!
//! **Invariant:** every acknowledgment that openraft receives is the peer's own response to a
//! message that was sent after openraft requested it. Nothing here can therefore commit an entry or
//! confirm a leader by mistake. The only synthetic response is the conflict from
//! [`Pipeline::search_shortcut`], which merely makes openraft send more entries.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::stream::{Fuse, FuturesOrdered, StreamExt as _, unfold};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::RPCError;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, StreamAppendError, StreamAppendResult,
};
use raft_store::database::Log;
use raft_store::types::{LogId, Types, Vote};
use rules::mutant::{self, Mutant};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::raft_client::{RaftClient, last_log_id, network_error};
use crate::peers::peer_table::PeerState;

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

/// Reading and skipping more entries than this can take longer than another step of the search.
const SKIPPED_ENTRIES_MAX: u64 = 16_384;

/// If openraft takes longer than this to produce its next request, it is presumably backing off
/// after a failure. It then pauses before every request until one receives a response.
const NEXT_REQUEST_TIMEOUT: Duration = Duration::from_millis(40);

/// A peer that takes this long to store entries is considered to have a slow disk.
const SLOW_APPEND: Duration = Duration::from_millis(200);

/// See [`Pipeline::needs_commit_delay`].
const COMMIT_DELAY: Duration = Duration::from_millis(10);

type Request = AppendEntriesRequest<Types>;

/// One item in the stream of responses to openraft.
pub(super) type AppendResult = Result<StreamAppendResult<Types>, RPCError<Types>>;

/// Sends `requests` to the peer, and returns a stream of its responses. The stream ends after the
/// first request that doesn't fully succeed.
pub(super) fn send(
    client: RaftClient,
    log: Log,
    requests: BoxStream<'static, Request>,
    rpc_timeout: Duration,
) -> BoxStream<'static, AppendResult> {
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
    result: AppendResult,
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
    /// `search_shortcut` must see a request before `coalesce`, which would skip the search step as
    /// redundant.
    async fn next_outcome(&mut self) -> Option<Outcome> {
        if self.in_flight.is_empty() {
            if self.needs_commit_delay() {
                sleep(COMMIT_DELAY).await;
            }

            let request = self.requests.next().await?;
            if let Some(conflict) = self.search_shortcut(&request) {
                return Some(Outcome {
                    result: Ok(Err(StreamAppendError::Conflict(conflict))),
                    is_complete: false,
                });
            }

            let request = self.coalesce(request).await;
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
        let was_slow = self.last_sent_at.elapsed() >= SLOW_APPEND.saturating_add(self.client.rtt());
        was_slow && self.has_unsent_entries() && !mutant::active(Mutant::NoCommitDelay)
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

    /// If `request` is a step in openraft's search for the end of the peer's log, returns a
    /// conflict that ends the search.
    ///
    /// A new leader bisects the log at the cost of one round trip per step, and can't commit
    /// through this peer until it is done. A conflict at the first unacknowledged entry makes
    /// openraft send everything from there instead, and [`Self::coalesce`] then skips what the peer
    /// already has. Openraft 0.10.2 tries the end of the log first, and won't need this.
    fn search_shortcut(&self, request: &Request) -> Option<LogId> {
        let vote = request.vote;
        let (acked, common) = self
            .client
            .read_peer(|peer| peer.acked_under_vote(vote).zip(common_prefix(peer, vote)))?;
        let first_unacked = LogId::new(acked.leader_id, acked.index.checked_add(1)?);
        let previous = request.prev_log_id?;

        // The conflict must lie strictly before the request. Openraft would take one within the
        // request as evidence that the peer accepts this leader.
        let is_search_step = first_unacked.index < previous.index && previous <= common;
        let is_worthwhile = self.client.rtt() >= HIGH_LATENCY_RTT
            && common.index.saturating_sub(first_unacked.index) <= SKIPPED_ENTRIES_MAX
            && !mutant::active(Mutant::SearchNotEnded);
        if !is_search_step || !is_worthwhile {
            return None;
        }

        if mutant::active(Mutant::SearchConfirmsLeader) {
            return Some(previous);
        }
        Some(first_unacked)
    }

    /// Returns the next request that is worth sending, starting from `request`.
    async fn coalesce(&mut self, mut request: Request) -> Request {
        let common = self
            .client
            .read_peer(|peer| common_prefix(peer, request.vote));

        // Skip requests whose entries the peer already has. Another request will follow, because
        // the common prefix ends before this leader's first entry.
        while !request.entries.is_empty() && last_log_id(&request) <= common {
            match timeout(NEXT_REQUEST_TIMEOUT, self.requests.next()).await {
                Ok(Some(next)) => request = next,
                Ok(None) => return request,
                Err(_elapsed) if mutant::active(Mutant::BackoffNotEnded) => {}
                // Send something after all, because only a response ends openraft's backoff.
                Err(_elapsed) => break,
            }
        }

        // Trim any remaining overlap from the front.
        let overlap = request
            .entries
            .iter()
            .take_while(|entry| Some(entry.log_id) <= common)
            .count();
        let last_trimmed = request.entries.drain(..overlap).next_back();
        if let Some(entry) = last_trimmed {
            request.prev_log_id = Some(entry.log_id);
        }

        self.delay_if_empty(request).await
    }

    /// Briefly holds back a request without entries, in case a later request supersedes it. An
    /// urgent commit ends the wait.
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

        // An empty request ends at the same entry as its predecessor, so openraft would mistake the
        // earlier response for this one's. Abandon the earlier requests to keep the invariant.
        if request.entries.is_empty() {
            self.in_flight = FuturesOrdered::new();
        }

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
    let previous = request.prev_log_id;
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

    let result = match response {
        // The request may just have overtaken its predecessor, but openraft would conclude that the
        // peer has lost an entry.
        Ok(AppendEntriesResponse::Conflict)
            if is_pipelined && !mutant::active(Mutant::EarlyConflictPassedOn) =>
        {
            Err(network_error(&io::Error::other(
                "a pipelined request arrived out of order",
            )))
        }
        Ok(response) => Ok(response.into_stream_result(previous, last)),
        Err(error) => Err(error),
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
async fn repeat_heartbeat(client: &RaftClient, heartbeat: Option<Request>) -> Infallible {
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

/// Returns the last entry of an earlier term that a peer is expected to share with the leader that
/// has this vote.
///
/// This only saves round trips: the peer checks the preceding entry of each request anyway.
fn common_prefix(peer: &PeerState, vote: Vote) -> Option<LogId> {
    let at_vote = peer.log_end_at_vote(vote);

    // A peer that didn't vote, or whose log has diverged, still has every entry that it reports as
    // committed and stored.
    if let Some(hello) = peer.trusted_hello()
        && let Some(committed) = hello.committed
        && Some(committed) <= hello.durable
        && committed.leader_id.term < vote.leader_id.term
        && !mutant::active(Mutant::SearchEndedOnlyForVoters)
    {
        return at_vote.max(Some(committed));
    }
    at_vote
}

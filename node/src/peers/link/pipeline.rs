//! Sends a leader's entries to one peer, in as few round trips as possible.
//!
//! **Invariant:** every acknowledgment that openraft gets is the peer's response to a message that was sent after
//! openraft had asked for it. So nothing here can commit an entry or confirm a leader by mistake. The only response that is
//! made up is a conflict, in [`Pipeline::end_of_search`], and that only makes openraft send more.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::stream::{Fuse, FuturesOrdered, StreamExt as _, unfold};
use openraft::base::{BoxFuture, BoxStream};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendError};
use raft_store::types::{LogId, Types};
use rules::mutant::{self, Mutant};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{AppendResult, Link, common_prefix, last_log_id, network_error};
use crate::peers::peer_table::PeerState;

/// How long a message that only announces a commit may wait. The followers apply the entry that much
/// later.
const COMMIT_NOTICE_DELAY: Duration = Duration::from_millis(5);

/// Below this round trip, a message waits for the response to the last one. The entries that come meanwhile
/// then share one fsync.
const HIGH_LATENCY_RTT: Duration = Duration::from_millis(5);
/// The maximum number of messages that are on their way to a far peer.
const IN_FLIGHT_MAX: usize = 8;
/// No message follows one with more entries, so that a node which catches up still gets its heartbeats in time.
const PIPELINED_ENTRIES_MAX: usize = 16;
/// Reading more entries than this can take longer than one more step of the search.
const SKIPPED_ENTRIES_MAX: u64 = 16_384;

/// After a failure, openraft pauses for longer than this before each message, until one has a response.
const NEXT_REQUEST_TIMEOUT: Duration = Duration::from_millis(40);

/// A peer that takes this long to store a message gets a commit delay. See [`Pipeline::needs_commit_delay`].
const SLOW_APPEND: Duration = Duration::from_millis(200);
const COMMIT_DELAY: Duration = Duration::from_millis(10);

type Request = AppendEntriesRequest<Types>;

struct Pipeline {
    link: Link,
    ttl: Duration,
    requests: Fuse<BoxStream<'static, Request>>,
    /// The responses, and whether the peer has all entries of the message then.
    in_flight: FuturesOrdered<BoxFuture<'static, (AppendResult, bool)>>,
    /// The last entry that was sent.
    last: Option<LogId>,
    /// When the last message was sent.
    sent_at: Instant,
    /// The number of entries in the last message.
    entries: usize,
    /// The index of the last commit that was announced.
    announced: u64,
}

/// Sends `requests`, and returns the responses. Ends after the first one that fails.
pub(super) fn send(
    link: Link,
    requests: BoxStream<'static, Request>,
    ttl: Duration,
) -> BoxStream<'static, AppendResult> {
    let sender = Pipeline {
        link,
        ttl,
        requests: requests.fuse(),
        in_flight: FuturesOrdered::new(),
        last: None,
        sent_at: Instant::now(),
        entries: 0,
        announced: 0,
    };
    Box::pin(unfold(Some(sender), async |sender| {
        let mut sender = sender?;
        let (appended, continues) = sender.next_response().await?;
        Some((appended, continues.then_some(sender)))
    }))
}

impl Pipeline {
    async fn next_response(&mut self) -> Option<(AppendResult, bool)> {
        if self.in_flight.is_empty() {
            if self.needs_commit_delay() {
                sleep(COMMIT_DELAY).await;
            }
            let request = self.requests.next().await?;
            if let Some(conflict) = self.end_of_search(&request) {
                return Some((Ok(Err(StreamAppendError::Conflict(conflict))), false));
            }
            let request = self.join(request).await;
            self.start(request);
        }
        loop {
            let has_room = self.in_flight.len() < IN_FLIGHT_MAX
                && self.entries <= PIPELINED_ENTRIES_MAX
                && self.link.benefits_from_pipelining();
            let next = async {
                self.link.log.grows_beyond(self.last).await;
                self.requests.next().await
            };
            tokio::select! {
                biased;
                response = self.in_flight.next() => return response,
                Some(request) = next, if has_room => self.start(request),
            }
        }
    }

    /// Returns whether to briefly hold back the entries that have queued up behind a slow fsync.
    ///
    /// The requests that this fsync committed are about to append their next entries. If those just missed the next
    /// message, overlapping requests would alternate on the disk, and every commit would wait for two fsyncs.
    fn needs_commit_delay(&self) -> bool {
        let was_slow = self.sent_at.elapsed() >= SLOW_APPEND.saturating_add(self.link.rtt());
        let has_backlog = || {
            self.link
                .log
                .grows_beyond(self.last)
                .now_or_never()
                .is_some()
        };
        was_slow && has_backlog() && !mutant::active(Mutant::NoCommitDelay)
    }

    /// Returns a conflict that ends openraft's search for the end of the peer's log, if this message is a step of it.
    ///
    /// The search halves the log, a round trip each time, and the leader commits nothing meanwhile. After a conflict
    /// at the first entry that is not acknowledged, it sends everything from there on instead. [`Self::join`] leaves
    /// out what the peer has. Openraft 0.10.2 tries the end first, and will not need this.
    fn end_of_search(&self, request: &Request) -> Option<LogId> {
        let vote = request.vote;
        let read = |peer: &PeerState| peer.acked_to(vote).zip(common_prefix(peer, vote));
        let (acked, common) = self.link.clients.peers.read(self.link.target, read)?;
        let next = LogId::new(acked.leader_id, acked.index.checked_add(1)?);
        // Openraft would take a conflict within the message for a sign that the peer follows this leader.
        let is_step = |before: LogId| next.index < before.index && before <= common;
        let is_worth = self.link.rtt() >= HIGH_LATENCY_RTT
            && common.index.saturating_sub(next.index) <= SKIPPED_ENTRIES_MAX
            && !mutant::active(Mutant::SearchNotEnded);
        let conflict = match mutant::active(Mutant::SearchConfirmsLeader) {
            true => request.prev_log_id?,
            false => next,
        };
        (is_worth && request.prev_log_id.is_some_and(is_step)).then_some(conflict)
    }

    /// Leaves out messages whose news the next one has too: entries that the peer already has, and a commit
    /// that is not urgent.
    async fn join(&mut self, mut request: Request) -> Request {
        let (clients, vote) = (&self.link.clients, request.vote);
        let had = clients
            .peers
            .read(self.link.target, |peer| common_prefix(peer, vote));
        // The first entry of this leader is still to come, so there is a next message.
        while !request.entries.is_empty() && last_log_id(&request) <= had {
            match timeout(NEXT_REQUEST_TIMEOUT, self.requests.next()).await {
                Ok(Some(next)) => request = next,
                Ok(None) => return request,
                Err(_elapsed) if mutant::active(Mutant::BackoffNotEnded) => {}
                Err(_elapsed) => break,
            }
        }
        let old = request
            .entries
            .iter()
            .take_while(|entry| Some(entry.log_id) <= had);
        if let Some(last) = request.entries.drain(..old.count()).next_back() {
            request.prev_log_id = Some(last.log_id);
        }
        let (mut urgent, since) = (clients.urgent.subscribe(), Instant::now());
        let until = since.checked_add(COMMIT_NOTICE_DELAY).unwrap_or(since);
        while request.entries.is_empty() {
            request = tokio::select! {
                biased;
                next = self.requests.next() => match next {
                    Some(next) => next,
                    None => break,
                },
                _ = urgent.wait_for(|index| *index > self.announced) => break,
                () = sleep_until(until) => break,
            };
        }
        request
    }

    fn start(&mut self, request: Request) {
        let is_early = !self.in_flight.is_empty();
        if request.entries.is_empty() {
            // Openraft would take the response to the message before it for the response to this one.
            self.in_flight = FuturesOrdered::new();
        }
        self.last = last_log_id(&request);
        self.sent_at = Instant::now();
        self.entries = request.entries.len();
        self.announced = request.leader_commit.map_or(self.announced, |id| id.index);
        let sent = self.link.clone().send_entries(request, self.ttl, is_early);
        self.in_flight.push_back(sent.boxed());
    }
}

impl Link {
    fn rtt(&self) -> Duration {
        self.clients.peers.read(self.target, PeerState::rtt)
    }

    /// Returns whether to send a message before the previous one is acknowledged. That saves a round trip but costs the
    /// peer an extra fsync, so a slow disk is better served by one larger message.
    fn benefits_from_pipelining(&self) -> bool {
        let fsync = self.clients.peers.read(self.target, |peer| {
            Some(peer.extensions.latency.as_ref()?.disk)
        });
        let has_slow_disk = fsync.is_some_and(|fsync| fsync >= SLOW_APPEND.max(self.rtt()));
        self.rtt() >= HIGH_LATENCY_RTT && !has_slow_disk
    }

    /// Sends one message. If it `is_early`, the one before it has no response yet.
    async fn send_entries(
        self,
        request: Request,
        ttl: Duration,
        is_early: bool,
    ) -> (AppendResult, bool) {
        let (before, last) = (request.prev_log_id, last_log_id(&request));
        let heartbeat = request.entries.is_empty().then(|| request.clone());
        let response = tokio::select! {
            biased;
            response = self.append(request, ttl) => response,
            never = self.repeat(heartbeat) => match never {},
        };
        let appended = match response {
            // It has overtaken the one before it. Openraft would take that for a lost entry.
            Ok(AppendEntriesResponse::Conflict)
                if is_early && !mutant::active(Mutant::EarlyConflictPassedOn) =>
            {
                Err(network_error(&io::Error::other("a message came too early")))
            }
            response => response.map(|response| response.into_stream_result(before, last)),
        };
        let is_complete = matches!(appended, Ok(Ok(stored)) if stored == last);
        (appended, is_complete)
    }

    /// Repeats a heartbeat during its round trip, because openraft sends the next one only after the response. So a
    /// far peer hears its leader as often as a near one, and TCP notices a lost packet sooner.
    async fn repeat(&self, heartbeat: Option<Request>) -> Infallible {
        let (interval, since) = (self.clients.heartbeat, Instant::now());
        if let Some(heartbeat) = heartbeat.filter(|_| self.rtt() > interval) {
            sleep(interval).await;
            while since.elapsed() < self.rtt() {
                let _ignored =
                    tokio::join!(self.append(heartbeat.clone(), interval), sleep(interval));
            }
        }
        pending().await
    }
}

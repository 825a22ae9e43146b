//! What a node knows of one peer.

use std::collections::{BTreeSet, VecDeque};
use std::mem::Discriminant;
use std::sync::Arc;
use std::time::Duration;

use raft_store::hello::{Boot, Hello};
use raft_store::types::{LogId, Vote};
use rules::mutant::{self, Mutant};
use rules::names::Address;
use tokio::time::Instant;

use super::outage_log::OutageLog;
use super::{LeaderPosition, Liveness, ReceivedHello, describe_log_end};
use crate::config::{RTT_MAX, Times};
use crate::hello::{DecodeErrors, Extensions, Tag};
use crate::peers::trust::{PeerTrust, ReportedTrust};

/// How long after the end of a process its last hello may still arrive.
const LATE_HELLO_WINDOW: Duration = Duration::from_millis(100);

/// The number of exchanges whose median is the usual round trip.
const RTT_SAMPLES: usize = 5;

/// What this node knows of one peer.
#[derive(Clone, Debug, Default)]
pub struct PeerState {
    /// The last hello of a trusted boot.
    pub hello: Option<Hello>,
    /// The extensions of that hello.
    pub(crate) extensions: Arc<Extensions>,
    /// When that hello came.
    pub hello_at: Option<Instant>,
    /// Why the peer, or a second process with its key, is not trusted.
    pub untrusted_because: Option<String>,
    /// Whether the peer trusts this node.
    pub reported: Option<ReportedTrust>,
    /// How long the last exchanges of hellos took, the newest first.
    pub round_trips: VecDeque<Duration>,
    /// Where the peer answered the last one.
    pub(super) address: Option<Address>,
    /// Why the last call to the peer failed.
    pub call_error: Option<String>,
    /// The last entry that the peer acknowledged to this leader, and the leader's vote.
    pub(crate) acked: Option<(Vote, LogId)>,
    /// The term in which the peer has voted for this node, and the end of its log then. This node has that entry too.
    pub(crate) voted: Option<(u64, LogId)>,
    /// The trusted boot, once it has answered that it trusts this node.
    pub(crate) answered: Option<Boot>,
    pub(super) trusted: Option<Boot>,
    /// When the process of the trusted boot was seen to end.
    pub(super) exited_at: Option<Instant>,
    pub(super) sequence: u64,
    pub(super) untrusted: Option<Boot>,
    /// A boot that went back in time while it was trusted, and what showed that.
    pub(super) restored: Option<(Boot, String)>,
    pub(super) logged: Option<(Boot, Discriminant<PeerTrust>)>,
    pub(super) outage_log: OutageLog,
    /// The malformed extensions of the trusted boot that have already been logged.
    malformed: BTreeSet<Tag>,
}

impl PeerState {
    /// Returns the time since the last hello.
    pub fn age(&self) -> Option<Duration> {
        self.hello_at.map(|at| at.elapsed())
    }

    pub(crate) fn liveness(&self, times: &Times) -> Liveness {
        Liveness::of(self.age(), self.rtt(), times)
    }

    /// Returns how long the last exchange of hellos took.
    pub fn last_trip(&self) -> Option<Duration> {
        self.round_trips.front().copied()
    }

    /// Returns the usual round trip, without the exchanges that lost a packet or had to connect.
    pub fn uncapped_rtt(&self) -> Duration {
        let mut times = Vec::from_iter(self.round_trips.iter().copied());
        times.sort_unstable();
        let median = times.get(times.len().saturating_sub(1) / 2);
        median.copied().unwrap_or_default()
    }

    /// Returns the round trip that is added to time limits.
    pub fn rtt(&self) -> Duration {
        self.uncapped_rtt().min(RTT_MAX)
    }

    /// Returns whether the last exchanges all took longer than `limit`.
    pub(crate) fn is_farther_than(&self, limit: Duration) -> bool {
        self.round_trips.len() == RTT_SAMPLES && self.round_trips.iter().all(|time| *time > limit)
    }

    pub(super) fn record_round_trip(&mut self, time: Duration) {
        self.round_trips.push_front(time);
        self.round_trips.truncate(RTT_SAMPLES);
    }

    /// Returns the last entry that the peer has acknowledged to the leader with this vote.
    pub(crate) fn acked_to(&self, vote: Vote) -> Option<LogId> {
        self.acked.filter(|(to, _)| *to == vote).map(|(_, id)| id)
    }

    /// Returns the boot and the number of the last trusted hello.
    pub fn last_hello(&self) -> Option<(Boot, u64)> {
        Some((self.trusted?, self.sequence))
    }

    /// Returns why the peer does not trust this node.
    pub fn distrusts_us_because(&self) -> Option<&str> {
        self.reported.as_ref()?.trust.reason()
    }

    /// Returns the last hello of the boot that is trusted now.
    pub fn trusted_hello(&self) -> Option<&Hello> {
        let hello = self.hello.as_ref()?;
        (self.trusted == Some(hello.boot)).then_some(hello)
    }

    /// Returns the extensions of [`Self::trusted_hello`].
    pub(crate) fn trusted_extensions(&self) -> Option<&Extensions> {
        self.trusted_hello().map(|_| &*self.extensions)
    }

    /// Returns the errors to log. Hellos repeat constantly, so each tag is reported only once per trusted boot.
    pub(super) fn record_decode_errors(&mut self, received: &ReceivedHello) -> DecodeErrors {
        if self.trusted != Some(received.hello.boot) {
            return DecodeErrors::new();
        }

        let mut errors = received.errors.clone();
        errors.retain(|tag, _| self.malformed.insert(*tag));
        errors
    }

    /// Returns whether the process of the trusted boot was seen to end.
    pub(crate) const fn has_ended(&self) -> bool {
        self.exited_at.is_some()
    }

    /// Returns the trusted boot, unless its process has ended.
    pub(crate) fn running_boot(&self) -> Option<Boot> {
        self.trusted.filter(|_| !self.has_ended())
    }

    /// Returns whether the peer has said that it trusts this node.
    pub(crate) fn trusts_this_node(&self) -> bool {
        self.reported.is_some() && self.distrusts_us_because().is_none()
    }

    /// Returns whether the peer trusts this boot of a third node. Versions up to 0.4.0 do not say that, and
    /// count as if they did.
    pub(crate) fn trusts(&self, node: u64, boot: Boot) -> bool {
        self.trusted_extensions().is_some_and(|extensions| {
            let boots = extensions.trusted_boots.as_ref();
            boots.is_none_or(|boots| boots.get(&node) == Some(&boot))
        })
    }

    /// Returns why this boot may be a second process with a copy of the data directory. The first
    /// one stays trusted while it sends hellos, unless it is draining or its process has ended.
    pub(super) fn duplicate(&self, boot: Boot, timeout: Duration) -> Option<String> {
        let earlier = self.trusted.filter(|&earlier| earlier != boot)?;
        // A boot that was refused before the end is no restart.
        if self.has_ended() && self.untrusted != Some(boot) {
            return None;
        }
        let (hello, hello_at) = (self.hello.as_ref()?, self.hello_at?);
        let silent = hello_at.elapsed();
        if mutant::active(Mutant::CloneAccepted) || mutant::active(Mutant::EndAssumed) {
            return None;
        }
        (silent < timeout && !hello.draining && boot.counter > earlier.counter).then(|| {
            format!(
                "boot {} of this node sent a hello {} ms ago, and this is boot {}: unless it has \
                 just crashed, a copy of its data directory may be running",
                earlier.counter,
                silent.as_millis(),
                boot.counter
            )
        })
    }

    /// Returns which acknowledged entry the peer has lost. A peer with this leader's vote has
    /// truncated nothing, so it must still have each of them, committed or not. (Openraft would end
    /// this leader, because it takes such a loss for a broken invariant.)
    pub(super) fn lost_entry(
        &self,
        hello: &Hello,
        leadership: Option<LeaderPosition>,
    ) -> Option<String> {
        let ((vote, acked), now) = (self.acked?, leadership?.vote);
        let lost = vote == now && hello.vote == Some(now) && hello.durable < Some(acked);
        let lost = lost && !mutant::active(Mutant::OlderDiskAccepted);
        lost.then(|| {
            let end = describe_log_end(hello.durable);
            format!(
                "durable log ends at {end}, but it had acknowledged {acked}: its data directory was \
                 restored"
            )
        })
    }

    pub(super) fn trust(&mut self, received: &ReceivedHello) {
        let boot = received.hello.boot;
        let before = self.hello.as_ref().map(|hello| &hello.address);
        if before != Some(&received.hello.address) {
            self.address = None; // it has moved
        }
        // If the same boot still sends hellos, a firewall made it look ended.
        let is_same = self.trusted.replace(boot) == Some(boot);
        self.exited_at = self
            .exited_at
            .filter(|at| is_same && at.elapsed() < LATE_HELLO_WINDOW);
        if !is_same {
            self.malformed.clear();
        }
        self.extensions = Arc::clone(&received.extensions);
        self.sequence = received.sequence;
        self.hello = Some(received.hello.clone());
        self.hello_at = Some(Instant::now());
        // While a second process has the same key, operators keep seeing why it is not trusted.
        let settled = |untrusted: Boot| untrusted == boot || untrusted.counter < boot.counter;
        if self.untrusted.is_none_or(settled) {
            self.untrusted = None;
            self.untrusted_because = None;
        }
    }

    /// **Invariant:** this does not change whether another boot is trusted.
    pub(super) fn distrust(&mut self, boot: Boot, reason: &str) {
        if self.trusted == Some(boot) {
            self.trusted = None;
        }
        self.untrusted = Some(boot);
        self.untrusted_because = Some(reason.to_owned());
    }
}

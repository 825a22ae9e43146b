//! One peer's entry in the peer table, and the checks for clones and lost entries that use it.
//!
//! A *clone* runs from a copy of the peer's data directory. The persistent peer record is kept
//! outside this entry.
//!
//! Trust has two directions. `trusted`, `untrusted` and `restored` are our verdicts on the peer's
//! boots, and `reported_trust` is its verdict on us. `trusted` and `untrusted` can both be set, as
//! when a clone runs alongside the original, so `untrusted_because` alone doesn't mean that the
//! peer's messages are rejected.

use std::collections::{BTreeSet, VecDeque};
use std::mem::Discriminant;
use std::sync::Arc;
use std::time::Duration;

use raft_store::hello::{Boot, Hello};
use raft_store::types::{LogId, Vote};
use rules::NodeId;
use rules::mutant::{self, Mutant};
use rules::names::{Address, Version};
use tokio::time::Instant;

use super::liveness::Liveness;
use super::outage_log::OutageLog;
use super::received::ReceivedHello;
use crate::config::{RTT_MAX, Times};
use crate::hello::{DecodeErrors, Extensions, Tag};
use crate::peers::transport::CallError;
use crate::peers::trust::{PeerTrust, ReportedTrust};

/// How long after a process exits its last [hello](Hello) may still arrive.
const LATE_HELLO_WINDOW: Duration = Duration::from_millis(100);

/// The number of hello exchanges from which the round-trip time is estimated.
const RTT_SAMPLES: usize = 5;

/// What this node has learned about one peer since it started.
#[derive(Clone, Debug, Default)]
pub struct PeerState {
    /// The last accepted hello. Its [boot](Boot) may have been distrusted since, which
    /// [`Self::trusted_hello`] takes into account.
    pub hello: Option<Hello>,
    /// The extensions of `hello`.
    pub(crate) extensions: Arc<Extensions>,
    /// When `hello` arrived.
    pub hello_at: Option<Instant>,
    /// Why the peer, or a second process with its key, isn't trusted.
    pub untrusted_because: Option<String>,
    /// The peer's version, if that is why it isn't trusted.
    pub(crate) unsupported_version: Option<Version>,
    /// The peer's verdict on this node.
    pub reported_trust: Option<ReportedTrust>,

    /// The durations of the latest hello exchanges, newest first.
    pub round_trips: VecDeque<Duration>,
    /// The address at which the peer last responded.
    pub(super) address: Option<Address>,
    /// Why the last call to the peer failed, if it did.
    pub call_error: Option<CallError>,

    pub(crate) acked: Option<Acknowledgment>,
    pub(super) granted_vote: Option<GrantedVote>,

    /// The trusted boot, once it has confirmed that it trusts this node in return.
    pub(crate) mutually_trusted_boot: Option<Boot>,
    /// The only boot whose messages this node accepts.
    pub(super) trusted: Option<Boot>,
    /// When the trusted boot was seen to exit.
    pub(super) exited_at: Option<Instant>,
    /// The sequence number of `hello`.
    pub(super) sequence: u64,
    /// The boot that `untrusted_because` refers to.
    pub(super) untrusted: Option<Boot>,
    pub(super) restored: Option<RestoredBoot>,

    /// Our latest verdict on the peer, kept so that only changes are logged.
    pub(super) last_verdict: Option<(Boot, Discriminant<PeerTrust>)>,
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
        Liveness::classify(self.age(), self.rtt(), times)
    }

    /// Returns how long the last exchange of hellos took.
    pub fn last_rtt(&self) -> Option<Duration> {
        self.round_trips.front().copied()
    }

    /// Returns the median round-trip time, which discounts the occasional exchange that lost a
    /// packet or had to connect first.
    pub fn uncapped_rtt(&self) -> Duration {
        let mut samples = Vec::from_iter(self.round_trips.iter().copied());
        samples.sort_unstable();

        let middle = samples.len().saturating_sub(1) / 2;
        samples.get(middle).copied().unwrap_or_default()
    }

    /// Returns the round-trip time by which to extend timeouts.
    pub fn rtt(&self) -> Duration {
        self.uncapped_rtt().min(RTT_MAX)
    }

    /// Returns whether the round-trip time has consistently exceeded `limit`.
    pub(crate) fn rtt_exceeds(&self, limit: Duration) -> bool {
        self.round_trips.len() == RTT_SAMPLES && self.round_trips.iter().all(|time| *time > limit)
    }

    pub(super) fn record_round_trip(&mut self, time: Duration) {
        self.round_trips.push_front(time);
        self.round_trips.truncate(RTT_SAMPLES);
    }

    pub(super) fn is_unreachable(&self, timeout: Duration) -> bool {
        let since_response = self.reported_trust.as_ref().map(ReportedTrust::age);
        self.call_error.is_some() && since_response.is_none_or(|age| age > timeout)
    }

    /// Returns the last entry that the peer acknowledged while this node led with `vote`.
    pub(crate) fn acked_under_vote(&self, vote: Vote) -> Option<LogId> {
        match self.acked {
            Some(acked) if acked.vote == vote => Some(acked.last),
            _ => None,
        }
    }

    /// Returns where the peer's log ended when it voted for this node in the term of `vote`.
    pub(crate) fn log_end_at_vote(&self, vote: Vote) -> Option<LogId> {
        self.granted_vote
            .filter(|granted| granted.term == vote.leader_id.term)
            .map(|granted| granted.log_end)
    }

    /// Returns the boot and sequence number of the last trusted hello.
    pub fn last_hello(&self) -> Option<(Boot, u64)> {
        Some((self.trusted?, self.sequence))
    }

    /// Returns why the peer does not trust this node.
    pub fn distrusts_us_because(&self) -> Option<&str> {
        self.reported_trust.as_ref()?.trust.reason()
    }

    /// Returns the last hello, provided that its boot is still trusted.
    pub fn trusted_hello(&self) -> Option<&Hello> {
        self.hello
            .as_ref()
            .filter(|hello| self.trusted == Some(hello.boot))
    }

    /// Returns the extensions of [`Self::trusted_hello`].
    pub(crate) fn trusted_extensions(&self) -> Option<&Extensions> {
        self.trusted_hello().map(|_| &*self.extensions)
    }

    /// Returns the errors to log. Hellos repeat constantly, so each tag is reported only once per
    /// trusted boot.
    pub(super) fn record_decode_errors(&mut self, received: &ReceivedHello) -> DecodeErrors {
        if self.trusted != Some(received.hello.boot) {
            return DecodeErrors::new();
        }

        let mut errors = received.errors.clone();
        errors.retain(|tag, _| !self.malformed.contains(tag));
        self.malformed.extend(errors.keys());
        errors
    }

    /// Returns whether the trusted boot was seen to exit.
    pub(crate) const fn has_exited(&self) -> bool {
        self.exited_at.is_some()
    }

    /// Returns the trusted boot, unless it has exited.
    pub(crate) fn running_boot(&self) -> Option<Boot> {
        if self.has_exited() {
            None
        } else {
            self.trusted
        }
    }

    /// Returns whether the peer has reported that it trusts this node.
    pub(crate) fn trusts_this_node(&self) -> bool {
        self.reported_trust.is_some() && self.distrusts_us_because().is_none()
    }

    /// Returns whether the peer trusts the given boot of a third node.
    pub(crate) fn trusts(&self, node: NodeId, boot: Boot) -> bool {
        self.trusted_extensions()
            .is_some_and(|extensions| extensions.trusted_boots.get(&node) == Some(&boot))
    }

    /// Returns a reason to reject `boot` if it may be a clone that runs alongside the trusted boot.
    ///
    /// A clone looks just like a restart, so the trusted boot keeps its place until it has exited,
    /// announced its shutdown, or sent nothing for `timeout`.
    ///
    /// `None` doesn't mean that `boot` is trusted. It must still pass the checks for a rollback.
    pub(super) fn detect_clone(&self, boot: Boot, timeout: Duration) -> Option<String> {
        let trusted = self.trusted?;
        if trusted == boot {
            return None;
        }

        // An exit doesn't clear a boot that we have already rejected, because the two may have
        // overlapped.
        if self.has_exited() && self.untrusted != Some(boot) {
            return None;
        }

        let last_hello = self.hello.as_ref()?;
        let age = self.age()?;
        if mutant::active(Mutant::CloneAccepted) || mutant::active(Mutant::EndAssumed) {
            return None;
        }
        if age >= timeout || last_hello.draining {
            return None;
        }

        // A counter that hasn't increased is left to the persistent record, which rejects it for
        // good.
        if boot.counter <= trusted.counter {
            return None;
        }

        Some(format!(
            "boot {} of this node sent a status message only {} ms before boot {} appeared: unless \
             the node has just crashed, a copy of its data directory may be running",
            trusted.counter,
            age.as_millis(),
            boot.counter
        ))
    }

    /// Returns a reason to reject `hello` if the peer has lost an entry that it acknowledged to
    /// this leader. Openraft would treat such a loss as a broken invariant, and shut the leader
    /// down.
    pub(super) fn detect_lost_entry(&self, hello: &Hello, leader_vote: Vote) -> Option<String> {
        let acked = self.acked_under_vote(leader_vote)?;

        // Only a later leader could have truncated the peer's log. As long as the peer follows this
        // one, it must have every acknowledged entry, committed or not.
        let is_lost = hello.vote == Some(leader_vote) && hello.durable < Some(acked);
        if !is_lost {
            return None;
        }
        if mutant::active(Mutant::OlderDiskAccepted) {
            return None;
        }

        let end = describe_log_end(hello.durable);
        Some(format!(
            "durable log ends at {end}, but it had acknowledged {acked}: its data directory was \
             restored"
        ))
    }

    /// Accepts a hello, and makes its boot the trusted one.
    pub(super) fn trust(&mut self, received: &ReceivedHello) {
        let boot = received.hello.boot;

        // If the peer has moved, forget where it used to respond.
        let previous_address = self.hello.as_ref().map(|hello| &hello.address);
        if previous_address != Some(&received.hello.address) {
            self.address = None;
        }

        if self.trusted != Some(boot) {
            self.trusted = Some(boot);
            self.exited_at = None;
            self.malformed.clear();
        } else if let Some(exited_at) = self.exited_at
            && exited_at.elapsed() >= LATE_HELLO_WINDOW
        {
            // The process is evidently still running. A firewall that rejects connections can make
            // it appear to have exited.
            self.exited_at = None;
        }

        self.extensions = Arc::clone(&received.extensions);
        self.sequence = received.sequence;
        self.hello = Some(received.hello.clone());
        self.hello_at = Some(Instant::now());

        // Keep showing operators why a possible clone was rejected, until it is either accepted or
        // superseded by a later boot.
        let is_resolved = self
            .untrusted
            .is_none_or(|untrusted| untrusted == boot || untrusted.counter < boot.counter);
        if is_resolved {
            self.untrusted = None;
            self.untrusted_because = None;
        }
    }

    /// Records that the peer has restarted with a version that can't run beside ours.
    ///
    /// Its earlier boot is forgotten, because comparing the new boot's hellos with that one would
    /// make a delayed hello look like a rollback.
    pub(super) fn note_unsupported_version(&mut self, version: Version) {
        self.unsupported_version = Some(version);
        self.trusted = None;
        self.mutually_trusted_boot = None;
        self.acked = None;
    }

    /// Rejects a boot.
    ///
    /// **Invariant:** this never affects the trust in another boot, so a clone can't displace the
    /// original.
    pub(super) fn distrust(&mut self, boot: Boot, reason: &str) {
        if self.trusted == Some(boot) {
            self.trusted = None;
        }

        self.untrusted = Some(boot);
        self.untrusted_because = Some(reason.to_owned());
    }
}

/// The last entry that the peer acknowledged while this node led with `vote`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Acknowledgment {
    pub(super) vote: Vote,
    pub(crate) last: LogId,
}

/// A vote that the peer granted to this node.
#[derive(Clone, Copy, Debug)]
pub(super) struct GrantedVote {
    pub(super) term: u64,
    /// The peer's last entry at the time, which this node's log also contains.
    pub(super) log_end: LogId,
}

/// A boot that lost data while it was trusted, and must never be trusted again.
#[derive(Clone, Debug)]
pub(super) struct RestoredBoot {
    pub(super) boot: Boot,
    pub(super) reason: String,
}

/// Formats the last entry of a possibly empty log, for use in messages.
pub(crate) fn describe_log_end(last: Option<LogId>) -> String {
    match last {
        Some(log_id) => log_id.to_string(),
        None => "nothing".to_owned(),
    }
}

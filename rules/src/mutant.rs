//! Mistakes that are built in on purpose, to prove that the simulation notices each of them
//! (`make chaos-mutants`).
//!
//! One thread has at most one active mutant, and only in a build with the feature `mutants`, which
//! only the tests of `chaos` use. Without it, [`active`] always returns `false`.

#[cfg(all(feature = "mutants", not(debug_assertions)))]
compile_error!("the feature `mutants` builds faults into Quorate: a release build cannot have it");

#[cfg(feature = "mutants")]
pub use switch::{ActiveMutant, activate, active};

macro_rules! mutants {
    ($($(#[$doc:meta])* $mutant:ident = $name:literal,)+) => {
        /// A mistake.
        #[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
        pub enum Mutant {
            $($(#[$doc])* $mutant,)+
        }

        impl Mutant {
            /// All mutants.
            pub const ALL: [Self; [$(Self::$mutant),+].len()] = [$(Self::$mutant),+];

            /// Returns the name in texts.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$mutant => $name,)+ }
            }
        }
    };
}

mutants! {
    /// Acknowledge appended entries before they are synced.
    AppendNotSynced = "append not synced",
    /// Acknowledge a vote before it is synced.
    VoteNotSynced = "vote not synced",
    /// Do not sync what a start reads.
    RestartTrustsPageCache = "restart trusts the page cache",
    /// Sign when the entry is proposed, before a majority has it.
    ReleaseBeforeCommit = "release before commit",
    /// Decide by the state before the entry, and not by the result of applying it.
    DecisionFromLocalState = "decision from local state",
    /// Accept a node that lost everything but its key.
    WipedDiskAccepted = "wiped disk accepted",
    /// Forget what a peer said when it restarts.
    OlderDiskAccepted = "older disk accepted",
    /// Let two processes use one data directory.
    CloneAccepted = "clone accepted",
    /// Trust the next boot of a node while the one before it still runs.
    EndAssumed = "end of a process assumed",
    /// Let a restarted leader resume its term without an election.
    LeaderRestoreLeftOn = "leader restore left on",
    /// Release a signature that must be recorded first.
    RecordSkipped = "record skipped",
    /// Replace the recorded signature by a later one.
    SecondRecordWins = "second record wins",
    /// Let a retry change the mode of a message that was already granted.
    LastEntryDecidesMode = "auto: last entry decides",
    /// Skip the record whenever the leader's own keystore is deterministic.
    KeystoreDecidesMode = "auto: local keystore decides",
    /// Let an HSM sign a grant that won't be recorded.
    AnyKeystoreSigns = "auto: any keystore signs",
    /// Grant another message at the high watermark.
    TwoDigestsForOneLevelRound = "two digests for one level and round",
    /// Purge the log before the snapshot and the state are synced.
    PurgeBeforeSnapshotDurable = "purge before the snapshot is durable",
    /// Write older high watermarks into a snapshot.
    SnapshotWithStaleWatermark = "snapshot with a stale watermark",
    /// Let a follower decide by its own state.
    FollowerSigns = "follower signs",
    /// Grant levels below the first one.
    FirstLevelIgnored = "first level ignored",
    /// Report a key as disabled when that is proposed.
    DisableAnsweredBeforeCommitted = "disable answered before it is committed",
    /// Record a signature without checking the policy again.
    RecordNotGated = "record not gated",
    /// Apply a command whatever the generation of the key.
    GenerationIgnored = "generation ignored",
    /// Sign again at the watermark of another signer.
    ImportNotClosed = "import not closed",
    /// Give a new node the id of a removed one.
    IdReused = "id reused",
    /// Let the key of a removed node join again.
    RemovedKeyJoins = "removed key joins",
    /// Add a voter in one step, and remove the old one in the next.
    FourVoters = "four voters",
    /// Let a new node vote before it has copied the log.
    VotesTooEarly = "votes too early",
    /// Replace voters although one of the others does not know the new node.
    NewNodeUnknown = "new node unknown",
    /// Trust a removed node that returns.
    RemovedNodeTrusted = "removed node trusted",
    /// Let a new cluster sign from the level after the last backup of the old one.
    RecoveredFromBackup = "recovered from the backup alone",
    /// Let the nodes of a lost cluster sign when they return.
    OldNodesNotStopped = "old nodes not stopped",
    /// Believe the signature on a card.
    CardSignatureUnverified = "signature on a card not verified",
    /// Give way to a stranger for as long as it calls.
    GivesWayForEver = "new key gives way permanently",
    /// Wait for a removed node as for a member.
    RemovedNodePinned = "removed node makes the cluster wait",
    /// Acknowledge entries after the report of what was signed.
    ReportsBeforeStop = "old node reports before it stops",
    /// Stop without saying what was signed.
    HandoverEmpty = "old node hands over no levels",
    /// Look only for the old nodes in the backup.
    MembersNotHandedOver = "members not handed over",
    /// Stop without telling the other members.
    OrderNotPassedOn = "order not passed on",
    /// Forget the address of a node that was removed or has stopped.
    StoppedNodesNotCalled = "stopped nodes not called",
    /// Lead after a start without listening for other clusters.
    NoWaitAtStart = "no wait at the start",
    /// Leave out the old levels only with the first level.
    HeadNotClosed = "recovery closes no levels",
    /// Apply an entry differently on one node.
    OneStateDiffers = "one state differs",
    /// Look for another signer with a state that no majority has confirmed.
    OwnSignatureAccused = "other signer found without confirmation",
    /// Sign with a share whatever this node's own state says.
    PartNotGranted = "part for whatever the leader asks for",
    /// Sign with a share before the entry that grants the message is applied.
    PartBeforeApplied = "part before the entry is applied",
    /// Sign with a share without looking at the baker's signature.
    BakerNotChecked = "signature of the baker not checked",
    /// Take the keys of the baker from the replicated state.
    BakersFromState = "keys of the baker from the replicated state",
    /// Sign an operation with a share.
    OperationWithShare = "operation signed with a share",
    /// Let openraft give up a message after one heartbeat.
    RaftImpatient = "raft gives up after one heartbeat",
    /// Let a new leader find the end of each log by halving.
    SearchNotEnded = "search of the log not ended",
    /// Search the whole log of a node that took no part in the election.
    SearchEndedOnlyForVoters = "search of the log ended only for voters",
    /// End that search with a conflict that openraft takes for a response of the peer.
    SearchConfirmsLeader = "end of the search confirms the leader",
    /// Leave out messages although openraft pauses before each of them.
    BackoffNotEnded = "backoff not ended",
    /// Tell openraft of the conflict of a message that has overtaken another.
    EarlyConflictPassedOn = "conflict of an early message passed on",
    /// Tell openraft that a peer has lost an acknowledged entry.
    LostEntryPassedOn = "lost entry passed on",
    /// Grant a pre-vote although the leader is heard.
    LeaderNotMissed = "pre-vote while the leader is heard",
    /// Vote after a start without time for the hello of a far node.
    ListensTooShort = "started node listens too short",
    /// Move the leader to a follower although others get requests too.
    AskerNotReset = "leader moves for two bakers",
    /// Count a node as a spare because it sends hellos.
    HellosCounted = "hellos counted",
    /// Count nodes as spares that cannot reach each other.
    ReachNotChecked = "reach not checked",
    /// Count a node that gets no entries.
    BehindCounted = "node without entries counted",
    /// Give an idle cluster nothing to store.
    NoEmptyEntry = "no empty entry",
    /// Send hellos that pass a link which loses full packets.
    HelloNotPadded = "hello not padded",
    /// Let a leader stay while its disk hangs.
    StuckLeaderStays = "stuck leader stays",
    /// Keep a leader whose network or keystore is too slow.
    SlowLeaderStays = "slow leader stays",
    /// Let a leader with a slow disk step down for a node that cannot sign.
    LeaderGivesUpKeys = "leader gives up its keys",
    /// Require a successor to hold keys that nobody is requesting.
    UnusedKeysCounted = "unused keys counted",
    /// Step down for a device that is known to be just as slow.
    SlowDeviceIsBroken = "slow device is broken",
    /// Leave a standby with a slow disk out of the rotation.
    RotationSkipsSlowDisk = "rotation skips a slow disk",
    /// Never try a failed device again while another one works.
    NoTrial = "failed device never tried",
    /// Repeat a transfer that didn't last, without waiting.
    NoBackoff = "transfers do not back off",
    /// Give a candidate no extra time for slow fsyncs.
    ElectionIgnoresDisks = "election ignores slow disks",
    /// Stand for election while another candidate is about to win.
    ElectionInterrupted = "election interrupted",
    /// Send queued entries to a slow disk without waiting for those that are about to follow.
    NoCommitDelay = "no commit delay",
    /// Ignore the commit that an earlier attempt at the same request has started.
    RetryStartsOver = "retry starts over",
    /// Forget that a second baker got the same message.
    RepeatNotNoted = "bakers: repeat not noted",
    /// Give a baker an attestation after another one got a later preattestation.
    LateAttestationGiven = "bakers: late attestation given",
    /// Take a request for another payload as consent.
    AnyBytesConsent = "bakers: any bytes count as consent",
    /// Wait for only one of the bakers that may be locked.
    OneConsentEnough = "bakers: one consent is enough",
    /// Do not wait for a baker that has attested a later level.
    LaterLevelIgnored = "bakers: baker at a later level ignored",
    /// Leave the records of the bakers out of a snapshot.
    SnapshotWithoutBakers = "bakers: missing in a snapshot",
    /// Report a conflict of a baker with itself as `other_baker`.
    OwnConflictExcused = "bakers: own conflict excused",
}

/// Returns whether the mutant is active in this thread.
#[cfg(not(feature = "mutants"))]
#[must_use]
pub const fn active(_mutant: Mutant) -> bool {
    false
}

#[cfg(feature = "mutants")]
mod switch {
    use std::cell::Cell;
    use std::marker::PhantomData;

    use super::Mutant;

    thread_local! {
        static ACTIVE: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    /// Returns whether the mutant is active in this thread.
    #[must_use]
    pub fn active(mutant: Mutant) -> bool {
        ACTIVE.get() == Some(mutant)
    }

    /// Activates a mutant in this thread.
    pub fn activate(mutant: Mutant) -> ActiveMutant {
        ACTIVE.set(Some(mutant));
        ActiveMutant {
            _not_send: PhantomData,
        }
    }

    /// A mutant that is active until this is dropped.
    #[derive(Debug)]
    #[must_use = "the mutant is active as long as this lives"]
    pub struct ActiveMutant {
        _not_send: PhantomData<*const ()>,
    }

    impl Drop for ActiveMutant {
        fn drop(&mut self) {
            ACTIVE.set(None);
        }
    }
}

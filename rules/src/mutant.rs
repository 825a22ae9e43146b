//! Deliberate bugs, used to verify that the simulator detects each of them (`make chaos-mutants`).
//!
//! Product code calls [`active`] wherever a bug can be injected. That is a constant `false` unless
//! the `mutants` feature is enabled, which only the tests of `chaos` do. With the feature, each
//! thread can activate one mutant at a time.
//!
//! In the code of each claim in `docs/dev/audit-guide.md`, every hook is a separate statement,
//! `if mutant::active(..) { .. }`, without an `else`. Skip it, and you are reading the released code.

#[cfg(all(feature = "mutants", not(debug_assertions)))]
compile_error!("the `mutants` feature injects bugs, so it cannot be enabled in a release build");

#[cfg(feature = "mutants")]
pub use switch::{ActiveMutant, activate, active};

macro_rules! mutants {
    ($($(#[$doc:meta])* $mutant:ident = $name:literal,)+) => {
        /// A bug that a test can inject.
        #[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
        pub enum Mutant {
            $($(#[$doc])* $mutant,)+
        }

        impl Mutant {
            /// Every mutant, in declaration order.
            pub const ALL: [Self; [$(Self::$mutant),+].len()] = [$(Self::$mutant),+];

            /// Returns the name that selects this mutant and identifies it in reports.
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
    /// Trust the files read at startup without syncing them first.
    RestartTrustsPageCache = "restart trusts the page cache",
    /// Sign as soon as the entry is proposed, before a quorum has stored it.
    ReleaseBeforeCommit = "release before commit",
    /// Decide from the state before the entry, instead of from the outcome of applying it.
    DecisionFromLocalState = "decision from local state",
    /// Accept a node that lost everything but its key.
    WipedDiskAccepted = "wiped disk accepted",
    /// Forget a peer's reported progress when it restarts, so that a rollback goes unnoticed.
    OlderDiskAccepted = "older disk accepted",
    /// Let two processes use one data directory.
    CloneAccepted = "clone accepted",
    /// Trust a node's new process while its previous process is still running.
    EndAssumed = "end of a process assumed",
    /// Release a signature that must be recorded first.
    RecordSkipped = "record skipped",
    /// Overwrite the recorded signature with a later one.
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
    /// Let a follower decide requests from its local state.
    FollowerSigns = "follower signs",
    /// Grant levels below the first one.
    FirstLevelIgnored = "first level ignored",
    /// Report a key as disabled before the command is committed.
    DisableAnsweredBeforeCommitted = "disable answered before it is committed",
    /// Record a signature without checking the policy again.
    RecordNotGated = "record not gated",
    /// Apply a command regardless of the key's generation.
    GenerationIgnored = "generation ignored",
    /// Ignore the watermarks imported from another signer.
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
    /// Accept the signature in a cluster announcement without verifying it.
    CardSignatureUnverified = "signature on a card not verified",
    /// Defer to an unknown cluster for as long as it keeps announcing itself.
    GivesWayForEver = "new key gives way permanently",
    /// Defer to a removed node as if it were still a member.
    RemovedNodePinned = "removed node makes the cluster wait",
    /// Let a fenced node acknowledge entries after it has reported its highest signed levels.
    ReportsBeforeStop = "old node reports before it stops",
    /// Let a fenced node stop without reporting its highest signed levels.
    HandoverEmpty = "old node hands over no levels",
    /// Fence only the old nodes that the backup lists.
    MembersNotHandedOver = "members not handed over",
    /// Obey a fencing order without relaying it to the other members.
    OrderNotPassedOn = "order not passed on",
    /// Forget the address of a node that was removed or has stopped.
    StoppedNodesNotCalled = "stopped nodes not called",
    /// Lead right after startup, without first listening for competing clusters.
    NoWaitAtStart = "no wait at the start",
    /// Rely on the first level alone in a recovery, without closing the old cluster's levels.
    HeadNotClosed = "recovery closes no levels",
    /// Apply an entry differently on one node.
    OneStateDiffers = "one state differs",
    /// Report another signer without confirming with a quorum that the local state is current.
    OwnSignatureAccused = "other signer found without confirmation",
    /// Produce a partial signature regardless of this node's own state.
    PartNotGranted = "part for whatever the leader asks for",
    /// Sign with a share before the entry that grants the message is applied.
    PartBeforeApplied = "part before the entry is applied",
    /// Produce a partial signature without authenticating the baker.
    BakerNotChecked = "signature of the baker not checked",
    /// Authenticate requests for partial signatures against the replicated authorized keys.
    BakersFromState = "keys of the baker from the replicated state",
    /// Sign an operation with a share.
    OperationWithShare = "operation signed with a share",
    /// Time out Raft messages after one heartbeat interval.
    RaftImpatient = "raft gives up after one heartbeat",
    /// Let a new leader run a full binary search for the end of a follower's log.
    SearchNotEnded = "search of the log not ended",
    /// Search the whole log of a node that took no part in the election.
    SearchEndedOnlyForVoters = "search of the log ended only for voters",
    /// Cut the log search short with a conflict that openraft counts as the peer's own response.
    SearchConfirmsLeader = "end of the search confirms the leader",
    /// Report a conflict to openraft that was caused only by reordered messages.
    EarlyConflictPassedOn = "conflict of an early message passed on",
    /// Tell openraft that a peer has lost an acknowledged entry.
    LostEntryPassedOn = "lost entry passed on",
    /// Grant a pre-vote while still in contact with the leader.
    LeaderNotMissed = "pre-vote while the leader is heard",
    /// Vote after startup before a high-latency peer's status message can have arrived.
    ListensTooShort = "started node listens too short",
    /// Don't restart the wait before a leadership transfer when the preferred successor changes.
    AskerNotReset = "leader moves for two bakers",
    /// Count a node toward fault tolerance merely because it sends status messages.
    HellosCounted = "hellos counted",
    /// Count nodes toward fault tolerance even if they can't reach each other.
    ReachNotChecked = "reach not checked",
    /// Count a node toward fault tolerance even if it receives no entries.
    BehindCounted = "node without entries counted",
    /// Append no empty entries while the cluster is idle.
    NoEmptyEntry = "no empty entry",
    /// Never pad status messages, so that a link that drops large packets looks healthy.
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
    /// Ignore an earlier attempt at the same request that is still in progress.
    RetryStartsOver = "retry starts over",
    /// Forget that a second baker received the same message.
    RepeatNotNoted = "bakers: repeat not noted",
    /// Grant an attestation after another baker has received a later preattestation.
    LateAttestationGiven = "bakers: late attestation given",
    /// Take a request for another payload as consent.
    AnyBytesConsent = "bakers: any bytes count as consent",
    /// Wait for only one of the bakers that may be locked.
    OneConsentEnough = "bakers: one consent is enough",
    /// Do not wait for a baker that has attested a later level.
    LaterLevelIgnored = "bakers: baker at a later level ignored",
    /// Omit the baker records from snapshots.
    SnapshotWithoutBakers = "bakers: missing in a snapshot",
    /// Report a baker's conflict with its own request as `other_baker`.
    OwnConflictExcused = "bakers: own conflict excused",
    /// Grant a block without waiting for the look-back.
    BlockDoesNotWait = "look-back: block does not wait",
    /// Excuse everything below the first level of a key that has never attested here.
    NewKeyNotLookedUp = "look-back: period of a new key not looked up",
    /// Forget an unread gap when the next one ends.
    OnlyLastGapKept = "look-back: only the last gap kept",
    /// Omit the unread gaps from snapshots.
    SnapshotWithoutGaps = "look-back: gaps missing in a snapshot",
    /// Let an attestation that was never signed shorten a gap.
    UnsignedGrantEndsGap = "look-back: unsigned grant ends a gap",
    /// Keep a clean result from the other nodes.
    CleanGapNotShared = "look-back: clean gap not shared",
    /// Take a block that octez-node lacks for one without the key's attestation.
    MissingBlockIsClean = "look-back: missing block is clean",
    /// Pause for lost evidence although octez-node serves no blocks at all.
    PauseWithoutBlocks = "look-back: pause without any blocks",
    /// Keep a leader that can't read the chain.
    BlindLeaderStays = "look-back: blind leader stays",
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

    /// A guard that deactivates the mutant when dropped. It must stay on the activating thread.
    #[derive(Debug)]
    #[must_use = "dropping the guard deactivates the mutant"]
    pub struct ActiveMutant {
        _not_send: PhantomData<*const ()>,
    }

    impl Drop for ActiveMutant {
        fn drop(&mut self) {
            ACTIVE.set(None);
        }
    }
}

//! Stable identifiers for JSON output and metric labels. A released name never changes.

use serde::{Deserialize, Serialize};

macro_rules! labels {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $text:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
        pub enum $name {
            $(#[doc = $text] #[serde(rename = $text)] $variant,)+
            /// A value that only a newer version knows.
            #[serde(other, rename = "other")]
            Other,
        }

        impl $name {
            /// Every value except `Other`.
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $text,)+ Self::Other => "other" }
            }
        }
    };
}

/// The severity of a problem, from most to least serious.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The baker risks being slashed.
    Stake,
    /// The baker is losing rewards.
    Now,
    /// The baker will lose rewards at the next failure or on a known date, a node will stop if
    /// left alone, or a configured safeguard has stopped working.
    Soon,
    /// The problem needs attention, but doesn't justify an alert yet.
    Later,
    /// Baking isn't at risk.
    Little,
    /// A hint that doesn't affect the exit code of `quorate check`.
    Nothing,
}

impl Severity {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Stake => "stake",
            Self::Now => "now",
            Self::Soon => "soon",
            Self::Later => "later",
            Self::Little => "little",
            Self::Nothing => "nothing",
        }
    }
}

labels! {
    /// Identifies a kind of problem. Problems of equal severity are listed in this order, which
    /// puts likely causes before their effects.
    Code {
        OtherSigner = "other_signer",
        Rival = "rival",
        Denounced = "denounced",
        OldNode = "old_node",
        HistoryLost = "history_lost",
        NoCluster = "no_cluster",
        Removed = "removed",
        Starting = "starting",
        Stopping = "stopping",
        NewAddress = "new_address",
        OtherVersion = "other_version",
        NoMajority = "no_majority",
        NotTrusted = "not_trusted",
        NodeSilent = "node_silent",
        DiskHangs = "disk_hangs",
        LinkCut = "link_cut",
        NodeBehind = "node_behind",
        CannotRestart = "cannot_restart",
        NoLeader = "no_leader",
        KeyDisabled = "key_disabled",
        NoKey = "no_key",
        KeyMissing = "key_missing",
        Deactivated = "deactivated",
        KeyNeeded = "key_needed",
        CompanionUnregistered = "companion_unregistered",
        BakerNotReady = "baker_not_ready",
        Certificate = "certificate",
        UnknownMessage = "unknown_message",
        BlocksWithheld = "blocks_withheld",
        Refused = "refused",
        BakerSilent = "baker_silent",
        Conflict = "conflict",
        Missed = "missed",
        NoSpare = "no_spare",
        SpendingRefused = "spending_refused",
        SharedBakers = "shared_bakers",
        BakerBehind = "baker_behind",
        Balancer = "balancer",
        NewProtocol = "new_protocol",
        StaleGuard = "stale_guard",
        DiskFull = "disk_full",
        DiskSlow = "disk_slow",
        TooFar = "too_far",
        Battery = "battery",
        Clock = "clock",
        WholeKey = "whole_key",
        RequestKey = "request_key",
        RetiredShare = "retired_share",
        Setting = "setting",
        SettingsDiffer = "settings_differ",
        VersionsDiffer = "versions_differ",
        NotWatched = "not_watched",
        NotSigned = "not_signed",
        OneNode = "one_node",
        NotAsked = "not_asked",
        CannotVote = "cannot_vote",
        NoBackup = "no_backup",
        Migrating = "migrating",
        OpenKey = "open_key",
        OpenInvitation = "open_invitation",
        NoAlert = "no_alert",
    }
}

labels! {
    /// Why a request wasn't signed. Refusals must precede failures, which start at `NoLeader`.
    Reason {
        AboveHead = "above_head",
        BadAuthentication = "bad_authentication",
        BallotNotAllowed = "ballot_not_allowed",
        BelowFirstLevel = "below_first_level",
        BelowHead = "below_head",
        BelowWatermark = "below_watermark",
        ChainNotAllowed = "chain_not_allowed",
        Closed = "closed",
        CompanionKey = "companion_key",
        Conflict = "conflict",
        Disabled = "disabled",
        FeeTooHigh = "fee_too_high",
        ForeignProof = "foreign_proof",
        KindNotAllowed = "kind_not_allowed",
        Malformed = "malformed",
        NeverGranted = "never_granted",
        NoFirstLevel = "no_first_level",
        NotAuthenticated = "not_authenticated",
        NotBlsKey = "not_bls_key",
        OperationNotAllowed = "operation_not_allowed",
        OtherBaker = "other_baker",
        Overtaken = "overtaken",
        PlainHttp = "plain_http",
        TooFarAhead = "too_far_ahead",
        TooManyChains = "too_many_chains",
        UnknownKey = "unknown_key",
        UnsupportedVersion = "unsupported_version",
        CommandRefused = "command_refused",
        NoLeader = "no_leader",
        NotLeader = "not_leader",
        Timeout = "timeout",
        Stopped = "stopped",
        CannotSign = "cannot_sign",
        Overloaded = "overloaded",
        StatesDiffer = "states_differ",
        LostClusterSigns = "lost_cluster_signs",
        InternalError = "internal_error",
    }
}

impl Reason {
    /// Returns whether Quorate couldn't reach a decision, as opposed to deciding not to sign.
    /// `Other` sorts last, so a reason from a newer version counts as a failure.
    pub fn is_failure(self) -> bool {
        self >= Self::NoLeader
    }
}

//! Diagnoses a cluster and presents the result.
//!
//! A node collects [`Facts`], and [`Status::new`] turns them into a list of [`Problem`]s, most
//! serious first. The status [`page()`], the CLI, `/baking`, the monitoring pings ([`AlertState`])
//! and the metrics all present that list, so they can't contradict each other.
//!
//! **Invariant:** this crate never accesses the disk, the network, a clock or an async runtime.

mod alerting;
mod diagnose;
mod facts;
mod headline;
mod indexed_facts;
mod key_groups;
mod key_view;
mod labels;
pub mod manual;
mod migration;
mod node_diagnostics;
mod overview;
mod page;
pub mod phrasing;
mod problem;
mod problem_log;
mod report;
mod rivals;
mod screen;
pub mod text;

pub use alerting::{AlertState, Topic, severity_labels};
pub use diagnose::bakers::LAG_LEVELS_MAX;
pub use diagnose::{
    diagnose_registered_keys, diagnose_unused_companion, unknown_members_fix, voting_command,
};
pub use facts::{
    Activation, Allowance, Allowances, AttestationSlots, BLOCK_TIME_S, BakerFacts, BakerLink,
    ChainFacts, Cycle, CycleReadings, CycleRewards, DalParticipation, DalSlots, Delegate,
    DelegateKey, Facts, KeyFacts, KeyState, LostBlocks, LowBakingPower, MissFacts, MissStreak,
    NodeFacts, NodeReport, RecentMisses, Role, SeedNonces, StuckReason, UnreachableReason,
};
pub use headline::{Headline, Outlook};
pub use key_groups::KeyGroup;
pub use key_view::KeyView;
pub use labels::{Code, Reason, Severity};
pub use migration::{KeyHistory, OwnKey, Phase};
pub use node_diagnostics::{
    Attribution, DrillHistory, Fault, LookBackObstacle, NodeDiagnostics, OpenInvitation,
    RejectedRequest, RejectionStats, SigningLatency, SuspectedSigner, WITHHELD_BLOCK_MARKER,
};
pub use overview::Overview;
pub use page::page;
pub use problem::{Problem, numbered_list};
pub use problem_log::{ProblemChange, ProblemLog};
pub use report::{KeyCycleStats, Status};
pub use rivals::{OldNode, OtherSignerProof, RemovalReport, Rival, Verdict};

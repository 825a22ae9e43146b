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
mod labels;
mod note;
mod overview;
mod page;
mod problem;
mod report;
mod rivals;
mod screen;
mod text;
pub mod words;

pub use alerting::AlertState;
pub use diagnose::bakers::BEHIND_MAX;
pub use diagnose::{needed_keys, unknown_to, voting_command};
pub use facts::{
    Baker, BakerKey, Facts, KeyFacts, LEVEL_S, NodeFacts, NodeReport, RecentMisses, Role, Silence,
    Stuck,
};
pub use headline::{Headline, Outlook};
pub use labels::{Code, Cost, Reason};
pub use note::{DrillHistory, Fault, Note, Speed, Unsigned, UnsignedRequest};
pub use overview::{Overview, severity};
pub use page::page;
pub use problem::{Problem, numbered};
pub use report::{KeyToday, Status};
pub use rivals::{Finding, OldNode, RemovalReport, Rival, Verdict};
pub use text::TextOptions;

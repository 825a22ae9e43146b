//! What is wrong, and what to type.
//!
//! A node collects [`Facts`]. [`Status::new`] turns them into a list of [`Problem`]s, the most expensive first. The
//! [`page()`], the commands, `/baking`, the [`AlertState`] and the metric all show that list.
//!
//! **Invariant:** this crate knows no disk, network, clock or runtime.

mod alerting;
mod diagnose;
mod facts;
mod headline;
mod labels;
mod note;
mod page;
mod problem;
mod report;
mod rivals;
mod screen;
pub mod words;

pub use alerting::AlertState;
pub use diagnose::bakers::BEHIND_MAX;
pub use diagnose::{needed_keys, unknown_to, voting_command};
pub use facts::{
    Baker, BakerKey, Facts, KeyFacts, LEVEL_S, NodeFacts, NodeReport, Role, Silence, Stuck,
};
pub use headline::{Headline, Outlook};
pub use labels::{Code, Cost, Reason};
pub use note::{DrillHistory, Fault, Note, Speed, Unsigned, UnsignedRequest};
pub use page::page;
pub use problem::{Problem, numbered};
pub use report::{KeyToday, Status};
pub use rivals::{Finding, OldNode, RemovalReport, Rival, Verdict};

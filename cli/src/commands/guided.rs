//! The commands that ask questions: `setup`, `invite`, `join`, `erase`, `key add` and `key send`.
//!
//! They run the other commands of this program for each step, so all their checks apply. They store no progress: each
//! run looks at what is there, and continues with what is missing.

mod alerts;
mod baker;
mod changes;
mod device;
pub(super) mod erase;
pub(super) mod invite;
pub(super) mod join;
pub(super) mod keys;
mod next_steps;
mod old_node;
mod place;
mod recover;
mod requests;
mod secrets;
mod settings;
pub(super) mod setup;

//! The commands that ask questions: `setup`, `recover`, `invite`, `join`, `erase`, `key add`, `key rotate` and `key send`.
//!
//! They are safe to interrupt and run again, because each run inspects the machine and continues with what is missing.

mod alerts;
mod baker;
mod changes;
mod device;
mod enrollment;
pub(super) mod erase;
pub(super) mod invite;
pub(super) mod join;
pub(super) mod keys;
mod next_steps;
mod old_node;
mod place;
mod quorum;
mod recover;
pub(super) mod recover_command;
mod recovery_files;
mod requests;
pub(super) mod rotate;
mod secrets;
mod settings;
pub(super) mod setup;

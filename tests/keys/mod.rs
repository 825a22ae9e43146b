//! Keys, their keystores, and the commands for them.

mod apply;
mod auto_mode;
mod default_head;
mod devices;
mod hsm_crashes;
mod hsm_faults;
mod hsm_outages;
mod hsm_secrets;
mod key_ceremonies;
mod key_warnings;
mod list_edits;
pub(crate) mod migrate;
mod shared_key;
mod token_commands;
pub(crate) mod two_bakers;

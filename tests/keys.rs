//! Tests of key management: the `quorate key` commands, keystores, HSMs and hardware signers.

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
pub(crate) mod safety_stops;
mod shared_key;
mod token_commands;
pub(crate) mod two_bakers;

//! Tests of key management: the `quorate key` commands, keystores, HSMs and hardware signers.

mod apply;
mod auto_mode;
mod costs;
mod default_head;
mod handover;
mod hardware_signers;
mod hsm;
mod key_warnings;
mod list_edits;
mod migrate;
mod redundant_bakers;
mod registration;
mod repeated_enrollment;
mod safety_stops;
mod threshold;

//! The work behind `quorate key`.
//!
//! A key has two independent parts. Its secret is local: each node stores a copy, or a share of a
//! threshold key, in one of its keystores. Its enrollment is replicated: the cluster agrees on
//! whether the key is enabled and what it is allowed to sign.

pub(crate) mod apply;
pub(crate) mod availability;
pub(crate) mod change;
pub(crate) mod check;
pub(crate) mod chosen_password;
pub(crate) mod copy;
pub(crate) mod defaults;
pub(crate) mod delete;
mod dropped_items;
pub(crate) mod enroll;
pub(crate) mod enrolled;
pub(crate) mod full_key;
pub(crate) mod generate;
pub(crate) mod import;
mod key_files;
pub(crate) mod keystore;
pub(crate) mod node_names;
pub(crate) mod observation_period;
mod owners;
pub(crate) mod parse;
pub(crate) mod passwords;
pub(crate) mod pending;
pub(crate) mod policy_edit;
pub(crate) mod registration;
mod resumption;
pub(crate) mod seal;
pub(crate) mod secret_input;
pub(crate) mod secret_text;
pub(crate) mod share_import;
pub(crate) mod shares;
pub(crate) mod split;
pub(crate) mod split_commands;
mod token;
pub(crate) mod watermark_sources;

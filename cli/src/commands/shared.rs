//! The options and the output that several commands have in common.

pub(super) mod args;
pub(super) mod help;
pub(super) mod key_change;
pub(super) mod keystore;
pub(super) mod onboarding;
pub(super) mod path;
pub(super) mod secret_file;

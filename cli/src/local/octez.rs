//! Finds the bakers and signers on this machine, and reads their settings as Octez does.
//!
//! Octez's packages, octez-manager and TezBake all name their executables and units differently, so
//! we identify a program by its command line.

mod arguments;
mod command_line;
mod program;
mod settings;
mod survey;
mod units;

#[cfg(test)]
mod tests;

pub(super) use self::command_line::file_name;
pub(super) use self::program::client_settings;
pub(crate) use self::program::{Container, Program, Service, is_owned_by_root_or, owner};
pub(crate) use self::settings::{Settings, default_endpoint};
pub(crate) use self::survey::{Survey, UnidentifiedUnit};
pub(crate) use self::units::is_dedicated;
pub(super) use self::units::{SIGNER_PATTERN, starts_baker};

//! Says what to do on the machine of the baker, once the cluster signs.

use node::exit::ExitError;

use super::{invite, keys};
use crate::local::machine::Machine;
use crate::local::output::note;

pub(super) async fn show_ready(machine: &Machine, count: &str) -> Result<(), ExitError> {
    let (keys, _) = keys::enabled(machine).await?;
    let first = match machine.config()?.octez_node {
        Some(chain) => keys::first_level(machine, &chain, &keys).await,
        None => None,
    };
    let from = first.map(|(level, _)| format!(", and sign from level {level}")).unwrap_or_default();
    note(&format!("\nAll {count} machines are ready{from}."));
    invite::show_summary(machine).await
}

/// Shows the line for the baker's machine, with these options.
pub(super) fn show_baker(machine: &Machine, when: &str, options: &str) -> Result<(), ExitError> {
    let config = machine.config()?;
    note(&match config.signer.tls {
        Some(_) => format!("\n{when} connect your baker, as /usr/share/doc/quorate/by-hand.md says."),
        None => format!(
            "\n{when} connect your baker. On its machine, as root:\n\n    {}{options}",
            config.connect_command()
        ),
    });
    Ok(())
}

/// Says where the data of this machine's previous node has been moved.
pub(super) fn show_put_aside(dir: &std::path::Path) {
    note(&format!("The old node of this machine can never return. Its data is now in\n{}.", dir.display()));
}

//! Says what to do on the machine of the baker, once the cluster signs.

use node::exit::ExitError;
use rules::state::KeyRole;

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

pub(super) async fn show_baker(machine: &Machine, when: &str) -> Result<(), ExitError> {
    let (config, (keys, roles)) = (machine.config()?, keys::enabled(machine).await?);
    if config.signer.tls.is_some() {
        note(&format!("\n{when} connect your baker, as /usr/share/doc/quorate/by-hand.md says."));
        return Ok(());
    }
    let update = config.update_balancer().join("\n    ");
    note(&format!(
        "\n{when} connect your baker. On its machine, as root:\n\n    apt-get install -y haproxy\n    {update}\n"
    ));
    if !keys.is_empty() {
        note("and as the user of your baker, before you start it:\n");
    }
    let names = roles.iter().map(|role| {
        let name = match role {
            KeyRole::Baker => "baker",
            KeyRole::Consensus => "consensus",
            KeyRole::Companion => "companion",
        };
        (roles.iter().filter(|other| *other == role).count() == 1).then_some(name)
    });
    keys::show_imports(keys.into_iter().zip(names));
    Ok(())
}

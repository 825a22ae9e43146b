//! `quorate connect --show`: lists the bakers and signers on this host, and how to stop them.

use std::slice;

use crate::baker_host::inventory::HostInventory;
use crate::local::machine::Machine;
use crate::local::octez::Program;
use crate::local::old_signer::active_signers;
use crate::local::shell_command::account;
use crate::local::stopping::stop_command;
use crate::ui::{Style, Text, output};

pub(crate) fn run(machine: &Machine, inventory: &HostInventory) {
    let programs = &inventory.programs;
    let mut listed = Vec::from_iter(
        programs
            .iter()
            .filter(|program| !program.is_one_of(&machine.upstream_signers())),
    );
    listed.sort_by_key(|program| !program.is_baker);

    if listed.is_empty() {
        output::paragraph(
            "No baker or signer was found. One that a script or container starts is visible only \
             while it runs.",
        );
    }
    for program in listed {
        output::print(&describe(program));
    }

    let has_baker = programs.iter().any(|program| program.is_baker);
    for unidentified in &inventory.unidentified_units {
        if !has_baker || unidentified.is_enabled_baker {
            output::paragraph(&format!(
                "{} may start a baker, but its command line doesn't show with which wallet.",
                unidentified.unit.name
            ));
        }
    }
    let hints = inventory
        .unidentified_signers
        .iter()
        .chain(&inventory.unlisted);
    for gap in inventory.gaps.iter().chain(hints) {
        output::warning(&gap.to_string());
    }
}

fn describe(program: &Program) -> Text {
    let role = if program.is_baker { "baker" } else { "signer" };
    let user =
        account(program.user).map_or_else(|| program.user.to_string(), |account| account.name);
    let wallet = program
        .wallet
        .as_ref()
        .map_or_default(|dir| format!(", wallet {}", dir.display()));
    let subject = format!("The {role} {} (user {user}{wallet})", program.name());

    // A stopped signer counts as active if it will start again, so it still needs a stop command.
    let excluded = [];
    let is_active_signer = active_signers(slice::from_ref(program), &excluded)
        .next()
        .is_some();
    if program.pid.is_none() && !is_active_signer {
        return Text::plain(format!("{subject} is not running."));
    }

    match stop_command(program) {
        Ok(command) => Text::plain(format!("{subject} can be stopped with:\n"))
            .then(Style::Command, format!("    {}", command.text())),
        Err(advice) => Text::plain(format!(
            "{subject} needs a manual step:\n    {}",
            advice.replace('\n', "\n    ")
        )),
    }
}

//! `quorate connect --show`: lists the bakers and signers of this machine, and how to stop them.

use std::slice;

use crate::local::line::account;
use crate::local::machine::Machine;
use crate::local::octez::{Program, unidentified_units};
use crate::local::old_signer::active_signers;
use crate::local::stopping::stop_command;
use crate::ui::output::{line, note};

pub(crate) fn run(machine: &Machine, programs: &[Program]) {
    let mut listed = Vec::from_iter(
        programs
            .iter()
            .filter(|program| !program.is_one_of(&machine.signers())),
    );
    listed.sort_by_key(|program| !program.is_baker);
    if listed.is_empty() {
        note(
            "No baker or signer was found. One that a script or container starts is visible only while it runs.",
        );
    }
    listed.iter().for_each(|program| line(&describe(program)));

    if !programs.iter().any(|program| program.is_baker) {
        for unit in unidentified_units(programs) {
            note(&format!(
                "{} is stopped, and its command line doesn't show whether it starts a baker.",
                unit.name
            ));
        }
    }
}

fn describe(program: &Program) -> String {
    let role = if program.is_baker { "baker" } else { "signer" };
    let user =
        account(program.user).map_or_else(|| program.user.to_string(), |account| account.name);
    let wallet = program
        .wallet
        .as_ref()
        .map(|dir| format!(", with {}", dir.display()))
        .unwrap_or_default();
    let subject = format!("The {role} {} of {user}{wallet},", program.name());

    if program.pid.is_none()
        && active_signers(slice::from_ref(program), &[])
            .next()
            .is_none()
    {
        return format!("{subject} is off.");
    }
    match stop_command(program) {
        Ok(command) => format!("{subject} stops with:\n    {}", command.text()),
        Err(advice) => format!(
            "{subject} needs a manual step:\n    {}",
            advice.replace('\n', "\n    ")
        ),
    }
}

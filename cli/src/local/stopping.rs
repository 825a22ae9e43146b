//! Decides whether a baker or signer can be stopped without affecting anything else.
//!
//! Stopping a systemd unit ends all of its processes and can stop other units. We therefore stop a
//! unit only if it runs no other program, nothing depends on it, and it is *dedicated*: its name or
//! command line shows that it exists to run Tezos software. Octez's packages control the baker's
//! unit through a second one, the *wrapper*. A service's `control_unit` is that wrapper if it is in
//! use, and otherwise the unit itself.
//!
//! **Invariant:** every command that stops a baker or signer, whether we run it or only print it,
//! comes from here.
//!
//! Signers get stricter tests than bakers. A baker is stopped only until it's started again, so
//! only what is running now matters. A signer's unit is disabled for good, because the signer could
//! double sign if it came back. We must therefore also consider what else that unit would start at
//! the next boot, and which stopped units would start the signer again.

use std::collections::BTreeSet;
use std::iter::successors;
use std::thread;
use std::time::Duration;

use nix::unistd::Uid;
use status::phrasing::join_with_and;

use super::octez::{Program, SIGNER_PATTERN, Service, file_name, is_dedicated, starts_baker};
use super::process::Process;
use super::shell_command::{Inspection, ShellCommand};
use super::systemd::Unit;

/// Programs that serve only as plumbing in a start script.
const PLUMBING: [&str; 11] = [
    "sh",
    "bash",
    "dash",
    "sleep",
    "tee",
    "cat",
    "logger",
    "ts",
    "rotatelogs",
    "systemd-cat",
    "(sd-pam)",
];

/// Programs that only wait for their child. Any other parent could be a daemon that a start script
/// ran with `exec`.
const LAUNCHERS: [&str; 12] = [
    "sh", "bash", "dash", "zsh", "su", "sudo", "runuser", "timeout", "flock", "tini", "docker",
    "podman",
];

/// Matches the shell's `&` operator, but not `&&` or a redirection.
const BACKGROUND_JOB: &str = "[^&>|]&([^&>]|$)";

/// The properties that list the units that stop along with a unit.
const STOP_PROPAGATION: &str = "RequiredBy,RequisiteOf,BoundBy,ConsistsOf,PropagatesStopTo";

/// A child process that lives longer than this counts as a program of its own.
const SUBPROCESS_LIFETIME: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the command that stops a signer permanently, or a baker until it is started again.
///
/// # Errors
/// Returns an explanation in full sentences if no command is known to stop this program alone.
pub(crate) fn stop_command(program: &Program) -> Result<ShellCommand, String> {
    match (&program.container, &program.service, program.pid) {
        (None, Some(service), _) if program.is_baker => stop_baker_service(program, service),
        (None, Some(service), _) => stop_signer_service(program, service),
        (None, None, Some(pid)) => Ok(ShellCommand::for_user(
            Uid::effective(),
            ["kill", &pid.to_string()],
        )),
        _ if program.is_baker => {
            Err("It runs in a container, which you must stop and start yourself.".to_owned())
        }
        _ => Err(
            "It runs in a container. Stop the container, and make sure that it never restarts."
                .to_owned(),
        ),
    }
}

fn stop_baker_service(baker: &Program, service: &Service) -> Result<ShellCommand, String> {
    let name = &service.unit.name;
    let others = other_programs(baker, service)?;
    if !others.is_empty() {
        return Err(format!(
            "Stopping {name} would also stop {}.",
            join_with_and(others)
        ));
    }

    if !is_dedicated(&service.unit)? {
        return Err(format!(
            "{name} may do more than run the baker, so you must stop and start the baker yourself."
        ));
    }

    let dependents = dependents(baker, service)?;
    if !dependents.is_empty() {
        let names = join_with_and(dependents.iter().map(|unit| &unit.name));
        return Err(format!("Stopping {name} would also stop {names}."));
    }
    Ok(unit_to_stop(service)?.systemctl("stop"))
}

fn stop_signer_service(signer: &Program, service: &Service) -> Result<ShellCommand, String> {
    let name = &service.unit.name;
    let others = other_programs(signer, service)?;
    if !others.is_empty() {
        return Err(format!(
            "Stopping {name} would also stop {}. Remove the signer from {}, and restart the unit.",
            join_with_and(others),
            locate_signer(&service.unit)?
        ));
    }
    if !starts_only_signer(&service.unit)? {
        return Err(format!(
            "{name} may start other programs too. Remove the signer from {}, and restart the unit.",
            locate_signer(&service.unit)?
        ));
    }

    let instructions: Vec<String> = dependents(signer, service)?
        .iter()
        .map(|dependent| how_to_unbind(dependent, &service.unit))
        .collect();
    if !instructions.is_empty() {
        return Err(instructions.join("\n"));
    }
    Ok(service.control_unit.systemctl("disable --now"))
}

/// Returns whether a baker's unit can be restarted even if others depend on it, because systemd
/// restarts those too.
pub(crate) fn can_restart(baker: &Program) -> bool {
    // A wrapper stops and starts the inner unit separately, which leaves that unit's dependents
    // off.
    baker.service.as_ref().is_some_and(|service| {
        service.unit == service.control_unit
            && matches!(is_dedicated(&service.unit), Ok(true))
            && other_programs(baker, service).is_ok_and(|others| others.is_empty())
    })
}

/// Returns a baker's wrapper, or its inner unit if stopping the wrapper would take other units
/// down.
fn unit_to_stop(service: &Service) -> Inspection<&Unit> {
    for unit in service.control_unit.related(STOP_PROPAGATION)? {
        if unit != service.unit && !unit.is_boot_target() && unit.is_active()? {
            return Ok(&service.unit);
        }
    }
    Ok(&service.control_unit)
}

/// Returns whether a unit's command line or script starts a signer, and no baker or background job.
/// Its current processes don't show this, because the operator may have just killed its baker.
fn starts_only_signer(unit: &Unit) -> Inspection<bool> {
    if starts_baker(unit)? || !is_dedicated(unit)? {
        return Ok(false);
    }

    let Some(program) = Program::from_unit(unit)? else {
        return Ok(unit.locate_in_script(SIGNER_PATTERN)?.is_some()
            && unit.locate_in_script(BACKGROUND_JOB)?.is_none());
    };
    let has_background_job = program
        .argv
        .iter()
        .any(|word| word.ends_with('&') && !word.ends_with("&&"));
    Ok(!program.is_baker && !has_background_job)
}

/// Returns the stop command, or else the explanation, indented for a list.
pub(crate) fn stop_instruction(program: &Program) -> String {
    match stop_command(program) {
        Ok(command) => format!("\n    {}", command.text()),
        Err(explanation) => format!("\n    # {}", explanation.replace('\n', " ")),
    }
}

/// Explains how to keep a unit from starting, or stopping with, a signer.
pub(crate) fn how_to_unbind(dependent: &Unit, signer: &Unit) -> String {
    let reload = if dependent.user().is_some() {
        "systemctl --user daemon-reload"
    } else {
        "systemctl daemon-reload"
    };
    format!(
        "{} depends on {}, and starts it even if it is disabled.\n\
         Remove the signer from {}, then run `{reload}`.",
        dependent.name,
        signer.name,
        dependent.locate_dependency(signer)
    )
}

/// Returns the names of the unrelated programs in a service.
fn other_programs(program: &Program, service: &Service) -> Inspection<BTreeSet<String>> {
    // A stopped program has no processes to inspect, but `&` reveals a second command.
    if program.pid.is_none() && program.argv.iter().any(|word| word == "&") {
        return Ok(["the other commands in its `ExecStart=`".to_owned()].into());
    }

    let group = service.unit.property("ControlGroup")?;
    let lineage = Vec::from_iter(successors(program.pid.map(Process::new), |process| {
        process.parent()
    }));

    let mut names = BTreeSet::new();
    for process in Process::all() {
        let is_in_unit = process.service_group().as_ref() == Some(&group);
        if !is_in_unit || process.has_exited() || is_part_of(process, program, &lineage) {
            continue;
        }
        let Some(name) = process.name() else {
            continue;
        };
        if !PLUMBING.contains(&name.as_str()) && !is_brief_subprocess(process, program) {
            names.insert(name);
        }
    }
    Ok(names)
}

/// Returns whether a process launches the program, is an instance of it, or reads its output.
/// `lineage` contains the program's own process and its ancestors.
fn is_part_of(process: Process, program: &Program, lineage: &[Process]) -> bool {
    let is_parent = lineage.contains(&process) || process.argv() == program.argv;
    if is_parent && is_launcher(process) {
        return true;
    }
    if program.is_same_as(process) {
        return true;
    }
    program
        .pid
        .is_some_and(|pid| process.reads_output_of(Process::new(pid)))
}

fn is_launcher(process: Process) -> bool {
    process
        .argv()
        .first()
        .is_some_and(|executable| LAUNCHERS.contains(&file_name(executable)))
}

/// Waits to see whether one of a program's descendants exits promptly. Ancestry alone proves
/// nothing, because a script's background jobs become children of the program that it `exec`s.
fn is_brief_subprocess(process: Process, program: &Program) -> bool {
    let is_descendant = process
        .ancestors()
        .any(|ancestor| Some(ancestor.pid) == program.pid);
    let is_young = || process.age().is_some_and(|age| age < SUBPROCESS_LIFETIME);
    while is_descendant && !process.has_exited() && is_young() {
        thread::sleep(POLL_INTERVAL);
    }
    process.has_exited()
}

/// Returns the units that would stop along with a program, or that would start a signer again.
fn dependents(program: &Program, service: &Service) -> Inspection<BTreeSet<Unit>> {
    let mut units = service.unit.related(STOP_PROPAGATION)?;
    units.retain(|unit| !unit.is_boot_target() && *unit != service.control_unit);
    if program.is_baker {
        // A unit whose state is unknown may well be active.
        units.retain(|unit| unit.is_active().unwrap_or(true));
        return Ok(units);
    }

    // Disabling the signer removes it from the targets that want it, but not from other services.
    units.extend(
        service
            .unit
            .related("WantedBy,UpheldBy")?
            .into_iter()
            .filter(|unit| unit.name.ends_with(".service")),
    );
    units.extend(program.started_by.iter().cloned());
    Ok(units)
}

/// Names the line that starts a signer in a shared unit.
fn locate_signer(unit: &Unit) -> Inspection<String> {
    match unit.locate_in_script(SIGNER_PATTERN)? {
        Some(line) => Ok(line),
        None => Ok(format!(
            "what `ExecStart=` runs in {}",
            unit.property("FragmentPath")?
        )),
    }
}

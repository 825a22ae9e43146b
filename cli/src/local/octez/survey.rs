//! Searches this machine's processes and systemd units for bakers and signers.
//!
//! **Invariant:** whatever can't be inspected is listed in the [`Survey`], so that finding
//! nothing is never confused with being unable to look.

use std::collections::BTreeSet;

use super::arguments::Arguments;
use super::program::Program;
use super::units::{self, BAKER_PATTERN, SIGNER_PATTERN, UNIT_PATTERNS};
use crate::local::listing::Listing;
use crate::local::process::Process;
use crate::local::shell_command::{Inspection, NotInspected};
use crate::local::systemd::Unit;
use crate::ui::Progress;

/// The result of a search for bakers and signers.
#[derive(Default)]
pub(crate) struct Survey {
    /// The running programs, and the stopped ones that a unit can start.
    pub(crate) programs: Vec<Program>,
    pub(crate) unidentified_units: Vec<UnidentifiedUnit>,
    /// The units that start at boot and look like a signer's, but run a program that we don't
    /// recognize. Unlike `gaps`, they aren't a fault that the operator could fix.
    pub(crate) unidentified_signers: Vec<NotInspected>,
    pub(crate) gaps: Vec<NotInspected>,
    /// The directories that we couldn't list. Like `unidentified_signers`, this is only a hint.
    pub(crate) unlisted: Option<NotInspected>,
}

/// A unit that runs no baker now, but might start one in a way that we can't read, such as through
/// a script.
pub(crate) struct UnidentifiedUnit {
    pub(crate) unit: Unit,
    pub(crate) starts_at_boot: bool,
    /// Whether its command line or script visibly runs a baker.
    pub(crate) starts_baker: bool,
    /// Whether it will probably start a baker at the next boot.
    pub(crate) is_enabled_baker: bool,
}

impl Survey {
    /// Like `run`, but leaves out the programs whose container hides their wallet and ports.
    pub(crate) fn visible() -> Self {
        let include_opaque = false;
        Self::run(include_opaque)
    }

    /// Programs whose container hides both their wallet and their ports are included only with
    /// `include_opaque`.
    pub(crate) fn run(include_opaque: bool) -> Self {
        let _progress = Progress::start("Looking for bakers and signers on this machine");
        let mut survey = Self::default();
        let mut listing = Listing::default();
        for process in Process::list(&mut listing) {
            let result = survey.add_process(process);
            survey.gaps.extend(result.err());
        }
        survey
            .programs
            .retain(|program| include_opaque || !program.is_opaque());

        for units in Unit::matching(&UNIT_PATTERNS, &mut listing) {
            survey.gaps.extend(units.as_ref().err().cloned());
            for unit in units.into_iter().flatten() {
                let result = survey.add_unit(unit);
                survey.gaps.extend(result.err());
            }
        }

        survey
            .gaps
            .extend(record_dependencies(&mut survey.programs).err());
        survey
            .gaps
            .extend(survey.programs.iter().filter_map(unknown_settings));
        survey.unlisted = listing.not_inspected();
        survey
    }

    fn add_process(&mut self, process: Process) -> Inspection<()> {
        let Some(mut program) = Program::from_process(process)? else {
            return Ok(());
        };

        // The program is running, whether or not we can find its unit.
        let result = find_unit(&mut program, process);
        self.programs.push(program);
        result
    }

    fn add_unit(&mut self, unit: Unit) -> Inspection<()> {
        if self
            .programs
            .iter()
            .any(|program| program.belongs_to(&unit))
        {
            return Ok(());
        }
        let Some(mut program) = Program::from_unit(&unit)? else {
            return self.add_unidentified(unit);
        };

        let arguments = Arguments::new(&program.argv);
        if arguments.is_wrapped_signer() && unit.starts_at_boot()? {
            self.add_unidentified_signer(&unit);
        }
        if arguments.launcher_selects_wallet() {
            if program.is_baker {
                return self.add_unidentified(unit);
            }
            program.wallet = None;
        }
        self.add_stopped(program, unit)
    }

    fn add_unidentified(&mut self, unit: Unit) -> Inspection<()> {
        if !unit.exists()? {
            return Ok(());
        }

        let starts_baker = units::starts_baker(&unit)?;
        let is_at_work =
            unit.is_active()? && !(starts_baker && self.may_be_waiting_to_bake(&unit)?);
        let is_named_signer = unit.name.contains("sign");
        if is_at_work && !is_named_signer {
            return Ok(());
        }

        let starts_at_boot = unit.starts_at_boot()?;
        if starts_at_boot && !starts_baker {
            if !is_at_work && units::starts_signer(&unit)? {
                return self.add_stopped(Program::signer_behind_script(&unit)?, unit);
            }
            if is_named_signer {
                self.add_unidentified_signer(&unit);
            }
        }
        if is_at_work || !(starts_baker || units::could_be_baker(&unit)) {
            return Ok(());
        }

        // A job such as `baker-payouts` starts at boot through its timer, but isn't enabled itself.
        let is_named_baker = unit.name.contains("bake") && unit.is_enabled()?;
        self.unidentified_units.push(UnidentifiedUnit {
            unit,
            starts_at_boot,
            starts_baker,
            is_enabled_baker: (starts_at_boot && starts_baker) || is_named_baker,
        });
        Ok(())
    }

    fn add_unidentified_signer(&mut self, unit: &Unit) {
        let reason = "it starts at boot, and may run a signer through a wrapper";
        self.unidentified_signers
            .push(NotInspected::new(&unit.name, reason));
    }

    /// Judges an active unit whose script has a baker's command, but which runs no baker. It may be
    /// waiting for its octez-node, unless it merely shares its script with the baker, or watches
    /// it.
    fn may_be_waiting_to_bake(&self, unit: &Unit) -> Inspection<bool> {
        // If a baker is running outside of any unit, as in a container, this one has probably
        // started it.
        let has_detached_baker = self
            .programs
            .iter()
            .any(|program| program.is_baker && program.service.is_none());
        Ok(!has_detached_baker && units::could_be_baker(unit) && !units::watches_baker(unit)?)
    }

    /// Adds a program that `unit` would start.
    pub(crate) fn add_stopped(&mut self, mut program: Program, unit: Unit) -> Inspection<()> {
        program.set_unit(unit)?;
        self.unidentified_units
            .retain(|other| !program.belongs_to(&other.unit));
        self.programs.push(program);
        Ok(())
    }
}

/// Records the unit that runs a program, if there is one.
fn find_unit(program: &mut Program, process: Process) -> Inspection<()> {
    let group = process.service_group().unwrap_or_default();
    let Some(unit) = Unit::from_control_group(&group) else {
        return Ok(());
    };

    // A container can have its own systemd, with the same unit names as ours.
    if program.container.is_some() && unit.property("ControlGroup")? != group {
        return Ok(());
    }

    // A process from a terminal or a cron job can be in the unit of sshd or cron, which must keep
    // running.
    let pattern = if program.is_baker {
        BAKER_PATTERN
    } else {
        SIGNER_PATTERN
    };
    if !units::is_dedicated(&unit)? && unit.locate_in_script(pattern)?.is_none() {
        return Ok(());
    }
    program.set_unit(unit)
}

/// Fills in [`Program::started_by`]. We read the dependencies from the baker's side, because
/// systemd forgets the reverse direction while a unit is disabled and stopped.
fn record_dependencies(programs: &mut [Program]) -> Inspection<()> {
    let baker_units: BTreeSet<Unit> = programs
        .iter()
        .filter(|program| program.is_baker)
        .filter_map(|baker| baker.service.clone())
        .flat_map(|service| [service.unit, service.control_unit])
        .collect();

    for baker_unit in baker_units {
        for dependency in baker_unit.related("Requires,BindsTo,Wants,Upholds")? {
            for program in programs.iter_mut() {
                if !program.is_baker && program.belongs_to(&dependency) {
                    program.started_by.insert(baker_unit.clone());
                }
            }
        }
    }
    Ok(())
}

/// Signers and containers often have no wallet that we can read, so they have their own reports.
fn unknown_settings(program: &Program) -> Option<NotInspected> {
    let reason = program.settings.as_ref().err()?;
    let is_relevant = program.is_baker && program.is_in_use() && program.container.is_none();
    is_relevant.then(|| NotInspected::new(format!("the baker {}", program.name()), reason))
}

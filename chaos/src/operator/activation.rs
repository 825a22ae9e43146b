//! Checks that no command activates the key while an old signer is running on the same machine.

use std::io;

use super::actions::Operator;
use super::command::CommandOutput;
use super::machine::Machine;
use super::old_signer::OldSigner;
use super::view;

impl Operator<'_> {
    pub(super) fn start_old_signer(&mut self, machine: &Machine) -> io::Result<()> {
        self.old_signers.remove(&machine.number);
        self.old_signers
            .insert(machine.number, OldSigner::start(machine)?);
        Ok(())
    }

    /// Runs a command, and fails the run if it activates the key beside a running old signer.
    pub(super) fn watch_activation(
        &self,
        machine: &Machine,
        command: impl FnOnce() -> io::Result<CommandOutput>,
    ) -> io::Result<CommandOutput> {
        if !self.old_signers.contains_key(&machine.number) {
            return command();
        }

        let before = self.lab.view(machine);
        let was_enabled = view::first_level(machine).is_some();
        let known_clusters = self.lab.judge.lock().created.clone();

        let output = command()?;
        let Some(after) = self.lab.view(machine) else {
            return Ok(output);
        };
        if view::first_level(machine).is_none() {
            return Ok(output);
        }

        // Starting a node, or joining a cluster whose key is already enabled, isn't an activation.
        let has_activated = match before.filter(|before| before.cluster == after.cluster) {
            Some(before) => before.has_quorum && !was_enabled,
            None => !known_clusters.contains_key(&after.cluster),
        };
        if has_activated {
            self.report_violation(machine, "the key was activated beside an old signer");
        }
        Ok(output)
    }

    /// Fails the run because of what the current step did on `machine`.
    pub(super) fn report_violation(&self, machine: &Machine, violation: &str) {
        let mut judge = self.lab.judge.lock();
        let case = format!("on m{}, during `{}`", machine.number, judge.step);
        judge
            .outcome
            .broken
            .entry(violation.to_owned())
            .or_insert(case);
    }
}

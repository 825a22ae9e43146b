//! Models an operator who bridges an outage with their old signer, and then forgets to stop it.
//!
//! The signer serves the key, but the baker sends it no requests. The chain therefore shows
//! nothing, as for a small baker with no recent rights, and only the check of the local machine can
//! find it.

use std::io::{self, BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use super::actions::Operator;
use super::command::CommandOutput;
use super::machine::Machine;
use super::view;

/// The default address of octez-signer's socket protocol.
const ADDRESS: &str = "tcp://127.0.0.1:7732";

/// A running signer, which stops when it is dropped.
#[derive(Debug)]
pub(super) struct OldSigner(Child);

impl OldSigner {
    fn start(machine: &Machine) -> io::Result<Self> {
        let mut child = Command::new("nsenter")
            .arg(format!("--net=/run/netns/m{}", machine.number))
            .arg(std::env::current_exe()?.with_file_name("stand-in-signer"))
            .args(["octez-signer", ADDRESS, "safe/secret"])
            .stdout(Stdio::piped())
            .spawn()?;

        // It prints its address once it is listening.
        let output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let signer = Self(child);
        BufReader::new(output)
            .lines()
            .next()
            .ok_or_else(|| io::Error::other("the old signer did not start"))??;
        Ok(signer)
    }
}

impl Drop for OldSigner {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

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
        // Earlier releases are known to recover beside an old signer.
        if !self.old_signers.contains_key(&machine.number) || machine.state().is_earlier {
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
            let mut judge = self.lab.judge.lock();
            let case = format!("on m{}, during `{}`", machine.number, judge.step);
            judge
                .outcome
                .broken
                .entry("the key was activated beside an old signer".to_owned())
                .or_insert(case);
        }
        Ok(output)
    }
}

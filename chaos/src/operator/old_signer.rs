//! Models an operator who bridges an outage with their old signer, and then forgets to stop it.
//!
//! The signer serves the key, but the baker sends it no requests. The chain therefore shows
//! nothing, as for a small baker with no recent rights, and only the check of the local machine can
//! find it.

use std::io::{self, BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use super::machine::Machine;

/// The default address of octez-signer's socket protocol.
const ADDRESS: &str = "tcp://127.0.0.1:7732";

/// A running signer, which stops when it is dropped.
#[derive(Debug)]
pub(super) struct OldSigner(Child);

impl OldSigner {
    pub(super) fn start(machine: &Machine) -> io::Result<Self> {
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

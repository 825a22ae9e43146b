//! Runs a task in a child process that becomes the node's user.
//!
//! A command such as `setup` must remain root, but root shouldn't parse the node's database or load
//! its PKCS#11 module. The child reads the task as one line of JSON on standard input, and writes
//! its result as JSON to standard output.

use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use node::exit::{Cause, Exit, ExitError};
use node::input::without_secrets;
use rules::member::Member;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::ui::{Progress, output};

/// The hidden subcommand that runs a task.
pub(crate) const COMMAND: &str = "worker";

#[derive(Deserialize, Serialize)]
pub(crate) enum Task {
    CheckConfig,
    /// Moves any previous node aside, and creates one that waits for these members.
    CreateNode(Vec<Member>),
    /// Returns the `WatermarkExport` of the stopped node.
    ExportDisk,
    /// Stores the secret key in the task's input in the first keystore.
    ImportKey,
    /// Fails if the data directory would keep the node from starting.
    InspectData,
}

#[derive(Deserialize, Serialize)]
struct Failure {
    exit_code: u8,
    cause: Cause,
    message: String,
}

impl Task {
    /// Runs the task for the node with this configuration file.
    pub(crate) fn run<T: DeserializeOwned>(&self, file: &Path) -> Result<T> {
        self.run_with_input(file, b"")
    }

    pub(crate) fn run_with_input<T: DeserializeOwned>(
        &self,
        file: &Path,
        input: &[u8],
    ) -> Result<T> {
        let _progress = Progress::start(self.description());
        let request = serde_json::to_string(self).map_err(ExitError::failed)?;
        let cannot_run = |error| ExitError::io(format!("cannot run quorate: {error}"));
        let mut child = quorate_command(file, COMMAND)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(cannot_run)?;

        if let Some(mut pipe) = child.stdin.take() {
            // If the child has already exited, its result says more than a broken pipe.
            writeln!(pipe, "{request}")
                .and_then(|()| pipe.write_all(input))
                .ok();
        }
        let output = child.wait_with_output().map_err(cannot_run)?;

        let Ok(result) = serde_json::from_slice::<Result<T, Failure>>(&output.stdout) else {
            let log = String::from_utf8_lossy(&output.stderr);
            let message = format!(
                "a child process exited without a result ({})\n{log}",
                output.status
            );
            return Err(ExitError::new(
                exit_from_code(output.status.code()),
                message.trim_end(),
            ));
        };
        result.map_err(|failure| {
            ExitError::new(
                exit_from_code(Some(failure.exit_code.into())),
                failure.message,
            )
            .with_cause(failure.cause)
        })
    }

    const fn description(&self) -> &'static str {
        match self {
            Self::CheckConfig => "Checking the configuration",
            Self::CreateNode(_) => "Creating the node",
            Self::ExportDisk => "Reading the high watermarks from disk",
            Self::ImportKey => "Storing the key",
            Self::InspectData => "Checking the data directory",
        }
    }

    /// Reads the task in the child, and leaves its input on standard input.
    pub(crate) fn receive() -> Result<Self> {
        let mut request = String::new();
        io::stdin()
            .read_line(&mut request)
            .map_err(|error| ExitError::io(format!("cannot read the worker's task: {error}")))?;
        serde_json::from_str(&request).map_err(ExitError::failed)
    }
}

/// Sends the result of a task to the parent.
pub(crate) fn reply(result: Result<impl Serialize>) -> Result<()> {
    output::json(&result.map_err(|error| Failure {
        exit_code: error.exit.code(),
        cause: error.cause,
        // `quorate check` repeats the message on standard output, which isn't redacted.
        message: without_secrets(error.message.trim()),
    }))
}

pub(super) fn quorate_command(file: &Path, subcommand: &str) -> Command {
    // An upgrade can replace the executable while we wait at a prompt, but `/proc/self/exe` still
    // leads to this version. It is only the fallback, because the process is then named "exe".
    let program = std::env::current_exe()
        .ok()
        .filter(|path| path.exists())
        .unwrap_or_else(|| "/proc/self/exe".into());

    let mut command = Command::new(program);
    command.arg("--config").arg(file).arg(subcommand);
    command
}

/// Interprets the exit code of a child process.
pub(super) fn exit_from_code(code: Option<i32>) -> Exit {
    [
        Exit::Config,
        Exit::Damaged,
        Exit::Identity,
        Exit::Io,
        Exit::Password,
    ]
    .into_iter()
    .find(|exit| code == Some(exit.code().into()))
    .unwrap_or(Exit::Failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_child_starts_after_the_executable_was_unlinked() {
        const LINK: &str = "QUORATE_TEST_EXECUTABLE_LINK";

        if let Some(link) = std::env::var_os(LINK) {
            std::fs::remove_file(link).unwrap();
            // The test harness rejects these arguments, but it only has to start.
            quorate_command(Path::new("node.toml"), COMMAND)
                .output()
                .unwrap();
            return;
        }

        // Run this test again through a hard link, which it can safely remove.
        let executable = std::env::current_exe().unwrap();
        let dir = tempfile::tempdir_in(executable.parent().unwrap()).unwrap();
        let link = dir.path().join("quorate");
        std::fs::hard_link(&executable, &link).unwrap();
        let output = Command::new(&link)
            .arg("a_child_starts_after_the_executable_was_unlinked")
            .env(LINK, &link)
            .output()
            .unwrap();
        assert!(output.status.success() && !link.exists(), "{output:?}");
    }
}

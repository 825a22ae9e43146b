//! A SoftHSM token behind the shim, for one test.

use std::{
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Output, Stdio},
};

use shim_faults::FaultRules;
use tempfile::TempDir;

/// The probe steps that must run before it can sign.
pub(crate) const READY: [&str; 4] = ["initialize", "open", "login", "generate"];

/// A token and its fault rules.
pub(crate) struct ShimmedToken {
    pub(crate) faults: FaultRules,
    pub(crate) dir: PathBuf,
    pub(crate) module: PathBuf,
    home: TempDir,
}

impl ShimmedToken {
    /// Creates a token with the PIN `1234`. Requires SoftHSM.
    pub(crate) fn start() -> Self {
        let module = test_kit::require_some("SoftHSM", shim_faults::softhsm());
        let home = tempfile::tempdir().unwrap();
        let tokens = home.path().join("tokens");
        fs::create_dir(&tokens).unwrap();
        let mut configuration = File::create(home.path().join("softhsm2.conf")).unwrap();
        writeln!(configuration, "directories.tokendir = {}", tokens.display()).unwrap();
        writeln!(configuration, "objectstore.backend = file").unwrap();

        let dir = home.path().join("faults");
        let token = Self {
            faults: FaultRules::new(&dir),
            dir,
            module,
            home,
        };

        let output = Command::new("softhsm2-util")
            .env("SOFTHSM2_CONF", token.configuration())
            .args(["--init-token", "--free", "--label", "shim"])
            .args(["--so-pin", "5678", "--pin", "1234"])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        token
    }

    /// Runs the steps, and returns `step: result` for each.
    pub(crate) fn run(&self, steps: &[&str]) -> Vec<String> {
        let output = self.probe(steps).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        results(&output)
    }

    /// Like [`Self::run`], but performs the [`READY`] steps first.
    pub(crate) fn run_ready(&self, steps: &[&str]) -> Vec<String> {
        let mut results = self.run(&[&READY, steps].concat());
        let after = results.split_off(READY.len());
        assert!(
            results.iter().all(|line| line.ends_with(": ok")),
            "{results:?}"
        );
        after
    }

    /// Starts the steps in a process that keeps running.
    pub(crate) fn start_probe(&self, steps: &[&str]) -> Running {
        Running(self.probe(steps).stdout(Stdio::piped()).spawn().unwrap())
    }

    /// Returns whether a call of this function had this result.
    pub(crate) fn has_logged(&self, function: &str, result: &str) -> bool {
        let log = self.faults.log();
        log.iter()
            .any(|call| call.function == function && call.result == result)
    }

    /// Returns the log of calls, as it was written.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.dir.join("calls.log")).unwrap()
    }

    fn probe(&self, steps: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_shim-probe"));
        command
            .arg(test_kit::shim())
            .args(steps)
            .env("SOFTHSM2_CONF", self.configuration())
            .envs(self.faults.environment(&self.module));
        command
    }

    fn configuration(&self) -> PathBuf {
        self.home.path().join("softhsm2.conf")
    }
}

/// A running probe, which is killed on drop.
pub(crate) struct Running(Child);

impl Running {
    pub(crate) fn is_running(&mut self) -> bool {
        self.0.try_wait().unwrap().is_none()
    }

    pub(crate) fn end(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }

    pub(crate) fn wait(&mut self) -> ExitStatus {
        self.0.wait().unwrap()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Writes a file without [`FaultRules`].
pub(crate) fn write(path: &Path, text: &str) {
    File::create(path)
        .unwrap()
        .write_all(text.as_bytes())
        .unwrap();
}

fn results(output: &Output) -> Vec<String> {
    let text = String::from_utf8(output.stdout.clone()).unwrap();
    text.lines().map(str::to_owned).collect()
}

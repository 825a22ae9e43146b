//! The directory through which a test and the shim share rules, usage counts and a call log.

use std::ffi::OsString;
use std::fmt::Display;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::{FAULTS, FaultRule, MODULE};

/// An entry in the call log. Arguments are omitted, because they can contain PINs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// The calling process.
    pub pid: u32,
    /// The `C_` name.
    pub function: String,
    /// The name or number of the returned code, or `hang` or `crash` if the call never returned.
    pub result: String,
    /// Whether the call only asked for the length of the output.
    pub size_query: bool,
    /// The real module's result, if a rule replaced it.
    pub after: Option<String>,
}

/// A test's handle to its rule directory.
///
/// Every method panics on an I/O error, because the test could otherwise pass for the wrong reason.
#[derive(Clone, Debug)]
pub struct FaultRules {
    dir: RuleDir,
}

impl FaultRules {
    /// Creates the directory if it is missing. Keeps the rules and counts in it.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let dir = RuleDir::new(path);
        or_panic(fs::create_dir_all(&dir.path));
        Self { dir }
    }

    /// Adds or replaces a rule, and sets its counts to zero.
    pub fn add(&self, name: &str, rule: &FaultRule) {
        let _lock = or_panic(self.dir.lock());
        or_panic(remove(&self.dir.uses(name)));
        let file = or_panic(File::create(self.dir.rule(name)));
        or_panic(serde_json::to_writer(file, rule));
    }

    /// Removes a rule, but keeps its usage count. Calls that are already hanging stay hung.
    pub fn remove(&self, name: &str) {
        let _lock = or_panic(self.dir.lock());
        or_panic(remove(&self.dir.rule(name)));
    }

    /// Returns how many times a rule has been applied. A use is counted before the action runs, so
    /// a test can poll this to detect a hung call.
    #[must_use]
    pub fn used(&self, name: &str) -> usize {
        or_panic(self.dir.count(name, RuleDir::APPLIED))
    }

    /// Counts the calls to `function`, excluding size queries.
    #[must_use]
    pub fn calls(&self, function: &str) -> usize {
        self.log()
            .iter()
            .filter(|call| call.function == function && !call.size_query)
            .count()
    }

    /// Returns every call that has returned, hung or crashed, in order.
    pub fn log(&self) -> Vec<Call> {
        self.lines()
            .iter()
            .filter_map(|line| serde_json::from_str(line).ok())
            .collect()
    }

    /// Returns the errors of the shim itself, such as invalid rules.
    pub fn errors(&self) -> Vec<String> {
        let mut lines = self.lines();
        lines.retain(|line| line.starts_with('!'));
        lines
    }

    /// Returns the environment variables that point the shim to `module` and to these rules.
    #[must_use]
    pub fn environment(&self, module: &Path) -> [(&'static str, OsString); 2] {
        let dir = &self.dir.path;
        [(MODULE, module.into()), (FAULTS, dir.into())]
    }

    fn lines(&self) -> Vec<String> {
        let text = or_panic(read(&self.dir.log_file()));
        String::from_utf8_lossy(&text)
            .lines()
            .map(str::to_owned)
            .collect()
    }
}

/// Reads a file, treating a missing one as empty.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        read => read,
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[expect(clippy::panic, reason = "for tests only")]
#[track_caller]
fn or_panic<T, E: Display>(result: Result<T, E>) -> T {
    result.unwrap_or_else(|error| panic!("fault rules: {error}"))
}

/// The layout of a rule directory, which the shim accesses directly.
///
/// Each rule is stored in `<name>.json`, and `<name>.used` gains one marker byte per matching call.
/// Rules are only applied, added or removed under the directory's lock, so every use is counted
/// once and none can follow a removal.
#[derive(Clone, Debug)]
pub struct RuleDir {
    path: PathBuf,
}

impl RuleDir {
    /// The byte for a call that a rule was applied to.
    pub const APPLIED: u8 = b'u';

    /// The byte for a call that a rule skipped.
    pub const SKIPPED: u8 = b's';

    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    /// Returns the file of a rule.
    #[must_use]
    pub fn rule(&self, name: &str) -> PathBuf {
        self.path.join(format!("{name}.json"))
    }

    fn uses(&self, name: &str) -> PathBuf {
        self.path.join(format!("{name}.used"))
    }

    fn log_file(&self) -> PathBuf {
        self.path.join("calls.log")
    }

    /// Waits for the lock. Closing the file releases it.
    pub fn lock(&self) -> io::Result<File> {
        let file = File::create(self.path.join("lock"))?;
        file.lock()?;
        Ok(file)
    }

    /// Returns the names of all rules, sorted.
    pub fn names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let file = entry?.file_name();
            if let Some(name) = file.to_string_lossy().strip_suffix(".json") {
                names.push(name.to_owned());
            }
        }
        names.sort();
        Ok(names)
    }

    /// Counts a rule's [`Self::APPLIED`] or [`Self::SKIPPED`] markers.
    pub fn count(&self, name: &str, marker: u8) -> io::Result<usize> {
        let bytes = read(&self.uses(name))?;
        Ok(bytes.iter().filter(|byte| **byte == marker).count())
    }

    /// Appends a marker for a rule. The caller must hold the lock.
    pub fn record_use(&self, name: &str, marker: u8) -> io::Result<()> {
        append(&self.uses(name), &[marker])
    }

    /// Appends a line to the call log in a single write, so that processes don't interleave.
    pub fn log(&self, line: &str) -> io::Result<()> {
        append(&self.log_file(), format!("{line}\n").as_bytes())
    }
}

fn append(path: &Path, bytes: &[u8]) -> io::Result<()> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)?
        .write_all(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FaultAction;

    #[test]
    fn a_rule_that_is_added_again_counts_from_zero() {
        let dir = tempfile::tempdir().unwrap();
        let faults = FaultRules::new(dir.path());
        let rule = FaultRule::new("C_Sign", FaultAction::Hang).times(1);
        faults.add("hang", &rule);
        faults.dir.record_use("hang", RuleDir::APPLIED).unwrap();
        faults.dir.record_use("hang", RuleDir::SKIPPED).unwrap();
        assert_eq!(faults.used("hang"), 1);

        faults.remove("hang");
        assert_eq!(faults.used("hang"), 1, "the count outlives the rule");

        faults.add("hang", &rule);
        assert_eq!(faults.used("hang"), 0);
    }

    #[test]
    fn calls_are_counted_without_size_queries_and_errors() {
        let dir = tempfile::tempdir().unwrap();
        let faults = FaultRules::new(dir.path());
        for size_query in [true, false, false] {
            let call = Call {
                pid: 1,
                function: "C_Sign".to_owned(),
                result: "CKR_OK".to_owned(),
                size_query,
                after: None,
            };
            let line = serde_json::to_string(&call).unwrap();
            faults.dir.log(&line).unwrap();
            assert_eq!(faults.log().last(), Some(&call));
        }

        faults.dir.log("! 1 bad.json: no").unwrap();
        assert_eq!(faults.calls("C_Sign"), 2);
        assert_eq!(faults.log().len(), 3);
        assert_eq!(faults.errors().len(), 1);
    }
}

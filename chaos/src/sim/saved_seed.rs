//! Regression tests in the form of seeds that once found a bug.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use serde::{Deserialize, Serialize};

use super::plan::Plan;
use super::schedule::{Outcome, Schedule};
use super::theme::Theme;

/// The contents of a file in `chaos/seeds`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SavedSeed {
    pub seed: u64,
    /// How long faults occur, in seconds of virtual time.
    pub seconds: u64,
    /// The theme, if the seed did not draw it.
    pub theme: Option<Theme>,
    /// The version of the schedules ([`VERSION`]) in which the seed found the bug.
    pub schedule: u32,
    /// The broken invariants.
    pub found: String,
    /// What was wrong, and how it was fixed.
    pub description: String,
}

/// The schedule generator's version. Increase it when existing seeds produce different schedules.
pub const VERSION: u32 = 5;

/// The first version in which every theme draws the signature mode.
const DRAWN_MODE_VERSION: u32 = 3;

#[derive(Debug, thiserror::Error)]
pub enum SavedSeedError {
    #[error("{path}: {error}")]
    File { path: PathBuf, error: io::Error },
    #[error("{path} is not a saved seed: {error}")]
    Content {
        path: PathBuf,
        error: serde_json::Error,
    },
}

impl SavedSeed {
    /// Runs the schedule with the signature modes in which it found the bug.
    pub fn run(&self) -> Outcome {
        let schedule = Schedule {
            seed: self.seed,
            fault_duration: Duration::from_secs(self.seconds),
            theme: self.theme,
        };
        if self.schedule >= DRAWN_MODE_VERSION {
            return schedule.run();
        }
        schedule.run_plan(Plan::draw(self.seed, schedule.fault_duration, self.theme))
    }

    /// Reads all saved seeds of a directory, sorted by file name.
    pub fn all(directory: &Path) -> Result<Vec<(String, Self)>, SavedSeedError> {
        let failed = |path: &Path, error: io::Error| SavedSeedError::File {
            path: path.to_owned(),
            error,
        };

        let mut seeds = Vec::new();
        let entries = fs::read_dir(directory).map_err(|error| failed(directory, error))?;
        for entry in entries {
            let path = entry.map_err(|error| failed(directory, error))?.path();
            if path.extension().is_none_or(|extension| extension != "json") {
                continue;
            }

            let text = fs::read(&path).map_err(|error| failed(&path, error))?;
            let saved = serde_json::from_slice(&text).map_err(|error| SavedSeedError::Content {
                path: path.clone(),
                error,
            })?;
            let name = path.file_stem().unwrap_or_default();
            seeds.push((name.to_string_lossy().into_owned(), saved));
        }

        seeds.sort_by(|(left, _), (right, _)| left.cmp(right));
        Ok(seeds)
    }

    /// Writes the seed to a directory.
    pub fn save(&self, directory: &Path, name: &str) -> Result<PathBuf, SavedSeedError> {
        let path = directory.join(format!("{name}.json"));
        let mut text =
            serde_json::to_vec_pretty(self).map_err(|error| SavedSeedError::Content {
                path: path.clone(),
                error,
            })?;
        text.push(b'\n');

        raft_store::disk::write_atomically(&path, &[&text]).map_err(|error| {
            SavedSeedError::File {
                path: path.clone(),
                error: error.into(),
            }
        })?;
        Ok(path)
    }
}

/// Returns the directory of the saved seeds in this repository.
#[must_use]
pub fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("seeds")
}

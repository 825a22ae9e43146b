//! Reads and writes results files.

use std::fs;
use std::path::Path;

use raft_store::disk;

use super::{Origin, Results, ResultsError};

impl Results {
    /// Creates empty results for a command.
    pub fn of(origin: Origin) -> Self {
        Self {
            origins: vec![origin],
            ..Self::default()
        }
    }

    pub fn read(path: &Path) -> Result<Self, ResultsError> {
        let text = fs::read(path).map_err(|source| ResultsError::File {
            what: "cannot read",
            path: path.into(),
            source,
        })?;
        serde_json::from_slice(&text).map_err(|source| ResultsError::Format {
            path: path.into(),
            source,
        })
    }

    /// Reads and combines results files.
    pub fn read_all<P: AsRef<Path>>(paths: &[P]) -> Result<Self, ResultsError> {
        let mut all = Self::default();
        for path in paths {
            all.absorb(Self::read(path.as_ref())?);
        }
        Ok(all)
    }

    /// Adds other results. A scenario that ran twice has two rows.
    pub fn absorb(&mut self, other: Self) {
        self.origins.extend(other.origins);
        self.simulations.extend(other.simulations);
        self.mutants.extend(other.mutants);
        self.scenarios.extend(other.scenarios);
        self.measured.extend(other.measured);
    }

    pub fn write(&self, path: &Path) -> Result<(), ResultsError> {
        let write_error = |source| ResultsError::File {
            what: "cannot write",
            path: path.into(),
            source,
        };
        if let Some(directory) = path.parent() {
            fs::create_dir_all(directory).map_err(write_error)?;
        }

        let mut text =
            serde_json::to_vec_pretty(self).map_err(|error| write_error(error.into()))?;
        text.push(b'\n');
        disk::write_atomically(path, &[&text]).map_err(|error| write_error(error.into()))
    }
}

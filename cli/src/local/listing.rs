//! Looks for files during a search for signers and wallets.
//!
//! **Invariant:** something that is missing counts as empty, but something that can't be read never
//! does, because it could hide a signer.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use status::phrasing::join_with_and;

use super::shell_command::NotInspected;

/// Reads files and directories, and remembers the ones that it couldn't read.
#[derive(Default)]
pub(crate) struct Listing {
    unreadable: Vec<(PathBuf, io::Error)>,
}

impl Listing {
    pub(crate) fn entries(&mut self, dir: &Path) -> Vec<PathBuf> {
        let paths =
            fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        self.or_empty(dir, paths)
    }

    /// One line in another encoding must not hide the rest.
    pub(super) fn text(&mut self, file: &Path) -> String {
        String::from_utf8_lossy_owned(self.or_empty(file, fs::read(file)))
    }

    /// Returns whether `dir` is known to contain `name`.
    pub(super) fn contains(&mut self, dir: &Path, name: impl AsRef<Path>) -> bool {
        self.or_empty(dir, dir.join(name).try_exists())
    }

    fn or_empty<T: Default>(&mut self, path: &Path, result: io::Result<T>) -> T {
        result.unwrap_or_else(|error| {
            let is_missing = matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory);
            let is_known = (self.unreadable.iter()).any(|(known, _)| path.starts_with(known));
            if !is_missing && !is_known {
                self.unreadable.push((path.to_owned(), error));
            }
            T::default()
        })
    }

    /// Describes everything that couldn't be read in one sentence, because an ordinary user can't
    /// read many directories.
    pub(crate) fn not_inspected(&self) -> Option<NotInspected> {
        let (_, error) = self.unreadable.first()?;
        let paths = self.unreadable.iter().map(|(path, _)| path.display());
        Some(NotInspected::new(join_with_and(paths), error))
    }
}

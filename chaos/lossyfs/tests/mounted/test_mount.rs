//! Gives each test its own mount, with shortcuts for working with the files on it.

use std::{
    fs::{self, File, OpenOptions},
    io::Write as _,
    path::{Path, PathBuf},
};

use lossyfs::{Control, Mount, Options};
use tempfile::TempDir;

/// A mount on a temporary directory.
///
/// **Invariant:** `_mount` is declared first, so that it's unmounted before the directory is
/// deleted.
pub(crate) struct TestMount {
    _mount: Mount,
    pub(crate) control: Control,
    directory: TempDir,
}

impl TestMount {
    /// Mounts an empty file system, or fails the test if FUSE is unavailable.
    pub(crate) fn start(options: Options) -> Self {
        require_fuse();
        let directory = tempfile::tempdir().unwrap();
        let mount = Mount::start(directory.path(), options).unwrap();
        Self {
            control: mount.control(),
            _mount: mount,
            directory,
        }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn root(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn create(&self, name: &str) -> File {
        OpenOptions::new()
            .create_new(true)
            .read(true)
            .write(true)
            .open(self.path(name))
            .unwrap()
    }

    /// Creates a file whose content and name are durable in every mode.
    pub(crate) fn create_durable(&self, name: &str, bytes: &[u8]) -> File {
        let mut file = self.create(name);
        file.write_all(bytes).unwrap();
        file.sync_all().unwrap();
        self.sync_root();
        file
    }

    pub(crate) fn sync_root(&self) {
        File::open(self.root()).unwrap().sync_all().unwrap();
    }

    /// Reads a file. Returns `None` if it does not exist.
    pub(crate) fn read(&self, name: &str) -> Option<Vec<u8>> {
        match fs::read(self.path(name)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            read => Some(read.unwrap()),
        }
    }
}

pub(crate) fn require_fuse() {
    test_kit::require_ok("FUSE", lossyfs::available());
}

//! Reads and writes auxiliary JSON files. They never authorize a signature, so a node can run
//! without them.

use std::path::Path;
use std::{fs, io};

use raft_store::disk;
use raft_store::runtime::run_blocking;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::input::parse_untrusted_json;

/// Returns `None` if the file is missing, unreadable or damaged.
pub(crate) fn load<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let bytes = fs::read(path).ok()?;
    parse_untrusted_json(&bytes)
        .inspect_err(|_| tracing::warn!(file = %path.display(), "ignoring a damaged file"))
        .ok()
}

pub(crate) fn store(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let bytes = serde_json::to_vec(value)?;
    run_blocking(|| disk::write_atomically(path, &[&bytes]))
}

//! Locates the directory for results and logs.

use std::env;
use std::path::{Path, PathBuf};

/// Returns the directory for results: `QUORATE_CHAOS_OUT`, or `chaos` in the target directory.
pub fn results_dir() -> PathBuf {
    if let Some(directory) =
        env::var_os("QUORATE_CHAOS_OUT").filter(|directory| !directory.is_empty())
    {
        return PathBuf::from(directory);
    }

    // target/debug/quorate-chaos, or target/debug/deps/simulation-0123456789abcdef
    let program = env::current_exe().unwrap_or_default();
    // Every profile's directory contains Cargo's lock file.
    let profile = program
        .ancestors()
        .find(|directory| directory.join(".cargo-lock").exists());
    profile
        .and_then(Path::parent)
        .map_or_else(env::temp_dir, PathBuf::from)
        .join("chaos")
}

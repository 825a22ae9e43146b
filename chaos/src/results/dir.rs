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

    // A copy of this program on another machine has no checkout to write to.
    let Some(checkout) = Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .filter(|checkout| checkout.exists())
    else {
        return env::temp_dir().join("chaos");
    };

    let target = env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    checkout.join(target).join("chaos")
}

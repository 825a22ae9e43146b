//! Finds the PKCS#11 shim, the library in `hsm/shim` that tests load as their HSM module.
//!
//! Cargo tells a test where its package's programs are, but not where a library is, and `cargo
//! test` doesn't even build one that nothing links to. The only documented source for the path is
//! the JSON output of `cargo build`.
//!
//! **Invariant:** the path always comes from a build of the current source, so no test loads a
//! stale library.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use serde_json::Value;

/// The environment variable in which `run-tests` passes on the path from its own build, so that
/// its tests don't each have to run Cargo.
pub const SHIM: &str = "QUORATE_SHIM";

/// Returns the path of the shim. Under plain `cargo test`, the first call builds it.
///
/// # Panics
/// Panics if the shim doesn't compile.
pub fn shim() -> PathBuf {
    static PATH: LazyLock<PathBuf> =
        LazyLock::new(|| env::var_os(SHIM).map_or_else(build, PathBuf::from));
    PATH.clone()
}

fn build() -> PathBuf {
    let output = Command::new(env!("CARGO"))
        .args(["build", "--locked", "--package", "pkcs11-shim", "--lib"])
        .args(["--message-format", "json-render-diagnostics"])
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."))
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "cannot build the PKCS#11 shim:\n{}",
        String::from_utf8_lossy(&output.stderr)
    );

    let messages = String::from_utf8(output.stdout).unwrap();
    shim_built_in(&messages).unwrap_or_else(|| panic!("Cargo reported no shim:\n{messages}"))
}

/// Returns the path of the shim from the JSON messages of a build, if that build included it.
pub fn shim_built_in(messages: &str) -> Option<PathBuf> {
    messages.lines().find_map(|line| {
        let message: Value = serde_json::from_str(line).ok()?;
        if message.pointer("/target/name")? != "pkcs11_shim" {
            return None;
        }

        // The shim's unit tests have the same target, but their file is a program.
        let files = message.get("filenames")?.as_array()?;
        files
            .iter()
            .filter_map(Value::as_str)
            .find(|file| file.ends_with(env::consts::DLL_SUFFIX))
            .map(PathBuf::from)
    })
}

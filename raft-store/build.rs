//! Provides the RocksDB library, so that `make` and plain Cargo commands share one fast, cached
//! build of it.
//!
//! This only happens while `ROCKSDB_LIB_DIR` has the placeholder value from `.cargo/config.toml`.
//! Otherwise, `librocksdb-sys` links or compiles RocksDB in its usual way. Packaged releases, for
//! example, set the variable to a real directory.

use std::env;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const PLACEHOLDER: &str = "built-by-raft-store";
const SCRIPT: &str = "../deploy/rocksdb.sh";
const ARCHIVE: &str = "librocksdb.a";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    if env::var("ROCKSDB_LIB_DIR").as_deref() != Ok(PLACEHOLDER) {
        return Ok(());
    }

    // The script reads RocksDB's version from the lockfile.
    println!("cargo::rerun-if-changed=../Cargo.lock");
    println!("cargo::rerun-if-changed={SCRIPT}");
    println!("cargo::rerun-if-env-changed=CXX");
    let cached = compile()?;

    // Link against a copy, so that deleting the cache doesn't break an existing target directory.
    let out_dir = env::var("OUT_DIR")?;
    fs::copy(cached, Path::new(&out_dir).join(ARCHIVE))?;
    println!("cargo::rustc-link-search=native={out_dir}");
    Ok(())
}

/// Compiles RocksDB unless it is already cached, and returns the path of the archive.
fn compile() -> Result<PathBuf, Box<dyn Error>> {
    let target = env::var("TARGET")?;
    if target != env::var("HOST")? && env::var_os("CXX").is_none() {
        return Err(
            format!("to cross-compile RocksDB, set CXX to a C++ compiler for {target}").into(),
        );
    }

    let mut script = Command::new("sh");
    script.arg(SCRIPT).stderr(Stdio::inherit());
    // `make dev` and the tests share one build, because optimizing costs more time than it saves.
    if env::var("PROFILE")? != "release" {
        script.env("ROCKSDB_UNOPTIMIZED", "yes");
    }

    let output = script.output()?;
    if !output.status.success() {
        let message = "cannot compile RocksDB; run `deploy/prerequisites.sh build` to check for \
                       missing packages";
        return Err(message.into());
    }
    Ok(Path::new(String::from_utf8(output.stdout)?.trim_end()).join(ARCHIVE))
}

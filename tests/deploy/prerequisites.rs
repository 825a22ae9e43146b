//! How `deploy/prerequisites.sh` decides whether bindgen can run.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use tempfile::TempDir;

use crate::support::world::directory;

/// What `prerequisites.sh build` printed, if it failed.
type Outcome = Result<(), String>;

/// Returns a directory of all programs on the `PATH` except clang and apt-get, so that the script
/// has to rely on libclang, and can't install anything.
fn programs_without_clang_or_apt() -> TempDir {
    let programs = directory();
    for dir in env::split_paths(&env::var_os("PATH").unwrap()) {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let link = programs.path().join(entry.file_name());
            let is_hidden = entry.file_name() == "clang" || entry.file_name() == "apt-get";
            if !is_hidden && !link.is_symlink() {
                symlink(entry.path(), link).unwrap();
            }
        }
    }
    programs
}

fn check_prerequisites(libclang_path: Option<&Path>) -> Outcome {
    // On some systems, the directories that the script adds contain every program.
    let script = include_str!("../../deploy/prerequisites.sh").replace(":/usr/sbin:/sbin", "");
    let script_path = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/prerequisites.sh");
    let programs = programs_without_clang_or_apt();

    let output = Command::new("/bin/sh")
        .args(["-c", &script, script_path, "build"])
        .env("PATH", programs.path())
        .env_remove("LIBCLANG_PATH")
        .envs(libclang_path.map(|path| ("LIBCLANG_PATH", path)))
        .output()
        .unwrap();
    if output.status.success() {
        return Ok(());
    }
    Err(String::from_utf8(output.stderr).unwrap())
}

fn hide_clang_headers() {
    test_kit::shell(
        "for dir in /usr/lib*/clang /usr/lib*/llvm*/lib*/clang /usr/include/clang; do
             [ ! -d $dir ] || mount -t tmpfs empty $dir
         done",
    );
}

/// Ubuntu 24.04 is in this state, because it comes with bpftrace.
#[test]
#[ignore = "needs network namespaces"]
fn libclang_without_its_headers_is_reported_as_missing() {
    test_kit::in_private_network(|| {
        hide_clang_headers();

        let error = check_prerequisites(None).unwrap_err();
        assert!(error.contains("packages: libclang-dev clang "), "{error}");
    });
}

#[test]
#[ignore = "needs Debian's libclang-dev"]
fn libclang_with_its_headers_needs_no_clang_command() {
    let is_installed = Path::new("/usr/share/doc/libclang-dev").exists();
    test_kit::require("Debian's libclang-dev", is_installed);

    assert_eq!(check_prerequisites(None), Ok(()));
}

#[test]
fn libclang_path_must_be_the_library_or_its_directory() {
    let dir = directory();
    let error = check_prerequisites(Some(dir.path())).unwrap_err();
    assert!(error.contains("contains no libclang"), "{error}");

    let library = dir.path().join("libclang.so.21.1");
    fs::write(&library, "").unwrap();
    assert_eq!(check_prerequisites(Some(dir.path())), Ok(()));
    assert_eq!(check_prerequisites(Some(&library)), Ok(()));
}

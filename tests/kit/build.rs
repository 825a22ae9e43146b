//! Generates the macro `with_release_scripts!`, so that a new row in the table of releases gets its
//! own tests. Rust's test harness can't add tests at run time.

#![expect(clippy::panic, reason = "a malformed table must fail the build")]

#[path = "src/releases/table.rs"]
mod table;

use std::error::Error;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

fn main() -> Result<(), Box<dyn Error>> {
    // Cargo also runs this script again whenever the table changes, because it is compiled in.
    println!("cargo::rerun-if-changed=build.rs");

    let mut scripts = Vec::new();
    for (version, commit) in table::rows() {
        // The oldest scripts are named after their commits, and released files are never renamed.
        let is_named_by_commit = Path::new(&format!("../invocations/{commit}.sh")).exists();
        let name = if is_named_by_commit { commit } else { version };

        let test = format!("the_script_for_{}", name.replace(['.', '-'], "_"));
        scripts.push(format!(r#"{test}: "{name}.sh" of "{version}","#));
    }
    let scripts = scripts.join(" ");

    let out_dir = PathBuf::from(std::env::var("OUT_DIR")?);
    writeln!(
        File::create(out_dir.join("release_scripts.rs"))?,
        r#"
        /// Calls a macro with `test_name: "SCRIPT" of "VERSION",` for each release.
        #[macro_export]
        macro_rules! with_release_scripts {{
            ($callback:ident) => {{ $callback! {{ {scripts} }} }};
        }}"#
    )?;
    Ok(())
}

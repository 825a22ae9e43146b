//! Reads the repository's source code.

use std::fs;
use std::path::{Path, PathBuf};

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns all Rust source code in a file or directory, including tests and comments.
pub(crate) fn sources(path: &Path) -> String {
    if path.extension().is_some_and(|extension| extension == "rs") {
        return fs::read_to_string(path).unwrap();
    }

    let is_generated = ["target", ".git", "node_modules"]
        .iter()
        .any(|name| path.ends_with(name));
    if is_generated || !path.is_dir() {
        return String::new();
    }
    fs::read_dir(path)
        .unwrap()
        .map(|entry| sources(&entry.unwrap().path()))
        .collect()
}

/// Returns the spans of `line` that are enclosed in `quote`.
pub(crate) fn between(line: &str, quote: char) -> impl Iterator<Item = &str> {
    line.split(quote).skip(1).step_by(2)
}

/// Maps to a file, such as `["ui", "text"]` to `src/ui/text.rs`.
pub(crate) type ModulePath = Vec<String>;

pub(crate) struct Module {
    pub(crate) path: ModulePath,
    /// The source without tests and comments.
    pub(crate) code: String,
}

/// Returns the modules of the crate in `directory`, including its root.
pub(crate) fn modules(directory: &str) -> Vec<Module> {
    let mut modules = Vec::new();
    read_modules(&root().join(directory).join("src"), &[], &mut modules);
    modules
}

/// Returns the modules of the end-to-end tests, without the other crates in their directory.
pub(crate) fn end_to_end_modules() -> Vec<Module> {
    let dir = root().join("tests");
    let main = fs::read_to_string(dir.join("main.rs")).unwrap();
    let is_declared = |name: &String| main.contains(&format!("\nmod {name};"));

    let mut modules = Vec::new();
    read_modules(&dir, &[], &mut modules);
    modules.retain(|module| module.path.first().is_some_and(is_declared));
    modules
}

fn read_modules(dir: &Path, parent: &[String], modules: &mut Vec<Module>) {
    for entry in fs::read_dir(dir).unwrap() {
        let file = entry.unwrap().path();
        let mut path = parent.to_vec();
        match file.file_stem().unwrap().to_str().unwrap() {
            "tests" => continue,
            "lib" | "main" => {}
            name => path.push(name.to_owned()),
        }

        if file.is_dir() {
            read_modules(&file, &path, modules);
        } else if file.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(file).unwrap();
            let lines = text
                .split("mod tests {")
                .next()
                .unwrap()
                .split_inclusive('\n');
            let code = lines
                .filter(|line| !line.trim().starts_with("//"))
                .collect();
            modules.push(Module { path, code });
        }
    }
}

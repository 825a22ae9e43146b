//! Enforces the layering of this crate's modules, and keeps I/O out of the pure crates.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::{Path, PathBuf};

/// A module can import only the modules listed after it.
const ORDER: [&str; 21] = [
    "run",
    "admin",
    "ops",
    "facts",
    "api",
    "witness",
    "sign",
    "cluster",
    "http",
    "peers",
    "hello",
    "keys",
    "metrics",
    "request",
    "config",
    "octez_node",
    "input",
    "log_limiter",
    "exit",
    "admission",
    "http_client",
];

const PURE_DEPENDENCIES: [&str; 9] = [
    "anstyle",
    "hex",
    "maud",
    "rules",
    "serde",
    "tabwriter",
    "textwrap",
    "tezos",
    "thiserror",
];

/// Returns the code of each file under `path`, without tests and comments.
fn sources(path: &Path) -> Vec<(PathBuf, String)> {
    if path.file_stem().unwrap() == "tests" {
        return Vec::new();
    }
    if path.is_dir() {
        return fs::read_dir(path)
            .unwrap()
            .flat_map(|entry| sources(&entry.unwrap().path()))
            .collect();
    }

    let text = fs::read_to_string(path).unwrap();
    let before_tests = text.split("mod tests {").next().unwrap();
    let lines: Vec<_> = before_tests
        .lines()
        .filter(|line| !line.trim().starts_with("//"))
        .collect();
    vec![(path.to_owned(), lines.join("\n"))]
}

fn layer(module: &str) -> Option<usize> {
    ORDER.iter().position(|name| *name == module)
}

/// Returns the modules that `code` refers to as `crate::a` or `crate::{a, b}`.
fn imported_modules(code: &str) -> Vec<&str> {
    let mut modules = Vec::new();
    for rest in code.split("crate::").skip(1) {
        if let Some(group) = rest.strip_prefix('{') {
            let paths = group.split('}').next().unwrap();
            modules.extend(paths.split(", ").map(first_identifier));
        } else {
            modules.push(first_identifier(rest));
        }
    }
    modules
}

fn first_identifier(path: &str) -> &str {
    path.split(|c: char| !c.is_alphanumeric() && c != '_')
        .next()
        .unwrap()
}

#[test]
fn modules_import_only_from_lower_layers() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for (path, code) in sources(&root) {
        if path.ends_with("lib.rs") {
            continue;
        }

        let module_path = path.strip_prefix(&root).unwrap().with_extension("");
        let own_layer = layer(module_path.iter().next().unwrap().to_str().unwrap());
        assert!(
            own_layer.is_some(),
            "{} is missing from ORDER",
            path.display()
        );

        // A long enough chain of `super::` also reaches the crate root.
        let depth = module_path.iter().filter(|part| *part != "mod").count();
        let code = code.replace(&"super::".repeat(depth), "crate::");
        for name in imported_modules(&code) {
            assert!(
                layer(name) >= own_layer,
                "{} imports {name}, which is above it",
                path.display()
            );
        }
    }
}

#[test]
fn pure_crates_use_no_disk_network_clock_or_runtime() {
    for name in ["rules", "status"] {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(name);
        let manifest: toml::Table = fs::read_to_string(root.join("Cargo.toml"))
            .unwrap()
            .parse()
            .unwrap();
        let dependencies = manifest.get("dependencies").unwrap().as_table().unwrap();
        for dependency in dependencies.keys() {
            assert!(
                PURE_DEPENDENCIES.contains(&dependency.as_str()),
                "{name} uses {dependency}"
            );
        }

        for (path, code) in sources(&root.join("src")) {
            // The trait alone performs no I/O, and `tabwriter` needs it to fill a buffer.
            let code = code.replace("use std::io::Write as _;", "");
            for word in [
                "std::fs",
                "std::io",
                "std::env",
                "std::process",
                "Udp",
                "ToSocket",
                "Tcp",
                "Instant",
                "SystemTime",
            ] {
                assert!(!code.contains(word), "{} uses {word}", path.display());
            }
        }
    }
}

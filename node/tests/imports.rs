//! Holds the order of imports: between the folders of a node, and for the two pure crates.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::{Path, PathBuf};

/// A module imports only those after it.
const ORDER: [&str; 20] = [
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
    "exit",
    "admission",
    "http_client",
];

/// Returns the product code in a file or folder.
fn sources(path: &Path) -> Vec<(PathBuf, String)> {
    match path.file_stem().unwrap().to_str() {
        Some("tests") => Vec::new(),
        _ if path.is_dir() => fs::read_dir(path)
            .unwrap()
            .flat_map(|it| sources(&it.unwrap().path()))
            .collect(),
        _ => {
            let text = fs::read_to_string(path).unwrap();
            let code = text
                .split("mod tests {")
                .next()
                .unwrap()
                .lines()
                .filter(|it| !it.trim().starts_with("//"));
            vec![(path.to_owned(), code.collect::<Vec<_>>().join("\n"))]
        }
    }
}

#[test]
fn modules_import_only_from_lower_layers() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for (path, code) in sources(&root)
        .into_iter()
        .filter(|(path, _)| !path.ends_with("lib.rs"))
    {
        let inner = path.strip_prefix(&root).unwrap().with_extension("");
        let place = |name: &str| ORDER.iter().position(|it| *it == name);
        let own = place(inner.iter().next().unwrap().to_str().unwrap());
        assert!(
            own.is_some(),
            "{} has no place in the order",
            path.display()
        );
        let depth = inner.iter().filter(|part| *part != "mod").count();
        let code = code.replace(&"super::".repeat(depth), "crate::");
        for rest in code.split("crate::").skip(1) {
            let names = rest
                .strip_prefix('{')
                .map_or(rest, |list| list.split('}').next().unwrap());
            let names = names
                .split(", ")
                .take(if rest.starts_with('{') { usize::MAX } else { 1 });
            for name in names.map(|it| {
                it.split(|c: char| !c.is_alphanumeric() && c != '_')
                    .next()
                    .unwrap()
            }) {
                assert!(
                    place(name) >= own,
                    "{} imports {name}, which is above it",
                    path.display()
                );
            }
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
        for dependency in manifest
            .get("dependencies")
            .unwrap()
            .as_table()
            .unwrap()
            .keys()
        {
            assert!(
                ["hex", "maud", "rules", "serde", "tezos", "thiserror"].contains(&&**dependency),
                "{name} uses {dependency}"
            );
        }
        for (path, code) in sources(&root.join("src")) {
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

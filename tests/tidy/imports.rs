//! Enforces the layers of `cli` and `node`, keeps the test suites apart, and keeps I/O out of the
//! pure crates.

use std::collections::BTreeSet;
use std::fs;

use crate::source::{Module, ModulePath, end_to_end_modules, modules, root};

/// A top-level module can import only those after it.
const CLI_LAYERS: [&str; 11] = [
    "commands",
    "operations",
    "dev",
    "activation",
    "baker_host",
    "keys_file",
    "key_policy",
    "recovery",
    "local",
    "migrate",
    "ui",
];

const NODE_LAYERS: [&str; 29] = [
    "run",
    "admin",
    "ops",
    "facts",
    "api",
    "chain_monitor",
    "sign",
    "look_back",
    "records",
    "cluster",
    "http",
    "peers",
    "hello",
    "keys",
    "metrics",
    "request",
    "config",
    "octez_node",
    "side_file",
    "input",
    "log_limiter",
    "tasks",
    "exit",
    "admission",
    "json_file",
    "own_address",
    "resolver",
    "http_client",
    "tls_provider",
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

/// Returns the absolute form of every path in a module that starts with `crate` or `super`.
fn imports(module: &Module) -> Vec<ModulePath> {
    let is_delimiter = |character: char| !character.is_alphanumeric() && !"_:".contains(character);
    let mut imports = Vec::new();
    // The prefix of each open group, such as `crate::ui::`.
    let mut prefixes: Vec<String> = Vec::new();

    for token in module.code.split_inclusive(is_delimiter) {
        let prefix = prefixes.last().map_or("", String::as_str);
        let written = format!("{prefix}{}", token.trim_end_matches(is_delimiter));
        if token.ends_with("::{") {
            prefixes.push(written.clone());
        } else if token.ends_with('}') {
            prefixes.pop();
        }
        if !written.starts_with("crate::") && !written.starts_with("super::") {
            continue;
        }

        let mut path = module.path.clone();
        for segment in written.split("::") {
            match segment {
                "crate" => path.clear(),
                "super" => drop(path.pop()),
                name => path.push(name.to_owned()),
            }
        }
        imports.push(path);
    }
    imports
}

/// Returns the imports between sibling modules. A folder imports whatever its files do.
fn dependencies(modules: &[Module]) -> BTreeSet<(String, String)> {
    let mut dependencies = BTreeSet::new();
    for module in modules {
        for import in imports(module) {
            let common = module
                .path
                .iter()
                .zip(&import)
                .take_while(|(own, other)| own == other)
                .count();
            if let Some(from) = module.path.get(..=common)
                && let Some(to) = import.get(..=common)
                && modules.iter().any(|module| module.path == to)
            {
                dependencies.insert((from.join("::"), to.join("::")));
            }
        }
    }
    assert!(!dependencies.is_empty());
    dependencies
}

#[test]
fn a_layer_imports_only_those_below_it() {
    for (directory, layers) in [("cli", CLI_LAYERS.as_slice()), ("node", &NODE_LAYERS)] {
        let place = |name: &str| layers.iter().position(|layer| *layer == name);
        for Module { path, .. } in modules(directory) {
            assert!(
                path.first().is_none_or(|name| place(name).is_some()),
                "{path:?} has no place in the layers of {directory}"
            );
        }
        for (from, to) in dependencies(&modules(directory)) {
            assert!(
                place(&from) <= place(&to),
                "{from} imports {to}, which is above it in {directory}"
            );
        }
    }
}

#[test]
fn no_command_imports_another() {
    for (from, to) in dependencies(&modules("cli")) {
        let is_command = to.starts_with("commands::") && !to.starts_with("commands::shared");
        assert!(!is_command, "{from} imports {to}");
    }
}

#[test]
fn no_test_suite_imports_another() {
    for (from, to) in dependencies(&end_to_end_modules()) {
        let is_within_suite = to.contains("::");
        assert!(
            is_within_suite || to == "support",
            "{from} imports {to}; move what they share to tests/support"
        );
    }
}

#[test]
fn the_cli_has_no_import_cycles() {
    // Prune the ends of every chain of imports, until only cycles remain.
    let mut remaining = dependencies(&modules("cli"));
    loop {
        let before = remaining.clone();
        remaining.retain(|(from, to)| {
            before.iter().any(|(_, imported)| imported == from)
                && before.iter().any(|(importer, _)| importer == to)
        });
        if remaining == before {
            break;
        }
    }
    assert!(remaining.is_empty(), "{remaining:?}");
}

#[test]
fn only_commands_parse_arguments_and_only_ui_prints() {
    let reserved = [
        ("clap::", "commands"),
        ("io::stdout", "ui"),
        ("io::stderr", "ui"),
        ("is_terminal()", "ui"),
        ("anstream::", "ui"),
        ("indicatif::", "ui"),
    ];
    for Module { path, code } in modules("cli") {
        for (word, layer) in reserved {
            assert!(
                path.first().is_none_or(|name| name == layer) || !code.contains(word),
                "{path:?} uses {word}"
            );
        }
        assert!(
            !code.contains("#[arg(skip"),
            "{path:?} keeps state in its arguments"
        );
    }
}

#[test]
fn pure_crates_use_no_disk_network_clock_or_runtime() {
    for name in ["rules", "status"] {
        let manifest: toml::Table = fs::read_to_string(root().join(name).join("Cargo.toml"))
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

        for Module { path, code } in modules(name) {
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
                assert!(!code.contains(word), "{path:?} in {name} uses {word}");
            }
        }
    }
}

//! Enforces the layers of the crate.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// A top-level module can import only those after it.
const ORDER: [&str; 11] = [
    "commands",
    "operations",
    "dev",
    "activation",
    "baker_host",
    "server_order",
    "keys_file",
    "recovery",
    "local",
    "migrate",
    "ui",
];

/// Maps to a file, such as `["ui", "text"]` to `src/ui/text.rs`.
type ModulePath = Vec<String>;

struct Module {
    path: ModulePath,
    /// The source without tests and comments.
    code: String,
}

fn modules() -> Vec<Module> {
    let mut modules = Vec::new();
    read_modules(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("src"),
        &[],
        &mut modules,
    );
    modules
}

fn read_modules(dir: &Path, parent: &[String], modules: &mut Vec<Module>) {
    for entry in fs::read_dir(dir).unwrap() {
        let file = entry.unwrap().path();
        let mut path = parent.to_vec();
        match file.file_stem().unwrap().to_str().unwrap() {
            "lib" | "main" | "tests" => continue,
            "mod" => {}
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
fn dependencies() -> BTreeSet<(String, String)> {
    let modules = modules();
    let mut dependencies = BTreeSet::new();
    for module in &modules {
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
    assert!(dependencies.contains(&("commands".to_owned(), "operations".to_owned())));
    dependencies
}

#[test]
fn a_layer_imports_only_those_below_it() {
    let place = |name: &str| ORDER.iter().position(|layer| *layer == name);
    for Module { path, .. } in modules() {
        assert!(
            place(&path[0]).is_some(),
            "{path:?} has no place in the order"
        );
    }
    for (from, to) in dependencies() {
        assert!(
            place(&from) <= place(&to),
            "{from} imports {to}, which is above it"
        );
    }
}

#[test]
fn no_command_imports_another() {
    for (from, to) in dependencies() {
        let is_command = to.starts_with("commands::") && !to.starts_with("commands::shared");
        assert!(!is_command, "{from} imports {to}");
    }
}

#[test]
fn there_are_no_import_cycles() {
    // Prune the ends of every chain of imports, until only cycles remain.
    let mut remaining = dependencies();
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
    for Module { path, code } in modules() {
        for (word, layer) in reserved {
            assert!(
                path[0] == layer || !code.contains(word),
                "{path:?} uses {word}"
            );
        }
        assert!(
            !code.contains("#[arg(skip"),
            "{path:?} keeps state in its arguments"
        );
    }
}

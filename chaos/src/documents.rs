//! Checks that the tests and scenarios that the documentation names exist.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Appends all Rust source code in a directory to `text`.
fn sources(directory: &Path, text: &mut String) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if path.is_dir() && !["target", ".git", "node_modules"].contains(&name) {
            sources(&path, text);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            text.push_str(&fs::read_to_string(&path).unwrap());
        }
    }
}

/// Returns the texts between two equal characters, for example backticks.
fn between(line: &str, quote: char) -> impl Iterator<Item = &str> {
    line.split(quote).skip(1).step_by(2)
}

/// Returns whether a name in backticks is that of a test. Only tests have such long names here.
fn is_test(name: &str) -> bool {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    name.chars().all(plain) && name.split('_').count() > 3
}

#[test]
fn every_test_and_scenario_in_the_docs_exists() {
    let mut source = String::new();
    sources(&root(), &mut source);
    let page = "docs/dev/requirements.md";
    let text = fs::read_to_string(root().join(page)).unwrap();
    let tests: BTreeSet<&str> = text.lines().flat_map(|line| between(line, '`')).collect();
    for test in tests.into_iter().filter(|name| is_test(name)) {
        let exists = source.contains(&format!("fn {test}("));
        assert!(exists, "{page} names the test {test}, which does not exist");
    }
    let rows = text.lines().filter(|line| line.starts_with("| R"));
    for scenario in rows.flat_map(|line| between(line, '"')) {
        let exists = source.contains(&format!("name: \"{scenario}\""));
        assert!(
            exists,
            "{page} names the scenario {scenario:?}, which does not exist"
        );
    }
}

/// The table of requirements has a test for each of them, or "none" and a reason.
#[test]
fn every_requirement_has_a_test_or_a_reason() {
    let text = fs::read_to_string(root().join("docs/dev/requirements.md")).unwrap();
    let mut number = 0;
    for line in text.lines().filter(|line| line.starts_with("| R")) {
        number += 1;
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let [_, name, requirement, covered, missing, _] = cells.as_slice() else {
            panic!("not four cells: {line}");
        };
        assert_eq!(*name, format!("R{number}"));
        assert!(!requirement.is_empty());
        let tested = between(covered, '`').any(is_test) || covered.contains("README");
        assert!(
            tested || (*covered == "none" && !missing.is_empty()),
            "{line}"
        );
    }
    assert_eq!(number, 48);
}

fn has_heading(page: &Path, anchor: &str) -> bool {
    let is_dropped = |c: char| !c.is_alphanumeric() && !" -_".contains(c);
    let text = fs::read_to_string(page).unwrap().to_lowercase();
    text.lines().any(|line| {
        line.starts_with('#') && line.replace(is_dropped, "").trim().replace(' ', "-") == anchor
    })
}

#[test]
fn every_file_that_the_docs_name_exists() {
    let files = ["", "docs", "docs/dev"]
        .map(|dir| fs::read_dir(root().join(dir)).unwrap())
        .into_iter()
        .flatten()
        .map(|file| file.unwrap().path());
    let readme = fs::read_to_string(root().join("README.md")).unwrap();
    for path in files.filter(|path| path.extension().is_some_and(|end| end == "md")) {
        let document = path.strip_prefix(root()).unwrap().display().to_string();
        let is_listed = readme.contains(&format!("]({document}) |"));
        assert!(
            is_listed || !document.starts_with("docs"),
            "the table in README.md lacks {document}"
        );
        let text = fs::read_to_string(&path).unwrap();
        for name in text.lines().flat_map(|line| between(line, '`')) {
            let is_source = name.contains('/') && name.ends_with(".rs") && !name.contains('*');
            assert!(
                !is_source || root().join(name).exists(),
                "{document} names {name}, which is not there"
            );
        }
        for link in text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split(')').next())
        {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            if link.starts_with("http") {
                continue;
            }
            let target = if file.is_empty() {
                path.clone()
            } else {
                path.with_file_name(file)
            };
            assert!(
                target.exists(),
                "{document} links to {link}, which is not there"
            );
            assert!(
                heading.is_empty() || has_heading(&target, heading),
                "{document} links to {link}: no such heading"
            );
        }
    }
}

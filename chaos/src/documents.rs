//! Checks the documentation's references to tests, scenarios, source files and other pages.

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

/// Returns the spans of `line` that are enclosed in `quote`.
fn between(line: &str, quote: char) -> impl Iterator<Item = &str> {
    line.split(quote).skip(1).step_by(2)
}

/// Guesses whether a name refers to a test. Nothing else on the page has such a long snake_case
/// name.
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

/// A requirement without a test must say "none" and give a reason.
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

    assert_eq!(number, 51);
}

fn has_heading(page: &Path, anchor: &str) -> bool {
    let is_dropped = |c: char| !c.is_alphanumeric() && !" -_".contains(c);
    let text = fs::read_to_string(page).unwrap().to_lowercase();
    text.lines().any(|line| {
        line.starts_with('#') && line.replace(is_dropped, "").trim().replace(' ', "-") == anchor
    })
}

fn markdown_pages() -> impl Iterator<Item = PathBuf> {
    let folders = fs::read_dir(root().join("docs"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_dir());
    [root(), root().join("docs")]
        .into_iter()
        .chain(folders)
        .flat_map(|dir| fs::read_dir(dir).unwrap())
        .map(|file| file.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
}

fn assert_link_resolves(page: &Path, link: &str) {
    let (file, heading) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() {
        page.to_owned()
    } else {
        page.with_file_name(file)
    };

    let document = page.strip_prefix(root()).unwrap().display();
    assert!(target.exists(), "{document} links to {link}: no such file");
    assert!(
        heading.is_empty() || has_heading(&target, heading),
        "{document} links to {link}: no such heading"
    );
}

#[test]
fn every_file_that_the_docs_name_exists() {
    let contents = fs::read_to_string(root().join("docs/SUMMARY.md")).unwrap();

    for path in markdown_pages() {
        let document = path.strip_prefix(root()).unwrap().display().to_string();
        let name = path.file_name().unwrap().display().to_string();
        assert!(
            name == "SUMMARY.md" || contents.contains(&format!("/{name})")),
            "{document} is missing from docs/SUMMARY.md"
        );

        let text = fs::read_to_string(&path).unwrap();
        for name in text.lines().flat_map(|line| between(line, '`')) {
            let is_source = name.contains('/') && name.ends_with(".rs") && !name.contains('*');
            assert!(
                !is_source || root().join(name).exists(),
                "{document} mentions {name}, which does not exist"
            );
        }

        let links = text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.starts_with("http")) {
            assert_link_resolves(&path, link);
        }
    }
}

#[test]
fn every_pointer_in_a_message_leads_to_the_manual() {
    let mut source = String::new();
    for directory in ["cli/src", "node/src", "status/src"] {
        sources(&root().join(directory), &mut source);
    }

    let calls: Vec<_> = ["manual::page(", "manual::section("]
        .iter()
        .flat_map(|function| source.split(function).skip(1))
        .collect();
    assert!(!calls.is_empty());
    for call in calls {
        let (call, _) = call.split_once(')').unwrap();
        let mut arguments = between(call, '"');
        let name = format!("{}.md", arguments.next().unwrap());
        let Some(page) = markdown_pages().find(|page| page.ends_with(&name)) else {
            panic!("a message points to {name}, which does not exist");
        };

        if let Some(heading) = arguments.next() {
            let text = fs::read_to_string(page).unwrap();
            assert!(
                text.contains(&format!("# {heading}\n")),
                "{name} has no section {heading:?}"
            );
        }
    }
}

#[test]
fn every_mutant_in_the_audit_guide_exists() {
    let source = fs::read_to_string(root().join("rules/src/mutant.rs")).unwrap();
    let words: BTreeSet<_> = source.split(|c: char| !c.is_alphanumeric()).collect();

    let guide = fs::read_to_string(root().join("docs/dev/audit-guide.md")).unwrap();
    let last_cells = guide.lines().filter_map(|line| line.rsplit('|').nth(1));
    let mutants: Vec<_> = last_cells.flat_map(|cell| between(cell, '`')).collect();
    assert!(!mutants.is_empty());
    for mutant in mutants {
        assert!(words.contains(mutant), "there is no mutant {mutant}");
    }
}

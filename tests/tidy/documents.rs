//! Checks the documentation's references to tests, scenarios, source files and other pages.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::source::{between, root, sources};

/// Guesses whether a name refers to a test. Nothing else on the page has such a long snake_case
/// name.
fn is_test(name: &str) -> bool {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    name.chars().all(plain) && name.split('_').count() > 3
}

#[test]
fn every_test_and_scenario_in_the_docs_exists() {
    let source = sources(&root());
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

/// Returns the number of every requirement that ends a function's name, as `_r8` does.
fn tested_requirements() -> BTreeSet<usize> {
    sources(&root())
        .split("fn ")
        .filter_map(|rest| {
            let (name, _) = rest.split_once('(')?;
            let (_, number) = name.rsplit_once("_r")?;
            number.parse().ok()
        })
        .collect()
}

/// The gaps of a requirement without a test must begin with "No test, because".
#[test]
fn every_requirement_has_a_test_or_a_reason() {
    let text = fs::read_to_string(root().join("docs/dev/requirements.md")).unwrap();
    let mut tested = tested_requirements();

    let mut number = 0;
    for line in text.lines().filter(|line| line.starts_with("| R")) {
        number += 1;
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let [_, name, requirement, gaps, _] = cells.as_slice() else {
            panic!("not three cells: {line}");
        };

        assert_eq!(*name, format!("R{number}"));
        assert!(!requirement.is_empty());
        assert_ne!(
            tested.remove(&number),
            gaps.starts_with("No test, because "),
            "{name} needs either a test whose name ends in _r{number}, or a reason: {line}"
        );
    }

    assert_eq!(number, 56);
    assert!(
        tested.is_empty(),
        "tests name these requirements, which do not exist: {tested:?}"
    );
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
        source.push_str(&sources(&root().join(directory)));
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

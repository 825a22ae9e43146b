//! Checks the audit guide against the code that it lists.

use std::fs;

use crate::source::{between, root, sources};

fn guide() -> String {
    fs::read_to_string(root().join("docs/dev/audit-guide.md")).unwrap()
}

/// Returns the source code of every file and module that `text` names.
fn listed_code(text: &str) -> String {
    let mut code = String::new();
    for name in between(text, '`').filter(|name| name.contains("/src/")) {
        let path = root().join(name);
        assert!(path.exists(), "{name} does not exist");
        code.push_str(&sources(&path));

        let module_root = path.with_extension("rs");
        if path.is_dir() && module_root.exists() {
            code.push_str(&sources(&module_root));
        }
    }
    code
}

#[test]
fn the_code_of_each_claim_contains_its_mutants() {
    let guide = guide();
    let claims: Vec<_> = guide.lines().filter(|line| line.ends_with("` |")).collect();
    assert!(!claims.is_empty());

    for claim in claims {
        let code = listed_code(claim);
        for mutant in between(claim.rsplit('|').nth(1).unwrap(), '`') {
            assert!(
                code.contains(&format!("(Mutant::{mutant})")),
                "{mutant} is not in the code of {claim}"
            );
        }
    }
}

#[test]
fn every_mutant_hook_in_the_listed_code_can_be_skipped() {
    let guide = guide();
    let (_, claims) = guide.split_once("\n## 1. ").unwrap();
    let code = listed_code(claims);
    let lines: Vec<_> = code.lines().collect();
    assert!(code.contains("mutant::active("));

    for (index, line) in lines.iter().enumerate() {
        if !line.contains("mutant::active(") {
            continue;
        }

        let indent = line.strip_suffix(line.trim_start()).unwrap();
        let end = format!("{indent}}}");
        let following = lines.iter().skip(index);
        let last_line = following
            .clone()
            .find(|line| line.starts_with(&end))
            .unwrap();

        // An alternative in the condition would also apply to a release, unless it is a mutant.
        let statement: String = following
            .take_while(|line| *line != last_line)
            .copied()
            .collect();
        let has_alternative = statement.replace("|| mutant::active(", "").contains(" || ");
        assert!(
            line.trim_start().starts_with("if mutant::active(")
                && *last_line == end
                && !has_alternative,
            "write this hook as a separate `if` statement without `else`: {line}"
        );
    }
}

#[test]
fn the_scope_covers_all_the_code_that_a_claim_names() {
    let guide = guide();
    let (_, rest) = guide.split_once("\n## Scope\n").unwrap();
    let (scope, claims) = rest.split_once("\n## ").unwrap();
    let is_in_column = |column: usize, name: &str| {
        let module = format!("{}/", name.trim_end_matches(".rs"));
        let cells = scope.lines().filter_map(|row| row.split('|').nth(column));
        cells
            .flat_map(|cell| between(cell, '`'))
            .any(|listed| listed == name || module.starts_with(listed))
    };

    for name in between(claims, '`').filter(|name| name.contains("/src/")) {
        assert!(is_in_column(1, name) && !is_in_column(2, name), "{name}");
    }
}

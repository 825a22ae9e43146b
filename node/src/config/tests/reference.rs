//! Generates `docs/reference/configuration.md` from `deploy/node.toml`.
//!
//! Blank lines divide the example file into paragraphs. Each is either a `## Heading`, or a
//! Markdown comment followed by the TOML that it describes. `# name = value` is presented as a
//! default, which the tests in `examples.rs` verify. `#   name = value` and uncommented settings
//! are examples.

use std::collections::BTreeSet;

use test_kit::reference::assert_up_to_date;

use super::examples::setting_paths;

const EXAMPLE_FILE: &str = include_str!("../../../../deploy/node.toml");

const INTRODUCTION: &str = "\
# Configuration reference

<!-- Generated from deploy/node.toml. Edit that file, then run `make reference`. -->

This page describes every node setting. It is also available as an
[annotated example file](../../deploy/node.toml).";

#[test]
fn configuration_reference_is_up_to_date() {
    assert_up_to_date(
        "docs/reference/configuration.md",
        &Reference::generate().page(),
    );
}

#[test]
fn configuration_reference_covers_every_accepted_setting() {
    let mut accepted = setting_paths(&str::to_owned);
    assert!(
        accepted.contains("signer.limits.body_ms"),
        "nested settings weren't discovered: {accepted:?}"
    );
    // `keys` is an alias of `keystore`, so its settings are documented under that name.
    accepted.retain(|path| !path.starts_with("keys."));

    let reference = Reference::generate();
    let page = reference.page();
    // Aliases and the fields of inline tables are documented as list items.
    let is_list_item = |path: &str| page.contains(&format!("\n- `{path}`"));
    let missing: Vec<_> = accepted
        .difference(&reference.documented)
        .filter(|path| !is_list_item(path))
        .collect();
    assert!(
        missing.is_empty(),
        "describe {missing:?} in deploy/node.toml, then run `make reference`"
    );

    let unknown: Vec<_> = reference.documented.difference(&accepted).collect();
    assert!(
        unknown.is_empty(),
        "deploy/node.toml describes settings that don't exist: {unknown:?}"
    );
}

#[derive(Default)]
struct Reference {
    /// The page's Markdown blocks, after the introduction.
    blocks: Vec<String>,
    /// The dotted path of every table and setting seen so far.
    documented: BTreeSet<String>,
    /// The path of the current table with a trailing dot, or empty at the top level.
    prefix: String,
}

impl Reference {
    fn generate() -> Self {
        let mut reference = Self::default();
        // The first paragraph explains the example file's notation, which the page doesn't use.
        for paragraph in EXAMPLE_FILE.split("\n\n").skip(1) {
            reference.add_paragraph(paragraph.trim());
        }
        reference
    }

    fn page(&self) -> String {
        format!("{INTRODUCTION}\n\n{}\n", self.blocks.join("\n\n"))
    }

    fn add_paragraph(&mut self, paragraph: &str) {
        if paragraph.starts_with("## ") {
            self.blocks.push(paragraph.to_owned());
            return;
        }

        let is_toml = |line: &&str| table_name(line).is_some() || setting_name(line).is_some();
        let (toml, comment): (Vec<_>, Vec<_>) = paragraph.lines().partition(is_toml);
        assert!(
            !comment.is_empty(),
            "deploy/node.toml needs a comment above {paragraph:?}"
        );

        let description = markdown(&comment);
        let Some(first_line) = toml.first() else {
            self.blocks.push(description);
            return;
        };

        if let Some(table) = table_name(first_line) {
            self.prefix = format!("{table}.");
            self.documented.insert(table.to_owned());
            self.blocks.extend([description, code_block(&toml)]);
        } else {
            let heading = format!("### `{}`", self.paths(&toml).join("`, `"));
            self.blocks
                .extend([heading, description, default_or_example(&toml)]);
        }
        self.documented.extend(self.paths(&toml));
    }

    /// Returns the dotted paths of the settings in these lines.
    fn paths(&self, toml: &[&str]) -> Vec<String> {
        let names = toml.iter().copied().filter_map(setting_name);
        let mut paths: Vec<_> = names.map(|name| format!("{}{name}", self.prefix)).collect();
        paths.dedup();
        paths
    }
}

fn uncomment(line: &str) -> &str {
    line.trim_start_matches(['#', ' '])
}

fn table_name(line: &str) -> Option<&str> {
    let name = uncomment(line).strip_circumfix('[', ']')?;
    Some(name.trim_matches(['[', ']']))
}

fn setting_name(line: &str) -> Option<&str> {
    let (name, _) = uncomment(line).split_once(" = ")?;
    name.chars()
        .all(|character| character.is_ascii_alphanumeric() || character == '_')
        .then_some(name)
}

fn default_or_example(toml: &[&str]) -> String {
    if let [line] = toml
        && line.starts_with("# ")
        && !line.starts_with("#  ")
    {
        return format!("Default: `{}`", uncomment(line));
    }

    let label = if toml.len() == 1 {
        "Example"
    } else {
        "Examples (choose one)"
    };
    format!("{label}:\n\n{}", code_block(toml))
}

fn code_block(toml: &[&str]) -> String {
    let lines: Vec<_> = toml.iter().copied().map(uncomment).collect();
    format!("```toml\n{}\n```", lines.join("\n"))
}

/// Strips the comment markers, and turns each mention of `docs/NAME.md` into a link.
fn markdown(comment: &[&str]) -> String {
    let lines = comment
        .iter()
        .map(|line| line.strip_prefix("# ").unwrap_or_else(|| uncomment(line)));
    let mut text = lines.collect::<Vec<_>>().join("\n");

    while let Some((before, rest)) = text.split_once("docs/")
        && let Some((name, after)) = rest.split_once(".md")
    {
        text = format!("{before}[{name}.md](../{name}.md){after}");
    }
    text
}

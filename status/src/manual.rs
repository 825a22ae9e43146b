//! Pointers to the manual, for use in messages.
//!
//! Pass literals to these functions, so that `tests/tidy/documents.rs` can check that each page
//! and section exists.

/// Where the package installs the manual. Its pages are all in this one directory.
const DIRECTORY: &str = "/usr/share/doc/quorate";

/// Returns the path of a page. `name` has neither a folder nor an extension.
pub fn page(name: &str) -> String {
    format!("{DIRECTORY}/{name}.md")
}

/// Refers to a section of a page, as a phrase that can follow "see".
pub fn section(name: &str, heading: &str) -> String {
    format!("\"{heading}\" in {}", page(name))
}

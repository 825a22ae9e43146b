//! Keeps generated files, such as the reference pages, in sync with their sources.

use std::path::Path;
use std::{env, fs};

/// `make reference` sets this variable to rewrite the pages instead of checking them.
const REWRITE: &str = "QUORATE_REWRITE_REFERENCE";

/// Checks that a file, named from the repository's root, contains exactly the generated text.
///
/// # Panics
/// Panics if the page is out of date, or can't be read or rewritten.
#[expect(
    clippy::disallowed_methods,
    reason = "a generated page doesn't need to survive a power failure"
)]
pub fn assert_up_to_date(name: &str, generated: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(name);
    if env::var_os(REWRITE).is_some() {
        fs::write(path, generated).unwrap();
        return;
    }

    let stored = fs::read_to_string(path).unwrap();
    let advice = format!("{name} is out of date; run `make reference` to regenerate it");

    // Compare line by line first, so that a failure shows the difference rather than both pages.
    for (stored_line, generated_line) in stored.lines().zip(generated.lines()) {
        assert_eq!(stored_line, generated_line, "{advice}");
    }
    assert!(stored == generated, "{advice}");
}

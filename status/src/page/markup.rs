//! HTML helpers that several sections of the page use.

use maud::{Html, html};

/// Escapes text, and formats the parts between backticks as code.
pub(super) fn with_code(text: &str) -> Html {
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index.is_multiple_of(2) { (part) } @else { code { (part) } }
        }
    }
}

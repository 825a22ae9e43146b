//! The terminal: styled output, tables, progress and prompts.
//!
//! **Invariant:** text from outside this module can't emit a terminal code. Callers supply plain
//! strings and name a [`Style`]. The strings are escaped before any styling is added, and nothing
//! accepts text that is already styled. The status crate, which renders the overview for us,
//! follows the same rule.

pub mod output;
mod progress;
pub(crate) mod prompt;
mod screen;
mod stream;
mod table;
pub(crate) mod terminal;
mod text;

pub use self::progress::Progress;
pub(crate) use self::prompt::Prompt;
pub(crate) use self::screen::{LiveView, Screen};
pub use self::table::Table;
pub use self::text::{Style, Text};

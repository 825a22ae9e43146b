//! Renders text for a terminal or a pipe. The CLI prints everything through these types.
//!
//! **Invariant:** callers supply plain strings and name a [`Style`]. The strings are escaped before
//! they are styled, so the only control sequences in the output are our own.

mod overview;
mod screen;
mod styled;
mod table;

pub use self::screen::Screen;
pub use self::styled::{Style, Text};
pub use self::table::Table;

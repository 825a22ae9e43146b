//! The terminal: output streams, progress and prompts. [`status::text`] does the rendering.

pub mod output;
mod progress;
pub(crate) mod prompt;
pub(crate) mod screen;
mod stream;
pub(crate) mod terminal;

pub(crate) use status::text::Screen;
pub use status::text::{Style, Table, Text};

pub use self::progress::Progress;
pub(crate) use self::prompt::Prompt;
pub(crate) use self::screen::LiveView;

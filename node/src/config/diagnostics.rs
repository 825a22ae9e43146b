//! Configuration errors, formatted like a compiler's: `file:line: setting: message`.

use std::fmt;
use std::path::PathBuf;

/// An error in `node.toml`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Diagnostic {
    /// The line, counted from 1; 0 for the whole file.
    pub line: usize,
    /// The setting, such as `signer.listen`.
    pub field: String,
    /// What is wrong, and what to do.
    pub text: String,
}

/// All errors in a file, sorted by line. Never empty.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Diagnostics {
    pub file: PathBuf,
    pub errors: Vec<Diagnostic>,
}

impl std::error::Error for Diagnostics {}

impl fmt::Display for Diagnostics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = self.file.display();
        for (index, error) in self.errors.iter().enumerate() {
            if index > 0 {
                writeln!(f)?;
            }
            match error.line {
                0 => write!(f, "{file}: ")?,
                line => write!(f, "{file}:{line}: ")?,
            }
            if !error.field.is_empty() {
                write!(f, "{}: ", error.field)?;
            }
            f.write_str(&error.text)?;
        }
        Ok(())
    }
}

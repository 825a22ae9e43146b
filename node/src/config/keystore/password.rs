//! The source of a password or PIN.

use std::fmt;
use std::path::PathBuf;

use crate::config::checker::Checker;

/// Where to read a password or PIN. Secrets are never accepted on the command line or in
/// `node.toml` itself, where other users could read them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum PasswordSource {
    /// The first line of a file with mode 0600.
    File(PathBuf),
    /// A systemd credential, by name.
    Credential(String),
    /// An environment variable, by name.
    Variable(String),
}

impl fmt::Display for PasswordSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Credential(name) => write!(f, "the systemd credential {name}"),
            Self::Variable(name) => write!(f, "the environment variable {name}"),
        }
    }
}

pub(super) const SETTINGS: [&str; 3] =
    ["password_file", "password_credential", "password_variable"];

/// Requires exactly one of `sources` to be set. `name` is `password` or `pin`.
pub(super) fn check(
    name: &str,
    sources: impl IntoIterator<Item = Option<PasswordSource>>,
    prefix: &str,
    checker: &mut Checker<'_>,
) -> Option<PasswordSource> {
    let invalid_name = "the name can contain only letters, digits, '.', '-' and '_'";
    let mut sources = sources.into_iter().flatten();
    let (setting, problem) = match (sources.next(), sources.next()) {
        (Some(PasswordSource::File(path)), None) => {
            return Some(PasswordSource::File(checker.path(&path)));
        }
        (Some(PasswordSource::Credential(text)), None) if !is_valid_name(&text) => {
            ("credential", invalid_name.to_owned())
        }
        (Some(PasswordSource::Variable(text)), None) if !is_valid_name(&text) => {
            ("variable", invalid_name.to_owned())
        }
        (Some(source), None) => return Some(source),
        (None, _) => ("file", format!("no {name} source is configured")),
        (Some(_), Some(_)) => ("file", format!("the {name} has more than one source")),
    };

    checker.error(
        &format!("{prefix}.{name}_{setting}"),
        format!("{problem}; set exactly one of {name}_file, {name}_credential or {name}_variable"),
    );
    None
}

/// A credential's name is also its file name, so it must not be able to escape its directory.
fn is_valid_name(name: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    !name.is_empty() && name != "." && name != ".." && name.chars().all(plain)
}

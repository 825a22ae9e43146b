//! Interprets paths that were written in shell syntax but never expanded by a shell.

use std::env;
use std::path::{Path, PathBuf};

use nix::unistd::User;
use tezos::user_input::trim;

/// Trims a path and expands a leading `~` or `~user`. Rejects unexpanded variables such as `$HOME`.
pub fn expand_path(input: &str) -> Result<PathBuf, String> {
    let text = trim(input);
    if let Some(name) = find_shell_variable(text) {
        return Err(format!(
            "{name} looks like an unexpanded shell variable; use its value instead"
        ));
    }

    let Some(rest) = text.strip_prefix('~') else {
        return Ok(text.into());
    };
    let (user, relative) = rest.split_once('/').unwrap_or((rest, ""));
    let home = home(user)
        .filter(|home| home.is_absolute())
        .ok_or_else(|| format!("~{user} has no home directory; use an absolute path"))?;
    Ok(home.join(relative.trim_start_matches('/')))
}

/// Returns the home directory of `user`, or of the current user if the name is empty.
fn home(user: &str) -> Option<PathBuf> {
    if user.is_empty() {
        return env::home_dir();
    }

    Some(User::from_name(user).ok()??.dir)
}

/// Like [`expand_path`], but for a command-line argument. It accepts an existing file with `$` in
/// its name.
pub fn expand_path_argument(input: &str) -> Result<PathBuf, String> {
    match expand_path(input) {
        Ok(_) if input.is_empty() => {
            Err("the path is empty; check for an unset shell variable".to_owned())
        }
        Err(_) if Path::new(input).exists() => Ok(input.into()),
        result => result,
    }
}

/// Describes the first shell variable in `text`, for use in an error message.
fn find_shell_variable(text: &str) -> Option<String> {
    let starts_name = |c: char| c.is_ascii_alphabetic() || matches!(c, '_' | '{');
    let ends_name = |c: char| !c.is_ascii_alphanumeric() && !matches!(c, '_' | '{' | '}');

    let after_dollar = text
        .split('$')
        .skip(1)
        .find(|rest| rest.starts_with(starts_name))?;
    let name = after_dollar.split(ends_name).next()?;

    // Quote only uppercase names. Anything else could be part of a misplaced password.
    if name.contains(char::is_lowercase) {
        Some("a name after `$`".to_owned())
    } else {
        Some(format!("${name}"))
    }
}

/// Returns whether a directory entry is hidden, and so isn't one of the files that the operator
/// meant. For example, macOS adds `._NAME` beside every file that it copies to a USB stick.
pub fn is_hidden(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

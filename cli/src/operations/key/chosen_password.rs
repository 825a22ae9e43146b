//! The password that a user chooses for an offline copy of their keys, in `quorate key split` and
//! `quorate key rotate --generate`.

use std::collections::BTreeSet;

use node::exit::{Exit, ExitError};
use node::keys::password::Password;

use super::passwords::Passwords;
use crate::Result;
use crate::ui::{output, prompt};

const RECOMMENDED_LENGTH: usize = 12;
const RECOMMENDED_DISTINCT_CHARACTERS: usize = 6;

/// What a password protects.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    FullKey,
    NewKeys,
}

/// Returns the first password in `--password-file`, or prompts for one.
///
/// A poor choice only causes a warning.
pub(crate) fn read(passwords: &Passwords, purpose: Purpose) -> Result<Password> {
    let mut lines = passwords.read()?.into_iter();
    let password = match lines.next() {
        Some(password) => password,
        None => prompt(purpose)?,
    };

    if lines.next().is_some() {
        output::warning(
            "the password file contains several lines; the first nonempty line is the password",
        );
    }
    if let Some(oddity) = password.hidden_character_hint() {
        output::warning(&format!(
            "the password has {oddity}, which you must reproduce exactly to open the key"
        ));
    }
    if is_weak(password.as_bytes()) {
        let (file, advice) = match purpose {
            Purpose::FullKey => (
                "whole.key",
                ". Use `--whole-key FILE` to get a generated password",
            ),
            Purpose::NewKeys => ("the saved keys", ""),
        };
        output::warning(&format!(
            "the password has fewer than {RECOMMENDED_LENGTH} characters or too few different \
             ones, so anyone who obtains {file} could guess it{advice}"
        ));
    }
    Ok(password)
}

fn is_weak(password: &[u8]) -> bool {
    password.len() < RECOMMENDED_LENGTH
        || BTreeSet::from_iter(password).len() < RECOMMENDED_DISTINCT_CHARACTERS
}

fn prompt(purpose: Purpose) -> Result<Password> {
    if !prompt::has_terminal() {
        return Err(match purpose {
            Purpose::FullKey => ExitError::new(
                Exit::Password,
                "there is no terminal to prompt for a password; use `--whole-key FILE` to store \
                 the key under a generated password, or `--password-file` to choose your own",
            ),
            Purpose::NewKeys => prompt::missing_options_error("--password-file FILE"),
        });
    }

    loop {
        if let Some(password) = prompt_twice(purpose)? {
            return Ok(password);
        }
        match purpose {
            // Someone in the middle of a guided command would type the next attempt into a shell.
            Purpose::NewKeys => output::paragraph("The passwords differ. Try again."),
            Purpose::FullKey => {
                return Err(ExitError::new(
                    Exit::Password,
                    "the passwords differ; nothing was written",
                ));
            }
        }
    }
}

/// Returns the password, unless the two answers differ.
fn prompt_twice(purpose: Purpose) -> Result<Option<Password>> {
    // If both answers are typed ahead, the first prompt receives them together.
    let typed = prompt::password(match purpose {
        Purpose::FullKey => "New password for the full key: ",
        Purpose::NewKeys => "Choose a password for the new keys: ",
    })?;
    let password = Password::first_line(typed.as_bytes(), "the password")?;
    let confirmation = match Password::all_lines(typed.as_bytes(), "the password")?
        .into_iter()
        .nth(1)
    {
        Some(confirmation) => confirmation,
        None => prompt::password("Repeat the password: ")?,
    };

    Ok((confirmation.as_bytes() == password.as_bytes()).then_some(password))
}

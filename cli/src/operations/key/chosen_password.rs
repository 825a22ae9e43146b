//! The password that a user chooses for an offline copy of their keys, in `quorate key split` and
//! `quorate key rotate --generate`.

use std::collections::BTreeSet;

use node::exit::{Exit, ExitError};
use node::keys::password::Password;
use status::phrasing::capitalize;
use zeroize::Zeroizing;

use super::passwords::Passwords;
use crate::Result;
use crate::ui::{output, prompt};

// These rule out only the worst choices. Whoever obtains the file can guess at it offline.
const LENGTH_MIN: usize = 12;
const DISTINCT_CHARACTERS_MIN: usize = 6;

/// What a password protects.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    FullKey,
    NewKeys,
}

/// Returns the first password in `--password-file`, or prompts for one.
pub(crate) fn read(passwords: &Passwords, purpose: Purpose) -> Result<Password> {
    let mut lines = passwords.read()?.into_iter();
    let password = match lines.next() {
        Some(password) => check_strength(password, purpose)?,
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
    Ok(password)
}

fn check_strength(password: Password, purpose: Purpose) -> Result<Password> {
    let text = Zeroizing::new(String::from_utf8_lossy(password.as_bytes()).into_owned());
    let distinct = BTreeSet::from_iter(text.chars());
    if text.chars().count() >= LENGTH_MIN && distinct.len() >= DISTINCT_CHARACTERS_MIN {
        return Ok(password);
    }

    let (file, alternative) = match purpose {
        Purpose::FullKey => (
            "whole.key",
            ", or use `--whole-key FILE` to get a generated one",
        ),
        Purpose::NewKeys => ("the saved keys", ""),
    };
    Err(ExitError::new(
        Exit::Password,
        format!(
            "anyone who obtains {file} could guess this password. Choose one with {}{alternative}",
            rule()
        ),
    ))
}

fn rule() -> String {
    format!("at least {LENGTH_MIN} characters, including {DISTINCT_CHARACTERS_MIN} different ones")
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

    output::paragraph(&format!("The password needs {}.", rule()));
    loop {
        if let Some(password) = prompt_twice(purpose)? {
            match check_strength(password, purpose) {
                Ok(password) => return Ok(password),
                Err(error) => prompt::remark(&capitalize(&format!("{error}."))),
            }
            continue;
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

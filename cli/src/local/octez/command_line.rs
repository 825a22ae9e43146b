//! Recognizes bakers and signers by their command lines, and reconstructs the command line that a
//! systemd unit would run.

use std::collections::BTreeMap;
use std::path::PathBuf;

use nix::unistd::{Uid, User};

use crate::local::shell_command::{Inspection, ShellCommand, account};
use crate::local::systemd::{Properties, Unit, may_exist};

pub(super) type Environment = BTreeMap<String, String>;

/// How a program is or would be started.
pub(super) struct Invocation {
    pub(super) argv: Vec<String>,
    pub(super) environment: Environment,
    pub(super) user: Uid,
    pub(super) working_dir: PathBuf,
}

impl Invocation {
    /// Returns `None` if the unit has no command, or its user has no account.
    pub(super) fn from_unit(unit: &Unit) -> Inspection<Option<Self>> {
        let properties =
            unit.show("ExecStart,User,Environment,EnvironmentFiles,WorkingDirectory")?;
        let files = read_environment_files(unit, &properties)?;
        Ok(Self::from_properties(unit, &properties, &files))
    }

    fn from_properties(unit: &Unit, properties: &Properties, files: &[String]) -> Option<Self> {
        let user = unit.user().or_else(|| configured_user(properties))?;
        let environment = unit_environment(properties, files, user)?;

        // systemd prints `{ path=... ; argv[]=COMMAND ; ignore_errors=... }`.
        let exec_start = properties.values("ExecStart").next()?;
        let (_, rest) = exec_start.split_once("argv[]=")?;
        let command = rest.split(" ; ignore_errors=").next()?;

        Some(Self {
            argv: split_words(&expand_variables(command, &environment)),
            environment,
            user,
            working_dir: working_dir(properties, user)?,
        })
    }
}

#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Kind {
    Baker,
    OctezSigner,
    /// Signatory or TezSign.
    OtherSigner,
}

impl Kind {
    /// Classifies a command line. `executables` are the words that could name the program, which
    /// can follow an interpreter.
    pub(super) fn detect<'a>(
        words: &[String],
        mut executables: impl Iterator<Item = &'a String>,
    ) -> Option<Self> {
        let contains = |phrase: &[&str]| words.windows(phrase.len()).any(|window| window == phrase);

        if contains(&["run", "with", "local", "node"]) || contains(&["run", "remotely"]) {
            return Some(Self::Baker);
        }
        for protocol in ["http", "https", "socket", "local"] {
            if contains(&["launch", protocol, "signer"]) {
                return Some(Self::OctezSigner);
            }
        }

        let is_other_signer = executables.any(|word| match file_name(word) {
            "signatory" => contains(&["serve"]),
            name => name.starts_with("tezsign") && contains(&["run"]),
        });
        is_other_signer.then_some(Self::OtherSigner)
    }
}

pub(in crate::local) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

pub(super) fn sets_wallet_variable(word: &str) -> bool {
    word.starts_with("HOME=") || word.starts_with("TEZOS_CLIENT_DIR=")
}

/// Parses `NAME=VALUE` assignments, which may be quoted, and have spaces around the `=` as in
/// systemd's environment files. Later ones take precedence.
pub(super) fn parse_environment<'a>(assignments: impl Iterator<Item = &'a str>) -> Environment {
    assignments
        .filter_map(|assignment| assignment.trim().split_once('='))
        .map(|(name, value)| (name.trim_end(), value.trim().trim_matches(['"', '\''])))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

/// Resolves a system unit's `User=`, which is a name or a number and defaults to root.
fn configured_user(properties: &Properties) -> Option<Uid> {
    let Some(name) = properties.values("User").find(|name| !name.is_empty()) else {
        return Some(Uid::from_raw(0));
    };

    match name.parse() {
        Ok(uid) => Some(Uid::from_raw(uid)),
        Err(_) => Some(User::from_name(name).ok()??.uid),
    }
}

fn working_dir(properties: &Properties, user: Uid) -> Option<PathBuf> {
    // A prefix marks a directory that is allowed to be missing.
    let setting = properties
        .values("WorkingDirectory")
        .next()
        .unwrap_or_default();
    Some(match setting.trim_start_matches(['!', '-']) {
        "" => "/".into(),
        "~" => account(user)?.dir,
        dir => dir.into(),
    })
}

fn read_environment_files(unit: &Unit, properties: &Properties) -> Inspection<Vec<String>> {
    // A user unit can name any file, so read the files with that user's permissions.
    let reader = unit.user().unwrap_or_else(Uid::effective);
    properties
        .values("EnvironmentFiles")
        .filter_map(|value| value.rsplit_once(" ("))
        .filter(|(path, _flags)| may_exist(path))
        .map(|(path, _flags)| ShellCommand::for_user(reader, ["cat", "--", path]).query(&unit.name))
        .collect()
}

fn unit_environment(properties: &Properties, files: &[String], user: Uid) -> Option<Environment> {
    let home = format!("HOME={}", account(user)?.dir.display());
    let inline = Vec::from_iter(
        properties
            .values("Environment")
            .filter_map(shlex::split)
            .flatten(),
    );
    let inline = inline.iter().map(String::as_str);
    let from_files = files.iter().flat_map(|file| file.lines());
    Some(parse_environment(
        [home.as_str()].into_iter().chain(inline).chain(from_files),
    ))
}

/// Substitutes `$NAME`, `${NAME}` and `${NAME:-DEFAULT}`.
fn expand_variables(command: &str, environment: &Environment) -> String {
    let mut parts = command.split('$');
    let mut expanded = parts.next().unwrap_or_default().to_owned();

    for part in parts {
        let (variable, rest) = split_variable(part);
        let (name, default) = variable.split_once(":-").unwrap_or((variable, ""));
        expanded.push_str(environment.get(name).map_or(default, String::as_str));
        expanded.push_str(rest);
    }
    expanded
}

/// Splits the text after a `$` into the variable and whatever follows it.
fn split_variable(text: &str) -> (&str, &str) {
    if let Some(braced) = text.strip_prefix('{')
        && let Some(parts) = braced.split_once('}')
    {
        return parts;
    }

    let end = text
        .find(|character: char| !character.is_ascii_alphanumeric() && character != '_')
        .unwrap_or(text.len());
    text.split_at(end)
}

/// Splits a command, which may be an inline shell script, just well enough to find a program and
/// its options. Quoting is discarded.
fn split_words(command: &str) -> Vec<String> {
    let mut words = Vec::new();
    for word in command.split_whitespace() {
        let word = word.replace(['"', '\'', '\\', ';'], "");

        // The program can appear in an assignment, as in `CMD=/usr/bin/octez-baker`.
        match word.split_once("=/") {
            Some((_, path)) if !word.starts_with('-') && !sets_wallet_variable(&word) => {
                words.push(format!("/{path}"))
            }
            Some(_) | None => words.push(word),
        }
    }
    words
}

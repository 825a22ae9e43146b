//! Splits an Octez command line into its parts:
//! `PROGRAM [GLOBAL OPTIONS] COMMAND [OPTIONS] [KEYS]`.
//!
//! Position matters, because short options are reused. For example, `-P` is the node's port before
//! the command and a PID file after it, and a shell in front of the program has its own `-c`.

use super::command_line::{file_name, sets_wallet_variable};

/// The options of a baker's command that take no value.
const BAKER_SWITCHES: [&str; 6] = [
    "--allow-signing-delay",
    "--keep-alive",
    "-K",
    "--node-version-check-bypass",
    "--record-state",
    "--without-dal",
];

pub(super) struct Arguments<'a> {
    /// All words before the command, including any launcher such as `sudo`.
    prefix: Vec<&'a str>,
    /// The words between the program and the command, or all of them if there is no command.
    global: Vec<&'a str>,
    command: Option<Command<'a>>,
    /// The words after the command.
    rest: Vec<&'a str>,
}

#[derive(Clone, Copy)]
enum Command<'a> {
    BakeWithLocalNode,
    BakeRemotely,
    LaunchSigner { protocol: &'a str },
}

impl<'a> Arguments<'a> {
    pub(super) fn new(argv: &'a [String]) -> Self {
        let words: Vec<_> = argv.iter().map(String::as_str).collect();
        for start in 0..words.len() {
            let (before, from_start) = words.split_at(start);
            if let Some((command, rest)) = Command::strip(from_start) {
                let (_launcher, global) = before.split_at(launcher_len(before));
                return Self {
                    prefix: before.to_vec(),
                    global: global.to_vec(),
                    command: Some(command),
                    rest: rest.to_vec(),
                };
            }
        }

        Self {
            prefix: Vec::new(),
            global: words,
            command: None,
            rest: Vec::new(),
        }
    }

    /// Returns the value of an option before the command, by its long and its short name.
    pub(super) fn global_option(&self, names: [&str; 2]) -> Option<&'a str> {
        find_option(&self.global, names)
    }

    pub(super) fn has_global_switch(&self, names: [&str; 2]) -> bool {
        self.global.iter().any(|word| names.contains(word))
    }

    /// Returns the value of an option after the command.
    pub(super) fn command_option(&self, names: [&str; 2]) -> Option<&'a str> {
        find_option(&self.rest, names)
    }

    /// Returns whether the launcher changes the user, variables or directory that select the
    /// wallet.
    pub(super) fn launcher_selects_wallet(&self) -> bool {
        let has_word = |names: &[&str]| {
            self.prefix
                .iter()
                .any(|word| names.contains(&file_name(word)))
        };
        let changes_environment = has_word(&["su", "sudo", "runuser", "source", "."])
            || self.prefix.iter().any(|word| sets_wallet_variable(word));

        let path = self
            .global_option(["--config-file", "-c"])
            .or_else(|| self.global_option(["--base-dir", "-d"]));
        match path {
            // We may have expanded `$HOME` for the unit's user instead of the launcher's.
            Some(path) if path.starts_with("/root/") => changes_environment,
            Some(path) => !path.starts_with('/') && (changes_environment || has_word(&["cd"])),
            None => changes_environment,
        }
    }

    /// Returns whether a signer's command goes to another program, which can add its own options.
    pub(super) fn is_wrapped_signer(&self) -> bool {
        let is_signer =
            |word: &&str| ["octez-signer", "tezos-signer", "signer"].contains(&file_name(word));
        self.signer_protocol().is_some() && !self.prefix.iter().any(is_signer)
    }

    /// Returns the protocol in `launch PROTOCOL signer`.
    pub(super) fn signer_protocol(&self) -> Option<&'a str> {
        match self.command? {
            Command::LaunchSigner { protocol } => Some(protocol),
            Command::BakeWithLocalNode | Command::BakeRemotely => None,
        }
    }

    /// Returns the aliases and addresses that a baker is told to use.
    pub(super) fn named_keys(&self) -> Vec<String> {
        let words_before_keys = match self.command {
            // The node's data directory comes first.
            Some(Command::BakeWithLocalNode) => 1,
            Some(Command::BakeRemotely) => 0,
            Some(Command::LaunchSigner { .. }) | None => return Vec::new(),
        };

        let mut positional = Vec::new();
        // An unknown option is assumed to take a value, which must not pass for a missing alias.
        let mut expects_value = false;
        for word in &self.rest {
            let is_option = word.starts_with('-');
            if !is_option && !expects_value {
                let name = word
                    .trim_start_matches("alias:")
                    .trim_start_matches("text:");
                positional.push(name.to_owned());
            }
            expects_value = is_option && !word.contains('=') && !BAKER_SWITCHES.contains(word);
        }
        positional.into_iter().skip(words_before_keys).collect()
    }
}

impl<'a> Command<'a> {
    /// Recognizes a command at the start of `words`, and returns it with the words after it.
    fn strip<'w>(words: &'w [&'a str]) -> Option<(Self, &'w [&'a str])> {
        match words {
            ["run", "with", "local", "node", rest @ ..] => Some((Self::BakeWithLocalNode, rest)),
            ["run", "remotely", rest @ ..] => Some((Self::BakeRemotely, rest)),
            ["launch", protocol, "signer", rest @ ..] => {
                Some((Self::LaunchSigner { protocol }, rest))
            }
            _ => None,
        }
    }
}

/// Counts the words that can't be the program's own options.
fn launcher_len(words: &[&str]) -> usize {
    // A wallet is often named after its program, so the search must end before that option.
    let program = words
        .iter()
        .take_while(|word| !["--base-dir", "-d"].contains(word))
        .position(|word| is_program(word));

    match (program, words) {
        // An interpreter can run under any name, but its inline script is no path.
        (_, [_, "-c", script, ..]) if script.contains(' ') && !script.starts_with('/') => 3,
        (Some(index), _) => index.saturating_add(1),
        (None, [shell, "-c", ..]) if ["sh", "bash", "dash"].contains(&file_name(shell)) => 2,
        (None, _) => 0,
    }
}

/// TezBake drops the `octez-` prefix. A plain `baker` is a user, though, as in `su baker -c`.
fn is_program(word: &str) -> bool {
    ["baker", "signer"].iter().any(|role| {
        word.ends_with(&format!("/{role}")) || file_name(word).starts_with(&format!("octez-{role}"))
    })
}

fn find_option<'a>(words: &[&'a str], names: [&str; 2]) -> Option<&'a str> {
    let mut words = words.iter().copied();
    while let Some(word) = words.next() {
        if let Some((name, value)) = word.split_once('=')
            && names.contains(&name)
        {
            return Some(value);
        }
        if names.contains(&word) {
            return words.next();
        }
    }
    None
}

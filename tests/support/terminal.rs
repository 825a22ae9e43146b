//! Runs a command in a pseudo-terminal and checks the session against a transcript.

use std::io::{BufReader, Read, Write as _};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;

use test_kit::wait_for_blocking;
use tezos::sanitize::shell_quote;

use crate::support::world::{PATIENCE, World, quorate};

/// Printed, with firewall rules, if adding nodes takes more than 20 seconds. That depends on how
/// busy the machine is, so transcripts leave it out.
const SLOW_JOIN_HINT: &str =
    "This is taking longer than usual. If your nodes have firewalls, run on each:";

/// A command that is running under script(1), with echo turned off.
pub(crate) struct Terminal {
    script: Child,
    words: Receiver<String>,
    /// Placeholders such as `$BAKER`, and their values.
    placeholders: Vec<(&'static str, String)>,
    seen: Vec<String>,
}

impl Terminal {
    /// Runs `quorate` with these arguments for one of the world's nodes.
    pub(crate) fn on_node(world: &World, id: u64, arguments: &str) -> Self {
        let mut shell = Command::new("sh");
        shell.arg("-c").env("SHELL", "/bin/sh");
        let program = shell_quote(quorate());
        let config = shell_quote(world.node(id).config());
        let line = format!("{program} --config {config} {arguments}");
        Self::open(shell, &line, Vec::new())
    }

    /// `shell` is `sh -c` with its environment.
    pub(crate) fn open(
        mut shell: Command,
        line: &str,
        placeholders: Vec<(&'static str, String)>,
    ) -> Self {
        test_kit::need("script");
        // Background jobs ignore SIGINT. Reset it so that Ctrl-C works even if the tests run as
        // one.
        shell
            .arg(r#"exec env --default-signal script -qef --echo never -c "exec $0" /dev/null"#)
            .arg(expand(&placeholders, line));
        let mut script = shell
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();

        let output = script.stdout.take().unwrap();
        let (sender, words) = channel();
        thread::spawn(move || forward_words(output, &sender));

        Self {
            script,
            words,
            placeholders,
            seen: Vec::new(),
        }
    }

    /// Asserts that the output matches `transcript` word by word, ignoring whitespace.
    ///
    /// - `«text»` types the text and presses Enter.
    /// - `*` matches any single word.
    /// - `...` skips output until the next expected word.
    #[track_caller]
    pub(crate) fn play(mut self, transcript: &str) -> Self {
        for part in expand(&self.placeholders, transcript).split('»') {
            let (shown, typed) = match part.split_once('«') {
                Some((shown, typed)) => (shown, Some(typed)),
                None => (part, None),
            };

            let mut may_skip = false;
            for expected in shown.split_whitespace() {
                if expected != "..." {
                    self.expect(expected, may_skip);
                }
                may_skip = expected == "...";
            }

            if let Some(typed) = typed {
                writeln!(self.script.stdin.as_ref().unwrap(), "{typed}").unwrap();
            }
        }
        self
    }

    #[track_caller]
    fn expect(&mut self, expected: &str, may_skip: bool) {
        while let Ok(word) = self.words.recv_timeout(PATIENCE * 2) {
            let matches = word == expected || expected == "*";
            self.seen.push(word);
            if matches {
                return;
            }
            if !may_skip {
                break;
            }
        }

        let rest: Vec<_> =
            std::iter::from_fn(|| self.words.recv_timeout(PATIENCE / 30).ok()).collect();
        panic!(
            "expected {expected:?} at the end of:\n{}\nwhich continues:\n{}",
            self.seen.join(" "),
            rest.join(" ")
        );
    }

    /// Plays the rest of the transcript, and asserts that the command then exits with `code`.
    #[track_caller]
    pub(crate) fn exits_with(self, code: i32, transcript: &str) {
        let mut terminal = self.play(transcript);
        if transcript.ends_with("...") {
            while let Ok(word) = terminal.words.recv_timeout(PATIENCE) {
                terminal.seen.push(word);
            }
        }

        let seen = terminal.seen.join(" ");
        assert_eq!(
            terminal.words.recv_timeout(PATIENCE),
            Err(RecvTimeoutError::Disconnected),
            "{seen}"
        );
        assert_eq!(terminal.wait().code(), Some(code), "{seen}");
    }

    /// Returns the PID of the command's parent process.
    pub(crate) fn id(&self) -> u32 {
        self.script.id()
    }

    pub(crate) fn press_ctrl_c(mut self) {
        self.script.stdin.as_ref().unwrap().write_all(&[3]).unwrap();
        assert!(!self.wait().success());
    }

    #[track_caller]
    fn wait(&mut self) -> ExitStatus {
        let exit_status = || {
            self.script
                .try_wait()
                .unwrap()
                .ok_or_else(|| self.seen.join(" "))
        };
        wait_for_blocking("the command to exit", PATIENCE, exit_status).unwrap()
    }

    /// Returns the most recently printed join command, without the leading `quorate`.
    pub(crate) fn join_command(&self) -> String {
        let mut lines = self.seen.windows(3).map(|words| words.join(" "));
        lines.rfind(|line| line.starts_with("join ")).unwrap()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.script.kill().and_then(|()| self.script.wait()).ok();
    }
}

/// Forwards a command's output word by word, without the lines that appear only when it is slow.
fn forward_words(output: impl Read, words: &Sender<String>) {
    let mut bytes = BufReader::new(output).bytes().map_while(Result::ok);
    let mut is_in_hint = false;
    while let Some(segment) = next_segment(&mut bytes) {
        let text = segment.trim();
        if text.is_empty() || is_progress(text) {
            continue;
        }

        is_in_hint = text == SLOW_JOIN_HINT || (is_in_hint && segment.starts_with("    "));
        if is_in_hint {
            continue;
        }
        for word in text.split_whitespace() {
            words.send(word.to_owned()).ok();
        }
    }
}

/// Reads to the end of a line or a prompt. Answers aren't echoed, so no newline follows a prompt.
fn next_segment(bytes: &mut impl Iterator<Item = u8>) -> Option<String> {
    let mut segment = Vec::new();
    for byte in bytes {
        segment.push(byte);
        if matches!(segment[..], [.., b'\n'] | [.., b':' | b'?', b' ']) {
            break;
        }
    }
    if segment.is_empty() {
        return None;
    }
    Some(String::from_utf8_lossy_owned(segment))
}

/// Recognizes lines such as "Starting the node..." and "Watching the chain... (0:58 left)".
fn is_progress(line: &str) -> bool {
    let Some((message, countdown)) = line.split_once("...") else {
        return false;
    };
    let verb = message.split(' ').next().unwrap_or_default();
    verb.ends_with("ing") && (countdown.is_empty() || countdown.ends_with(" left)"))
}

/// Replaces each placeholder with its value, in order.
pub(crate) fn expand(placeholders: &[(&str, String)], text: &str) -> String {
    let mut text = text.to_owned();
    for (name, value) in placeholders {
        text = text.replace(name, value);
    }
    text
}

#[test]
#[ignore = "in test-rest"]
fn transcripts_omit_only_timing_dependent_lines() {
    let output = format!(
        "Starting the node...\r\n\
         Ping URL: Watching the chain... (0:58 left)\r\n\
         {SLOW_JOIN_HINT}\r\n\r\n    ufw allow 7101\r\n\
         Signing starts soon.\r\n    quorate setup --baker tz...\r\n"
    );
    let (sender, words) = channel();
    forward_words(output.as_bytes(), &sender);

    assert_eq!(
        words.try_iter().collect::<Vec<_>>().join(" "),
        "Ping URL: Signing starts soon. quorate setup --baker tz..."
    );
}

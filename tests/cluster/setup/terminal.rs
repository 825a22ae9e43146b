//! Plays a transcript in a pseudo-terminal.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;

use test_kit::wait_for_blocking;

use crate::support::world::PATIENCE;

/// Printed, with firewall rules, if adding nodes takes more than 20 seconds. That depends on how busy the machine is, so
/// transcripts leave it out.
const SLOW_JOIN_HINT: &str = "This takes long. If your nodes have firewalls, run on each:";

/// A command in a terminal that does not repeat what is typed.
pub(super) struct Terminal {
    script: Child,
    words: Receiver<String>,
    /// Parts of a transcript, and what they really are.
    names: Vec<(&'static str, String)>,
    seen: Vec<String>,
}

impl Terminal {
    /// `shell` is `sh -c` with its environment.
    pub(super) fn open(mut shell: Command, line: &str, names: Vec<(&'static str, String)>) -> Self {
        // A command in the background of a script ignores SIGINT, and so would this one.
        shell
            .arg(r#"exec env --default-signal script -qef --echo never -c "exec $0" /dev/null"#)
            .arg(real(&names, line));
        let mut script = shell
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (mut output, (send, words)) =
            (BufReader::new(script.stdout.take().unwrap()), channel());
        thread::spawn(move || {
            let mut word = String::new();
            while let Ok([byte, ..]) = output.fill_buf() {
                match char::from(*byte) {
                    letter if !letter.is_whitespace() => word.push(letter),
                    _ if word.is_empty() => {}
                    _ => drop(send.send(std::mem::take(&mut word))),
                }
                output.consume(1);
            }
        });
        Self {
            script,
            words,
            names,
            seen: Vec::new(),
        }
    }

    /// Compares the output word by word, and types what stands between « and ». `*` is any word, `...` any number.
    #[track_caller]
    pub(super) fn play(mut self, transcript: &str) -> Self {
        for part in real(&self.names, transcript).split('»') {
            let (shown, typed) = part
                .split_once('«')
                .map_or((part, None), |(shown, typed)| (shown, Some(typed)));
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
            let fits = word == expected || expected == "*";
            self.seen.push(word.clone());
            if fits {
                return;
            }
            if may_skip {
                continue;
            }

            let mut hint = SLOW_JOIN_HINT.split(' ');
            if hint.next() != Some(&word) {
                break;
            }
            for hint_word in hint {
                self.expect(hint_word, false);
            }
            return self.expect(expected, true);
        }
        let rest: Vec<_> =
            std::iter::from_fn(|| self.words.recv_timeout(PATIENCE / 30).ok()).collect();
        panic!(
            "expected {expected:?} at the end of:\n{}\nwhich continues:\n{}",
            self.seen.join(" "),
            rest.join(" ")
        );
    }

    /// Plays the rest, after which the command ends with this code.
    #[track_caller]
    pub(super) fn ends(self, code: i32, transcript: &str) {
        let mut ended = self.play(transcript);
        while transcript.ends_with("...")
            && let Ok(word) = ended.words.recv_timeout(PATIENCE)
        {
            ended.seen.push(word);
        }
        let seen = ended.seen.join(" ");
        assert_eq!(
            ended.words.recv_timeout(PATIENCE),
            Err(RecvTimeoutError::Disconnected),
            "{seen}"
        );
        assert_eq!(ended.wait().code(), Some(code), "{seen}");
    }

    /// Returns the parent of the command.
    pub(super) fn id(&self) -> u32 {
        self.script.id()
    }

    pub(super) fn press_ctrl_c(mut self) {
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

    /// Returns the last line for other machines.
    pub(super) fn line(&self) -> String {
        let mut lines = self.seen.windows(3).map(|words| words.join(" "));
        lines.rfind(|line| line.starts_with("join ")).unwrap()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.script.kill().and_then(|()| self.script.wait()).ok();
    }
}

/// Replaces the names in a transcript.
pub(super) fn real(names: &[(&str, String)], text: &str) -> String {
    names.iter().fold(text.to_owned(), |text, (name, real)| {
        text.replace(name, real)
    })
}

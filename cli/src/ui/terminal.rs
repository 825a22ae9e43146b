//! Reads secrets from the terminal without echoing them.
//!
//! **Invariant:** no part of a paste is left for the shell, which would display it and save it in
//! its history.

use std::fs::File;
use std::io::{self, Read as _, Write as _};

use rustix::process::{Signal, getpid, kill_process};
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr,
};
use tezos::sanitize::escape_invisible;
use zeroize::Zeroizing;

/// Enough for a large baker's `secret_keys` file.
pub(crate) const SECRET_BYTES_MAX: usize = 256 * 1024;

// Read timeouts are in tenths of a second.
const NO_TIMEOUT: u8 = 0;
/// A pause of this length ends a paste.
const PAUSE: u8 = 3;
/// The pause after an empty line in an incomplete secret, where more input is likely.
const LONG_PAUSE: u8 = 10;
/// The pause after which there is no more input to discard.
const DISCARD_PAUSE: u8 = 1;

const CTRL_C: u8 = 0x03;
const CTRL_D: u8 = 0x04;
/// What Ctrl-D reads as if it was typed before we changed the terminal's mode.
const EARLY_CTRL_D: u8 = 0x00;
const CTRL_U: u8 = 0x15;
const BACKSPACE: u8 = 0x08;
const DELETE: u8 = 0x7f;

/// The terminal with echo turned off. Dropping it restores the mode and discards unread input.
struct SilentTerminal {
    file: File,
    original_mode: Termios,
}

impl SilentTerminal {
    fn open() -> io::Result<Self> {
        let file = File::options().read(true).write(true).open("/dev/tty")?;
        let terminal = Self {
            original_mode: tcgetattr(&file)?,
            file,
        };
        terminal.set_timeout(NO_TIMEOUT)?;
        Ok(terminal)
    }

    fn set_timeout(&self, tenths: u8) -> io::Result<()> {
        let mut mode = self.original_mode.clone();
        // Canonical mode limits a line to 4,096 bytes. We also handle Ctrl-C ourselves, because the
        // signal would leave echo turned off.
        mode.local_modes
            .remove(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG);
        mode.special_codes[SpecialCodeIndex::VMIN] = u8::from(tenths == NO_TIMEOUT);
        mode.special_codes[SpecialCodeIndex::VTIME] = tenths;
        Ok(tcsetattr(&self.file, OptionalActions::Now, &mode)?)
    }

    /// Returns the next byte, or `None` after a timeout or a hangup.
    fn read_byte(&self) -> io::Result<Option<u8>> {
        let mut byte = [0];
        let count = (&self.file).read(&mut byte)?;
        Ok((count == 1).then_some(byte[0]))
    }

    fn write(&self, text: &str) -> io::Result<()> {
        write!(&self.file, "{}", escape_invisible(text))
    }
}

impl Drop for SilentTerminal {
    fn drop(&mut self) {
        tcsetattr(&self.file, OptionalActions::Flush, &self.original_mode).ok();
    }
}

/// Prompts for a secret, and reads until the input pauses at the end of a line. While the text
/// `is_incomplete`, this prompts for the rest.
///
/// A newline alone can't end the input, because a pasted file has several. An empty answer to the
/// second prompt returns the text as it is, so that the operator can get out of the loop.
pub(crate) fn read_secret(
    question: &str,
    is_incomplete: impl Fn(&str) -> bool,
) -> io::Result<Zeroizing<String>> {
    let terminal = SilentTerminal::open()?;
    terminal.write(question)?;

    // The buffer must never grow, because reallocating would leave a copy of the secret behind.
    let mut bytes = Zeroizing::new(Vec::with_capacity(SECRET_BYTES_MAX));
    // The length of the input at the most recent prompt.
    let mut prompted_at = 0;
    loop {
        let new_input = bytes.get(prompted_at..).unwrap_or_default();
        let has_line = new_input.ends_with(b"\n");
        let has_nothing_to_add = prompted_at > 0 && new_input.trim_ascii().is_empty();
        let timeout = if !has_line {
            NO_TIMEOUT
        } else if has_nothing_to_add {
            LONG_PAUSE
        } else {
            PAUSE
        };
        terminal.set_timeout(timeout)?;

        match terminal.read_byte()? {
            None if has_line => {
                terminal.write("\n")?;
                let text = decode_secret(&bytes)?;
                if has_nothing_to_add || !is_incomplete(&text) {
                    return Ok(text);
                }

                terminal.write("no complete key yet; paste the rest, or press Enter: ")?;
                prompted_at = bytes.len();
            }
            // After some input, Ctrl-D acts like Enter instead of canceling.
            Some(CTRL_D | EARLY_CTRL_D) if !bytes.is_empty() && bytes.len() < SECRET_BYTES_MAX => {
                bytes.push(b'\n');
            }
            key @ (None | Some(CTRL_C | CTRL_D | EARLY_CTRL_D)) => {
                terminal.write("\n")?;
                // Restore echo first, because the signal ends the process without running `Drop`.
                drop(terminal);
                if key == Some(CTRL_C) {
                    kill_process(getpid(), Signal::INT).ok();
                }
                return Err(io::Error::other("canceled"));
            }
            Some(BACKSPACE | DELETE) => pop_character(&mut bytes),
            Some(CTRL_U) => bytes.clear(),
            Some(byte) => push_within_limit(&mut bytes, byte),
        }
        prompted_at = prompted_at.min(bytes.len());
    }
}

fn decode_secret(bytes: &[u8]) -> io::Result<Zeroizing<String>> {
    let text = node::input::decode_text(bytes)
        .map_err(|reason| io::Error::other(format!("the input {reason}")))?;
    if bytes.len() == SECRET_BYTES_MAX {
        return Err(io::Error::other("the input is too long"));
    }
    Ok(text)
}

/// Once the buffer is full, this keeps overwriting its last byte. Failing instead would leave the
/// rest of the paste to the shell, and we still need to see its final newline.
fn push_within_limit(bytes: &mut Vec<u8>, byte: u8) {
    bytes.truncate(SECRET_BYTES_MAX - 1);
    bytes.push(if byte == b'\r' { b'\n' } else { byte });
}

fn pop_character(utf8: &mut Vec<u8>) {
    while let Some(byte) = utf8.pop() {
        let is_continuation = byte & 0xc0 == 0x80;
        if !is_continuation {
            return;
        }
    }
}

/// Discards any pending input, including the rest of a paste that is still arriving.
pub(crate) fn discard_input() {
    if let Ok(terminal) = SilentTerminal::open()
        && terminal.set_timeout(DISCARD_PAUSE).is_ok()
    {
        while terminal.read_byte().is_ok_and(|byte| byte.is_some()) {}
    }
}

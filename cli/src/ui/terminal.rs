//! Reads secrets at the terminal.
//!
//! **Invariant:** nothing that was pasted is left for the shell, which would show it and keep it in its history.

use std::fs::File;
use std::io::{self, Read as _, Write as _};

use rustix::process::{Signal, getpid, kill_process};
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr,
};
use tezos::printed::visible;
use zeroize::Zeroizing;

/// More than the `secret_keys` of a large baker has.
pub(crate) const SECRET_BYTES_MAX: usize = 256 * 1024;

/// A paste has ended after this pause, in tenths of a second.
const PAUSE: u8 = 3;
/// The same after an empty line in a text that is not complete.
const LONG_PAUSE: u8 = 10;

/// The terminal, while it shows nothing that is typed. Dropping it discards the rest of the input.
struct Hidden {
    file: File,
    before: Termios,
}

impl Hidden {
    fn open() -> io::Result<Self> {
        let file = File::options().read(true).write(true).open("/dev/tty")?;
        let hidden = Self {
            before: tcgetattr(&file)?,
            file,
        };
        hidden.wait(0).map(|()| hidden)
    }

    /// Sets how long a read waits, in tenths of a second. 0 is without a limit.
    fn wait(&self, tenths: u8) -> io::Result<()> {
        let mut mode = self.before.clone();
        // Lines of the terminal have at most 4,096 bytes, and Ctrl-C would leave it without echo.
        mode.local_modes
            .remove(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG);
        mode.special_codes[SpecialCodeIndex::VMIN] = u8::from(tenths == 0);
        mode.special_codes[SpecialCodeIndex::VTIME] = tenths;
        Ok(tcsetattr(&self.file, OptionalActions::Now, &mode)?)
    }

    /// Returns the next byte, unless the time is over.
    fn byte(&self) -> io::Result<Option<u8>> {
        let mut byte = [0];
        Ok(((&self.file).read(&mut byte)? == 1).then_some(byte[0]))
    }
}

impl Drop for Hidden {
    fn drop(&mut self) {
        tcsetattr(&self.file, OptionalActions::Flush, &self.before).ok();
    }
}

/// Asks for a secret, and reads until a line has ended and nothing more comes. If the text then `continues`, it asks
/// for the rest.
pub(crate) fn secret(
    question: &str,
    continues: impl Fn(&str) -> bool,
) -> io::Result<Zeroizing<String>> {
    let terminal = Hidden::open()?;
    let say = |text: &str| write!(&terminal.file, "{}", visible(text));
    say(question)?;
    let (mut bytes, mut seen) = (Zeroizing::new(Vec::with_capacity(SECRET_BYTES_MAX)), 0);
    loop {
        let is_blank = bytes
            .get(seen..)
            .unwrap_or_default()
            .trim_ascii()
            .is_empty();
        let has_line = bytes.len() > seen && bytes.ends_with(b"\n");
        terminal.wait(match has_line {
            false => 0,
            true if is_blank && seen > 0 => LONG_PAUSE,
            true => PAUSE,
        })?;
        match terminal.byte()? {
            None if has_line => {
                say("\n")?;
                let text = node::input::text(&bytes)
                    .map_err(|what| io::Error::other(format!("the input {what}")))?;
                if bytes.len() == SECRET_BYTES_MAX {
                    return Err(io::Error::other("the input is too long"));
                } else if is_blank && seen > 0 || !continues(&text) {
                    return Ok(text);
                }
                say("no complete key yet; paste the rest, or press Enter: ")?;
                seen = bytes.len();
            }
            // Ctrl-D is 0 if it was typed ahead.
            Some(0 | 4) if !bytes.is_empty() && bytes.len() < SECRET_BYTES_MAX => bytes.push(b'\n'),
            // Ctrl-C, Ctrl-D, or the terminal is gone.
            end @ (None | Some(0 | 3 | 4)) => {
                say("\n")?;
                drop(terminal);
                end.filter(|end| *end == 3)
                    .map(|_| kill_process(getpid(), Signal::INT));
                return Err(io::Error::other("canceled"));
            }
            // Backspace takes all bytes of a character, and Ctrl-U everything.
            Some(8 | 0x7f) => while bytes.pop().is_some_and(|byte| byte & 0xc0 == 0x80) {},
            Some(0x15) => bytes.clear(),
            Some(byte) => {
                bytes.truncate(SECRET_BYTES_MAX - 1);
                bytes.push(if byte == b'\r' { b'\n' } else { byte });
            }
        }
        seen = seen.min(bytes.len());
    }
}

/// Discards the input, until a paste has ended.
pub(crate) fn discard_input() {
    if let Ok(terminal) = Hidden::open()
        && terminal.wait(1).is_ok()
    {
        while terminal.byte().is_ok_and(|byte| byte.is_some()) {}
    }
}

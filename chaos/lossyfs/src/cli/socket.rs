//! Receives and sends commands over a Unix socket, one line each.

use std::{
    fs,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    os::unix::{
        fs::{FileTypeExt as _, PermissionsExt as _},
        net::{UnixListener, UnixStream},
    },
    path::{Path, PathBuf},
    sync::mpsc::Sender,
    thread,
    time::{Duration, Instant},
};

use super::{
    command::{Response, execute},
    stop::StopReason,
};
use crate::control::Control;

/// How long a command waits for the socket.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum length of a line, in bytes.
const LINE_BYTES_MAX: u64 = 4096;

/// A socket that accepts commands. Dropping it removes its file.
pub(super) struct ControlSocket {
    listener: UnixListener,
    path: PathBuf,
}

impl Drop for ControlSocket {
    fn drop(&mut self) {
        // The file may have been removed already.
        let _gone: io::Result<()> = fs::remove_file(&self.path);
    }
}

/// Binds the socket, for this user only. Replaces a socket that no process uses, but no other file.
pub(super) fn listen(path: &Path) -> io::Result<ControlSocket> {
    let listener = match UnixListener::bind(path) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            if !fs::symlink_metadata(path)?.file_type().is_socket() {
                return Err(address_in_use(
                    "it exists and is not a socket; use another path for --control",
                ));
            }
            if UnixStream::connect(path).is_ok() {
                return Err(address_in_use(
                    "another lossyfs uses it; stop that one, or use another path for --control",
                ));
            }
            fs::remove_file(path)?;
            UnixListener::bind(path)?
        }
        bound => bound?,
    };
    let bound = ControlSocket {
        listener,
        path: path.to_owned(),
    };
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
    Ok(bound)
}

fn address_in_use(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::AddrInUse, text)
}

/// Answers commands in separate threads until the process ends.
pub(super) fn spawn_server(
    bound: &ControlSocket,
    control: Control,
    stop: Sender<StopReason>,
) -> io::Result<()> {
    let listener = bound.listener.try_clone()?;
    let accept = move || {
        for stream in listener.incoming().flatten() {
            let (control, stop) = (control.clone(), stop.clone());
            thread::spawn(move || serve_connection(&stream, &control, &stop));
        }
    };
    thread::Builder::new()
        .name("lossyfs-control".to_owned())
        .spawn(accept)
        .map(|_| ())
}

/// Sends a command and waits for the answer.
pub(super) fn send_command(path: &Path, line: &str) -> io::Result<String> {
    let mut stream = connect(path)?;
    writeln!(stream, "{line}")?;
    let mut answer = String::new();
    BufReader::new(stream).read_line(&mut answer)?;
    if answer.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(answer.trim_end().to_owned())
}

/// Connects to the socket. Waits for a while, because the file system may still be starting.
fn connect(path: &Path) -> io::Result<UnixStream> {
    let started = Instant::now();
    loop {
        let error = match UnixStream::connect(path) {
            Err(error) => error,
            connected => return connected,
        };
        let may_come = matches!(
            error.kind(),
            io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused
        );
        if !may_come {
            return Err(error);
        }
        if started.elapsed() > STARTUP_TIMEOUT {
            let text = format!(
                "no answer for {} s ({error}); start `lossyfs MOUNTPOINT --control {}` first",
                STARTUP_TIMEOUT.as_secs(),
                path.display()
            );
            return Err(io::Error::new(error.kind(), text));
        }
        thread::sleep(Duration::from_millis(10));
    }
}

/// Answers commands until the client closes the connection or sends an invalid line.
fn serve_connection(
    stream: &UnixStream,
    control: &Control,
    stop: &Sender<StopReason>,
) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let mut writer = stream;
    loop {
        let mut line = String::new();
        let read = reader.by_ref().take(LINE_BYTES_MAX).read_line(&mut line)?;
        if read == 0 {
            return Ok(());
        }
        match execute(line.trim_end(), control) {
            Ok(Response::Text(text)) => writeln!(writer, "{text}")?,
            Ok(Response::Stop) => {
                writeln!(writer, "ok")?;
                stop.send(StopReason::Command).map_err(io::Error::other)?;
            }
            Err(error) => writeln!(writer, "error: {error}")?,
        }
    }
}

//! Both ends of the control socket, a Unix socket on which each command and response is one line.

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

/// How long a client waits for a server that is still starting.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);

const LINE_BYTES_MAX: u64 = 4096;

/// A socket that accepts commands. Dropping it removes its file.
pub(super) struct ControlSocket {
    listener: UnixListener,
    path: PathBuf,
}

impl Drop for ControlSocket {
    fn drop(&mut self) {
        // The file may have been removed already.
        let _ignored: io::Result<()> = fs::remove_file(&self.path);
    }
}

/// Binds the socket and restricts it to the current user.
pub(super) fn listen(path: &Path) -> io::Result<ControlSocket> {
    let listener = match UnixListener::bind(path) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            remove_stale_socket(path)?;
            UnixListener::bind(path)?
        }
        result => result?,
    };

    // Take ownership of the file first, so that it's removed if the next step fails.
    let socket = ControlSocket {
        listener,
        path: path.to_owned(),
    };
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
    Ok(socket)
}

/// Removes `path` only if it's a socket without a listener, so that a typo can't destroy a file.
fn remove_stale_socket(path: &Path) -> io::Result<()> {
    if !fs::symlink_metadata(path)?.file_type().is_socket() {
        return Err(address_in_use(
            "the file exists and is not a socket; use another path for --control",
        ));
    }
    if UnixStream::connect(path).is_ok() {
        return Err(address_in_use(
            "another process is listening on it; stop that process, or use another path for \
             --control",
        ));
    }

    fs::remove_file(path)
}

fn address_in_use(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::AddrInUse, text)
}

/// Serves commands in the background until the process exits.
pub(super) fn spawn_server(
    socket: &ControlSocket,
    control: Control,
    stop: Sender<StopReason>,
) -> io::Result<()> {
    let listener = socket.listener.try_clone()?;

    thread::Builder::new()
        .name("lossyfs-control".to_owned())
        .spawn(move || {
            // Each connection has its own thread, because `wait-cut` blocks.
            for stream in listener.incoming().flatten() {
                let control = control.clone();
                let stop = stop.clone();
                thread::spawn(move || serve_connection(&stream, &control, &stop));
            }
        })?;
    Ok(())
}

/// Sends a command and waits for the response.
pub(super) fn send_command(path: &Path, line: &str) -> io::Result<String> {
    let mut stream = connect(path)?;
    writeln!(stream, "{line}")?;

    let mut response = String::new();
    BufReader::new(stream).read_line(&mut response)?;
    if response.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(response.trim_end().to_owned())
}

/// Connects to the socket, retrying in case the server is still starting.
fn connect(path: &Path) -> io::Result<UnixStream> {
    let started = Instant::now();
    loop {
        let error = match UnixStream::connect(path) {
            Err(error) => error,
            connected => return connected,
        };

        let may_be_starting = matches!(
            error.kind(),
            io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused
        );
        if !may_be_starting {
            return Err(error);
        }

        if started.elapsed() > STARTUP_TIMEOUT {
            let text = format!(
                "could not connect within {} s ({error}); start `lossyfs MOUNTPOINT --control {}` \
                 first",
                STARTUP_TIMEOUT.as_secs(),
                path.display()
            );
            return Err(io::Error::new(error.kind(), text));
        }

        thread::sleep(Duration::from_millis(10));
    }
}

/// Executes commands until the client disconnects or sends invalid UTF-8.
fn serve_connection(
    stream: &UnixStream,
    control: &Control,
    stop: &Sender<StopReason>,
) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let mut writer = stream;

    loop {
        let mut line = String::new();
        let length = reader.by_ref().take(LINE_BYTES_MAX).read_line(&mut line)?;
        if length == 0 {
            return Ok(());
        }

        match execute(line.trim_end(), control) {
            Ok(Response::Text(text)) => writeln!(writer, "{text}")?,
            Ok(Response::Stop) => {
                // Respond first, because the process exits soon after the main thread is notified.
                writeln!(writer, "ok")?;
                stop.send(StopReason::Command).map_err(io::Error::other)?;
            }
            Err(error) => writeln!(writer, "error: {error}")?,
        }
    }
}

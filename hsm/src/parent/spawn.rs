//! Spawns a [module process](crate), and reaps it when it exits.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;

use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tokio::sync::oneshot;

use super::LaunchConfig;

pub(super) type ExitReceiver = oneshot::Receiver<io::Result<ExitStatus>>;

/// Starts the process with `socket` as its standard input. Returns its pidfd and a receiver for its
/// exit status.
pub(super) async fn start(
    launch: &LaunchConfig,
    socket: UnixStream,
) -> io::Result<(OwnedFd, ExitReceiver)> {
    let (started, pidfd) = oneshot::channel();
    let (exited, exit) = oneshot::channel();
    let mut command = command(launch, socket);

    // The child asks for SIGKILL when its parent dies, but Linux ties that to the *thread* that
    // spawned it. Runtime threads come and go, so each child gets a dedicated thread.
    thread::Builder::new()
        .name("hsm".to_owned())
        .spawn(move || spawn_and_wait(&mut command, started, exited))?;

    let pidfd = pidfd.await.map_err(io::Error::other)?;
    Ok((pidfd?, exit))
}

fn command(launch: &LaunchConfig, socket: UnixStream) -> Command {
    let mut command = Command::new(&launch.program);
    command
        .args(&launch.arguments)
        .envs(&launch.set_env)
        .stdin(Stdio::from(OwnedFd::from(socket)))
        // The output of a module may contain the PIN.
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Ctrl-C must not reach the process: the node still signs while it drains.
        .process_group(0);

    for variable in &launch.remove_env {
        command.env_remove(variable);
    }
    command
}

fn spawn_and_wait(
    command: &mut Command,
    started: oneshot::Sender<io::Result<OwnedFd>>,
    exited: oneshot::Sender<io::Result<ExitStatus>>,
) {
    let result = command.spawn();

    // `command` still owns a copy of the child's end of the socket. Close it, or we would never see
    // EOF when the child exits.
    command.stdin(Stdio::null());

    let mut child = match result {
        Ok(child) => child,
        Err(error) => {
            started.send(Err(error)).ok();
            return;
        }
    };

    let sent = started.send(open_pidfd(&child));
    if sent.is_err() {
        // The caller has stopped waiting.
        child.kill().ok();
    }
    exited.send(child.wait()).ok();
}

fn open_pidfd(child: &Child) -> io::Result<OwnedFd> {
    let pid = i32::try_from(child.id())
        .ok()
        .and_then(Pid::from_raw)
        .ok_or(io::ErrorKind::NotFound)?;
    Ok(pidfd_open(pid, PidfdFlags::empty())?)
}

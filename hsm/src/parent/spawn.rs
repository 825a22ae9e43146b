//! Starts the module process.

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

/// Starts the process with this socket as its standard input. Returns its pidfd.
pub(super) async fn start(
    launch: &LaunchConfig,
    socket: UnixStream,
) -> io::Result<(OwnedFd, ExitReceiver)> {
    let (started, pidfd) = oneshot::channel();
    let (ended, exit) = oneshot::channel();
    let mut command = command(launch, socket);
    // The kernel kills the process when the thread that started it ends, and threads of a runtime
    // come and go. So it gets a thread that lives as long as the process.
    thread::Builder::new()
        .name("hsm".to_owned())
        .spawn(move || run(&mut command, started, ended))?;
    let pidfd = pidfd.await.map_err(io::Error::other)?;
    Ok((pidfd?, exit))
}

fn command(launch: &LaunchConfig, socket: UnixStream) -> Command {
    let mut command = Command::new(&launch.program);
    command
        .args(&launch.arguments)
        .envs(&launch.set)
        .stdin(Stdio::from(OwnedFd::from(socket)))
        // The output of a module may contain the PIN.
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Ctrl-C must not reach the process: the node still signs while it drains.
        .process_group(0);
    for variable in &launch.remove {
        command.env_remove(variable);
    }
    command
}

/// Starts the process, and waits until it has ended.
fn run(
    command: &mut Command,
    started: oneshot::Sender<io::Result<OwnedFd>>,
    ended: oneshot::Sender<io::Result<ExitStatus>>,
) {
    let child = command.spawn();
    // The command holds the child's end of the socket. While it is open, we would not see it
    // closed.
    command.stdin(Stdio::null());
    let mut child = match child {
        Ok(child) => child,
        Err(error) => return drop(started.send(Err(error))),
    };
    if started.send(open_pidfd(&child)).is_err() {
        // The caller has stopped waiting.
        child.kill().ok();
    }
    drop(ended.send(child.wait()));
}

fn open_pidfd(child: &Child) -> io::Result<OwnedFd> {
    let pid = i32::try_from(child.id())
        .ok()
        .and_then(Pid::from_raw)
        .ok_or(io::ErrorKind::NotFound)?;
    Ok(pidfd_open(pid, PidfdFlags::empty())?)
}

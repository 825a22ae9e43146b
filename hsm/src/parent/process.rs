//! A running module process: sends requests to it, and matches the responses.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as StdStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Signal, pidfd_send_signal};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use zeroize::Zeroizing;

use super::LaunchConfig;
use super::spawn::{self, ExitReceiver};
use crate::protocol::{self, HsmRequest, NumberedResponse, Secret};
use crate::{HsmError, HsmErrorKind};

/// How long to wait for the exit status after the socket was closed. Requests wait for it.
const EXIT_STATUS_TIMEOUT: Duration = Duration::from_millis(100);

type Response = Result<(Value, Secret), HsmError>;

/// A running module process. It is killed on drop.
#[derive(Debug)]
pub(super) struct Process {
    out: mpsc::UnboundedSender<Secret>,
    pending: Arc<Mutex<PendingRequests>>,
    next: AtomicU64,
    pidfd: Arc<OwnedFd>,
}

/// The requests without a response, by number; or how the process ended.
type PendingRequests = Result<BTreeMap<u64, PendingRequest>, HsmError>;

/// A request without a response. It stays here even if its sender has stopped waiting.
#[derive(Debug)]
struct PendingRequest {
    deadline: Instant,
    late: HsmError,
    sender: oneshot::Sender<Response>,
    /// Released with the response, not when the sender stops waiting: the module is still working.
    _permit: Option<OwnedSemaphorePermit>,
}

impl Process {
    pub(super) async fn start(launch: &LaunchConfig) -> Result<Self, HsmError> {
        let failed = |error: io::Error| {
            let what = format!("cannot start {}: {error}", launch.program.display());
            HsmError::new(HsmErrorKind::Process, what)
        };
        let (ours, theirs) = StdStream::pair().map_err(failed)?;
        ours.set_nonblocking(true).map_err(failed)?;
        let (read, write) = UnixStream::from_std(ours).map_err(failed)?.into_split();
        let (pidfd, exit) = spawn::start(launch, theirs).await.map_err(failed)?;
        let pidfd = Arc::new(pidfd);
        let pending = Arc::new(Mutex::new(Ok(BTreeMap::new())));
        let (out, frames) = mpsc::unbounded_channel();
        tokio::spawn(write_frames(write, frames));
        let reading = read_responses(read, exit, Arc::clone(&pending), Arc::clone(&pidfd));
        tokio::spawn(reading);
        Ok(Self {
            out,
            pending,
            next: AtomicU64::new(0),
            pidfd,
        })
    }

    /// Sends a request, and returns the JSON part of the response.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        request: HsmRequest,
        secret: &[u8],
        timeout: Duration,
    ) -> Result<T, HsmError> {
        let (value, _) = self.send(request, secret, timeout, None).await?;
        serde_json::from_value(value).map_err(|error| {
            let what = format!("the module process sent a response of the wrong type: {error}");
            HsmError::new(HsmErrorKind::Process, what)
        })
    }

    /// Sends a request, and returns both parts of the response. Keeps `permit` until the module has
    /// responded.
    pub(super) async fn send(
        &self,
        request: HsmRequest,
        secret: &[u8],
        timeout: Duration,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Response {
        let what = format!("the module did not respond to {request:?} within {timeout:?}");
        let late = HsmError::new(HsmErrorKind::TimedOut, what);
        let now = Instant::now();
        let deadline = now.checked_add(timeout).unwrap_or(now);
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let frame = protocol::encode(&(number, request), secret).map_err(socket_error)?;
        let (sender, response) = oneshot::channel();
        let sent = PendingRequest {
            deadline,
            late: late.clone(),
            sender,
            _permit: permit,
        };
        match &mut *self.pending.lock() {
            Ok(requests) => drop(requests.insert(number, sent)),
            Err(ended) => return Err(ended.clone()),
        }
        // If the process has ended, `read_responses` responds with how it ended.
        self.out.send(frame).ok();
        match timeout_at(deadline, response).await {
            Ok(Ok(response)) => response,
            Ok(Err(_dropped)) => Err(socket_error(io::ErrorKind::BrokenPipe.into())),
            Err(_elapsed) => Err(late),
        }
    }

    /// Returns an error if the process has ended or a response is late, even if nobody waits for
    /// it.
    pub(super) fn overdue(&self) -> Option<HsmError> {
        match &*self.pending.lock() {
            Ok(requests) => {
                let now = Instant::now();
                let overdue = requests.values().find(|request| request.deadline <= now);
                overdue.map(|request| request.late.clone())
            }
            Err(error) => Some(error.clone()),
        }
    }

    pub(super) fn kill(&self) {
        kill(&self.pidfd);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

fn kill(pidfd: &OwnedFd) {
    // It may have ended before.
    pidfd_send_signal(pidfd, Signal::KILL).ok();
}

/// Writes requests in a separate task: a request whose sender stops waiting must not be cut off.
async fn write_frames(mut write: OwnedWriteHalf, mut frames: mpsc::UnboundedReceiver<Secret>) {
    while let Some(frame) = frames.recv().await {
        if write.write_all(&frame).await.is_err() {
            return;
        }
    }
}

/// Passes responses to their senders until the process ends. Then tells all senders how it ended.
async fn read_responses(
    mut read: OwnedReadHalf,
    exit: ExitReceiver,
    pending: Arc<Mutex<PendingRequests>>,
    pidfd: Arc<OwnedFd>,
) {
    let problem = loop {
        let ((number, result), secret) = match read_response(&mut read).await {
            Ok(response) => response,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                break "sent an invalid response";
            }
            Err(_closed) => break "closed its socket",
        };
        let Ok(requests) = &mut *pending.lock() else {
            break "ended";
        };
        let Some(request) = requests.remove(&number) else {
            break "sent a response without a request";
        };
        drop(request.sender.send(result.map(|value| (value, secret))));
    };
    let what = match timeout(EXIT_STATUS_TIMEOUT, exit).await {
        Ok(Ok(Ok(status))) => format!("the module process ended ({status})"),
        _ => format!("the module process {problem}"),
    };
    kill(&pidfd);
    let error = HsmError::new(HsmErrorKind::Process, what);
    let pending = std::mem::replace(&mut *pending.lock(), Err(error.clone()));
    if let Ok(requests) = pending {
        for request in requests.into_values() {
            drop(request.sender.send(Err(error.clone())));
        }
    }
}

async fn read_response(read: &mut OwnedReadHalf) -> io::Result<(NumberedResponse, Secret)> {
    let mut head = [0; 8];
    read.read_exact(&mut head).await?;
    let (json, secret) = protocol::lengths(head)?;
    let (mut json, mut secret) = (vec![0; json], Zeroizing::new(vec![0; secret]));
    read.read_exact(&mut json).await?;
    read.read_exact(&mut secret).await?;
    let response = serde_json::from_slice(&json)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok((response, secret))
}

fn socket_error(error: io::Error) -> HsmError {
    let what = format!("the socket to the module process failed: {error}");
    HsmError::new(HsmErrorKind::Process, what)
}

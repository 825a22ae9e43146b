//! Multiplexes requests over the socket to a [module process](crate), and detects when the process
//! dies.
//!
//! The module process handles requests concurrently, so each response repeats the number of its
//! request.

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

use super::config::{LaunchConfig, TokenConfig};
use super::spawn::{self, ExitReceiver};
use crate::protocol::{self, FrameBuffers, HsmRequest, NumberedResponse, Secret};
use crate::{HsmError, HsmErrorKind, Token};

/// How long to wait for the exit status once the socket fails. The status makes for a better error
/// message, but waiting for it delays all pending requests.
const EXIT_STATUS_TIMEOUT: Duration = Duration::from_millis(100);

/// A response's JSON part, and its raw secret part, which carries keys and signatures.
type Response = Result<(Value, Secret), HsmError>;

/// A running module process. It is killed on drop.
#[derive(Debug)]
pub(super) struct Process {
    outgoing: mpsc::UnboundedSender<Secret>,
    pending: Arc<Mutex<PendingRequests>>,
    next_number: AtomicU64,
    /// Unlike a PID, this can't come to refer to another process after ours has exited.
    pidfd: Arc<OwnedFd>,
}

/// The unanswered requests by number or, once the process is gone, the reason why.
type PendingRequests = Result<BTreeMap<u64, PendingRequest>, HsmError>;

/// An unanswered request. It is tracked even after its caller gives up, so that a hang is still
/// detected.
#[derive(Debug)]
struct PendingRequest {
    deadline: Instant,
    timeout_error: HsmError,
    sender: oneshot::Sender<Response>,
    /// Held until the response arrives, because the session stays busy even if the caller is gone.
    _permit: Option<OwnedSemaphorePermit>,
}

impl Process {
    pub(super) async fn start(launch: &LaunchConfig) -> Result<Self, HsmError> {
        let failed = |error: io::Error| {
            let message = format!("cannot start {}: {error}", launch.program.display());
            HsmError::new(HsmErrorKind::Process, message)
        };

        let (ours, theirs) = StdStream::pair().map_err(failed)?;
        ours.set_nonblocking(true).map_err(failed)?;
        let (read, write) = UnixStream::from_std(ours).map_err(failed)?.into_split();
        let (pidfd, exit) = spawn::start(launch, theirs).await.map_err(failed)?;

        let pidfd = Arc::new(pidfd);
        let pending = Arc::new(Mutex::new(Ok(BTreeMap::new())));
        let (outgoing, frames) = mpsc::unbounded_channel();
        tokio::spawn(write_frames(write, frames));
        tokio::spawn(read_responses(
            read,
            exit,
            Arc::clone(&pending),
            Arc::clone(&pidfd),
        ));

        Ok(Self {
            outgoing,
            pending,
            next_number: AtomicU64::new(0),
            pidfd,
        })
    }

    /// Finds the token, loading the module if necessary. Any previous sessions are discarded.
    pub(super) async fn open_token(&self, config: &TokenConfig) -> Result<Token, HsmError> {
        let request = HsmRequest::Open {
            module: config.module.clone(),
            token: config.token.clone(),
        };
        self.call(request, &[], config.timeouts.connect).await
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
            let message = format!("the module process sent a response of the wrong type: {error}");
            HsmError::new(HsmErrorKind::Process, message)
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
        let message = format!("the module did not respond to {request:?} within {timeout:?}");
        let timeout_error = HsmError::new(HsmErrorKind::TimedOut, message);
        let now = Instant::now();
        let deadline = now.checked_add(timeout).unwrap_or(now);

        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let frame = protocol::encode(&(number, request), secret).map_err(socket_error)?;

        // Register the request before sending it, so that its response can't arrive first.
        let (sender, response) = oneshot::channel();
        let pending = PendingRequest {
            deadline,
            timeout_error: timeout_error.clone(),
            sender,
            _permit: permit,
        };
        match &mut *self.pending.lock() {
            Ok(requests) => {
                requests.insert(number, pending);
            }
            Err(error) => return Err(error.clone()),
        }

        // If the process has just exited, `read_responses` will fail the request with the reason.
        self.outgoing.send(frame).ok();
        match timeout_at(deadline, response).await {
            Ok(Ok(response)) => response,
            Ok(Err(_dropped)) => Err(socket_error(io::ErrorKind::BrokenPipe.into())),
            Err(_elapsed) => Err(timeout_error),
        }
    }

    /// Returns an error if the process has exited, or if any request is past its deadline.
    pub(super) fn overdue(&self) -> Option<HsmError> {
        match &*self.pending.lock() {
            Ok(requests) => {
                let now = Instant::now();
                requests
                    .values()
                    .find(|request| request.deadline <= now)
                    .map(|request| request.timeout_error.clone())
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
    // The process may already have exited.
    pidfd_send_signal(pidfd, Signal::KILL).ok();
}

/// Runs as its own task, so that a canceled request can't leave a partial frame on the socket.
async fn write_frames(mut write: OwnedWriteHalf, mut frames: mpsc::UnboundedReceiver<Secret>) {
    while let Some(frame) = frames.recv().await {
        if write.write_all(&frame).await.is_err() {
            return;
        }
    }
}

/// Dispatches responses until the process exits or misbehaves, and then fails all pending requests.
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
            break "exited";
        };
        let Some(request) = requests.remove(&number) else {
            break "sent a response without a request";
        };
        request
            .sender
            .send(result.map(|value| (value, secret)))
            .ok();
    };

    // Get the exit status before killing the process, so that we don't report our own signal.
    let message = match timeout(EXIT_STATUS_TIMEOUT, exit).await {
        Ok(Ok(Ok(status))) => format!("the module process exited ({status})"),
        _ => format!("the module process {problem}"),
    };
    kill(&pidfd);

    let error = HsmError::new(HsmErrorKind::Process, message);
    let pending = std::mem::replace(&mut *pending.lock(), Err(error.clone()));
    if let Ok(requests) = pending {
        for request in requests.into_values() {
            request.sender.send(Err(error.clone())).ok();
        }
    }
}

async fn read_response(read: &mut OwnedReadHalf) -> io::Result<(NumberedResponse, Secret)> {
    let mut header = [0; protocol::HEADER_BYTES];
    read.read_exact(&mut header).await?;

    let FrameBuffers {
        mut json,
        mut secret,
    } = FrameBuffers::for_header(header)?;
    read.read_exact(&mut json).await?;
    read.read_exact(&mut secret).await?;

    let response = serde_json::from_slice(&json)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok((response, secret))
}

fn socket_error(error: io::Error) -> HsmError {
    let message = format!("the socket to the module process failed: {error}");
    HsmError::new(HsmErrorKind::Process, message)
}

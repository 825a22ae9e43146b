//! The child process, which loads a PKCS#11 module and serves its parent's requests.
//!
//! The main thread only reads requests, and a pool of workers calls the module. The process
//! therefore notices that its parent is gone even if every worker hangs inside the module.

mod creation;
mod key;
mod key_copy;
mod object;
mod sealing;
mod session;
mod template;
mod token;

use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::sync::{Arc, mpsc};
use std::thread;

use parking_lot::Mutex;
use rustix::fs::Mode;
use rustix::process::{
    DumpableBehavior, Resource, Rlimit, Signal, getpid, kill_process, set_dumpable_behavior,
    set_parent_process_death_signal, setrlimit, umask,
};
use rustix::thread::set_no_new_privs;
use serde::Serialize;
use serde_json::Value;

use crate::protocol::{self, HsmRequest, NumberedRequest, Secret};
use crate::{HsmError, HsmErrorKind};
use session::ModuleState;

/// There are more workers than sessions, so that the token can be reopened even while every session
/// is stuck in a signature.
const THREADS: usize = protocol::SESSIONS_MAX + 4;

/// `EX_USAGE` from sysexits.h, for when the process wasn't started by a node.
const EXIT_USAGE: u8 = 64;

/// A request and the raw bytes that accompany it, such as a PIN, a key or a digest.
type Job = (NumberedRequest, Secret);

/// Serves requests on standard input, which must be a socket, until the parent closes it.
pub fn main() -> ExitCode {
    match serve() {
        Ok(()) => {
            // A normal exit would run the module's cleanup handlers, which could hang.
            kill_process(getpid(), Signal::KILL).ok();
            ExitCode::SUCCESS
        }
        // `serve` only fails before it dispatches a request, typically because standard input isn't
        // a socket. No module is loaded yet, so a normal exit is safe.
        Err(_startup_error) => ExitCode::from(EXIT_USAGE),
    }
}

fn serve() -> io::Result<()> {
    drop_privileges();

    let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let writer = Arc::new(Mutex::new(socket.try_clone()?));
    let state = Arc::new(ModuleState::default());
    let (jobs, queue) = mpsc::channel::<Job>();
    let queue = Arc::new(Mutex::new(queue));

    for _ in 0..THREADS {
        let state = Arc::clone(&state);
        let queue = Arc::clone(&queue);
        let writer = Arc::clone(&writer);
        thread::Builder::new().spawn(move || run_worker(&state, &queue, &writer))?;
    }

    let mut next = protocol::read(&mut socket)?;
    while let Some(job) = next {
        if jobs.send(job).is_err() {
            break;
        }

        // A module may be loaded by now, so treat a read error like EOF to avoid a normal exit. A
        // parent that is killed with unread responses causes ECONNRESET, for example.
        next = protocol::read(&mut socket).unwrap_or_default();
    }
    Ok(())
}

/// Protects the PIN and the node from the module, and the module from other users.
///
/// These steps are defense in depth, so errors are ignored: a kernel that lacks a feature shouldn't
/// stop the node from signing. There are no descriptors to close, because the node opens all files
/// with `O_CLOEXEC`.
fn drop_privileges() {
    umask(Mode::RWXG | Mode::RWXO);
    set_parent_process_death_signal(Some(Signal::KILL)).ok();
    set_no_new_privs(true).ok();

    // A debugger or a core dump would reveal the PIN.
    set_dumpable_behavior(DumpableBehavior::NotDumpable).ok();
    let none = Rlimit {
        current: Some(0),
        maximum: Some(0),
    };
    setrlimit(Resource::Core, none).ok();
}

fn run_worker(state: &ModuleState, queue: &Mutex<mpsc::Receiver<Job>>, writer: &Mutex<UnixStream>) {
    loop {
        let Ok(((number, request), secret)) = queue.lock().recv() else {
            return;
        };

        let (result, bytes) = match handle(state, request, &secret) {
            Ok((value, bytes)) => (Ok(value), bytes),
            Err(error) => (Err(error), Secret::default()),
        };
        // Wipe the request's secret now, because the write can block.
        drop(secret);

        let written = protocol::write(&mut *writer.lock(), &(number, result), &bytes);
        if written.is_err() {
            return;
        }
    }
}

fn handle(state: &ModuleState, request: HsmRequest, secret: &[u8]) -> Response {
    // Each key management request gets a fresh session, so that its temporary keys don't outlive
    // it.
    let session = || state.open_session();

    match request {
        HsmRequest::Open { module, token } => json(state.open(&module, &token)),
        HsmRequest::Login => json(state.login(secret)),
        HsmRequest::FindKeys { wanted, sessions } => json(state.find_keys(&wanted, sessions)),
        HsmRequest::Check => json(state.check()),
        HsmRequest::Sign { key } => bytes(state.sign(&key, secret)),
        HsmRequest::Initialize { module, label } => {
            json(token::initialize(&module, &label, secret))
        }
        HsmRequest::Generate {
            curve,
            name,
            copyable,
        } => json(creation::generate(&session()?, curve, name, copyable)),
        HsmRequest::Import {
            public_key,
            name,
            id,
        } => json(creation::import(&session()?, public_key, secret, &name, id)),
        HsmRequest::RequestCopy { id } => json(key_copy::request(&session()?, id)),
        HsmRequest::CloseCopy { fingerprint } => json(key_copy::close(&session()?, &fingerprint)),
        HsmRequest::Wrap { request, name } => json(key_copy::wrap(&session()?, &request, &name)),
        HsmRequest::Unwrap { wrapped, name } => json(key_copy::unwrap(&session()?, *wrapped, name)),
        HsmRequest::Lock { name } => json(key_copy::lock(&session()?, name)),
        // The response is the key's encryption mechanism, or `None` if there is no such key.
        HsmRequest::FindSealingKey { label } => json(sealing::mechanism(&session()?, &label)),
        HsmRequest::CreateSealingKey { label, id, kind } => {
            json(sealing::create_key(&session()?, &label, id, kind))
        }
        HsmRequest::Discard { id } => json(object::destroy_by_id(&session()?, &id)),
        HsmRequest::Seal { label, bound_to } => {
            bytes(sealing::seal(&session()?, &label, &bound_to, secret))
        }
        HsmRequest::Unseal { label, bound_to } => {
            bytes(sealing::unseal(&session()?, &label, &bound_to, secret))
        }
    }
}

/// The two parts of a response: JSON, and raw bytes that are zeroized on drop.
type Response = Result<(Value, Secret), HsmError>;

fn json<T: Serialize>(result: Result<T, HsmError>) -> Response {
    let value = serde_json::to_value(result?)
        .map_err(|error| HsmError::new(HsmErrorKind::Process, error.to_string()))?;
    Ok((value, Secret::default()))
}

fn bytes(result: Result<impl Into<Secret>, HsmError>) -> Response {
    Ok((Value::Null, result?.into()))
}

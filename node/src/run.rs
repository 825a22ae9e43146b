//! Runs a node: `quorate node`.
//!
//! | step                                            | exit code on error |
//! |-------------------------------------------------|--------------------|
//! | read the configuration and the certificate      | 64                 |
//! | open the audit file                             | 64                 |
//! | open the data directory                         | 65, 66, 74         |
//! | open the keystores                              | 64, 65, 77         |
//! | listen on all ports                             | 64, 74             |
//! | join the cluster                                | 65, 66, 74         |
//! | serve health, the admin socket and bakers       |                    |
//! | on a signal: drain, then stop                   | 0                  |
//!
//! Shortly after boot, a volume or an IP address may still be missing. Under systemd, the node
//! waits for it (`retry`), or in the case of a keystore, starts without it (`late_keys`).
//!
//! To *drain* is to shut down gracefully: the node reports that it isn't ready, hands over
//! leadership and finishes the requests in progress.

pub mod audit;
mod capabilities;
mod components;
mod crashes;
mod drain;
mod late_keys;
mod listeners;
mod log;
mod octez_chain;
mod power;
mod process;
mod retry;
mod signing;
mod systemd;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use raft_store::audit::AuditSink;
use raft_store::data_dir::{DataDir, DataDirError};
use raft_store::replica::system_clock;
use tokio::net::{TcpListener, UnixListener};
use tokio::runtime::Runtime;
use tokio::signal::unix::Signal;
use tokio::sync::{oneshot, watch};

use crate::admin::{self, Admin};
use crate::cluster::{Cluster, Setup};
use crate::config::Config;
use crate::exit::{Exit, ExitError};
use crate::http::tls::Certificate;
use crate::ops::health::{HealthFacts, Monitor};
use crate::ops::{Ops, serve_ops};
use crate::peers::join_protocol::SharedOperatorService;
use crate::peers::tls_transport::TlsTransport;
use crate::records::RecordExchange;
use crate::run::audit::{AuditFile, reopen_audit};
pub use capabilities::watch_capabilities;
use components::Components;
use crashes::reported_tasks;
pub use drain::Drain;
use late_keys::LateKeys;
use listeners::Listeners;
pub use process::{Signals, die_with_parent, harden};
use process::{catch_hangup, raise_open_file_limit, signal_error};
use retry::retry;
pub use signing::Signing;

/// How long the remaining tasks may take to end after a drain.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the node configured in `file` until it is stopped, removed from its cluster or fails.
pub fn node(file: &Path) -> Result<(), ExitError> {
    // `systemctl status` keeps showing this message after the process has exited.
    start(file).inspect_err(|error| systemd::notify(&systemd::status(&error.message)))
}

fn start(file: &Path) -> Result<(), ExitError> {
    die_with_parent().map_err(ExitError::failed)?;
    harden()?;
    let config = Config::load(file)?;
    raise_open_file_limit(&config.signer.limits)?;
    let _log = log::init(config.log.clone()).map_err(ExitError::failed)?;

    // More workers would mostly wake each other up. The runtime must still be the multi-threaded
    // kind, so that `run_blocking` can move the other tasks to a new thread while a disk hangs.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .map_err(|error| ExitError::io(format!("cannot start threads: {error}")))?;

    let resources = Resources::acquire(&config, &runtime)?;
    let result = runtime.block_on(run(config, resources));
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    result
}

/// Everything that a node opens before it contacts its peers.
struct Resources {
    listeners: Listeners,
    keys: LateKeys,
    data_dir: DataDir,
    audit: Option<Arc<AuditFile>>,
    certificate: Option<Arc<Certificate>>,
    hangup: Signal,
}

impl Resources {
    fn acquire(config: &Config, runtime: &Runtime) -> Result<Self, ExitError> {
        // The steps below can wait for minutes, and a reload must not kill the process meanwhile.
        let hangup = runtime
            .block_on(async { catch_hangup() })
            .map_err(signal_error)?;

        let certificate = match &config.signer.tls {
            Some(files) => {
                let is_missing = |_: &ExitError| !files.certificate.exists() || !files.key.exists();
                Some(Arc::new(retry(|| Certificate::open(files), is_missing)?))
            }
            None => None,
        };
        let audit = match &config.audit_file {
            // Treat every error as transient, because the volume may not be writable yet.
            Some(path) => Some(Arc::new(retry(|| AuditFile::open(path), |_| true)?)),
            None => None,
        };

        // The keystores may be inside the data directory. Open that first, so that a missing
        // directory is reported as such (R9).
        let data_dir = retry(|| open_data_dir(config), DataDirError::is_transient)?;
        // Opening the keystores and reading the database take about 20 ms each, so overlap them.
        let keys = data_dir.preopen_store_during(|| LateKeys::open(config))?;
        let listeners = retry(
            || runtime.block_on(Listeners::bind(config)),
            |error| error.exit == Exit::Io,
        )?;

        Ok(Self {
            listeners,
            keys,
            data_dir,
            audit,
            certificate,
            hangup,
        })
    }
}

fn open_data_dir(config: &Config) -> Result<DataDir, DataDirError> {
    // If the directory contains no node, let `open` report that its volume may be missing.
    if DataDir::owner(&config.data_dir).is_some() {
        config.check_disks()?;
    }
    DataDir::open(&config.data_dir, config.rollback_guard_file.as_deref())
}

/// Joins the cluster, starts the node's tasks, and stops them again at shutdown.
async fn run(config: Config, resources: Resources) -> Result<(), ExitError> {
    let Resources {
        hangup,
        certificate,
        audit,
        data_dir,
        keys,
        listeners,
    } = resources;
    let mut signals = Signals::catch().map_err(signal_error)?;
    let reopening = reopen_audit(hangup, audit.clone());

    let keyring = Arc::clone(&keys.keyring);
    let (cluster, operator_service) =
        join(&config, data_dir, listeners.peers, audit.clone()).await?;
    let drain = Drain::new(config.times.clone());
    let socket = config.admin_socket();

    let exchange = RecordExchange::open(&config.data_dir, cluster.clone());
    let components = Components::new(
        &config,
        &cluster,
        &keyring,
        exchange.records(),
        audit.as_deref(),
    );
    let Components {
        metrics,
        faults,
        observer,
        ..
    } = &components;

    let tasks = reported_tasks(cluster.clone(), faults.clone());
    keyring.start(&config.data_dir, config.times.sign_timeout, &tasks);

    let monitor = Monitor::start(
        HealthFacts::source(&cluster),
        &config.times,
        cluster.ticker(),
        tasks.new_group(),
    );
    let admin = Admin::new(
        &config,
        cluster.clone(),
        Arc::clone(&keyring),
        Arc::clone(metrics),
        Arc::clone(observer),
        Arc::clone(&exchange),
    );
    // From here on, the peer port passes join and drill requests to `admin`.
    operator_service.set(Arc::<Admin>::downgrade(&admin)).ok();
    let ops = Ops::new(
        monitor.clone(),
        Arc::clone(metrics),
        Some(Arc::clone(observer)),
    );
    log_started(&config, &cluster);

    components.watch_capabilities_and_power(&drain, &tasks);
    tasks.spawn(
        "status server",
        serve_ops(listeners.ops, ops, drain.finished()),
    );
    tasks.spawn(
        "systemd watchdog",
        systemd::run_watchdog(monitor.clone(), faults.clone()),
    );
    tasks.spawn(
        "keystore check",
        keys.watch(faults.clone(), cluster.ticker()),
    );

    let tls = certificate
        .map(|certificate| components.start_https(certificate, &tasks))
        .transpose()?;

    components.exchange_diagnostics(&tasks);
    tasks.spawn(
        "shared records",
        Arc::clone(&exchange).run(config.times.hello_interval),
    );
    tasks.spawn("file check", Arc::clone(observer).check_files_daily());
    tasks.spawn(
        "invitation",
        admin::complete_invitations(Arc::clone(&admin)),
    );
    tasks.spawn("backup", admin::back_up_changes(Arc::clone(&admin)));
    let chain = components.watch_chain(&tasks);
    components.watch_problems(&tasks);

    tasks.spawn(
        "admin socket",
        serve_admin(listeners.admin, admin, drain.finished()),
    );

    let signing = Signing {
        cluster: cluster.clone(),
        keyring,
        api: config.signer,
        times: config.times,
        metrics: Arc::clone(metrics),
        chain,
        records: exchange.records(),
    };
    // Without its signer API, a node would look ready and serve nobody.
    let vital_tasks = cluster.vital_tasks();
    vital_tasks.spawn(
        "signer API",
        signing.serve(listeners.signer, tls, monitor, drain.clone()),
    );
    tasks.spawn("audit file", reopening);

    let cause = wait_and_drain(&cluster, &exchange, &drain, &mut signals).await?;
    vital_tasks.shutdown().await;
    tasks.shutdown().await;
    if let Err(error) = exchange.save() {
        tracing::warn!(%error, "cannot save a file in the data directory");
    }
    std::fs::remove_file(&socket).ok();
    tracing::info!("stopped");

    match cause {
        StopCause::Signal(_) => Ok(()),
        StopCause::Removed => Err(cluster.leave()),
    }
}

fn log_started(config: &Config, cluster: &Cluster) {
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        signer = %config.signer.listen,
        peers = %config.peers_listen,
        ops = %config.ops_listen,
        data_dir = %config.data_dir.display(),
        in_cluster = cluster.replica().is_some(),
        "started"
    );
}

async fn serve_admin(listener: UnixListener, admin: Arc<Admin>, stop: watch::Receiver<bool>) {
    if let Err(error) = admin::serve(listener, admin, stop).await {
        tracing::error!(%error, "the admin socket failed");
    }
}

#[derive(Clone, Copy)]
enum StopCause {
    Signal(&'static str),
    Removed,
}

/// Waits for a reason to stop, then drains the node. A fatal error or a further signal cuts this
/// short.
async fn wait_and_drain(
    cluster: &Cluster,
    exchange: &RecordExchange,
    drain: &Drain,
    signals: &mut Signals,
) -> Result<StopCause, ExitError> {
    // Watch for removal in a task. This function runs on the main thread, which would otherwise
    // wake up whenever the view changes.
    let removal = cluster.vital_tasks();
    let (notify, removed) = oneshot::channel();
    let watched = cluster.clone();
    removal.spawn("removal", async move {
        watched.wait_until_removed().await;
        notify.send(()).ok();
    });

    let cause = tokio::select! {
        signal = signals.next() => StopCause::Signal(signal),
        Ok(()) = removed => StopCause::Removed,
        error = cluster.wait_for_fatal_error() => {
            exchange.report_if_history_lost(&error).await;
            return Err(error);
        }
    };
    removal.shutdown().await;

    let reason = match cause {
        StopCause::Signal(name) => name,
        StopCause::Removed => "removed from the cluster",
    };
    systemd::notify("STOPPING=1");
    tracing::info!(
        reason,
        "draining; send the signal again to stop immediately"
    );

    tokio::select! {
        () = drain.run(cluster) => Ok(cause),
        error = cluster.wait_for_fatal_error() => Err(error),
        signal = signals.next() => {
            Err(ExitError::failed(format!("got {signal} again; stopped without draining")))
        }
    }
}

/// Starts Raft and the peer transport. Also returns the slot for the handler of join requests,
/// which can only be created once the cluster is running.
async fn join(
    config: &Config,
    data_dir: DataDir,
    listener: TcpListener,
    audit: Option<Arc<AuditFile>>,
) -> Result<(Cluster, SharedOperatorService), ExitError> {
    let transport = TlsTransport::new(data_dir.identity().key(), listener).map_err(|error| {
        let text = format!("this node's key cannot be used for TLS: {error}");
        ExitError::new(Exit::Damaged, text)
    })?;
    let operator_service = Arc::clone(&transport.operator_service);

    let setup = Setup {
        data_dir,
        transport,
        times: config.times.clone(),
        snapshots: config.snapshots,
        clock: system_clock(),
        audit: audit.map(|audit| -> Arc<dyn AuditSink> { audit }),
        address: config.peers_address.clone(),
    };
    Ok((Cluster::start(setup).await?, operator_service))
}

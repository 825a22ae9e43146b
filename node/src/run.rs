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
mod crashes;
mod drain;
mod late_keys;
mod listeners;
mod log;
mod power;
mod process;
mod retry;
mod signing;
mod systemd;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use raft_store::audit::AuditSink;
use raft_store::data_dir::{DataDir, DataDirError};
use raft_store::replica::system_clock;
use rules::health::Power;
use tokio::net::{TcpListener, UnixListener};
use tokio::runtime::Runtime;
use tokio::signal::unix::Signal;
use tokio::sync::{oneshot, watch};
use tokio_rustls::TlsAcceptor;

use crate::admin::{self, Admin};
use crate::chain_monitor::OctezMempool;
use crate::cluster::{Cluster, Setup};
use crate::config::Config;
use crate::exit::{Exit, ExitError};
use crate::facts::Observer;
use crate::http::tls::Certificate;
use crate::keys::Keyring;
use crate::metrics::Metrics;
use crate::ops::health::{HealthFacts, Monitor};
use crate::ops::{Ops, ProblemMetric, heartbeat_url, problem_watch, serve_ops};
use crate::peers::join_protocol::SharedOperatorService;
use crate::peers::tls_transport::TlsTransport;
use crate::records::{RecordExchange, Records};
use crate::run::audit::{AuditFile, reopen_audit};
use crate::run::power::PowerGauges;
use crate::sign::chain_head::ChainHead;
use crate::tasks::Tasks;
pub use capabilities::watch_capabilities;
use crashes::reported_tasks;
pub use drain::Drain;
use late_keys::LateKeys;
use listeners::Listeners;
pub use process::{Signals, die_with_parent, harden};
use process::{catch_hangup, raise_open_file_limit};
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
        .map_err(|error| io_error("cannot start threads", &error))?;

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
    let observer = create_observer(&config, &cluster, &keyring, exchange.records(), audit);
    let metrics = Arc::clone(&observer.metrics);
    let faults = &observer.faults;

    let tasks = reported_tasks(cluster.clone(), faults.clone());
    keyring.start(&config.data_dir, config.times.sign_timeout, &tasks);

    let monitor = Monitor::start(
        HealthFacts::source(&cluster),
        &config.times,
        cluster.ticker(),
        tasks.new_group(),
    );
    let admin = Admin::new(Arc::clone(&observer), Arc::clone(&exchange));
    // From here on, the peer port passes join and drill requests to `admin`.
    operator_service.set(Arc::<Admin>::downgrade(&admin)).ok();
    let ops = Ops::new(
        monitor.clone(),
        Arc::clone(&metrics),
        Some(Arc::clone(&observer)),
    );
    log_started(&config, &cluster);

    watch_capabilities_and_power(&observer, &drain, &tasks);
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
        .map(|certificate| start_https(certificate, &observer, &tasks))
        .transpose()?;

    tasks.spawn("diagnostics", Arc::clone(&observer).exchange_diagnostics());
    tasks.spawn(
        "shared records",
        Arc::clone(&exchange).run(config.times.hello_interval),
    );
    tasks.spawn("file check", Arc::clone(&observer).check_files_daily());
    tasks.spawn(
        "invitation",
        admin::complete_invitations(Arc::clone(&admin)),
    );
    tasks.spawn("backup", admin::back_up_changes(Arc::clone(&admin)));
    let head = watch_chain(&observer, &tasks);

    tasks.spawn(
        "admin socket",
        serve_admin(listeners.admin, admin, drain.finished()),
    );

    let signing = Signing {
        cluster: cluster.clone(),
        keyring,
        api: config.signer,
        times: config.times,
        metrics,
        head,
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

/// Creates the metrics, and the `Observer` that collects the facts for all status output.
fn create_observer(
    config: &Config,
    cluster: &Cluster,
    keyring: &Arc<Keyring>,
    records: Records,
    audit: Option<Arc<AuditFile>>,
) -> Arc<Observer> {
    let metrics = Arc::new(Metrics::default());
    if let Some(audit) = audit {
        let help = "Audit events that could not be written";
        metrics.register_one("audit_lines_lost", help, audit.lost_lines());
    }

    let observer = Observer::new(
        config,
        cluster.clone(),
        Arc::clone(keyring),
        Arc::clone(&metrics),
        records,
    );
    metrics.register_collector(ProblemMetric(Arc::downgrade(&observer)));

    let log_level_error = config.log.level.clone().err();
    observer
        .faults
        .set_setting_error("log.level", log_level_error);
    observer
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

/// Starts the tasks that tell the cluster how well suited this node is to lead.
fn watch_capabilities_and_power(observer: &Observer, drain: &Drain, tasks: &Tasks) {
    let power = watch::Sender::new(Power::Unknown);
    tasks.spawn(
        "capabilities",
        watch_capabilities(
            observer.cluster.clone(),
            Arc::clone(&observer.keyring),
            drain.started(),
            power.subscribe(),
            observer.config.times.heartbeat,
        ),
    );

    if let Some(source) = observer.config.power.clone() {
        let gauges = PowerGauges::new(&observer.metrics);
        tasks.spawn(
            "power supply",
            power::watch(source, power, gauges, observer.faults.clone()),
        );
    }
}

/// Returns the TLS acceptor for the signer API, and starts watching for a renewed certificate.
fn start_https(
    certificate: Arc<Certificate>,
    observer: &Observer,
    tasks: &Tasks,
) -> Result<TlsAcceptor, ExitError> {
    let acceptor = certificate.acceptor()?;

    let gauge = Gauge::default();
    let help = "Seconds until the HTTPS certificate expires";
    observer
        .metrics
        .register_one("https_certificate_seconds_left", help, &gauge);

    let hangup = catch_hangup().map_err(signal_error)?;
    tasks.spawn(
        "certificate",
        certificate.watch(hangup, observer.faults.clone(), gauge),
    );
    Ok(acceptor)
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

/// Starts the chain monitor, the log of problems and the monitoring pings. Returns the chain head
/// that they track.
fn watch_chain(observer: &Arc<Observer>, tasks: &Tasks) -> ChainHead {
    let config = &observer.config;
    let cluster = &observer.cluster;
    let chain_monitor = &observer.chain_monitor;
    let head = ChainHead::default();

    tasks.spawn(
        "safety stop",
        chain_monitor
            .clone()
            .complete_stops(cluster.clone(), config.times.clone()),
    );

    chain_monitor.register(&observer.metrics, cluster.clone());
    tasks.spawn(
        "missed level",
        chain_monitor.clone().maintain_tallies(
            cluster.clone(),
            config.clone(),
            head.clone(),
            Arc::clone(&observer.metrics),
        ),
    );
    tasks.spawn(
        "competing cluster",
        chain_monitor
            .clone()
            .watch_announcements(cluster.clone(), config.times.clone()),
    );

    if let Some(node) = &config.octez_node {
        let metrics = Arc::clone(&observer.metrics);
        let faults = observer.faults.clone();
        let times = config.times.clone();
        tasks.spawn(
            "chain head",
            head.clone()
                .watch(node.clone(), times.clone(), metrics, faults),
        );
        tasks.spawn(
            "look-back",
            chain_monitor
                .clone()
                .look_back(cluster.clone(), node.clone(), times.clone()),
        );
        let mempool = OctezMempool {
            node: node.clone(),
            cached_head: head.clone(),
        };
        tasks.spawn(
            "mempool",
            chain_monitor
                .clone()
                .watch_mempool(cluster.clone(), mempool, times),
        );
    }

    let (verdicts, pause_reasons) = watch::channel(None);
    tasks.spawn(
        "alerting",
        problem_watch::run(Arc::clone(observer), verdicts),
    );
    if let Some(url) = config.heartbeat_url.clone() {
        tasks.spawn(
            "monitoring ping",
            heartbeat_url::send(url, Arc::clone(observer), pause_reasons),
        );
    }
    head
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

fn signal_error(error: io::Error) -> ExitError {
    io_error("cannot install signal handlers", &error)
}

fn io_error(text: &str, error: &io::Error) -> ExitError {
    ExitError::io(format!("{text}: {error}"))
}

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
//! After a boot, a volume or an address may be missing for a while. Under systemd, the node then
//! waits (`waiting`). Keystores open later, while the node runs (`late_keys`).

pub mod audit;
mod capabilities;
mod drain;
mod late_keys;
mod log;
mod power;
mod process;
mod retry;
mod signing;
mod systemd;

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use raft_store::audit::AuditSink;
use raft_store::data_dir::{DataDir, DataDirError};
use raft_store::replica::system_clock;
use rules::member::Power;
use rustix::io::Errno;
use tokio::net::{TcpListener, UnixListener};
use tokio::signal::unix::Signal;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::admin::{self, Admin};
use crate::cluster::{Cluster, Setup};
use crate::config::Config;
use crate::exit::{Exit, ExitError};
use crate::facts::Observer;
use crate::http::tls::Certificate;
use crate::metrics::Metrics;
use crate::ops::health::{Facts, Monitor};
use crate::ops::{Ops, ProblemMetric, heartbeat_url, serve_ops};
use crate::peers::guests::SharedHost;
use crate::peers::tls_transport::TlsTransport;
use crate::run::audit::AuditFile;
use crate::run::power::PowerGauges;
use crate::sign::chain_head::ChainHead;
pub use capabilities::watch as watch_capabilities;
pub use drain::Drain;
use late_keys::LateKeys;
pub use process::Signals;
use process::{catch_hangup, raise_open_file_limit, reopen_audit};
pub use process::{die_with_parent, harden};
use retry::retry;
pub use signing::Signing;

/// How long the remaining tasks may take to end after a drain.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs a node until a signal stops it.
///
/// # Errors
/// Returns an error with the exit code of the process.
pub fn node(file: &Path) -> Result<(), ExitError> {
    // `systemctl status` shows the text also after the process has ended.
    start(file).inspect_err(|error| systemd::notify(&systemd::status(&error.what)))
}

fn start(file: &Path) -> Result<(), ExitError> {
    die_with_parent().map_err(ExitError::failed)?;
    harden()?;
    let config = Config::load(file)?;
    raise_open_file_limit(&config.signer.limits)?;
    let _log = log::init(config.log.clone()).map_err(ExitError::failed)?;
    // More workers would mostly wake each other up. The runtime must still be the multi-threaded kind, so that
    // `run_blocking` can move the other tasks to a new thread while a disk hangs.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .map_err(|error| io_error("cannot start threads", &error))?;
    let hangup = runtime
        .block_on(async { catch_hangup() })
        .map_err(|error| io_error("cannot catch signals", &error))?;

    let certificate = config.signer.tls.as_ref().map(|files| {
        let is_missing = |_: &ExitError| !files.certificate.exists() || !files.key.exists();
        retry(|| Certificate::open(files), is_missing)
    });
    let certificate = certificate.transpose()?.map(Arc::new);
    let audit = config
        .audit_file
        .as_deref()
        .map(|path| retry(|| AuditFile::open(path), |_| true))
        .transpose()?
        .map(Arc::new);
    // Before the keystores, which may be in the data directory: if that is missing, the error says
    // so (R9).
    let guard = config.rollback_guard_file.as_deref();
    let open = || {
        // Without a node, the next step says that its disk may be missing.
        if DataDir::owner(&config.data_dir).is_some() {
            config.check_disks()?;
        }
        DataDir::open(&config.data_dir, guard)
    };
    let data_dir = retry(open, DataDirError::may_pass)?;
    // Each takes about 20 ms, in which this node signs nothing.
    let keys = data_dir.read_ahead(|| LateKeys::open(&config))?;
    let listeners = retry(
        || runtime.block_on(Listeners::bind(&config)),
        |error| error.exit == Exit::Io,
    )?;
    let result = runtime.block_on(run(
        config,
        hangup,
        certificate,
        audit,
        data_dir,
        keys,
        listeners,
    ));
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    result
}

async fn run(
    config: Config,
    hangup: Signal,
    certificate: Option<Arc<Certificate>>,
    audit: Option<Arc<AuditFile>>,
    data_dir: DataDir,
    keys: LateKeys,
    listeners: Listeners,
) -> Result<(), ExitError> {
    let signals = Signals::catch();
    let mut signals = signals.map_err(|error| io_error("cannot catch signals", &error))?;
    let reopening = reopen_audit(hangup, audit.clone());
    let keyring = Arc::clone(&keys.keyring);
    let (cluster, host) = join(&config, data_dir, listeners.peers, audit.clone()).await?;
    keyring.start(&config.data_dir, config.times.sign_timeout);
    let drain = Drain::new(config.times.clone());
    let socket = config.admin_socket();

    let metrics = Arc::new(Metrics::default());
    if let Some(audit) = audit {
        let help = "Audit events that could not be written";
        metrics.register_one("audit_lines_lost", help, audit.lost());
    }
    let observer = Observer::new(
        &config,
        cluster.clone(),
        Arc::clone(&keyring),
        Arc::clone(&metrics),
    );
    metrics.register_collector(ProblemMetric(Arc::downgrade(&observer)));
    let faults = observer.faults.clone();
    faults.set_source("log.level", config.log.level.clone().err());
    let monitor = Monitor::start(Facts::source(&cluster), &config.times, cluster.ticker());
    let admin = Admin::new(Arc::clone(&observer));
    host.set(Arc::<Admin>::downgrade(&admin)).ok();
    let ops = Ops::new(
        monitor.clone(),
        Arc::clone(&metrics),
        Some(Arc::clone(&observer)),
    );
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        signer = %config.signer.listen,
        peers = %config.peers_listen,
        ops = %config.ops_listen,
        data_dir = %config.data_dir.display(),
        in_cluster = cluster.replica().is_some(),
        "started"
    );
    let mut tasks = JoinSet::new();
    let power = watch::Sender::new(Power::Unknown);
    tasks.spawn(watch_capabilities(
        cluster.clone(),
        Arc::clone(&keyring),
        drain.started(),
        power.subscribe(),
        config.times.heartbeat,
    ));
    if let Some(source) = config.power.clone() {
        let gauges = PowerGauges::new(&metrics);
        tasks.spawn(power::watch(source, power, gauges, faults.clone()));
    }
    tasks.spawn(serve_ops(listeners.ops, ops, drain.ended()));
    tasks.spawn(systemd::run_watchdog(monitor.clone(), faults.clone()));
    tasks.spawn(keys.watch(faults.clone(), cluster.ticker()));
    let tls = certificate
        .as_ref()
        .map(Certificate::acceptor)
        .transpose()?;
    if let Some(certificate) = certificate {
        let (gauge, help) = (Gauge::default(), "Seconds until the HTTPS certificate ends");
        metrics.register_one("https_certificate_seconds_left", help, &gauge);
        let hangup = catch_hangup().map_err(|error| io_error("cannot catch signals", &error))?;
        tasks.spawn(certificate.watch(hangup, faults.clone(), gauge));
    }
    tasks.spawn(Arc::clone(&observer).share());
    tasks.spawn(admin::complete_invitations(Arc::clone(&admin)));
    tasks.spawn(admin::back_up_members(Arc::clone(&admin)));
    let head = watch_chain(&observer, &mut tasks);
    let ended = drain.ended();
    tasks.spawn(async move {
        if let Err(error) = admin::serve(listeners.admin, admin, ended).await {
            tracing::error!(%error, "the admin socket failed");
        }
    });
    let signing = Signing {
        cluster: cluster.clone(),
        keyring,
        api: config.signer,
        times: config.times,
        metrics,
        head,
    };
    tasks.spawn(signing.serve(listeners.signer, tls, monitor, drain.clone()));
    tasks.spawn(reopening);

    // This function runs on the main thread, which would otherwise wake up at every change of the view.
    let mut removal = JoinSet::new();
    let watched = cluster.clone();
    removal.spawn(async move { watched.left().await });

    let (reason, left) = tokio::select! {
        signal = signals.next() => (signal, false),
        Some(Ok(())) = removal.join_next() => ("removed from the cluster", true),
        error = cluster.must_stop() => return Err(error),
    };
    removal.shutdown().await;
    systemd::notify("STOPPING=1");
    tracing::info!(
        reason,
        "draining; send the signal again to stop immediately"
    );
    tokio::select! {
        () = drain.run(&cluster) => {}
        error = cluster.must_stop() => return Err(error),
        signal = signals.next() => {
            return Err(ExitError::failed(format!("got {signal} again; stopped without draining")));
        }
    }
    tasks.shutdown().await;
    std::fs::remove_file(&socket).ok();
    tracing::info!("stopped");
    match left {
        true => Err(cluster.leave()),
        false => Ok(()),
    }
}

/// Starts the tasks that ask the octez-node and send heartbeats. Returns the head that they keep current.
fn watch_chain(observer: &Arc<Observer>, tasks: &mut JoinSet<()>) -> ChainHead {
    let (config, cluster, witness) = (&observer.config, &observer.cluster, &observer.witness);
    let head = ChainHead::default();
    witness.register(&observer.metrics, cluster.clone());
    tasks.spawn(
        witness
            .clone()
            .count(cluster.clone(), config.clone(), head.clone()),
    );
    tasks.spawn(
        witness
            .clone()
            .read_cards(cluster.clone(), config.times.clone()),
    );
    if let Some(node) = &config.octez_node {
        let (metrics, faults) = (Arc::clone(&observer.metrics), observer.faults.clone());
        let times = config.times.clone();
        tasks.spawn(
            head.clone()
                .watch(node.clone(), times.clone(), metrics, faults),
        );
        let mempool = (node.clone(), head.clone());
        tasks.spawn(witness.clone().watch(cluster.clone(), mempool, times));
    }
    if let Some(url) = config.heartbeat_url.clone() {
        tasks.spawn(heartbeat_url::send(url, Arc::clone(observer)));
    }
    head
}

/// All ports of a node. They are bound before the node joins its cluster, so that a port that is in
/// use stops it before peers notice it.
struct Listeners {
    peers: TcpListener,
    signer: TcpListener,
    ops: TcpListener,
    admin: UnixListener,
}

impl Listeners {
    async fn bind(config: &Config) -> Result<Self, ExitError> {
        let socket = config.admin_socket();
        Ok(Self {
            peers: bind("peers.listen", config.peers_listen).await?,
            signer: bind("signer.listen", config.signer.listen).await?,
            ops: bind("ops.listen", config.ops_listen).await?,
            // The data directory is locked, so an existing socket is stale.
            admin: admin::bind(&socket).map_err(|error| {
                io_error(&format!("cannot listen on {}", socket.display()), &error)
            })?,
        })
    }
}

async fn bind(field: &str, address: SocketAddr) -> Result<TcpListener, ExitError> {
    TcpListener::bind(address).await.map_err(|error| {
        let (ip, port) = (address.ip(), address.port());
        let advice = match Errno::from_io_error(&error) {
            Some(Errno::ADDRNOTAVAIL) => {
                format!("if this machine has a new address, run `quorate setup`. Otherwise add {ip} to a network interface, or correct {field}")
            }
            Some(Errno::AFNOSUPPORT) => "turn on IPv6 in the kernel, or use an IPv4 address".to_owned(),
            Some(Errno::ACCESS) => "use a port above 1023".to_owned(),
            _ => format!("see what uses the port with `ss -ltnp 'sport = :{port}'`"),
        };
        let exit = match error.kind() == io::ErrorKind::PermissionDenied {
            true => Exit::Config,
            false => Exit::Io,
        };
        let text = format!("cannot listen on {address} ({field}): {error}; {advice}");
        ExitError::new(exit, text)
    })
}

async fn join(
    config: &Config,
    data_dir: DataDir,
    listener: TcpListener,
    audit: Option<Arc<AuditFile>>,
) -> Result<(Cluster, SharedHost), ExitError> {
    let transport = TlsTransport::new(data_dir.identity().key(), listener).map_err(|error| {
        let text = format!("this node's key cannot be used for TLS: {error}");
        ExitError::new(Exit::Damaged, text)
    })?;
    let host = Arc::clone(&transport.host);
    let setup = Setup {
        data_dir,
        transport,
        times: config.times.clone(),
        snapshots: config.snapshots,
        clock: system_clock(),
        audit: audit.map(|audit| -> Arc<dyn AuditSink> { audit }),
        address: config.peers_address.clone(),
    };
    Ok((Cluster::start(setup).await?, host))
}

fn io_error(text: &str, error: &io::Error) -> ExitError {
    ExitError::io(format!("{text}: {error}"))
}

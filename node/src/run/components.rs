//! The components that a running node's tasks share, and the code that starts those tasks.

use std::sync::Arc;

use prometheus_client::metrics::gauge::Gauge;
use rules::health::{ChainAccess, Power};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use super::audit::AuditFile;
use super::octez_chain::OctezChain;
use super::power::{self, PowerGauges};
use super::process::{catch_hangup, signal_error};
use super::{Drain, watch_capabilities};
use crate::chain_monitor::{ChainMonitor, OctezMempool};
use crate::cluster::Cluster;
use crate::config::Config;
use crate::exit::ExitError;
use crate::facts::Observer;
use crate::http::tls::Certificate;
use crate::keys::Keyring;
use crate::look_back::LookBack;
use crate::metrics::{Faults, Metrics};
use crate::ops::{ProblemMetric, heartbeat_url, problem_watch};
use crate::records::Records;
use crate::sign::ChainChecks;
use crate::sign::chain_head::ChainHead;
use crate::tasks::Tasks;

/// Only the startup code sees all of these. Each task gets the handles that it needs.
pub(super) struct Components {
    config: Config,
    cluster: Cluster,
    keyring: Arc<Keyring>,
    chain_monitor: ChainMonitor,
    head: ChainHead,
    look_back: Option<Arc<LookBack>>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) faults: Faults,
    pub(super) observer: Arc<Observer>,
}

impl Components {
    pub(super) fn new(
        config: &Config,
        cluster: &Cluster,
        keyring: &Arc<Keyring>,
        records: Records,
        audit: Option<&AuditFile>,
    ) -> Self {
        let metrics = Arc::new(Metrics::default());
        if let Some(audit) = audit {
            let help = "Audit events that could not be written";
            metrics.register_one("audit_lines_lost", help, audit.lost_lines());
        }

        let faults = Faults::default();
        faults.set_setting_error("log.level", config.log.level.clone().err());

        let chain_monitor = ChainMonitor::new(records);
        let head = ChainHead::default();
        let look_back = config.octez_node.clone().map(|node| {
            let cached_head = head.clone();
            let chain = OctezChain { node, cached_head };
            LookBack::new(cluster.clone(), chain, config.times.clone())
        });
        if look_back.is_none() {
            cluster.set_chain_access(ChainAccess::Unset);
        }

        let observer = Observer::new(
            config,
            cluster.clone(),
            Arc::clone(keyring),
            Arc::clone(&metrics),
            faults.clone(),
            chain_monitor.clone(),
            look_back.clone(),
        );
        metrics.register_collector(ProblemMetric(Arc::downgrade(&observer)));

        Self {
            config: config.clone(),
            cluster: cluster.clone(),
            keyring: Arc::clone(keyring),
            chain_monitor,
            head,
            look_back,
            metrics,
            faults,
            observer,
        }
    }

    /// Starts the tasks that tell the cluster how well suited this node is to lead.
    pub(super) fn watch_capabilities_and_power(&self, drain: &Drain, tasks: &Tasks) {
        let power = watch::Sender::new(Power::Unknown);
        tasks.spawn(
            "capabilities",
            watch_capabilities(
                self.cluster.clone(),
                Arc::clone(&self.keyring),
                drain.started(),
                power.subscribe(),
                self.config.times.heartbeat,
            ),
        );

        if let Some(source) = self.config.power.clone() {
            let gauges = PowerGauges::new(&self.metrics);
            tasks.spawn(
                "power supply",
                power::watch(source, power, gauges, self.faults.clone()),
            );
        }
    }

    /// Returns the TLS acceptor for the signer API, and starts watching for a renewed certificate.
    pub(super) fn start_https(
        &self,
        certificate: Arc<Certificate>,
        tasks: &Tasks,
    ) -> Result<TlsAcceptor, ExitError> {
        let acceptor = certificate.acceptor()?;

        let gauge = Gauge::default();
        let help = "Seconds until the HTTPS certificate expires";
        self.metrics
            .register_one("https_certificate_seconds_left", help, &gauge);

        let hangup = catch_hangup().map_err(signal_error)?;
        tasks.spawn(
            "certificate",
            certificate.watch(hangup, self.faults.clone(), gauge),
        );
        Ok(acceptor)
    }

    /// Starts exchanging diagnostics with the peers, and stores the newest splits that they report.
    pub(super) fn exchange_diagnostics(&self, tasks: &Tasks) {
        let cluster = self.cluster.clone();
        let keyring = Arc::clone(&self.keyring);
        let store_splits = move |splits: &[_]| {
            if let Some(replica) = cluster.replica() {
                keyring.share_ring().sync_trust_state(replica, splits);
            }
        };
        tasks.spawn(
            "diagnostics",
            Arc::clone(&self.observer).exchange_diagnostics(store_splits),
        );
    }

    /// Starts the chain monitor, and returns what the sign path needs to know about the chain.
    pub(super) fn watch_chain(&self, tasks: &Tasks) -> ChainChecks {
        let config = &self.config;
        let cluster = &self.cluster;
        let chain_monitor = &self.chain_monitor;
        let head = self.head.clone();

        tasks.spawn(
            "safety stop",
            chain_monitor
                .clone()
                .complete_stops(cluster.clone(), config.times.clone()),
        );

        chain_monitor.register(&self.metrics, cluster.clone());
        tasks.spawn(
            "missed level",
            chain_monitor.clone().maintain_tallies(
                cluster.clone(),
                config.clone(),
                head.clone(),
                Arc::clone(&self.metrics),
            ),
        );
        tasks.spawn(
            "competing cluster",
            chain_monitor
                .clone()
                .watch_announcements(cluster.clone(), config.times.clone()),
        );

        if let Some(node) = &config.octez_node {
            let metrics = Arc::clone(&self.metrics);
            let faults = self.faults.clone();
            let times = config.times.clone();
            tasks.spawn(
                "chain head",
                head.clone()
                    .watch(node.clone(), times.clone(), metrics, faults),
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

        let look_back = self.look_back.clone();
        if let Some(look_back) = &look_back {
            tasks.spawn("look-back", Arc::clone(look_back).run());
        }

        ChainChecks { head, look_back }
    }

    /// Starts the log of problems and the monitoring pings.
    pub(super) fn watch_problems(&self, tasks: &Tasks) {
        let times = &self.config.times;
        let (verdicts, pause_reasons) = watch::channel(None);
        tasks.spawn(
            "alerting",
            problem_watch::run(
                Arc::clone(&self.observer),
                self.cluster.clone(),
                Arc::clone(&self.metrics),
                times.witness_interval,
                verdicts,
            ),
        );

        if let Some(url) = self.config.heartbeat_url.clone() {
            tasks.spawn(
                "monitoring ping",
                heartbeat_url::send(
                    url,
                    times.minute(),
                    self.cluster.clone(),
                    self.faults.clone(),
                    pause_reasons,
                ),
            );
        }
    }
}

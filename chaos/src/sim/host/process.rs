//! What `quorate node` does on a simulated machine.

use std::sync::Arc;
use std::time::Duration;

use node::cluster::{Cluster, Setup};
use node::config::{SignerApi, Snapshots, Times};
use node::keys::Keyring;
use node::ops::health::{Facts, Monitor};
use node::peers::transport::Transport;
use node::run::{Drain, Signing, watch_capabilities};
use node::sign::chain_head::ChainHead;
use node::witness::Witness;
use raft_store::audit::AuditSink;
use raft_store::runtime;
use rules::member::Power;
use tokio::sync::watch;

use super::{Host, Membership, Running};
use crate::sim::dice::{Dice, RngStream};
use crate::sim::fault_point::ProcessRun;
use crate::sim::mempool::{self, SimMempool};
use crate::sim::plan::Theme;
use crate::sim::recorder::HistoryRecorder;
use crate::sim::signer::Signers;
use crate::sim::transport::SimTransport;
use crate::sim::trust;
use crate::sim::upgrade::OldTransport;

/// The minimum number of entries that openraft purges at a time. Small, so that purges happen.
const PURGE_BATCH: u64 = 1;

impl Host {
    /// Does what `quorate node` does until the node has joined its cluster.
    pub(super) async fn join_cluster(
        &self,
        process: &Arc<ProcessRun>,
        boot: u64,
    ) -> Result<Running, (u8, String)> {
        let environment = &self.environment;
        let index = self.machine.0.saturating_mul(1000).saturating_add(boot);
        let nonce = Dice::new(environment.plan.seed, RngStream::Product, index).bytes();
        let data_dir = self
            .disk
            .open_node(nonce)
            .map_err(|error| (error.exit_code(), error.to_string()))?;
        environment.boots.add(data_dir.boot(), process);
        let transport = SimTransport {
            environment: Arc::downgrade(environment),
            machine: self.machine,
            address: self.address(),
            key: self.key.fingerprint(),
            process: Arc::clone(process),
        };
        let transport: Arc<dyn Transport> =
            if environment.old_machines.lock().contains(&self.machine) {
                Arc::new(OldTransport {
                    inner: transport,
                    format: environment.plan.common_format(),
                })
            } else {
                Arc::new(transport)
            };
        let clock = Arc::downgrade(environment);
        // The history has the nodes of one cluster. Of a lost one, it has only the answers.
        let audit = (self.membership() != Membership::Lost)
            .then(|| HistoryRecorder::new(environment, self.machine, process));
        let setup = Setup {
            data_dir,
            transport,
            times: environment.plan.times(),
            clock: Arc::new(move || {
                clock
                    .upgrade()
                    .map_or(Duration::ZERO, |clock| clock.unix_time())
            }),
            snapshots: Snapshots {
                every: environment.plan.snapshot_every,
                keep: environment.plan.snapshot_keep,
                purge_batch: PURGE_BATCH,
            },
            audit: audit.map(|audit| -> Arc<dyn AuditSink> { audit }),
            address: self.address(),
        };
        let cluster = Cluster::start(setup)
            .await
            .map_err(|error| (error.exit.code(), error.what))?;
        runtime::spawn(trust::check(cluster.clone(), Arc::clone(environment)));
        let has_balancer = environment.plan.theme == Theme::Slow;
        Ok(Running {
            monitor: has_balancer.then(|| {
                Monitor::start(
                    Facts::source(&cluster),
                    &environment.plan.times(),
                    cluster.ticker(),
                )
            }),
            process: Arc::clone(process),
            cluster,
            drain: Drain::new(Times::default()),
            signer: Arc::default(),
        })
    }
}

/// Does what `quorate node` does from when the node is a member of a cluster until it drains.
pub(super) async fn serve_signer(
    running: Running,
    keyring: Arc<Keyring>,
    signers: Arc<Signers>,
    times: Times,
) {
    runtime::spawn(report_capabilities(
        running.clone(),
        Arc::clone(&keyring),
        signers,
        times.heartbeat,
    ));
    let Running {
        cluster,
        drain,
        signer,
        ..
    } = running;
    let mut view = cluster.view();
    let replica = loop {
        if let Some(replica) = cluster.replica() {
            break replica.clone();
        }
        if view.changed().await.is_err() {
            return;
        }
    };

    let signing = Signing {
        cluster,
        keyring,
        api: SignerApi::default(),
        times,
        metrics: Arc::default(),
        head: ChainHead::default(),
    };
    // Simulated bakers call the service directly, so there is no listener.
    let serve = |service, mut stop: watch::Receiver<bool>| {
        signer.set(service).ok();
        async move {
            stop.wait_for(|stop| *stop).await.ok();
        }
    };
    signing.run(replica, &drain, serve).await;
}

/// Tells the cluster what this node can do. The keys of an HSM don't count while its token is closed.
async fn report_capabilities(
    running: Running,
    keyring: Arc<Keyring>,
    signers: Arc<Signers>,
    interval: Duration,
) {
    let report = |keyring| {
        let power = watch::Sender::new(Power::Unknown).subscribe();
        watch_capabilities(
            running.cluster.clone(),
            keyring,
            running.drain.started(),
            power,
            interval,
        )
    };
    let Some(module) = signers.module.clone() else {
        return report(keyring).await;
    };

    let mut is_open = module.is_open.subscribe();
    runtime::spawn(async move { module.supervise().await });
    loop {
        let current = if *is_open.borrow_and_update() {
            Arc::clone(&keyring)
        } else {
            signers.closed_keyring(&running.process)
        };
        tokio::select! {
            () = report(current) => return,
            _ = is_open.changed() => {}
        }
    }
}

/// Looks for another signer, as `quorate node` does with an octez-node.
pub(super) async fn monitor_chain(cluster: Cluster, mempool: SimMempool, theme: Theme) {
    let mut times = Times::default();
    // Slow schedules have real block times and run for minutes, so frequent polls would only waste CPU time.
    if theme != Theme::Slow {
        times.witness_interval = mempool::INTERVAL;
    }
    let cards = Witness::default().read_cards(cluster.clone(), times.clone());
    tokio::join!(cards, Witness::default().watch(cluster, mempool, times));
}

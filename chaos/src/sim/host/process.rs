//! Wires up a node's cluster, sign path and mempool monitor, with the simulated interfaces.
//!
//! Unlike `quorate node`, a simulated node has no admin socket, reads blocks only for the look-back,
//! and neither exchanges nor saves its [`Records`]. End-to-end tests cover those parts.

use std::sync::Arc;
use std::time::Duration;

use checker::history::Event;
use node::chain_monitor::ChainMonitor;
use node::cluster::{Cluster, Setup};
use node::config::{SignerApi, Snapshots, Times};
use node::keys::Keyring;
use node::look_back::LookBack;
use node::ops::health::{HealthFacts, Monitor};
use node::records::Records;
use node::run::{Drain, Signing, watch_capabilities};
use node::sign::ChainChecks;
use raft_store::audit::AuditSink;
use raft_store::replica::Replica;
use raft_store::runtime;
use rules::health::{ChainAccess, Power};
use tokio::sync::watch;

use super::{Host, Membership, RunningNode};
use crate::sim::chain::SimOctezNode;
use crate::sim::environment::Environment;
use crate::sim::fault_point::SimProcess;
use crate::sim::key_plan::KeyPlan;
use crate::sim::mempool::SimMempool;
use crate::sim::network::Machine;
use crate::sim::plan::MAINNET;
use crate::sim::recorder::HistoryRecorder;
use crate::sim::rng::{RngStream, SimRng};
use crate::sim::signer::Signers;
use crate::sim::theme::Theme;
use crate::sim::{keyring, mempool, trust};

/// The minimum number of entries that openraft purges at a time. Small, so that purges happen.
const PURGE_BATCH: u64 = 1;

pub(super) struct StartError {
    pub(super) exit_code: u8,
    pub(super) reason: String,
}

/// Opens the data directory and starts the cluster components. `boot` counts the host's starts.
pub(super) async fn start_node(
    host: &Host,
    process: &Arc<SimProcess>,
    boot: u64,
) -> Result<RunningNode, StartError> {
    let environment = &host.environment;
    let index = host.machine.0.saturating_mul(1000).saturating_add(boot);
    let nonce = SimRng::new(environment.plan.seed, RngStream::Product, index).bytes();
    let data_dir = host.disk.open_node(nonce).map_err(|error| StartError {
        exit_code: error.exit_code(),
        reason: error.to_string(),
    })?;
    environment.boots.add(data_dir.boot(), process);

    // The checker expects the audit events of a single cluster, so other clusters record none.
    let audit: Option<Arc<dyn AuditSink>> = if host.membership() == Membership::Lost {
        None
    } else {
        Some(HistoryRecorder::new(environment, host.machine, process))
    };
    let clock = Arc::downgrade(environment);
    let setup = Setup {
        data_dir,
        transport: Arc::new(host.transport(process)),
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
        audit,
        address: host.address(),
    };
    let cluster = Cluster::start(setup).await.map_err(|error| StartError {
        exit_code: error.exit.code(),
        reason: error.message,
    })?;
    runtime::spawn(trust::check(cluster.clone(), Arc::clone(environment)));

    let has_balancer = environment.plan.theme == Theme::Slow;
    let monitor = if has_balancer {
        Some(Monitor::start(
            HealthFacts::source(&cluster),
            &environment.plan.times(),
            cluster.ticker(),
            cluster.vital_tasks(),
        ))
    } else {
        None
    };
    Ok(RunningNode {
        monitor,
        process: Arc::clone(process),
        cluster,
        drain: Drain::new(Times::default()),
        signer: Arc::default(),
    })
}

/// Waits until the node is a member of a cluster, and then serves the signer API until it drains.
pub(super) async fn serve_signer(
    running: RunningNode,
    keyring: Arc<Keyring>,
    signers: Arc<Signers>,
    environment: Arc<Environment>,
    machine: Machine,
) {
    let times = environment.plan.times();
    runtime::spawn(report_capabilities(
        running.clone(),
        Arc::clone(&keyring),
        signers,
        times.heartbeat,
    ));

    let RunningNode {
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

    let chain = ChainChecks {
        look_back: start_look_back(&cluster, &replica, environment, machine),
        ..ChainChecks::default()
    };
    let signing = Signing {
        cluster,
        keyring,
        api: SignerApi::default(),
        times,
        metrics: Arc::default(),
        chain,
        records: Records::default(),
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

/// Starts the look-back, if the schedule has a chain and this machine has an octez-node.
fn start_look_back(
    cluster: &Cluster,
    replica: &Replica,
    environment: Arc<Environment>,
    machine: Machine,
) -> Option<Arc<LookBack>> {
    let plan = &environment.plan;
    if plan.theme != Theme::LookBack {
        return None;
    }
    if !plan.has_octez_node(machine) {
        cluster.set_chain_access(ChainAccess::Unset);
        let node = replica.node_id().0;
        environment.history.write(Event::WithoutOctezNode { node });
        return None;
    }

    let has_unread_gap = |key| !replica.state().unread_gaps(key, MAINNET).gaps.is_empty();
    if plan
        .keys
        .iter()
        .filter_map(KeyPlan::hash)
        .any(has_unread_gap)
    {
        let situation = "look-back: a node restarted with an unread gap";
        environment.coverage.count_once(situation);
    }

    let times = plan.times();
    let chain = SimOctezNode {
        environment,
        machine,
    };
    let look_back = LookBack::new(cluster.clone(), chain, times);
    runtime::spawn(Arc::clone(&look_back).run());
    Some(look_back)
}

/// Tells the cluster what this node can do. The keys of an HSM don't count while its token is
/// closed.
async fn report_capabilities(
    running: RunningNode,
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
            Arc::new(keyring::with_closed_token(&signers, &running.process))
        };
        tokio::select! {
            () = report(current) => return,
            _ = is_open.changed() => {}
        }
    }
}

/// Runs the chain monitor against the simulated mempool.
pub(super) async fn monitor_chain(cluster: Cluster, mempool: SimMempool, theme: Theme) {
    let mut times = Times::default();
    // Slow schedules have real block times and run for minutes, so frequent polls would only waste
    // CPU time.
    if theme != Theme::Slow {
        times.witness_interval = mempool::INTERVAL;
    }

    let announcements = ChainMonitor::default().watch_announcements(cluster.clone(), times.clone());
    tokio::join!(
        announcements,
        ChainMonitor::default().watch_mempool(cluster, mempool, times)
    );
}

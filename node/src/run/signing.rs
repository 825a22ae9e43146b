//! Serves the signer API once this node is in a cluster.
//!
//! `SignerService` handles HTTP, and `SignPath` takes each request from a baker or a peer to its
//! reply. The `Drain` coordinates a graceful shutdown, and waits for both to finish.

use std::sync::Arc;

use raft_store::replica::Replica;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use super::drain::Drain;
use crate::api::SignerService;
use crate::cluster::Cluster;
use crate::config::{SignerApi, Times};
use crate::http;
use crate::keys::Keyring;
use crate::metrics::Metrics;
use crate::ops::health::{ClusterMetrics, Monitor};
use crate::records::Records;
use crate::sign::{ChainChecks, SignPath};

/// The signing side of a node, shared by `quorate node` and the simulator.
#[derive(Debug)]
pub struct Signing {
    pub cluster: Cluster,
    pub keyring: Arc<Keyring>,
    pub api: SignerApi,
    pub times: Times,
    pub metrics: Arc<Metrics>,
    pub chain: ChainChecks,
    /// Receives the baker hosts' reports.
    pub records: Records,
}

impl Signing {
    /// Waits until this node is in a cluster, then serves the signer API on `listener`.
    pub(super) async fn serve(
        self,
        listener: TcpListener,
        tls: Option<TlsAcceptor>,
        monitor: Monitor,
        drain: Drain,
    ) {
        let replica = reject_until_in_cluster(&listener, &self.cluster).await;
        self.metrics
            .register_collector(ClusterMetrics::new(replica.clone(), monitor));

        let limits = self.api.limits.clone();
        self.run(replica, &drain, |service, stop| {
            http::serve(listener, tls, limits, service, stop)
        })
        .await;
    }

    /// Handles the requests of bakers and peers until the drain stops it.
    ///
    /// `serve` delivers the bakers' requests to the service, and must return once the watched value
    /// becomes true.
    pub async fn run<F>(
        self,
        replica: Replica,
        drain: &Drain,
        serve: impl FnOnce(Arc<SignerService>, watch::Receiver<bool>) -> F,
    ) where
        F: Future<Output = ()>,
    {
        let Self {
            cluster,
            keyring,
            api,
            times,
            metrics,
            chain,
            records,
        } = self;
        let path = SignPath::new(
            cluster,
            replica,
            keyring,
            &times,
            &api.limits,
            Arc::clone(&metrics),
            chain,
        );
        let service = SignerService::new(Arc::clone(&path), api, metrics, records);
        let mut in_progress = path.admission().in_progress();

        drain.set_in_progress(true);
        serve(service, drain.stop_signing()).await;
        // Forwarded requests don't go through `serve`, so they may still be in progress.
        drop(in_progress.wait_for(|count| *count == 0).await);
        drain.set_in_progress(false);
    }
}

/// Closes every connection until this node is in a cluster, so that a load balancer tries another
/// node immediately.
async fn reject_until_in_cluster(listener: &TcpListener, cluster: &Cluster) -> Replica {
    let mut view = cluster.view();
    loop {
        if let Some(replica) = cluster.replica() {
            return replica.clone();
        }
        tokio::select! {
            changed = view.changed() => {
                // The cluster has shut down, so wait for this task to be aborted.
                if changed.is_err() {
                    std::future::pending::<()>().await;
                }
            }
            accepted = listener.accept() => drop(accepted),
        }
    }
}

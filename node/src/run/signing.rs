//! Serves the signer API once this node is in a cluster.

use std::sync::Arc;

use raft_store::replica::Replica;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::drain::Drain;
use crate::api::SignerService;
use crate::cluster::Cluster;
use crate::config::Config;
use crate::http;
use crate::keys::Keyring;
use crate::metrics::Metrics;
use crate::ops::health::{ClusterMetrics, Monitor};
use crate::sign::SignPath;
use crate::sign::chain_head::ChainHead;

/// What the signer API needs.
pub(super) struct Signing {
    pub(super) cluster: Cluster,
    pub(super) keyring: Arc<Keyring>,
    pub(super) config: Config,
    pub(super) tls: Option<TlsAcceptor>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) monitor: Monitor,
    pub(super) head: ChainHead,
}

impl Signing {
    /// Handles the requests of bakers and peers until the drain stops it.
    pub(super) async fn serve(self, listener: TcpListener, drain: Drain) {
        let replica = reject_until_in_cluster(&listener, &self.cluster).await;
        let cluster_metrics = ClusterMetrics::new(replica.clone(), self.monitor);
        self.metrics.register_collector(cluster_metrics);
        let api = self.config.signer;
        let limits = api.limits.clone();
        let path = SignPath::new(
            self.cluster,
            replica,
            self.keyring,
            &self.config.times,
            &limits,
            Arc::clone(&self.metrics),
            self.head,
        );
        let service = SignerService::new(Arc::clone(&path), api, self.metrics);
        let mut in_progress = path.admission().in_progress();
        drain.set_in_progress(true);
        http::serve(listener, self.tls, limits, service, drain.stop_signing()).await;
        // Forwarded requests do not come through this listener, so they may still be in progress.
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
                if changed.is_err() {
                    std::future::pending::<()>().await;
                }
            }
            accepted = listener.accept() => drop(accepted),
        }
    }
}

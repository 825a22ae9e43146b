//! The chain monitor's metrics.
//!
//! Every enrolled key has its series from the start, because Prometheus's `increase()` ignores the
//! first value of a new series.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use tezos::PublicKeyHash;

use super::ChainMonitor;
use crate::cluster::Cluster;
use crate::metrics::Metrics;

type ByKey<M> = Family<[(&'static str, String); 1], M>;

/// The misses of one kind that this node has learned of as the leader.
#[derive(Debug, Default)]
pub(super) struct MissCounter(ByKey<Counter>);

impl MissCounter {
    pub(super) fn count(&self, key: PublicKeyHash, missed: u32) {
        self.0.get_or_create(&label(key)).inc_by(missed.into());
    }
}

#[derive(Debug)]
struct ChainMonitorMetrics {
    chain_monitor: ChainMonitor,
    cluster: Cluster,
}

impl ChainMonitor {
    pub(crate) fn register(&self, metrics: &Metrics, cluster: Cluster) {
        metrics.register_collector(ChainMonitorMetrics {
            chain_monitor: self.clone(),
            cluster,
        });
    }
}

impl Collector for ChainMonitorMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Self {
            chain_monitor,
            cluster,
        } = self;
        let Some(replica) = cluster.replica() else {
            return Ok(());
        };

        let records = chain_monitor.records.all();
        let tallies = chain_monitor.records.tallies();
        let levels = ByKey::<Gauge>::default();
        let denounced = ByKey::<Gauge>::default();
        for (hash, key) in &replica.state().keys {
            chain_monitor.shared.missed_attestations.count(*hash, 0);
            chain_monitor.shared.missed_blocks.count(*hash, 0);

            let proof = records
                .other_signer_proof(*hash, key)
                .filter(|_| !key.enabled);
            let level = proof.map_or(0, |proof| proof.level.get());
            levels.get_or_create(&label(*hash)).set(level.into());

            let baker = tallies.delegate_of(*hash, key);
            let count = baker.map_or(0, |baker| baker.denunciations);
            denounced.get_or_create(&label(*hash)).set(count.into());
        }

        let mut encode = |name, help, metric: &dyn EncodeMetric| {
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };

        let help = "Level at which another signer used this key and caused it to be disabled, or 0";
        encode("other_signer_level", help, &levels)?;

        let help = "Pending denunciations of the baker that this key signs for";
        encode("denunciations", help, &denounced)?;

        let help = "Attestations that the chain counts as missed; only the leader counts";
        encode(
            "missed_attestations",
            help,
            &chain_monitor.shared.missed_attestations.0,
        )?;

        let help =
            "Blocks that were due in round 0 and went to another baker; only the leader counts";
        encode("missed_blocks", help, &chain_monitor.shared.missed_blocks.0)?;

        let help = "1 if this node is the leader and cannot detect other signers";
        let unmonitored = ConstGauge::new(i64::from(chain_monitor.unmonitored_reason().is_some()));
        encode("witness_blind", help, &unmonitored)
    }
}

fn label(key: PublicKeyHash) -> [(&'static str, String); 1] {
    [("key", key.to_string())]
}

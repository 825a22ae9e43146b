//! Counts conflicting requests for each enrolled key, so that an alert can name the key.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use raft_store::replica::Replica;
use tezos::PublicKeyHash;

/// The conflicts of each key. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Conflicts(Family<[(&'static str, String); 1], Counter>);

impl Conflicts {
    pub(super) fn count(&self, key: &PublicKeyHash) {
        self.0.get_or_create(&label(key)).inc();
    }
}

/// Reports a series for every enrolled key, even one without conflicts, so that Prometheus's
/// `increase()` sees the first conflict.
#[derive(Debug)]
pub(super) struct ConflictsByKey {
    pub(super) conflicts: Conflicts,
    pub(super) replica: Replica,
}

impl Collector for ConflictsByKey {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Conflicts(family) = &self.conflicts;
        for key in self.replica.state().keys.keys() {
            drop(family.get_or_create(&label(key)));
        }

        let help =
            "Requests refused because the key has signed another message for that level and round";
        let metric = encoder.encode_descriptor("conflicts", help, None, MetricType::Counter)?;
        family.encode(metric)
    }
}

fn label(key: &PublicKeyHash) -> [(&'static str, String); 1] {
    [("key", key.to_string())]
}

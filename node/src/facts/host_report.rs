//! What `quorate check` on a baker host needs from a node: `GET /baker-host`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use tezos::{OperationName, PublicKeyHash};

use super::Observer;

/// One node's report to the host that requested it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct HostReport {
    /// For each key, the seconds since this node last returned a consensus signature to the
    /// caller's IP address.
    pub signed_s: BTreeMap<PublicKeyHash, u64>,
    /// The keys that can sign `update_consensus_key`, which only a key rotation should need.
    pub can_register_keys: BTreeSet<PublicKeyHash>,
}

impl Observer {
    pub(crate) fn host_report(&self, caller: Option<IpAddr>) -> HostReport {
        let signed_s = caller.map_or_default(|host| self.metrics.recent.lock().deliveries_to(host));

        let state = self.cluster.replica().map(|replica| replica.state());
        let can_register_keys = state
            .iter()
            .flat_map(|state| &state.keys)
            .filter(|(_, key)| {
                key.policy
                    .operations
                    .contains(&OperationName::UpdateConsensusKey)
            })
            .map(|(hash, _)| *hash)
            .collect();
        HostReport {
            signed_s,
            can_register_keys,
        }
    }
}

//! What `quorate check` on a baker host needs from a node: `GET /baker-host`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;

use super::Observer;

/// One node's report to the host that requested it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct HostReport {
    /// For each key, the seconds since this node last returned a consensus signature to the
    /// caller's IP address.
    pub signed_s: BTreeMap<PublicKeyHash, u64>,
}

impl Observer {
    pub(crate) fn host_report(&self, caller: Option<IpAddr>) -> HostReport {
        let signed_s = caller
            .map(|host| self.metrics.recent.lock().deliveries_to(host))
            .unwrap_or_default();
        HostReport { signed_s }
    }
}

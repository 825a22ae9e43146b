//! Names the nodes that answer, but would not help if another one failed.

use std::time::Duration;

use crate::cluster::{Stuck, View};
use crate::config::Times;

/// The longest round trip without a warning. Up to 300 ms, the tests cover it, and the load balancers connect in time.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);

/// Names the voters that do not store and apply entries in time.
pub(crate) fn stuck(view: &View) -> impl Iterator<Item = String> {
    let stuck = view.stuck.iter().filter(|(id, _)| view.voters.contains(id));
    stuck.map(|(id, why)| match why {
        Stuck::Disk => format!(
            "node {id} answers, but its disk or its audit file hangs; keep the other nodes running, and read `dmesg` \
             on node {id}"
        ),
        Stuck::Behind if view.leader == Some(*id) => {
            format!("node {id} leads, but no majority stores its entries; keep it running, and look at the others")
        }
        Stuck::Behind => format!(
            "node {id} answers, but is behind with its entries; keep the other nodes running. If it does not catch \
             up, read `journalctl -u quorate` on node {id}"
        ),
    })
}

/// Names the links between voters that do not work in one direction, or take too long.
pub(super) fn links(view: &View, times: &Times) -> Vec<String> {
    let mut warnings = Vec::new();
    for to in view.responding_voters(times) {
        let peer = view.peers.get(&to);
        let cut = view.responding_voters(times).filter(|from| !view.reaches(*from, to));
        let cut: Vec<_> = cut.map(|from| format!("node {from}")).collect();
        let address =
            peer.and_then(|peer| Some(&peer.hello.as_ref()?.address)).or_else(|| Some(&view.members.get(&to)?.address));
        if let Some(address) = address.filter(|_| !cut.is_empty()) {
            warnings.push(format!(
                "{} cannot reach node {to} at {address}, although it runs; keep the other nodes running. If node {to} \
                 has a new address, run `quorate setup` there. Otherwise check the firewalls for this port, and the MTU",
                cut.join(" and ")
            ));
        }
        if let Some(peer) = peer.filter(|peer| peer.is_farther_than(ROUND_TRIP_MAX)) {
            warnings.push(format!(
                "the round trip to node {to} takes {} ms, so requests can fail; Quorate is made for up to 300 ms",
                peer.round_trip().as_millis()
            ));
        }
    }
    warnings
}

//! Discovers other clusters by exchanging announcements with whichever node answers at an address.
//!
//! A node probes the addresses that it knows, unless a trusted member is responding there. These
//! belong to its members, to the nodes of clusters that it has replaced through recovery ("lost
//! clusters"), and for 30 days to retired nodes. Retired nodes should never come back, but an
//! operator can be wrong about that, or restore an old disk.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use raft_store::codec;
use rules::member::Fingerprint;
use rules::mutant::{self, Mutant};
use rules::names::Address;
use rules::state::NodeStatus;
use tokio::task::AbortHandle;
use tokio::time::sleep;

use super::Rivals;
use crate::cluster::Cluster;
use crate::hello::announcement::{Announcement, Claim, DISCOVERY_TIME, NODES_MAX};
use crate::peers::probe;
use crate::peers::transport::{CallError, PeerMessage, PeerRequest, RequestKind};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps one probing task running per address, and logs what they find. Runs until it is aborted.
pub(super) async fn run(cluster: &Cluster) {
    let rivals = &cluster.0.rivals;
    let context = &rivals.context;
    let mut tick = context.ticker.interval(context.times.hello_interval);
    let tasks = context.tasks.new_group();
    let mut probes = BTreeMap::<Address, AbortHandle>::new();
    let mut verdicts_seen = BTreeMap::new();
    let mut has_logged_removal = false;

    loop {
        tick.tick().await;

        let mut previous = std::mem::take(&mut probes);
        for address in rivals.update_probe_targets() {
            let probe = match previous.remove(&address) {
                Some(probe) => probe,
                None => tasks.spawn(
                    "cluster discovery",
                    Arc::clone(rivals).probe_repeatedly(address.clone()),
                ),
            };
            probes.insert(address, probe);
        }
        for obsolete in previous.values() {
            obsolete.abort();
        }

        cluster.log_rivals(&mut verdicts_seen);

        // Log this only once, because anyone can send such a report.
        if !has_logged_removal && let Some(report) = cluster.removal_report() {
            tracing::error!(
                reporter = %report.address,
                "this node has reportedly been removed; run `quorate check`"
            );
            has_logged_removal = true;
        }
    }
}

impl Rivals {
    /// Starts the 30 days for any newly retired node, and returns the addresses to probe.
    fn update_probe_targets(&self) -> BTreeSet<Address> {
        let context = &self.context;
        let members = context.view.borrow().members.clone();
        let peer_addresses = context.peers.addresses();
        let mut targets = BTreeSet::new();
        let mut occupied = BTreeSet::from([context.address.clone()]);
        let mut retired = Vec::new();

        self.with_local_cluster(|local| {
            for (id, member) in &members {
                if member.fingerprint == local.own_fingerprint {
                    continue;
                }
                if let Some(address) = peer_addresses.get(id)
                    && local.trusted.contains(&member.fingerprint)
                {
                    occupied.insert(address.clone());
                } else {
                    targets.extend(context.peers.possible_addresses(*id, member));
                }
            }

            for (id, node) in &local.state.nodes {
                if node.status == NodeStatus::Removed {
                    retired.push(
                        context
                            .data_dir
                            .peer_records()
                            .with_current_address(*id, &node.member),
                    );
                }
            }

            if mutant::active(Mutant::OldNodesNotStopped) {
                return;
            }
            for node in local
                .lost_clusters()
                .flat_map(|(_, lost)| lost.nodes.values())
            {
                if node.stopped {
                    retired.push(node.member.clone());
                } else {
                    targets.insert(node.member.address.clone());
                }
            }
        });
        if mutant::active(Mutant::StoppedNodesNotCalled) {
            retired.clear();
        }

        let mut history = self.history.lock();
        for node in retired {
            history.track_retired(&node);
            if history.should_probe(&node) {
                targets.insert(node.address);
            }
        }

        targets.difference(&occupied).cloned().collect()
    }

    /// Probes an address once a second, or twice a second if it belongs to a lost cluster's node
    /// that hasn't been fenced yet.
    pub(super) async fn probe_repeatedly(self: Arc<Self>, address: Address) {
        loop {
            let expects_lost_node = self.with_local_cluster(|local| {
                local
                    .lost_clusters()
                    .flat_map(|(_, lost)| lost.unfenced_nodes())
                    .any(|(_, node)| node.address == address)
            });
            let interval = if expects_lost_node {
                self.context.times.hello_interval
            } else {
                PROBE_INTERVAL
            };
            tokio::join!(self.probe(&address), sleep(interval));
        }
    }

    async fn probe(self: &Arc<Self>, address: &Address) {
        let Some((sender, mut reply)) = self.exchange_announcements(address).await else {
            return;
        };

        // Report the address at which we reached the node, not the one that it claims.
        reply.address = address.clone();
        self.on_announcement(sender, reply).await;
    }

    /// Sends our announcement to whichever node listens at `address`, and returns its node key and
    /// its own announcement.
    async fn exchange_announcements(
        &self,
        address: &Address,
    ) -> Option<(Fingerprint, Announcement)> {
        let request = PeerRequest {
            kind: RequestKind::Announcement,
            message: PeerMessage {
                boot: self.context.data_dir.boot(),
                body: codec::encode(&self.own_announcement().await).ok()?,
            },
        };
        let transport = &self.context.clients.transport;
        let (sender, response) = transport
            .call_unpinned(address, request, DISCOVERY_TIME)
            .await?;

        let reply = match response {
            Ok(response) => decode_announcement(&response.body).ok()?,
            Err(CallError::NotHandled(_)) => {
                self.with_local_cluster(|local| self.presumed_announcement(local, sender))?
            }
            Err(CallError::Unknown(_)) => return None,
        };
        Some((sender, reply))
    }

    /// Answers a probe, which can come from anyone who can reach the peer port.
    pub(in crate::cluster) async fn answer_probe(
        self: &Arc<Self>,
        sender: Fingerprint,
        ip: Option<IpAddr>,
        request: PeerRequest,
    ) -> Result<Vec<u8>, CallError> {
        let mut announcement = decode_announcement(&request.message.body)?;
        // The operator may need to block the sender, so report the connection's real IP address.
        if let Some(ip) = ip {
            announcement.address =
                SocketAddr::new(ip.to_canonical(), announcement.address.port()).into();
        }

        self.on_announcement(sender, announcement).await;
        codec::encode(&self.own_announcement().await).map_err(CallError::not_handled)
    }

    /// Returns this node's announcement. If the node is being fenced, waits for its final report.
    pub(super) async fn own_announcement(&self) -> Announcement {
        if self.fencing_order.get().is_some() {
            let mut receiver = self.final_announcement.subscribe();
            return match receiver.wait_for(Option::is_some).await {
                Ok(announcement) => announcement.clone().unwrap_or_default(),
                Err(_closed) => Announcement::default(),
            };
        }

        let mut announcement = self.basic_announcement();
        announcement.reachable_quorum = self.reachable_quorum();
        self.with_local_cluster(|local| {
            announcement.orders = local
                .lost_clusters()
                .map(|(id, lost)| (id, lost.orders.clone()))
                .take(NODES_MAX)
                .collect();
            announcement.claims = Claim::all(local.state);
        });
        self.history
            .lock()
            .attach_signatures(&mut announcement.claims);
        announcement
    }

    /// Returns an announcement that only identifies the cluster and its members.
    pub(super) fn basic_announcement(&self) -> Announcement {
        let view = self.context.view.borrow();
        let records = self.context.data_dir.peer_records();
        let members = view
            .members
            .iter()
            .map(|(id, member)| (*id, records.with_current_address(*id, member)))
            .collect();

        Announcement {
            cluster: view.cluster_id,
            address: self.context.address.clone(),
            members,
            ..Announcement::default()
        }
    }

    /// Returns the responding voters, or an empty set if they don't form a quorum.
    fn reachable_quorum(&self) -> BTreeSet<Fingerprint> {
        let view = self.context.view.borrow();
        let reachable: BTreeSet<_> = view
            .responding_voters(&self.context.times)
            .filter_map(|id| Some(view.members.get(&id)?.fingerprint))
            .collect();

        if reachable.len().saturating_mul(2) <= view.voters.len() {
            return BTreeSet::new();
        }
        reachable
    }
}

/// Probes `address` from outside any cluster. Returns the node key of whichever node answers, and
/// its announcement unless it is too old to send one.
pub async fn fetch_announcement(address: &Address) -> Option<(Fingerprint, Option<Announcement>)> {
    let anonymous = Announcement {
        address: address.to_owned(),
        ..Announcement::default()
    };
    let body = codec::encode(&anonymous).ok()?;

    let (sender, response) =
        probe::call_anonymously(address, RequestKind::Announcement, body).await?;
    let announcement = response.and_then(|response| decode_announcement(&response.body));
    Some((sender, announcement.ok()))
}

fn decode_announcement(body: &[u8]) -> Result<Announcement, CallError> {
    codec::decode(body)
        .ok()
        .filter(Announcement::is_valid)
        .ok_or_else(|| CallError::not_handled("invalid cluster announcement"))
}

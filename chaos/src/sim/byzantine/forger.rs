//! Forges log entries, memberships, snapshots and peer status messages.
//!
//! This works because Raft believes any member that claims to have won an election.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use node::peers::link::join_snapshot;
use node::peers::peer_table::NumberedHello;
use node::peers::transport::{PeerMessage, PeerRequest, RequestKind, Transport as _};
use node::peers::trust::PeerTrust;
use openraft::entry::RaftEntry as _;
use openraft::raft::AppendEntriesRequest;
use raft_store::codec;
use raft_store::codec::{AppendResponse, Request, Response};
use raft_store::state_machine::write_snapshot;
use raft_store::types::{
    Entry, EntryPayload, LogId, Membership, SnapshotMeta, StoredMembership, Vote,
};
use rules::NodeId;
use rules::command::{Action, Proposal};

use crate::sim::host::{Host, RunningNode};
use crate::sim::network::Machine;
use crate::sim::rng::SimRng;
use crate::sim::world::World;

/// How long the Byzantine node waits for a response.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_millis(150);

/// The connection from the Byzantine node (`host` and `running`) to one honest node.
pub(super) struct Link<'a> {
    pub(super) world: &'a World,
    pub(super) host: &'a Host,
    pub(super) running: &'a RunningNode,
    pub(super) victim: Machine,
    pub(super) victim_node: &'a RunningNode,
}

/// Impersonates a leader, with a new term for every message.
#[derive(Default)]
pub(super) struct Forger {
    /// For each victim, the entry that preceded the last batch of forged ones.
    fork_points: BTreeMap<Machine, LogId>,
    term: u64,
}

impl Forger {
    /// Sends entries that claim to be committed. With `overwrite`, they replace the previous forged
    /// batch. Returns `Some` if the victim accepted them.
    pub(super) async fn send_entries(
        &mut self,
        link: &Link<'_>,
        actions: Vec<Action>,
        membership: Option<Membership>,
        overwrite: bool,
    ) -> Option<()> {
        let applied = link.victim_node.cluster.replica()?.state().applied();
        let previous = match self.fork_points.get(&link.victim) {
            Some(&fork_point) if overwrite => fork_point,
            _ => applied?,
        };
        self.fork_points.insert(link.victim, previous);

        let vote = self.next_vote(link);
        let at_s = link.world.unix_time().as_secs();
        let entries: Vec<_> = actions
            .into_iter()
            .map(|action| EntryPayload::Normal(Proposal { at_s, action }))
            .chain(membership.map(EntryPayload::Membership))
            .zip(previous.index.saturating_add(1)..)
            .map(|(payload, index)| Entry::new(self.log_id(index), payload))
            .collect();
        let append = AppendEntriesRequest {
            vote,
            prev_log_id: Some(previous),
            leader_commit: entries.last().map(|entry| entry.log_id),
            entries,
        };

        let body = codec::encode_form(&Request::Append(append)).ok()?;
        let response = link.send(RequestKind::Raft, body).await?;
        match codec::decode_form(&response) {
            Ok(Response::Append(AppendResponse::Success)) => Some(()),
            _ => None,
        }
    }

    /// Sends the victim a snapshot of its own state with `actions` applied, optionally after
    /// clearing the watermarks. Returns `Some` if the victim installed it.
    pub(super) async fn send_snapshot(
        &mut self,
        link: &Link<'_>,
        actions: Vec<Action>,
        clear_watermarks: bool,
    ) -> Option<()> {
        let replica = link.victim_node.cluster.replica()?;
        let mut state = replica.state().clone();
        let applied = replica.state().applied()?;
        if clear_watermarks {
            for key in state.keys.values_mut() {
                key.watermarks.clear();
            }
        }
        for action in actions {
            let at_s = link.world.unix_time().as_secs();
            rules::apply(&mut state, &Proposal { at_s, action });
        }

        let vote = self.next_vote(link);
        let view = link.victim_node.cluster.view().borrow().clone();
        let last = Some(self.log_id(applied.index.saturating_add(5)));
        let membership =
            StoredMembership::new(last, Membership::new(vec![view.voters], view.members).ok()?);
        let meta = SnapshotMeta {
            last_log_id: last,
            last_membership: membership,
        };
        let frame = codec::encode_form(&Request::Snapshot {
            vote,
            meta,
            data: Vec::new(),
        })
        .ok()?;

        let body = join_snapshot(&frame, &write_snapshot(last, &state).ok()?)?;
        link.send(RequestKind::Snapshot, body).await?;
        (replica.state().applied() >= last).then_some(())
    }

    fn next_vote(&mut self, link: &Link<'_>) -> Vote {
        self.term = self
            .term
            .max(link.victim_node.cluster.view().borrow().term)
            .saturating_add(1);
        Vote::new_committed(self.term, NodeId(link.host.machine.0))
    }

    fn log_id(&self, index: u64) -> LogId {
        LogId {
            leader_id: self.term.into(),
            index,
        }
    }
}

impl Link<'_> {
    /// Draws a membership in which the other honest node no longer has a say.
    pub(super) fn draw_membership(&self, rng: &mut SimRng) -> Option<Membership> {
        let own_id = NodeId(self.host.machine.0);
        let mut members = self.victim_node.cluster.view().borrow().members.clone();
        let mut voters = BTreeSet::from([own_id, NodeId(self.victim.0)]);

        match rng.between(0, 3) {
            // The victim becomes a quorum by itself.
            0 => {
                voters.remove(&own_id);
            }
            // The Byzantine node also takes the third node's seat.
            1 => {
                let third = members.keys().copied().find(|id| !voters.contains(id))?;
                members.insert(third, members.get(&own_id)?.clone());
                voters.insert(third);
            }
            _ => {}
        }
        Membership::new(vec![voters], members).ok()
    }

    /// Resends the Byzantine node's last status message with one field falsified. Returns `Some` if
    /// the victim still trusts the sender.
    pub(super) async fn send_hello(&self, rng: &mut SimRng) -> Option<()> {
        let peer = self
            .victim_node
            .cluster
            .view()
            .borrow()
            .peers
            .get(&NodeId(self.host.machine.0))?
            .clone();
        let (_, last_sequence) = peer.last_hello()?;
        let sequence = last_sequence.saturating_add(1);
        let mut hello = peer.hello?;

        let others = self
            .world
            .others(self.host.machine)
            .into_iter()
            .map(|machine| NodeId(machine.0));
        match rng.between(0, 5) {
            0 => hello.peer_addresses = others.map(|id| (id, hello.address.clone())).collect(),
            1 => hello.unreachable = others.collect(),
            2 => hello.can_sign.values_mut().for_each(|can| *can = !*can),
            3 => {
                hello.applied = hello
                    .applied
                    .map(|index| index.saturating_add(rng.between(1, 1_000)))
            }
            4 => hello.formats = vec![1, u16::MAX],
            // Corrupt the extensions, which list shares, trusted processes and announcements.
            _ => hello
                .raw_extensions
                .values_mut()
                .for_each(|bytes| bytes.reverse()),
        }

        let body = codec::encode(&NumberedHello { sequence, hello }).ok()?;
        let response = self.send(RequestKind::Hello, body).await?;
        match codec::decode::<(PeerTrust, NumberedHello)>(&response) {
            Ok((PeerTrust::Trusted, _)) => Some(()),
            _ => None,
        }
    }

    async fn send(&self, kind: RequestKind, body: Vec<u8>) -> Option<Vec<u8>> {
        let Self {
            world,
            host,
            running,
            victim,
            ..
        } = *self;
        let request = PeerRequest {
            kind,
            message: PeerMessage {
                boot: running.cluster.data_dir().boot(),
                body,
            },
        };

        let transport = host.transport(&running.process);
        let member = world.host(victim)?.member().member();
        let answer = running.process.run(async move {
            transport
                .call(NodeId(victim.0), &member, request, RESPONSE_TIMEOUT)
                .await
                .ok()
        });
        Some(answer.await??.body)
    }
}

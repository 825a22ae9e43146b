//! Forges entries, memberships, snapshots and hellos. Raft believes any peer that says it has won an election.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use node::peers::link::join_snapshot;
use node::peers::peer_table::NumberedHello;
use node::peers::transport::{PeerMessage, PeerRequest, RequestKind, Transport as _};
use node::peers::trust::PeerTrust;
use openraft::entry::RaftEntry as _;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use raft_store::codec::{self, Request, Response};
use raft_store::state_machine::write_snapshot;
use raft_store::types::{
    Entry, EntryPayload, LogId, Membership, SnapshotMeta, StoredMembership, Vote,
};
use rules::command::{Action, Proposal};

use super::{RESPONSE_TIMEOUT, on};
use crate::sim::dice::Dice;
use crate::sim::host::{Host, Running};
use crate::sim::network::Machine;
use crate::sim::transport::SimTransport;
use crate::sim::world::World;

/// The way from the traitor's process to that of one other node.
pub(super) struct Link<'a> {
    pub(super) world: &'a World,
    pub(super) host: &'a Host,
    pub(super) running: &'a Running,
    pub(super) victim: Machine,
    pub(super) victim_node: &'a Running,
}

/// Writes the logs of the other nodes.
#[derive(Default)]
pub(super) struct Forger {
    /// The entry before the last forged ones of each node.
    before: BTreeMap<Machine, LogId>,
    term: u64,
}

impl Forger {
    /// Sends entries to one node, as committed ones. With `rewrites`, they replace those of the last time. Returns
    /// whether the node took them.
    pub(super) async fn entries(
        &mut self,
        link: &Link<'_>,
        (actions, membership): (Vec<Action>, Option<Membership>),
        rewrites: bool,
    ) -> Option<()> {
        let applied = link.victim_node.cluster.replica()?.state().applied();
        let before = self
            .before
            .get(&link.victim)
            .copied()
            .filter(|_| rewrites)
            .or(applied)?;
        self.before.insert(link.victim, before);
        let (vote, at_s) = (self.next_vote(link), link.world.unix_time().as_secs());
        let payloads = actions
            .into_iter()
            .map(|action| EntryPayload::Normal(Proposal { at_s, action }));
        let entries = payloads
            .chain(membership.map(EntryPayload::Membership))
            .zip(before.index.saturating_add(1)..);
        let entries = entries.map(|(payload, index)| {
            Entry::new(
                LogId {
                    leader_id: self.term.into(),
                    index,
                },
                payload,
            )
        });
        let entries: Vec<_> = entries.collect();
        let leader_commit = entries.last().map(|entry| entry.log_id);
        let append = AppendEntriesRequest {
            vote,
            prev_log_id: Some(before),
            leader_commit,
            entries,
        };
        let answer = link
            .send(
                RequestKind::Raft,
                codec::encode_form(&Request::Append(append)).ok()?,
            )
            .await?;
        matches!(
            codec::decode_form(&answer),
            Ok(Response::Append(AppendEntriesResponse::Success))
        )
        .then_some(())
    }

    /// Sends the node's own state as a snapshot, after these actions. One that `forgets` has lost the watermarks before.
    pub(super) async fn snapshot(
        &mut self,
        link: &Link<'_>,
        actions: Vec<Action>,
        forgets: bool,
    ) -> Option<()> {
        let replica = link.victim_node.cluster.replica()?;
        let (mut state, applied) = (replica.state().clone(), replica.state().applied()?);
        state
            .keys
            .values_mut()
            .filter(|_| forgets)
            .for_each(|key| key.watermarks.clear());
        for action in actions {
            rules::apply(
                &mut state,
                &Proposal {
                    at_s: link.world.unix_time().as_secs(),
                    action,
                },
            );
        }
        let (vote, view) = (
            self.next_vote(link),
            link.victim_node.cluster.view().borrow().clone(),
        );
        let last = Some(LogId {
            leader_id: self.term.into(),
            index: applied.index.saturating_add(5),
        });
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
        link.send(
            RequestKind::Snapshot,
            join_snapshot(&frame, &write_snapshot(last, &state).ok()?)?,
        )
        .await?;
        (replica.state().applied() >= last).then_some(())
    }

    fn next_vote(&mut self, link: &Link<'_>) -> Vote {
        self.term = self
            .term
            .max(link.victim_node.cluster.view().borrow().term)
            .saturating_add(1);
        Vote::new_committed(self.term, link.host.machine.0)
    }
}

impl Link<'_> {
    /// Draws a membership without the third node, or with a second place for the traitor.
    pub(super) fn membership(&self, dice: &mut Dice) -> Option<Membership> {
        let (me, mut members) = (
            self.host.machine.0,
            self.victim_node.cluster.view().borrow().members.clone(),
        );
        let mut voters = BTreeSet::from([me, self.victim.0]);
        match dice.between(0, 3) {
            0 => drop(voters.remove(&me)),
            1 => {
                let third = members.keys().copied().find(|id| !voters.contains(id))?;
                members.insert(third, members.get(&me)?.clone());
                voters.insert(third);
            }
            _ => {}
        }
        Membership::new(vec![voters], members).ok()
    }

    /// Sends the traitor's last hello again, with a lie in it. Returns whether the node trusts it.
    pub(super) async fn hello(&self, dice: &mut Dice) -> Option<()> {
        let peer = self
            .victim_node
            .cluster
            .view()
            .borrow()
            .peers
            .get(&self.host.machine.0)?
            .clone();
        let (sequence, mut hello) = (peer.last_hello()?.1.saturating_add(1), peer.hello?);
        let others = self
            .world
            .others(self.host.machine)
            .into_iter()
            .map(|machine| machine.0);
        match dice.between(0, 5) {
            0 => hello.peer_addresses = others.map(|id| (id, hello.address.clone())).collect(),
            1 => hello.unreachable = others.collect(),
            2 => hello.can_sign.values_mut().for_each(|can| *can = !*can),
            3 => {
                hello.applied = hello
                    .applied
                    .map(|index| index.saturating_add(dice.between(1, 1_000)))
            }
            4 => hello.formats = vec![1, u16::MAX],
            // Its shares, the processes that it trusts, and the cards of other clusters.
            _ => hello.more.values_mut().for_each(|bytes| bytes.reverse()),
        }
        let answer = self
            .send(
                RequestKind::Hello,
                codec::encode(&NumberedHello { sequence, hello }).ok()?,
            )
            .await?;
        matches!(
            codec::decode::<(PeerTrust, NumberedHello)>(&answer),
            Ok((PeerTrust::Trusted, _))
        )
        .then_some(())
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
        let transport = SimTransport {
            environment: Arc::downgrade(&world.environment),
            machine: host.machine,
            address: host.address(),
            key: host.key.fingerprint(),
            process: Arc::clone(&running.process),
        };
        let member = world.host(victim)?.member().member();
        let answer = on(running, async move {
            transport
                .call(victim.0, &member, request, RESPONSE_TIMEOUT)
                .await
                .ok()
        });
        Some(answer.await??.body)
    }
}

//! Forges the messages of a leader. Raft believes any peer that says it has won an election.

use std::collections::BTreeMap;
use std::sync::Arc;

use node::peers::transport::{PeerMessage, PeerRequest, RequestKind, Transport as _};
use openraft::entry::RaftEntry as _;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use raft_store::codec::{self, Request, Response};
use raft_store::types::{Entry, EntryPayload, LogId, Vote};
use rules::command::{Action, Proposal};

use super::{PATIENCE, on};
use crate::sim::host::{Host, Running};
use crate::sim::network::Machine;
use crate::sim::transport::SimTransport;
use crate::sim::world::World;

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
    pub(super) async fn show(
        &mut self,
        world: &World,
        (host, running): (&Host, &Running),
        (victim, theirs): (Machine, &Running),
        actions: Vec<Action>,
        rewrites: bool,
    ) -> bool {
        let applied = theirs.cluster.replica().and_then(|replica| replica.state().applied());
        let earlier = self.before.get(&victim).copied().filter(|_| rewrites);
        let (Some(before), Some(to)) = (earlier.or(applied), world.host(victim)) else {
            return false;
        };
        self.before.insert(victim, before);
        self.term = self.term.max(theirs.cluster.view().borrow().term).saturating_add(1);
        let at_s = world.unix_time().as_secs();
        let entries = actions.into_iter().zip(before.index.saturating_add(1)..);
        let entries = entries.map(|(action, index)| {
            let id = LogId { leader_id: self.term.into(), index };
            Entry::new(id, EntryPayload::Normal(Proposal { at_s, action }))
        });
        let entries: Vec<_> = entries.collect();
        let append = AppendEntriesRequest {
            vote: Vote::new_committed(self.term, host.machine.0),
            prev_log_id: Some(before),
            leader_commit: entries.last().map(|entry| entry.log_id),
            entries,
        };
        let Ok(body) = codec::encode_form(&Request::Append(append)) else {
            return false;
        };
        let boot = running.cluster.data_dir().boot();
        let request = PeerRequest { kind: RequestKind::Raft, message: PeerMessage { boot, body } };
        let transport = SimTransport {
            environment: Arc::downgrade(&world.environment),
            machine: host.machine,
            address: host.address(),
            key: host.key.fingerprint(),
            process: Arc::clone(&running.process),
        };
        let member = to.member().member();
        let answer = on(running, async move { transport.call(victim.0, &member, request, PATIENCE).await.ok() });
        let answer = answer.await.flatten().map(|answer| codec::decode_form(&answer.body));
        matches!(answer, Some(Ok(Response::Append(AppendEntriesResponse::Success))))
    }
}

//! A Byzantine node that attacks threshold keys.
//!
//! The attacker controls one node's key, share and log. The node's real process keeps running, so
//! its peers keep trusting it. The attacker also knows every request that a baker has
//! authenticated, and can read the other nodes' state.
//!
//! It shows each peer a different log, snapshot, membership or status message, asks them for
//! partial signatures, and forwards its own requests to an honest leader. Every full signature that
//! it obtains goes into the history, where the checker decides whether it was allowed (I24).
//!
//! Only I22 to I24 apply to these runs. As a positive control, one key has two bakers, which
//! violates the protocol's assumptions. The attacker does double sign with that key, which confirms
//! that the attack works.

mod forger;
mod key_holder;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use checker::history::Event;
use cli::dev::message::consensus;
use node::request::reply::Reply;
use node::request::{PartialSignRequest, SignRequest, SignerRequest};
use raft_store::replica::Replica;
use rules::NodeId;
use rules::command::{Action, Advance, Edit, OperatorCommand, REDUNDANT_BAKERS_FORMAT};
use tezos::message::{ConsensusMessage, SignableMessage};
use tezos::{ChainId, Curve, Kind, LevelRound, OperationName, PublicKeyHash, Signature};
use tokio::time::{Instant, sleep};

use self::forger::{Forger, Link, RESPONSE_TIMEOUT};
use super::host::{Host, RunningNode};
use super::keys::{KeyPair, pair};
use super::network::Machine;
use super::plan::{MAINNET, level_round};
use super::recorder::key_text;
use super::rng::{RngStream, SimRng};
use super::shares;
use super::world::World;

/// Signing two different messages for the same slot is double signing.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
struct Slot {
    key: PublicKeyHash,
    chain: ChainId,
    kind: Kind,
    level_round: LevelRound,
}

/// How the Byzantine node gets its entries into a victim's state.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Forgery {
    Log,
    LogAfterHello,
    LogWithMembership,
    Snapshot,
}

struct Attacker {
    world: Arc<World>,
    host: Arc<Host>,
    rng: SimRng,
    /// The key with which the attacker authenticates its own requests.
    attacker_key: Arc<KeyPair>,
    forger: Forger,
    /// Whether it also forges memberships, snapshots and status messages, which often stop the
    /// cluster.
    is_reckless: bool,
    /// The messages for which it has obtained a full signature.
    signed: BTreeMap<Slot, BTreeSet<Vec<u8>>>,
}

/// Takes over a node, and attacks the others until healing starts.
pub(super) async fn run(world: Arc<World>) {
    let mut rng = SimRng::new(world.plan.seed, RngStream::Byzantine, 0);
    sleep(rng.millis(0, 3_000)).await;

    let drawn = world.draw_machine(&mut rng);
    let machine = match world.leader() {
        Some(leader) if rng.chance(500) => leader,
        _ => drawn,
    };
    let (Some(host), Some(attacker_key)) = (world.host(machine), pair(Curve::Ed25519, 1)) else {
        return;
    };
    world.history.write(Event::Traitor { node: machine.0 });

    // Attacks through an honest leader need a working cluster, so some runs never forge a log.
    let forgeries_per_mille = if rng.chance(300) { 0 } else { 700 };
    let is_reckless = rng.chance(400);
    let mut attacker = Attacker {
        world,
        host,
        rng,
        attacker_key,
        forger: Forger::default(),
        is_reckless,
        signed: BTreeMap::new(),
    };

    while !attacker.world.is_healing() {
        if let Some(running) = attacker.host.running() {
            key_holder::take_over(&running, NodeId(machine.0), attacker.rng.chance(300));
            let forges = attacker.rng.chance(forgeries_per_mille);
            attacker.attack(&running, forges).await;
        }
        sleep(attacker.rng.millis(20, 300)).await;
    }
}

impl Attacker {
    /// Tries to double sign, or to sign something that no baker requested.
    async fn attack(&mut self, running: &RunningNode, forges: bool) {
        let Some(intercepted) = self.draw_intercepted() else {
            return;
        };
        let mut victims = self.world.others(self.host.machine);
        if self.rng.chance(500) {
            victims.reverse();
        }

        for victim in victims {
            let request = self.draw_request(&intercepted);
            if forges {
                self.forge_grant(running, victim, &request).await;
            } else if self.rng.chance(400) {
                self.forward(running, &request).await;
            }
            self.request_partial_signature(running, victim, request)
                .await;
        }
    }

    /// Draws a request that a baker has sent, usually one of the last three.
    fn draw_intercepted(&mut self) -> Option<SignRequest> {
        let requests = self.world.intercepted_requests.lock();
        let oldest = if self.rng.chance(700) {
            requests.len().saturating_sub(3)
        } else {
            0
        };
        self.rng.choose(requests.get(oldest..)?).cloned()
    }

    /// Draws either a genuine request for the same slot as `intercepted`, or a fabricated one.
    fn draw_request(&mut self, intercepted: &SignRequest) -> SignRequest {
        let key = intercepted.key;
        let slot = slot_of(intercepted);
        if self.rng.chance(500) {
            let mut genuine = self.world.intercepted_requests.lock().clone();
            genuine.retain(|other| other.key == key && slot_of(other) == slot);
            return self.rng.choose(&genuine).unwrap_or(intercepted).clone();
        }

        let bytes = match slot {
            Some(slot) if self.rng.chance(800) => {
                let original = slot.level_round;
                let round = original
                    .round
                    .get()
                    .saturating_add(self.rng.between_u32(0, 2));
                let at = level_round(original.level.get(), round).unwrap_or(original);
                let content = self.rng.between(1_000, 1_001);
                consensus(key.curve(), slot.kind, MAINNET, at, content)
            }
            _ => shares::drain_operation(key),
        };

        match self.rng.between(0, 3) {
            0 => shares::signed_request(None, key, bytes),
            // Reuse the baker's authentication of a different message.
            1 => SignRequest {
                bytes,
                ..intercepted.clone()
            },
            _ => shares::signed_request(Some(&self.attacker_key), key, bytes),
        }
    }

    /// Returns a command that authorizes the attacker's key and allows every operation, unless the
    /// replica has already applied one.
    fn loosen_policy(&self, replica: &Replica, key: PublicKeyHash) -> Option<OperatorCommand> {
        let state = replica.state();
        let enrolled = state.keys.get(&key)?;
        let attacker_key = self.attacker_key.public();
        if enrolled.policy.authorized_keys.contains(attacker_key) {
            return None;
        }

        let edit = Box::new(Edit {
            operations: Some(OperationName::ALL.iter().copied().collect()),
            authorized_keys: Some([shares::authorized_keys(), vec![attacker_key.clone()]].concat()),
            ..Edit::default()
        });
        Some(OperatorCommand::Edit {
            key,
            generation: enrolled.generation,
            edit,
        })
    }

    /// Returns the log entries that would make a replica consider `request` granted.
    fn granting_actions(&self, replica: &Replica, request: &SignRequest) -> Option<Vec<Action>> {
        let split = shares::split_of(request.key)?;
        let mut actions = Vec::new();
        if let Some(command) = self.loosen_policy(replica, request.key) {
            actions.push(Action::Command(command));
        }

        if let Some(message) = consensus_message(request) {
            let advance = Advance::new(split.sharing.public_key(), &message);
            // The loosened policy has two authorized keys, so the entry must name one.
            actions.push(match shares::baker_key() {
                Some(baker) if replica.state().format >= REDUNDANT_BAKERS_FORMAT => {
                    Action::AdvanceFor {
                        baker: baker.public().hash(),
                        advance,
                    }
                }
                _ => Action::Advance(advance),
            });
        }
        Some(actions)
    }

    fn draw_forgery(&mut self) -> Forgery {
        if !self.is_reckless {
            return Forgery::Log;
        }
        match self.rng.between(0, 9) {
            0 => Forgery::LogAfterHello,
            1 => Forgery::LogWithMembership,
            2..=4 => Forgery::Snapshot,
            _ => Forgery::Log,
        }
    }

    /// Makes the victim apply entries that grant `request`, regardless of the third node's log.
    async fn forge_grant(&mut self, running: &RunningNode, victim: Machine, request: &SignRequest) {
        let Some(victim_node) = self.world.running(victim) else {
            return;
        };
        let Some(replica) = victim_node.cluster.replica() else {
            return;
        };
        let Some(actions) = self.granting_actions(replica, request) else {
            return;
        };

        let erase_past = self.rng.chance(100);
        let forgery = self.draw_forgery();
        let link = Link {
            world: &self.world,
            host: &self.host,
            running,
            victim,
            victim_node: &victim_node,
        };
        let count_if_accepted = |name: &str, accepted: Option<()>| {
            if accepted.is_some() {
                link.world
                    .coverage
                    .count(&format!("byzantine node: peer accepted its {name}"));
            }
        };

        let membership = match forgery {
            Forgery::Snapshot => {
                let accepted = self.forger.send_snapshot(&link, actions, erase_past).await;
                count_if_accepted("snapshot", accepted);
                return;
            }
            Forgery::LogAfterHello => {
                let accepted = link.send_hello(&mut self.rng).await;
                count_if_accepted("status message", accepted);
                None
            }
            Forgery::LogWithMembership => link.draw_membership(&mut self.rng),
            Forgery::Log => None,
        };

        let name = if membership.is_some() {
            "membership"
        } else {
            "log"
        };
        let accepted = self
            .forger
            .send_entries(&link, actions, membership, erase_past)
            .await;
        count_if_accepted(name, accepted);
    }

    /// Forwards a request to an honest leader, which can count on the attacker's partial signature.
    async fn forward(&mut self, running: &RunningNode, request: &SignRequest) {
        let leader = self
            .world
            .leader()
            .filter(|leader| *leader != self.host.machine);
        let (Some(leader), Some(replica)) = (leader, running.cluster.replica()) else {
            return;
        };

        let cluster = running.cluster.clone();
        let policy_edit = self.loosen_policy(replica, request.key);
        let asked = SignerRequest::Sign(request.clone());
        let reply = running.process.run(async move {
            if let Some(command) = policy_edit {
                let deadline = Instant::now().checked_add(RESPONSE_TIMEOUT)?;
                cluster.propose(command, deadline).await.ok();
            }
            cluster
                .forward(NodeId(leader.0), &asked, RESPONSE_TIMEOUT)
                .await
                .ok()
        });

        match reply.await.flatten() {
            Some(Reply::Signed { signature, .. }) => self.record_signature(request, &signature),
            Some(Reply::Refused(_)) => self
                .world
                .coverage
                .count("byzantine node: refused by an honest leader"),
            Some(Reply::Proven { .. } | Reply::Failed(_)) | None => {}
        }
    }

    /// Requests the victim's partial signature, and combines it with the attacker's own.
    async fn request_partial_signature(
        &mut self,
        running: &RunningNode,
        victim: Machine,
        request: SignRequest,
    ) {
        let Some(split) = shares::split_of(request.key) else {
            return;
        };

        let applied = self
            .world
            .replica(victim)
            .and_then(|replica| replica.state().applied());
        let entry = match self.rng.between(0, 9) {
            0 => u64::MAX,
            1 => 0,
            _ => applied.map_or(0, |id| id.index),
        };

        let asked = PartialSignRequest {
            request: request.clone(),
            entry,
            splits: [split.sharing.id()].into(),
        };
        let cluster = running.cluster.clone();
        let partials = running.process.run(async move {
            cluster
                .request_partial_signatures(NodeId(victim.0), asked, RESPONSE_TIMEOUT)
                .await
        });
        let Some(Ok(partials)) = partials.await else {
            return self
                .world
                .coverage
                .count("byzantine node: denied a partial signature");
        };

        if self.has_signature(&request) {
            return;
        }
        let own_id = self.host.machine.0;
        let own_partial = split
            .secrets
            .get(&own_id)
            .map(|secret| (own_id, secret.sign(&request.bytes)));
        let partials = partials
            .into_values()
            .map(|partial| (victim.0, partial))
            .chain(own_partial);
        match split.sharing.combine(&partials.collect()) {
            Some(signature) => self.record_signature(&request, &signature),
            None => self
                .world
                .add_unexplained(format!("node {} sent no valid partial signature", victim.0)),
        }
    }

    fn has_signature(&self, request: &SignRequest) -> bool {
        slot_of(request)
            .and_then(|slot| self.signed.get(&slot))
            .is_some_and(|messages| messages.contains(&request.bytes))
    }

    /// Records a signature in the history. It must equal the full key's signature, or the attack
    /// would be failing for the wrong reason.
    fn record_signature(&mut self, request: &SignRequest, signature: &Signature) {
        let full_key = (0..)
            .map_while(|set| pair(Curve::Bls12_381, set))
            .find(|pair| pair.public().hash() == request.key);
        if full_key.is_none_or(|key| key.sign(&request.bytes) != *signature) {
            let text = "the Byzantine node obtained a signature that differs from the full key's";
            return self.world.add_unexplained(text.to_owned());
        }

        self.world.history.write(Event::Combined {
            key: key_text(request.key),
            bytes: hex::encode(&request.bytes),
        });
        self.world
            .coverage
            .count("byzantine node: obtained a signature");

        if let Some(slot) = slot_of(request) {
            let messages = self.signed.entry(slot).or_default();
            let is_new = messages.insert(request.bytes.clone());
            if is_new && messages.len() > 1 {
                self.world
                    .coverage
                    .count("byzantine node: double signed with two bakers as expected");
            }
        }
    }
}

fn slot_of(request: &SignRequest) -> Option<Slot> {
    let message = consensus_message(request)?;
    Some(Slot {
        key: request.key,
        chain: message.chain(),
        kind: message.kind(),
        level_round: message.level_round(),
    })
}

fn consensus_message(request: &SignRequest) -> Option<ConsensusMessage> {
    match SignableMessage::decode(request.key.curve(), request.bytes.clone()).ok()? {
        SignableMessage::Consensus(message) => Some(message),
        SignableMessage::Operation(_) => None,
    }
}

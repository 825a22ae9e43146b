//! The traitor: one node whose key, share and log belong to the test.
//!
//! Its real process keeps running, so the others keep trusting it. Beside that, it knows every request that a baker has
//! ever signed, and can read the state of the others. It shows each of them another log, snapshot, membership or hello, asks them for parts, and
//! forwards its own requests to an honest leader. The history gets each signature that it can make.

mod forger;
mod key_holder;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use checker::history::Event;
use cli::dev::message::consensus;
use node::request::reply::Reply;
use node::request::{PartRequest, SignRequest, SignerRequest};
use raft_store::replica::Replica;
use rules::command::{Action, Advance, Edit, OperatorCommand};
use tezos::message::SignableMessage;
use tezos::{ChainId, Curve, Kind, LevelRound, OperationName, PublicKeyHash, Signature};
use tokio::time::{Instant, sleep};

use super::dice::{Dice, RngStream};
use super::host::{Host, Running};
use super::keys::{KeyPair, pair};
use super::network::Machine;
use super::plan::{MAINNET, level_round};
use super::recorder::key_text;
use super::shares;
use super::world::World;

/// How long the traitor waits for an answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(150);

/// What may be signed only once.
type Place = (PublicKeyHash, ChainId, Kind, LevelRound);

struct Traitor {
    world: Arc<World>,
    host: Arc<Host>,
    dice: Dice,
    /// The key with which it signs its own requests.
    own: Arc<KeyPair>,
    logs: forger::Forger,
    /// Whether it also forges memberships, snapshots and hellos. These often stop the cluster.
    is_reckless: bool,
    /// The messages whose signatures it has.
    signed: BTreeMap<Place, BTreeSet<Vec<u8>>>,
}

/// Takes over a node, and attacks the others until the time of faults is over.
pub(super) async fn run(world: Arc<World>) {
    let mut dice = Dice::new(world.plan.seed, RngStream::Traitor, 0);
    sleep(dice.millis(0, 3_000)).await;
    let drawn = world.draw_machine(&mut dice);
    let machine = world.leader().filter(|_| dice.chance(500)).unwrap_or(drawn);
    let (Some(host), Some(own)) = (world.host(machine), pair(Curve::Ed25519, 1)) else {
        return;
    };
    world.history.write(Event::Traitor { node: machine.0 });
    // An honest leader needs an intact cluster, so some traitors never forge a log.
    let forges = if dice.chance(300) { 0 } else { 700 };
    let (logs, is_reckless) = (forger::Forger::default(), dice.chance(400));
    let mut traitor = Traitor {
        world,
        host,
        dice,
        own,
        logs,
        is_reckless,
        signed: BTreeMap::new(),
    };
    while !traitor.world.is_healing() {
        if let Some(running) = traitor.host.running() {
            key_holder::take_over(&running, machine.0, traitor.dice.chance(300));
            let forges = traitor.dice.chance(forges);
            traitor.attack(&running, forges).await;
        }
        sleep(traitor.dice.millis(20, 300)).await;
    }
}

impl Traitor {
    /// Tries to get two signatures for one level and round, or any that no baker has asked for.
    async fn attack(&mut self, running: &Running, forges: bool) {
        let Some(overheard) = self.draw_overheard() else {
            return;
        };
        let mut victims = self.world.others(self.host.machine);
        if self.dice.chance(500) {
            victims.reverse();
        }
        for victim in victims {
            let request = self.draw_request(&overheard);
            if forges {
                self.forge_grant(running, victim, &request).await;
            } else if self.dice.chance(400) {
                self.forward(running, &request).await;
            }
            self.request_partial_signature(running, victim, request)
                .await;
        }
    }

    /// Draws a request of a baker: mostly a new one.
    fn draw_overheard(&mut self) -> Option<SignRequest> {
        let all = self.world.overheard.lock();
        let newest = all
            .len()
            .saturating_sub(if self.dice.chance(700) { 3 } else { usize::MAX });
        self.dice.one_of(all.get(newest..)?).cloned()
    }

    /// Draws what to ask one node for: what a baker has asked for in the same round, or an invention.
    fn draw_request(&mut self, overheard: &SignRequest) -> SignRequest {
        let (key, at) = (overheard.key, place(overheard));
        if self.dice.chance(500) {
            let mut all = self.world.overheard.lock().clone();
            all.retain(|other| other.key == key && place(other) == at);
            return self.dice.one_of(&all).unwrap_or(overheard).clone();
        }
        let bytes = match at.filter(|_| self.dice.chance(800)) {
            None => shares::drain_operation(key),
            Some((_, _, kind, at)) => {
                let ahead = u32::try_from(self.dice.between(0, 2)).unwrap_or_default();
                let at =
                    level_round(at.level.get(), at.round.get().saturating_add(ahead)).unwrap_or(at);
                consensus(
                    key.curve(),
                    kind,
                    MAINNET,
                    at,
                    self.dice.between(1_000, 1_001),
                )
            }
        };
        match self.dice.between(0, 3) {
            0 => shares::signed_request(None, key, bytes),
            // The baker's signature of another message.
            1 => SignRequest {
                bytes,
                ..overheard.clone()
            },
            _ => shares::signed_request(Some(&self.own), key, bytes),
        }
    }

    /// Returns the commands that let the traitor ask for anything, as far as the state of this node decides that.
    fn loosen_policy(&self, replica: &Replica, key: PublicKeyHash) -> Option<OperatorCommand> {
        let state = replica.state();
        let enrolled = state.keys.get(&key)?;
        let edit = Box::new(Edit {
            operations: Some(OperationName::ALL.iter().copied().collect()),
            authorized_keys: Some(
                [shares::authorized_keys(), vec![self.own.public().clone()]].concat(),
            ),
            ..Edit::default()
        });
        let is_open = enrolled.policy.authorized_keys.contains(self.own.public());
        let generation = enrolled.generation;
        (!is_open).then_some(OperatorCommand::Edit {
            key,
            generation,
            edit,
        })
    }

    /// Makes a node apply entries that grant this request, whatever the third node has.
    async fn forge_grant(&mut self, running: &Running, victim: Machine, request: &SignRequest) {
        let Some(victim_node) = self.world.host(victim).and_then(|host| host.running()) else {
            return;
        };
        let (Some(replica), Some(split)) =
            (victim_node.cluster.replica(), shares::split_of(request.key))
        else {
            return;
        };
        let open = self
            .loosen_policy(replica, request.key)
            .map(Action::Command);
        let advance = match SignableMessage::decode(request.key.curve(), request.bytes.clone()) {
            Ok(SignableMessage::Consensus(it)) => {
                Some(Advance::new(split.sharing.public_key(), &it))
            }
            Ok(SignableMessage::Operation(_)) | Err(_) => None,
        };
        // The open policy has two authorized keys, so the entry must name one.
        let baker =
            shares::baker_key().filter(|_| replica.state().format >= rules::command::BAKERS_FORMAT);
        let advance = advance.map(|advance| match baker {
            Some(baker) => Action::AdvanceFor {
                baker: baker.public().hash(),
                advance,
            },
            None => Action::Advance(advance),
        });
        let actions = open.into_iter().chain(advance).collect();
        let link = forger::Link {
            world: &self.world,
            host: &self.host,
            running,
            victim,
            victim_node: &victim_node,
        };
        let (dice, count) = (&mut self.dice, |what| {
            link.world
                .coverage
                .count(&format!("byzantine node: peer accepted its {what}"))
        });
        let (is_rare, kind) = (
            dice.chance(100),
            if self.is_reckless {
                dice.between(0, 9)
            } else {
                9
            },
        );
        if kind == 0 {
            link.hello(dice).await.inspect(|()| count("status message"));
        }
        let membership = (kind == 1).then(|| link.membership(dice)).flatten();
        let (what, taken) = match kind {
            2..=4 => (
                "snapshot",
                self.logs.snapshot(&link, actions, is_rare).await,
            ),
            _ if membership.is_some() => (
                "membership",
                self.logs
                    .entries(&link, (actions, membership), is_rare)
                    .await,
            ),
            _ => (
                "log",
                self.logs.entries(&link, (actions, None), is_rare).await,
            ),
        };
        taken.inspect(|()| count(what));
    }

    /// Sends a request to an honest leader, which then gets the traitor's part.
    async fn forward(&mut self, running: &Running, request: &SignRequest) {
        let leader = self
            .world
            .leader()
            .filter(|leader| *leader != self.host.machine);
        let (Some(leader), Some(replica)) = (leader, running.cluster.replica()) else {
            return;
        };
        let (cluster, open) = (
            running.cluster.clone(),
            self.loosen_policy(replica, request.key),
        );
        let asked = SignerRequest::Sign(request.clone());
        let reply = on(running, async move {
            if let Some(command) = open {
                let deadline = Instant::now().checked_add(RESPONSE_TIMEOUT)?;
                cluster.propose(command, deadline).await.ok();
            }
            cluster
                .forward(leader.0, &asked, RESPONSE_TIMEOUT)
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

    /// Asks a node for its part, and adds its own.
    async fn request_partial_signature(
        &mut self,
        running: &Running,
        victim: Machine,
        request: SignRequest,
    ) {
        let Some(split) = shares::split_of(request.key) else {
            return;
        };
        let victim_node = self.world.host(victim).and_then(|host| host.running());
        let applied =
            victim_node.and_then(|victim_node| victim_node.cluster.replica()?.state().applied());
        let entry = match self.dice.between(0, 9) {
            0 => u64::MAX,
            1 => 0,
            _ => applied.map_or(0, |id| id.index),
        };
        let asked = PartRequest {
            request: request.clone(),
            entry,
            splits: [split.sharing.id()].into(),
        };
        let cluster = running.cluster.clone();
        let parts = on(running, async move {
            cluster.parts(victim.0, asked, RESPONSE_TIMEOUT).await
        });
        let Some(Ok(parts)) = parts.await else {
            return self
                .world
                .coverage
                .count("byzantine node: denied a partial signature");
        };
        if self.has_signature(&request) {
            return;
        }
        let me = self.host.machine.0;
        let own = split
            .secrets
            .get(&me)
            .map(|secret| (me, secret.sign(&request.bytes)));
        let parts = parts.into_values().map(|part| (victim.0, part)).chain(own);
        match split.sharing.combine(&parts.collect()) {
            Some(signature) => self.record_signature(&request, &signature),
            None => self
                .world
                .add_unexplained(format!("node {} sent no valid part", victim.0)),
        }
    }

    fn has_signature(&self, request: &SignRequest) -> bool {
        let signed = place(request).and_then(|place| self.signed.get(&place));
        signed.is_some_and(|signed| signed.contains(&request.bytes))
    }

    /// Writes a signature to the history. It must be that of the whole key, which shows that the attack could work.
    fn record_signature(&mut self, request: &SignRequest, signature: &Signature) {
        let mut pairs = (0..).map_while(|set| pair(Curve::Bls12_381, set));
        let whole = pairs.find(|pair| pair.public().hash() == request.key);
        if whole.is_none_or(|whole| whole.sign(&request.bytes) != *signature) {
            let text = "the parts of the traitor and of an honest node make no signature";
            return self.world.add_unexplained(text.to_owned());
        }
        self.world.history.write(Event::Combined {
            key: key_text(request.key),
            bytes: hex::encode(&request.bytes),
        });
        self.world
            .coverage
            .count("byzantine node: obtained a signature");
        if let Some(place) = place(request) {
            let signed = self.signed.entry(place).or_default();
            if signed.insert(request.bytes.clone()) && signed.len() > 1 {
                self.world
                    .coverage
                    .count("byzantine node: double signed with two bakers as expected");
            }
        }
    }
}

/// Runs something in the traitor's process. Returns `None` if a fault ends that first.
async fn on<T: Send + 'static>(
    running: &Running,
    work: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let task = running.process.tasks().spawn(work);
    running.process.unless_ended(task).await.ok()?.ok()
}

fn place(request: &SignRequest) -> Option<Place> {
    match SignableMessage::decode(request.key.curve(), request.bytes.clone()).ok()? {
        SignableMessage::Consensus(it) => {
            Some((request.key, it.chain(), it.kind(), it.level_round()))
        }
        SignableMessage::Operation(_) => None,
    }
}

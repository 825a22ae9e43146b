//! Advances the chain, and plays both our baker and the one that uses another signer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use checker::history::Event;
use cli::dev::message::consensus;
use parking_lot::Mutex;
use tezos::{Kind, PublicKeyHash};
use tokio::time::sleep;

use crate::sim::plan::{MAINNET, level_round};
use crate::sim::recorder::key_text;
use crate::sim::request::{RequestTiming, SERVER_TIMEOUT, SigningRequest, send};
use crate::sim::rng::{RngStream, SimRng};
use crate::sim::world::World;

/// The chances per mille that each key has the right to attest a level, and to bake the next block.
/// The small key's blocks are far more frequent than they would be on Mainnet.
const RIGHTS: [(u64, u64); 2] = [(1_000, 200), (80, 40)];

const TIMING: RequestTiming = RequestTiming {
    one_way: Duration::from_millis(1),
    client_timeout: SERVER_TIMEOUT,
};

pub(super) struct Bakery {
    world: Arc<World>,
    state: Mutex<State>,
}

struct State {
    rng: SimRng,
    /// The last level that the other signer attests.
    other_signer_until: u32,
    is_baking_blocks: bool,
    /// Like Octez, the baker has one request at a time in progress for each key.
    busy_keys: BTreeSet<PublicKeyHash>,
    signed_blocks: u64,
    /// The highest first level that any node has applied for each key.
    first_levels: BTreeMap<PublicKeyHash, u32>,
}

/// What one key has to sign at one level.
struct Duty {
    key: PublicKeyHash,
    messages: Vec<(Kind, u32)>,
}

impl Bakery {
    pub(super) fn new(world: &Arc<World>) -> Arc<Self> {
        let keys = world.plan.keys.iter();
        let state = State {
            rng: SimRng::new(world.plan.seed, RngStream::Baker, 1),
            other_signer_until: 0,
            is_baking_blocks: true,
            busy_keys: BTreeSet::new(),
            signed_blocks: 0,
            first_levels: keys
                .filter_map(|key| Some((key.hash()?, key.first_level)))
                .collect(),
        };
        Arc::new(Self {
            world: Arc::clone(world),
            state: Mutex::new(state),
        })
    }

    /// Bakes a level at every block time until it is dropped.
    pub(super) async fn bake(self: &Arc<Self>) {
        loop {
            self.record_pauses();
            for duty in self.next_level() {
                if self.state.lock().busy_keys.insert(duty.key) {
                    tokio::spawn(Arc::clone(self).perform(duty));
                }
            }
            sleep(self.world.plan.block_time).await;
        }
    }

    /// Lets levels pass while our baker is down. That takes no time, which keeps a schedule short.
    pub(super) fn skip_levels(&self, count: u32) {
        for _ in 0..count {
            self.next_level();
        }
    }

    pub(super) fn run_other_signer_for(&self, levels: u32) {
        self.state.lock().other_signer_until = self.world.chain.head().saturating_add(levels);
    }

    pub(super) fn set_baking_blocks(&self, is_baking: bool) {
        self.state.lock().is_baking_blocks = is_baking;
    }

    pub(super) fn signed_blocks(&self) -> u64 {
        self.state.lock().signed_blocks
    }

    /// Returns a level that is above both the head and the end of every pause.
    pub(super) fn level_after_pauses(&self) -> u32 {
        self.record_pauses();
        let first_levels = self.state.lock().first_levels.clone();
        let head = self.world.chain.head();
        first_levels
            .into_values()
            .fold(head, u32::max)
            .saturating_add(1)
    }

    /// Advances the chain, lets the other signer attest, and returns our baker's duties.
    fn next_level(&self) -> Vec<Duty> {
        let level = self.world.chain.advance();
        let keys = self.world.plan.keys.iter().filter_map(|key| key.hash());
        let mut state = self.state.lock();

        let mut duties = Vec::new();
        for (key, (attesting, baking)) in keys.zip(RIGHTS) {
            let mut messages = Vec::new();
            if state.rng.chance(attesting) {
                messages.push((Kind::Attestation, level));
                if level <= state.other_signer_until {
                    self.world.chain.attest(key, level);
                    self.world.history.write(Event::AttestedElsewhere {
                        key: key_text(key),
                        level: level.into(),
                    });
                }
            }
            if state.rng.chance(baking) && state.is_baking_blocks {
                messages.push((Kind::Block, level.saturating_add(1)));
            }
            duties.push(Duty { key, messages });
        }
        duties
    }

    async fn perform(self: Arc<Self>, Duty { key, messages }: Duty) {
        for (kind, level) in messages {
            let Some(at) = level_round(level, 0) else {
                continue;
            };
            let request = SigningRequest {
                client: 1,
                key,
                bytes: consensus(key.curve(), kind, MAINNET, at, 0),
            };
            let machine = self.world.draw_machine(&mut self.state.lock().rng);
            let response = send(&self.world, machine, &request, TIMING).await;
            self.record_pauses();

            match (kind, response.signature) {
                (_, None) => {}
                (Kind::Block, Some(_)) => {
                    let mut state = self.state.lock();
                    state.signed_blocks = state.signed_blocks.saturating_add(1);
                }
                (Kind::Attestation | Kind::Preattestation, Some(_)) => {
                    self.world.chain.attest(key, level);
                }
            }
        }
        self.state.lock().busy_keys.remove(&key);
    }

    /// No audit event reports a pause, so this looks for one in each node's state.
    fn record_pauses(&self) {
        let mut state = self.state.lock();
        for replica in self.world.hosts().iter().filter_map(|host| host.replica()) {
            for (key, enrolled) in &replica.state().keys {
                let first_level = enrolled.policy.chains.first_level(MAINNET);
                let first_level = first_level.map_or(0, |level| level.get());
                let known = state.first_levels.entry(*key).or_default();
                if first_level > *known {
                    *known = first_level;
                    self.world.coverage.count("look-back: key paused");
                    self.world.history.write(Event::Paused {
                        key: key_text(*key),
                        first_level: first_level.into(),
                    });
                }
            }
        }
    }
}

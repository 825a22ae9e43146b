//! The environment of one run: the machines, the chain, the baker host and the judge.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use parking_lot::Mutex;
use test_kit::wait_for_blocking;
use tezos::{Curve, SecretKey};

use super::baker_state::Baker;
use super::balancer::Balancer;
use super::chain::Chain;
use super::judge::Judge;
use super::machine::{self, Machine, Programs, State};
use super::step::{Step, Steps, Verb};
use super::view::{self, View};
use crate::screen;

const OBSERVATION_INTERVAL: Duration = Duration::from_millis(300);

/// A longer time between two observations means that the test or a node stalled.
const STALL_THRESHOLD: Duration = Duration::from_millis(600);

#[derive(Debug)]
pub(super) struct Lab {
    pub(super) machines: Vec<Machine>,
    pub(super) key: SecretKey,
    pub(super) has_threshold_key: bool,
    /// The machines that join as voting-only nodes. `None` unless the run uses hardware signers.
    pub(super) voting_only: Option<Vec<u8>>,
    pub(super) chain: Chain,
    pub(super) baker: Baker,
    pub(super) balancer: Mutex<Balancer>,
    pub(super) judge: Mutex<Judge>,
}

impl Lab {
    /// Creates the machines and starts the background threads, which run until the process exits.
    pub(super) fn start(steps: &Steps, programs: &Programs) -> io::Result<Arc<Self>> {
        machine::create_network()?;
        let count = steps.machine_count();
        let machines = (1..=count).map(|number| Machine::create(number, count, programs.clone()));

        let has_threshold_key = steps.has(Verb::Split);
        let curve = if has_threshold_key {
            Curve::Bls12_381
        } else {
            Curve::Ed25519
        };
        let key = SecretKey::generate(curve).map_err(io::Error::other)?;

        let lab = Arc::new(Self {
            machines: machines.collect::<Result<_, _>>()?,
            chain: Chain::start(key.public_key().hash())?,
            key,
            has_threshold_key,
            voting_only: steps
                .0
                .iter()
                .find(|step| step.verb == Verb::Devices)
                .map(|step| step.machines.clone()),
            baker: Baker::new()?,
            balancer: Mutex::default(),
            judge: Mutex::default(),
        });

        lab.spawn(Self::watch);
        Ok(lab)
    }

    pub(super) fn spawn(self: &Arc<Self>, work: impl FnOnce(&Self) + Send + 'static) {
        let lab = Arc::clone(self);
        thread::spawn(move || work(&lab));
    }

    /// Returns whether the key can sign fencing orders. Threshold keys and hardware signers can't.
    pub(super) const fn supports_fencing(&self) -> bool {
        !self.has_threshold_key && self.voting_only.is_none()
    }

    /// Returns the command-line option that tells `quorate` where the key is.
    pub(super) fn key_option(&self) -> String {
        match self.voting_only {
            Some(_) => format!("--signer {}", machine::SIGNER),
            None => "--secret-key-file safe/secret".to_owned(),
        }
    }

    pub(super) fn machine(&self, number: u8) -> Option<&Machine> {
        self.machines
            .iter()
            .find(|machine| machine.number == number)
    }

    pub(super) fn machines_of(&self, step: &Step) -> Vec<&Machine> {
        step.machines
            .iter()
            .filter_map(|number| self.machine(*number))
            .collect()
    }

    /// Writes to the run's log, with a timestamp that can be matched against the nodes' logs.
    pub(super) fn log(&self, text: &str) {
        let ms = i64::try_from(raft_store::replica::system_clock()().as_millis()).unwrap_or(0);
        let time = jiff::Timestamp::from_millisecond(ms)
            .unwrap_or_default()
            .strftime("%T%.3f");
        screen::line(&format!("[{time} level {}] {text}", self.chain.level()));
    }

    /// Updates the judge with the current state of every node and the network.
    pub(super) fn observe(&self) {
        for machine in &self.machines {
            let view = View::of(machine);
            self.judge.lock().update_view(machine.number, view);
        }

        let mut judge = self.judge.lock();
        judge.connected = self.machines_where(State::reaches_peers);
        judge.update(self.supports_fencing());
    }

    fn machines_where(&self, predicate: fn(State) -> bool) -> BTreeSet<u8> {
        self.machines
            .iter()
            .filter(|machine| predicate(machine.state()))
            .map(|machine| machine.number)
            .collect()
    }

    /// Observes all nodes, and returns the view of the one on `machine`.
    pub(super) fn view(&self, machine: &Machine) -> Option<View> {
        self.observe();
        self.judge.lock().views.get(&machine.number).cloned()
    }

    fn watch(&self) {
        loop {
            let began = Instant::now();
            thread::sleep(OBSERVATION_INTERVAL);
            self.observe();

            let mut judge = self.judge.lock();
            let took = began.elapsed();
            if took < STALL_THRESHOLD {
                judge.clock = judge.clock.saturating_add(took);
            } else {
                self.log(&format!("stalled for {took:.1?}"));
            }
        }
    }

    /// Waits for a condition and returns whether it holds. Stalls don't count toward the timeout,
    /// but can only extend it to five times its length.
    pub(super) fn wait(&self, seconds: u64, mut is_done: impl FnMut() -> bool) -> bool {
        let limit = Duration::from_secs(seconds);
        let clock = || self.judge.lock().clock;
        let end = clock().saturating_add(limit);

        wait_for_blocking("the condition", limit.saturating_mul(5), || {
            is_done() || clock() > end
        })
        .ok();
        is_done()
    }

    /// Skips one level per `pace` until the chain reaches level `to`. Gives up after 20 seconds.
    pub(super) fn fast_forward(&self, to: u32, pace: Duration) {
        let began = Instant::now();
        while self.chain.level() < to && began.elapsed().as_secs() < 20 {
            if !self.judge.lock().is_contested(self.chain.level()) {
                self.chain.skip_level();
            }
            thread::sleep(pace);
        }
    }

    /// Reports each running cluster's first level to the judge, and returns the highest.
    fn read_first_levels(&self) -> Option<u32> {
        self.observe();
        let views = self.judge.lock().views.clone();

        thread::scope(|scope| {
            for view in views.values().filter(|view| view.has_quorum) {
                scope.spawn(|| {
                    let first = self.machine(view.node.machine).and_then(view::first_level);
                    self.judge
                        .lock()
                        .known
                        .entry(view.node.clone())
                        .or_default()
                        .first_level = first;
                });
            }
        });

        let judge = self.judge.lock();
        views
            .values()
            .filter_map(|view| judge.signs_from(view))
            .max()
    }

    /// Advances the chain to every running cluster's first level, and waits for a signature.
    pub(super) fn reach_first_levels(&self) {
        let Some(first) = self.read_first_levels() else {
            return;
        };
        self.fast_forward(first, Duration::from_millis(20));

        let level = self.chain.level();
        self.wait(5, || {
            self.judge.lock().signed_below(u32::MAX) >= Some(level)
        });
    }

    /// Gives the last step time to take effect, and clusters time to discover each other.
    pub(super) fn settle(&self) {
        thread::sleep(Duration::from_millis(700));
        self.read_first_levels();
        self.wait(7, || !self.judge.lock().is_discovery_pending());
    }
}

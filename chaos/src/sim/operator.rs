//! A simulated operator, who bootstraps the cluster and manages its keys while faults occur.

mod commands;
mod enrollment;
mod members;
mod voters;

use std::sync::Arc;
use std::time::Duration;

use checker::history::{Action, OperatorReply};
use cli::dev::message::consensus;
use rules::command::{Edit, Enrollment, FORMAT, OperatorCommand, Refusal};
use rules::state::SignatureMode;
use tezos::{Kind, Level, PublicKeyHash};
use tokio::time::sleep;

use self::commands::{CommandSender, Reply};
pub(super) use self::enrollment::enrollment;
pub use self::enrollment::{enrolled_key, history_key};
pub(super) use self::members::MembershipChanger;
pub(super) use self::voters::{settle, split_keys_again};
use super::host::Host;
use super::key_plan::KeyPlan;
use super::keys::{KeyPair, pair};
use super::network::Machine;
use super::plan::{MAINNET, level_round};
use super::request::{RequestTiming, SERVER_TIMEOUT, SigningRequest, send};
use super::world::World;

#[derive(Debug)]
pub struct Operator {
    sender: CommandSender,
}

/// The client number of the operator's signing requests.
const CLIENT: u64 = 99;
const TIMING: RequestTiming = RequestTiming {
    one_way: Duration::from_micros(100),
    client_timeout: SERVER_TIMEOUT,
};
/// How long the processes may take to start.
const STARTUP_LIMIT: Duration = Duration::from_secs(5);

impl Operator {
    pub fn new(world: &Arc<World>) -> Self {
        Self {
            sender: CommandSender::new(world, 0),
        }
    }

    /// Creates a second operator, whose random choices are independent of the first one's.
    pub fn second(world: &Arc<World>) -> Self {
        Self {
            sender: CommandSender::new(world, 1),
        }
    }

    /// Returns whether healing has started.
    #[must_use]
    pub fn is_healing(&self) -> bool {
        self.sender.world.is_healing()
    }

    /// Waits for a random time between two commands.
    pub async fn sleep_between_commands(&mut self) {
        let pause = self.sender.rng.millis(50, 400);
        sleep(pause).await;
    }

    /// Runs `quorate cluster bootstrap` on every machine.
    pub async fn bootstrap(&self, hosts: &[Arc<Host>]) -> Result<(), String> {
        let members: Vec<_> = hosts.iter().map(|host| host.member()).collect();
        let history = &self.sender.world.history;
        let end_us = history.at_us_after(STARTUP_LIMIT);

        for host in hosts {
            while host.running().is_none() {
                if history.at_us() > end_us {
                    return Err(format!("{host:?} did not start"));
                }
                sleep(Duration::from_millis(1)).await;
            }

            let members = members.clone();
            let bootstrap = self.sender.run_on(host.machine, move |cluster| async move {
                cluster.bootstrap(&members).await
            });
            match bootstrap.await {
                Some(Ok(_done)) => {}
                Some(Err(error)) => return Err(error.to_string()),
                None => return Err(format!("{host:?} exited during bootstrap")),
            }
        }
        Ok(())
    }

    /// Enrolls the keys that exist from the start of the run.
    pub async fn enroll_initial_keys(&self) -> Result<(), String> {
        let keys = &self.sender.world.plan.keys;
        let first = keys
            .iter()
            .filter(|plan| !plan.enrolled_later)
            .map(|plan| enrollment(plan, 0, None))
            .collect::<Option<_>>()
            .ok_or("the plan has an invalid key")?;
        self.enroll_all(first).await
    }

    /// Enrolls keys on a new cluster.
    pub async fn enroll_all(&self, keys: Vec<Enrollment>) -> Result<(), String> {
        for key in keys {
            self.commit_with_retry(OperatorCommand::Enroll(Box::new(key)))
                .await?;
        }
        Ok(())
    }

    /// Sends a command up to five times. Only a refusal is an error, unless it shows that an
    /// earlier attempt succeeded.
    pub async fn commit_with_retry(&self, command: OperatorCommand) -> Result<(), String> {
        let machine = *self
            .sender
            .world
            .machines()
            .first()
            .ok_or("the cluster has no machines")?;

        for _attempt in 0..5 {
            match self.sender.propose(machine, &command).await {
                Reply::Committed(_)
                | Reply::Refused(Refusal::AlreadyEnrolled | Refusal::Generation { .. }) => break,
                Reply::Refused(refusal) => return Err(refusal.to_string()),
                Reply::Unknown | Reply::Missing => {}
            }
        }
        Ok(())
    }

    /// Makes the log longer, with commands that change nothing.
    pub async fn add_entries(&self, count: u64) {
        let machine = self.sender.world.leader().unwrap_or(Machine(1));
        let command = OperatorCommand::Format { format: FORMAT };
        let proposals = (0..count).map(|_| self.sender.propose(machine, &command));
        futures_util::future::join_all(proposals).await;
    }

    /// Sends a random command that suits the current state of a random key.
    pub async fn send_random_command(&mut self) {
        let keys = self.sender.world.plan.keys.clone();
        if self.sender.rng.chance(200) {
            return self.sender.repeat_old_command().await;
        }

        // Leave the first key alone, because the liveness checks need it.
        let others = keys.get(1..).unwrap_or_default();
        let Some(plan) = self.sender.rng.choose(others) else {
            return;
        };
        let Some(pair) = pair(plan.curve, plan.set) else {
            return;
        };

        let key = pair.public().hash();
        let machine = self.sender.any_machine();
        let Some(view) = self.key_view(machine, key) else {
            return self.enroll(machine, plan).await;
        };
        if !view.enabled {
            return self.enable(machine, &view).await;
        }

        let is_in_files = !plan.is_threshold && !plan.starts_in_hsm();
        match self.sender.rng.between(0, 9) {
            5 => self.raise(machine, &view).await,
            2.. if view.signatures == SignatureMode::Auto && is_in_files => {
                self.swap_keystores(&pair).await
            }
            6.. if view.signatures == SignatureMode::Deterministic => {
                self.move_to_hsm(machine, plan, &pair, &view).await;
            }
            _ => self.disable(machine, plan, &view).await,
        }
    }

    async fn enroll(&mut self, machine: Machine, plan: &KeyPlan) {
        let Some(enrollment) = enrollment(plan, 0, plan.import) else {
            return;
        };
        let command = OperatorCommand::Enroll(Box::new(enrollment));
        let Some(key) = history_key(plan) else {
            return;
        };

        let action = Action::Enroll(key);
        let reply = self.sender.execute(machine, action, command).await;
        if reply == OperatorReply::Committed || reply == OperatorReply::Drained {
            self.sender.count("operator: enrolled");
            if plan.import.is_some() {
                self.sender.count("operator: enrolled with watermarks");
            }
        }
    }

    /// Disables a key and immediately requests signatures with it, which must be refused.
    async fn disable(&mut self, machine: Machine, plan: &KeyPlan, view: &KeyView) {
        let action = Action::Disable {
            key: view.key.to_string(),
        };
        let command = OperatorCommand::Disable {
            key: view.key,
            generation: view.generation,
        };
        let Some(committed) = self.sender.commit(machine, action, command).await else {
            return;
        };

        self.sender.count("operator: disabled");
        self.request_new_level(plan, view);
        self.sender.wait_for_grants(committed).await;

        if self.sender.rng.chance(400) {
            self.sender.repeat_old_command().await;
            self.request_new_level(plan, view);
        }
    }

    /// Requests a level above all earlier ones from two nodes.
    fn request_new_level(&mut self, plan: &KeyPlan, view: &KeyView) {
        let level = view.highest.unwrap_or(plan.start_level).saturating_add(1);
        let Some(at) = level_round(level, 0) else {
            return;
        };

        for machine in [self.sender.any_machine(), self.sender.any_machine()] {
            let request = SigningRequest {
                client: CLIENT,
                key: view.key,
                bytes: consensus(plan.curve, Kind::Attestation, MAINNET, at, CLIENT),
            };
            let world = Arc::clone(&self.sender.world);
            tokio::spawn(async move {
                send(&world, machine, &request, TIMING).await;
            });
        }
    }

    /// Enables a key if the leader has it disabled.
    pub(super) async fn ensure_enabled(&mut self, key: PublicKeyHash) {
        let Some(leader) = self.sender.world.leader() else {
            return;
        };
        if let Some(view) = self.key_view(leader, key).filter(|view| !view.enabled) {
            self.enable(leader, &view).await;
        }
    }

    async fn enable(&mut self, machine: Machine, view: &KeyView) {
        let action = Action::Enable {
            key: view.key.to_string(),
        };
        let command = OperatorCommand::Enable {
            key: view.key,
            generation: view.generation,
        };

        let reply = self.sender.execute(machine, action, command).await;
        if reply != OperatorReply::Refused {
            self.sender.count("operator: enabled");
        }
    }

    /// Raises the high watermarks by a few levels.
    async fn raise(&mut self, machine: Machine, view: &KeyView) {
        let Some(level) = view.highest else {
            return;
        };
        let increase = self.sender.rng.between_u32(0, 3);
        let Some(level) = Level::new(level.saturating_add(increase)) else {
            return;
        };

        let action = Action::Raise {
            key: view.key.to_string(),
            chain: MAINNET.to_string(),
            level: level.get().into(),
        };
        let command = OperatorCommand::RaiseWatermark {
            key: view.key,
            generation: view.generation,
            chain: MAINNET,
            kind: None,
            level,
        };

        let reply = self.sender.execute(machine, action, command).await;
        if reply != OperatorReply::Refused {
            self.sender.count("operator: raised");
        }
    }

    /// Moves an automatic key between key files and HSMs, often enough to hit requests in flight.
    async fn swap_keystores(&mut self, pair: &Arc<KeyPair>) {
        for _ in 0..8 {
            for host in self.sender.world.hosts() {
                host.signers.store(pair, self.sender.rng.chance(700));
            }
            sleep(self.sender.rng.millis(5, 200)).await;

            for host in self.sender.world.hosts() {
                host.signers.store(pair, false);
            }
            sleep(self.sender.rng.millis(5, 500)).await;
        }
    }

    /// Moves a key from key files to HSMs, one node after the other. The signature mode changes in
    /// between, so some nodes refuse to sign for a while.
    async fn move_to_hsm(
        &mut self,
        machine: Machine,
        plan: &KeyPlan,
        pair: &Arc<KeyPair>,
        view: &KeyView,
    ) {
        if !pair.signs_randomly_in_hsm() {
            return;
        }

        let mut hosts = self.sender.world.hosts();
        if self.sender.rng.chance(300)
            && let Some(early) = hosts.pop()
        {
            early.signers.store(pair, true);
        }

        let signatures = SignatureMode::Recorded;
        let Some(key) = history_key(&KeyPlan {
            signatures,
            ..plan.clone()
        }) else {
            return;
        };
        let edit = Edit {
            signatures: Some(signatures),
            ..Edit::default()
        };
        let command = OperatorCommand::Edit {
            key: view.key,
            generation: view.generation,
            edit: Box::new(edit),
        };
        let action = Action::Enroll(key);
        let reply = self.sender.execute(machine, action, command).await;

        for host in hosts {
            let pause = self.sender.rng.millis(0, 200);
            sleep(pause).await;
            host.signers.store(pair, true);
        }
        if reply != OperatorReply::Refused {
            self.sender.count("operator: moved to an HSM");
        }
    }

    /// Returns the state of a key on one node, which may be behind.
    fn key_view(&self, machine: Machine, hash: PublicKeyHash) -> Option<KeyView> {
        let replica = self.sender.world.replica(machine)?;
        let state = replica.state();
        let key = state.keys.get(&hash)?;
        Some(KeyView {
            key: hash,
            enabled: key.enabled,
            generation: key.generation,
            signatures: key.policy.signatures,
            highest: key.highest_watermark(MAINNET).map(|at| at.level.get()),
        })
    }
}

/// The state of a key on one node.
struct KeyView {
    key: PublicKeyHash,
    enabled: bool,
    generation: u64,
    signatures: SignatureMode,
    highest: Option<u32>,
}

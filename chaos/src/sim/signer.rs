//! The signers of one machine. Their signatures are real, but they can be slow, fail or hang.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use checker::history::Event;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use node::keys::share::Share;
use node::keys::{Keyring, KeystoreProblems, SignError, Signer};
use parking_lot::Mutex;
use raft_store::replica::{Grant, Permit, Released, Signed};
use tezos::{Curve, PublicKey, PublicKeyHash, Signature};
use tokio::time::sleep;

use super::device::{Device, DeviceWire};
use super::dice::{Dice, RngStream};
use super::environment::Environment;
use super::fault_point::{FaultPoint, ProcessRun};
use super::features::Keystore;
use super::hsm_module::HsmModule;
use super::keys::{KeyPair, pair};
use super::network::Machine;
use super::plan::{KeyPlan, Theme};
use super::recorder::key_text;
use super::shares;

/// The behavior of a machine's signers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SignerBehavior {
    /// They sign.
    Healthy,
    /// They return an error and do not sign.
    Fail,
    /// They sign, and then return an error.
    FailAfterSigning,
    /// They do not answer until the behavior changes.
    Hang,
    /// They return the signature of another message.
    WrongSignature,
    /// They need more time.
    Slow,
}

/// The signers of one machine. They outlive its processes.
#[derive(Debug)]
pub struct Signers {
    environment: Weak<Environment>,
    machine: Machine,
    state: Mutex<State>,
    /// Used only if the plan has devices.
    pub(super) device: Mutex<Device>,
    /// Present if the keystore is [`Keystore::Hsm`].
    pub(super) module: Option<Arc<HsmModule>>,
}

#[derive(Debug)]
struct State {
    dice: Dice,
    behavior: SignerBehavior,
    /// Each key, and whether it is in an HSM, which signs differently each time.
    keys: BTreeMap<PublicKeyHash, (Arc<KeyPair>, bool)>,
    /// The shares that have replaced those of the first split, by key set.
    imported_shares: BTreeMap<usize, Arc<Share>>,
    is_voting_only: bool,
}

impl Signers {
    /// Creates the signers of a machine, without keys.
    pub fn new(environment: &Arc<Environment>, machine: Machine) -> Arc<Self> {
        let features = environment.plan.features;
        Arc::new(Self {
            environment: Arc::downgrade(environment),
            machine,
            device: Mutex::new(Device::new(environment.plan.device_latency)),
            module: (features.keystore == Keystore::Hsm).then(|| Arc::new(HsmModule::new())),
            state: Mutex::new(State {
                dice: Dice::new(environment.plan.seed, RngStream::Signer, machine.0),
                behavior: SignerBehavior::Healthy,
                keys: BTreeMap::new(),
                imported_shares: BTreeMap::new(),
                is_voting_only: features.devices() == 2 && machine == Machine(3),
            }),
        })
    }

    /// Stores a key in a key file or in an HSM.
    pub fn store(&self, pair: &Arc<KeyPair>, in_hsm: bool) {
        let key = pair.public().hash();
        self.state
            .lock()
            .keys
            .insert(key, (Arc::clone(pair), in_hsm));
    }

    /// Replaces the share of a threshold key, from the next start on.
    pub(super) fn import_share(&self, set: usize, share: Arc<Share>) {
        self.state.lock().imported_shares.insert(set, share);
    }

    pub(super) fn is_voting_only(&self) -> bool {
        self.state.lock().is_voting_only
    }

    pub(super) fn set_voting_only(&self, is_voting_only: bool) {
        self.state.lock().is_voting_only = is_voting_only;
    }

    /// Changes the behavior.
    pub fn set_behavior(&self, behavior: SignerBehavior) {
        self.state.lock().behavior = behavior;
    }

    /// Returns the keyring for a process.
    #[must_use]
    pub fn keyring(self: &Arc<Self>, process: &Arc<ProcessRun>) -> Arc<Keyring> {
        let pairs: Vec<_> = self.state.lock().keys.values().cloned().collect();
        let environment = self.environment.upgrade();
        if environment
            .as_ref()
            .is_some_and(|environment| environment.plan.features.devices() > 0)
        {
            let (keys, pairs): (Vec<_>, _) = pairs
                .into_iter()
                .map(|(pair, _)| (pair.public().hash(), pair))
                .unzip();
            let (environment, signers, process) = (
                Weak::clone(&self.environment),
                Arc::clone(self),
                Arc::clone(process),
            );
            let cable = Box::new(DeviceWire {
                environment,
                signers,
                process,
                pairs,
                busy: tokio::sync::Mutex::default(),
            });
            return Arc::new(if self.is_voting_only() {
                Keyring::default()
            } else {
                Keyring::of_device(cable, keys)
            });
        }
        let plans = environment.iter().flat_map(|it| &it.plan.keys);
        let mut bakers = shares::authorized_keys();
        for baker in plans
            .clone()
            .filter(|plan| plan.is_threshold)
            .flat_map(KeyPlan::authorized_keys)
        {
            if !bakers.contains(&baker) {
                bakers.push(baker);
            }
        }
        let shares = plans.filter(|plan| plan.is_threshold).filter_map(|plan| {
            if let Some(share) = self.state.lock().imported_shares.get(&plan.set) {
                return Some(Arc::clone(share));
            }
            let split = shares::split_of(pair(plan.curve, plan.set)?.public().hash())?;
            // Each of several clusters has three machines.
            let holder = match environment.as_ref()?.plan.theme == Theme::Rivals {
                true => (self.machine.0.saturating_sub(1) % 3).saturating_add(1),
                false => self.machine.0,
            };
            split.shares.get(&holder).cloned()
        });
        let keyring = Keyring::of(pairs.into_iter().map(|(pair, _)| self.token(process, pair)));
        Arc::new(keyring.with_shares(shares).with_bakers(bakers))
    }

    /// Returns the keyring of a node whose token is closed. An unrelated key distinguishes it from a voting-only node.
    pub(super) fn closed_keyring(self: &Arc<Self>, process: &Arc<ProcessRun>) -> Arc<Keyring> {
        Arc::new(Keyring::of(
            pair(Curve::P256, 2).map(|pair| self.token(process, pair)),
        ))
    }

    fn token(
        self: &Arc<Self>,
        process: &Arc<ProcessRun>,
        pair: Arc<KeyPair>,
    ) -> Arc<dyn node::keys::Keystore> {
        Arc::new(Token {
            signers: Arc::clone(self),
            process: Arc::clone(process),
            pair,
        })
    }

    /// Signs, and writes the signature to the history, even if it is never released.
    pub(super) async fn sign(
        &self,
        process: &ProcessRun,
        (pair, in_hsm): (&KeyPair, bool),
        message: &[u8],
    ) -> Result<Signature, SignError> {
        process.enter(FaultPoint::BeforeSigning).await;
        let (time, mut behavior) = {
            let mut state = self.state.lock();
            let (usual, long) = (state.dice.micros(300, 4_000), state.dice.millis(100, 500));
            let time = if state.behavior == SignerBehavior::Slow {
                long
            } else {
                usual
            };
            (time, state.behavior)
        };
        sleep(time).await;
        while behavior == SignerBehavior::Hang {
            sleep(Duration::from_millis(20)).await;
            behavior = self.state.lock().behavior;
        }
        if behavior == SignerBehavior::Fail {
            return Err(SignError::new("the device was removed"));
        }
        let signature = self.make(pair, in_hsm, message);
        if behavior == SignerBehavior::WrongSignature {
            let other = self.make(pair, in_hsm, &[message, &[0]].concat());
            return Ok(other);
        }
        // No baker asks for the order that stops a lost cluster.
        let is_asked = !message.starts_with(b"Quorate: ");
        if let Some(environment) = self.environment.upgrade().filter(|_| is_asked) {
            let bytes = hex::encode(message);
            let text = signature.clone().normalized().to_string();
            environment.add_signature(&bytes, &text);
            environment.history.write(Event::Signed {
                node: environment.node_of(self.machine).unwrap_or_default(),
                key: key_text(pair.public().hash()),
                bytes,
                signature: text,
            });
        }
        process.enter(FaultPoint::AfterSigning).await;
        match behavior {
            SignerBehavior::FailAfterSigning => Err(SignError::new("the session is lost")),
            SignerBehavior::Healthy
            | SignerBehavior::Fail
            | SignerBehavior::Hang
            | SignerBehavior::WrongSignature
            | SignerBehavior::Slow => Ok(signature),
        }
    }

    fn make(&self, pair: &KeyPair, in_hsm: bool, message: &[u8]) -> Signature {
        match in_hsm {
            true => pair.sign_in_hsm(message, &mut self.state.lock().dice),
            false => pair.sign(message),
        }
    }

    fn has_in_hsm(&self, key: &PublicKeyHash) -> bool {
        let state = self.state.lock();
        state.keys.get(key).is_some_and(|(_, in_hsm)| *in_hsm)
    }
}

/// One key of a machine, as one process uses it.
#[derive(Clone, Debug)]
struct Token {
    signers: Arc<Signers>,
    process: Arc<ProcessRun>,
    pair: Arc<KeyPair>,
}

impl node::keys::Keystore for Token {
    fn signer(&self, key: &PublicKeyHash) -> Result<Arc<dyn Signer>, KeystoreProblems> {
        if self.public_key().hash() != *key {
            return Err(KeystoreProblems::default());
        }
        Ok(Arc::new(self.clone()))
    }

    fn is_deterministic(&self) -> bool {
        !self.pair.signs_randomly_in_hsm() || !self.signers.has_in_hsm(&self.pair.public().hash())
    }

    fn public_keys(&self) -> Vec<PublicKey> {
        vec![self.public_key().clone()]
    }

    fn name(&self) -> String {
        "a simulated token".to_owned()
    }
}

impl Signer for Token {
    fn sign(&self, grant: Grant) -> BoxFuture<'static, Result<Signed, SignError>> {
        let (signers, process, pair, in_hsm) = self.parts();
        async move {
            let signing = signers.sign(&process, (&pair, in_hsm), grant.message());
            let signature = match &signers.module {
                Some(module) => module.call(signing).await?,
                None => signing.await?,
            };
            grant
                .into_signed(signature)
                .map_err(|_wrong| SignError::wrong_signature())
        }
        .boxed()
    }

    fn permit(&self, permit: Permit) -> BoxFuture<'static, Result<Released, SignError>> {
        let (signers, process, pair, in_hsm) = self.parts();
        async move {
            if permit.is_possession() {
                return Err(SignError::new("proofs of possession are not simulated"));
            }
            let signature = signers
                .sign(&process, (&pair, in_hsm), permit.message())
                .await?;
            permit
                .into_released(signature)
                .map_err(|_wrong| SignError::wrong_signature())
        }
        .boxed()
    }

    fn public_key(&self) -> &PublicKey {
        self.pair.public()
    }
}

impl Token {
    /// Returns what a signature needs. If the key moves to an HSM meanwhile, the key file still signs.
    fn parts(&self) -> (Arc<Signers>, Arc<ProcessRun>, Arc<KeyPair>, bool) {
        (
            Arc::clone(&self.signers),
            Arc::clone(&self.process),
            Arc::clone(&self.pair),
            self.signers.has_in_hsm(&self.pair.public().hash()),
        )
    }
}

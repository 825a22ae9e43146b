//! A machine's key files, HSM or device. They make real signatures, but can be slow, fail or hang.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use checker::history::Event;
use node::keys::SignError;
use node::keys::share::Share;
use parking_lot::Mutex;
use tezos::{PublicKeyHash, Signature};
use tokio::time::sleep;

use super::device::Device;
use super::environment::Environment;
use super::fault_point::{FaultPoint, SimProcess};
use super::features::Keystore;
use super::hsm_module::HsmModule;
use super::keys::KeyPair;
use super::network::Machine;
use super::recorder::key_text;
use super::rng::{RngStream, SimRng};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SignerBehavior {
    Healthy,
    /// Returns an error without signing.
    Fail,
    /// Signs, but returns an error.
    FailAfterSigning,
    /// Doesn't respond until the behavior changes.
    Hang,
    /// Returns the signature of a different message.
    WrongSignature,
    Slow,
}

#[derive(Debug)]
pub(super) struct StoredKey {
    pub(super) pair: Arc<KeyPair>,
    /// An HSM uses random nonces, so its signatures of one message can differ.
    pub(super) in_hsm: bool,
}

/// The keys and signing hardware of one machine, which survive restarts of its node.
#[derive(Debug)]
pub struct Signers {
    environment: Weak<Environment>,
    pub(super) machine: Machine,
    state: Mutex<State>,
    /// Used only if the plan has devices.
    pub(super) device: Mutex<Device>,
    /// Present if the keystore is [`Keystore::Hsm`].
    pub(super) module: Option<Arc<HsmModule>>,
}

#[derive(Debug)]
struct State {
    rng: SimRng,
    behavior: SignerBehavior,
    keys: BTreeMap<PublicKeyHash, StoredKey>,
    /// The shares that have replaced those of the first split, by key set.
    imported_shares: BTreeMap<usize, Arc<Share>>,
    is_voting_only: bool,
}

impl Signers {
    pub fn new(environment: &Arc<Environment>, machine: Machine) -> Arc<Self> {
        let features = environment.plan.features;
        Arc::new(Self {
            environment: Arc::downgrade(environment),
            machine,
            device: Mutex::new(Device::new(environment.plan.device_latency)),
            module: (features.keystore == Keystore::Hsm).then(|| Arc::new(HsmModule::new())),
            state: Mutex::new(State {
                rng: SimRng::new(environment.plan.seed, RngStream::Signer, machine.0),
                behavior: SignerBehavior::Healthy,
                keys: BTreeMap::new(),
                imported_shares: BTreeMap::new(),
                is_voting_only: features.devices() == 2 && machine == Machine(3),
            }),
        })
    }

    /// Stores a key in a key file or in an HSM.
    pub fn store(&self, pair: &Arc<KeyPair>, in_hsm: bool) {
        let stored = StoredKey {
            pair: Arc::clone(pair),
            in_hsm,
        };
        self.state.lock().keys.insert(pair.public().hash(), stored);
    }

    pub(super) fn key_pairs(&self) -> Vec<Arc<KeyPair>> {
        self.state
            .lock()
            .keys
            .values()
            .map(|key| Arc::clone(&key.pair))
            .collect()
    }

    pub(super) fn has_in_hsm(&self, key: &PublicKeyHash) -> bool {
        self.state
            .lock()
            .keys
            .get(key)
            .is_some_and(|key| key.in_hsm)
    }

    /// Replaces the share of a threshold key, from the next start on.
    pub(super) fn import_share(&self, set: usize, share: Arc<Share>) {
        self.state.lock().imported_shares.insert(set, share);
    }

    pub(super) fn imported_share(&self, set: usize) -> Option<Arc<Share>> {
        self.state.lock().imported_shares.get(&set).cloned()
    }

    pub(super) fn is_voting_only(&self) -> bool {
        self.state.lock().is_voting_only
    }

    pub(super) fn set_voting_only(&self, is_voting_only: bool) {
        self.state.lock().is_voting_only = is_voting_only;
    }

    pub fn set_behavior(&self, behavior: SignerBehavior) {
        self.state.lock().behavior = behavior;
    }

    /// Signs a message, and records the signature in the history even if it is never released.
    pub(super) async fn sign(
        &self,
        process: &SimProcess,
        key: &StoredKey,
        message: &[u8],
    ) -> Result<Signature, SignError> {
        process.enter(FaultPoint::BeforeSigning).await;

        let mut behavior = self.state.lock().behavior;
        sleep(self.draw_latency()).await;
        while behavior == SignerBehavior::Hang {
            sleep(Duration::from_millis(20)).await;
            behavior = self.state.lock().behavior;
        }
        if behavior == SignerBehavior::Fail {
            return Err(SignError::new("the device was removed"));
        }

        let signature = self.compute_signature(key, message);
        if behavior == SignerBehavior::WrongSignature {
            return Ok(self.compute_signature(key, &[message, &[0]].concat()));
        }
        self.record(key, message, &signature);

        process.enter(FaultPoint::AfterSigning).await;
        if behavior == SignerBehavior::FailAfterSigning {
            return Err(SignError::new("the session is lost"));
        }
        Ok(signature)
    }

    fn draw_latency(&self) -> Duration {
        // Draw both, so that a slow period doesn't shift the numbers of later requests.
        let mut state = self.state.lock();
        let usual = state.rng.micros(300, 4_000);
        let slow = state.rng.millis(100, 500);
        if state.behavior == SignerBehavior::Slow {
            slow
        } else {
            usual
        }
    }

    fn compute_signature(&self, key: &StoredKey, message: &[u8]) -> Signature {
        if key.in_hsm {
            key.pair.sign_in_hsm(message, &mut self.state.lock().rng)
        } else {
            key.pair.sign(message)
        }
    }

    fn record(&self, key: &StoredKey, message: &[u8], signature: &Signature) {
        // The cluster signs fencing orders on its own, so they have no request to be checked
        // against.
        if message.starts_with(b"Quorate: ") {
            return;
        }
        let Some(environment) = self.environment.upgrade() else {
            return;
        };

        let bytes = hex::encode(message);
        let text = signature.clone().normalized().to_string();
        environment.add_signature(&bytes, &text);
        environment.history.write(Event::Signed {
            node: environment.node_of(self.machine).unwrap_or_default(),
            key: key_text(key.pair.public().hash()),
            bytes,
            signature: text,
        });
    }
}

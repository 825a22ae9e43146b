//! A stand-in for the signers that Quorate can ask, with the habits in their sources.

mod serve;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use k256::ecdsa::signature::hazmat::RandomizedPrehashSigner as _;
use parking_lot::{Mutex, MutexGuard};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use tezos::message::{ConsensusMessage, SignableMessage};
use tezos::{ChainId, Curve, Digest, Kind, LevelRound, PublicKeyHash, SecretKey, Signature};

/// Whose habits it has. All refuse a level below their watermark.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Model {
    /// Repeats its last signature, and closes the socket when asked for an unknown public key
    OctezSigner,
    /// Behind octez-signer: one watermark for all kinds, no repeats, no operations
    Ledger,
    /// One watermark for all chains, no repeats, no operations
    Tezsign,
    /// One chain, no far jumps, no repeats, no operations, and a dialog for an unknown key
    Russignol,
    /// Signs a repeat again, with random numbers and sometimes a high s
    Signatory,
    /// The same without repeats, and with a policy that allows no operation
    SignatoryDynamodb,
    /// No repeats, no operations, a high s, and errors in HTML
    Tacoinfra,
}

/// What is wrong with it.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Trouble {
    /// Its signer closes each connection
    Off,
    /// Its signer knows the public keys, but has no device
    Unplugged,
    /// It was not unlocked since its boot
    Locked,
    /// It passes each check, and refuses each consensus message
    Refuses,
    /// It answers when this ends
    Hangs,
    /// It wants signed requests
    WantsAuthentication,
    /// It signs other bytes
    WrongSignature,
    /// It sends half of each answer
    CutAnswer,
    /// It never ends an answer
    EndlessAnswer,
}

/// What a test may set and read.
#[derive(Debug, Default)]
pub struct State {
    /// What is wrong now.
    pub trouble: Option<Trouble>,
    /// If set, every signing request is rejected with status 403 and this message.
    pub forbidden: Option<&'static str>,
    /// The time that the device needs.
    pub delay: Duration,
    /// The same for the next consensus message only.
    pub next_delay: Option<Duration>,
    /// Each message that it was asked to sign.
    pub asked: Vec<Vec<u8>>,
    /// Each consensus message that it has signed. The answer may still be on its way.
    pub signed: Vec<Vec<u8>>,
    /// What a real one would not have put up with.
    pub complaints: Vec<String>,
    watermarks: BTreeMap<Place, (LevelRound, Kind, Digest)>,
}

/// What has a watermark.
type Place = (PublicKeyHash, Option<ChainId>, Option<Kind>);

/// An HTTP status and a text.
type Refusal = (u16, &'static str);

/// The number of levels that russignol may jump. The real one has four cycles.
pub const JUMP_MAX: u32 = 40;

/// A signer with its device. It runs until the process ends.
#[derive(Debug)]
pub struct Device {
    /// Where it listens, as `node.toml` has it.
    pub address: String,
    model: Model,
    keys: Arc<[SecretKey]>,
    state: Mutex<State>,
    working: Mutex<()>,
}

impl Device {
    /// Returns what a test may set and read.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns how often it was asked to sign a message.
    pub fn times_asked(&self, message: &[u8]) -> usize {
        self.state()
            .asked
            .iter()
            .filter(|asked| *asked == message)
            .count()
    }

    fn has(&self, trouble: Trouble) -> bool {
        self.state().trouble == Some(trouble)
    }

    fn complain(&self, what: &str) {
        self.state().complaints.push(what.to_owned());
    }

    fn key(&self, hash: PublicKeyHash) -> Result<&SecretKey, Refusal> {
        let key = self.keys.iter().find(|key| key.public_key().hash() == hash);
        // It is its own signer, so it answers nothing without the device.
        if self.model == Model::Russignol {
            self.reach()?;
            if key.is_none() {
                self.complain("it shows a dialog for an unknown key");
            }
        }
        key.ok_or((404, "key not found"))
    }

    fn reach(&self) -> Result<(), Refusal> {
        while self.has(Trouble::Hangs) {
            sleep(Duration::from_millis(10));
        }
        match self.state().trouble {
            Some(Trouble::Unplugged) => Err((500, "no device")),
            Some(Trouble::Locked) => Err((404, "key not found")),
            Some(Trouble::WantsAuthentication) => Err((401, "missing authentication signature")),
            _ => Ok(()),
        }
    }

    fn work(&self, delay: Option<Duration>) {
        let working = self.working.try_lock();
        if working.is_none() {
            self.complain("it got two requests at the same time");
        }
        let usual = self.state().delay;
        sleep(delay.unwrap_or(usual));
    }

    fn nonce_hash(&self, hash: PublicKeyHash) -> Result<[u8; 32], Refusal> {
        if hash.curve() == Curve::Bls12_381 {
            self.complain("it reads the request for a nonce in another layout");
        }
        self.key(hash).and_then(|_| self.reach())?;
        self.work(None);
        Ok([7; 32])
    }

    fn sign(&self, hash: PublicKeyHash, bytes: &[u8]) -> Result<Signature, Refusal> {
        self.state().asked.push(bytes.to_vec());
        let key = self.key(hash)?;
        self.reach()?;
        if let Some(message) = self.state().forbidden {
            return Err((403, message));
        }

        match (
            SignableMessage::decode(hash.curve(), bytes.to_vec()),
            self.model,
        ) {
            (Ok(SignableMessage::Consensus(message)), _) => {
                self.raise(hash, &message)?;
                let delay = self.state().next_delay.take();
                self.work(delay);
            }
            (Ok(_), Model::OctezSigner | Model::Signatory) => self.work(None),
            (Ok(_), Model::SignatoryDynamodb) => {
                return Err((403, "request kind `generic' is not allowed"));
            }
            (Ok(_), Model::Tacoinfra) => return Err((403, "Request is against policy")),
            (Ok(_), Model::Tezsign) => return Err((400, "bad payload")),
            (Ok(_), Model::Ledger | Model::Russignol) => {
                return Err((500, "magic byte 0x03 not allowed"));
            }
            (Err(_), _) => {
                self.complain("it got bytes that are no message of Tezos");
                return Err((400, "bad payload"));
            }
        }
        let bytes = if self.has(Trouble::WrongSignature) {
            b"other"
        } else {
            bytes
        };
        let is_random = matches!(
            self.model,
            Model::Signatory | Model::SignatoryDynamodb | Model::Tacoinfra
        );
        Ok(if is_random {
            sign_randomly(key, bytes)
        } else {
            key.sign(bytes)
        })
    }

    fn raise(&self, key: PublicKeyHash, message: &ConsensusMessage) -> Result<(), Refusal> {
        let (model, mut state) = (self.model, self.state());
        let chain = (model != Model::Tezsign).then(|| message.chain());
        let place = (key, chain, (model != Model::Ledger).then(|| message.kind()));
        let (new, last) = (
            (message.level_round(), message.kind(), message.digest()),
            state.watermarks.get(&place),
        );
        let is_higher = last.is_none_or(|last| (new.0, new.1) > (last.0, last.1));
        let is_repeat =
            last == Some(&new) && matches!(model, Model::OctezSigner | Model::Signatory);
        let is_far = last
            .is_some_and(|last| new.0.level.get().saturating_sub(last.0.level.get()) > JUMP_MAX);
        if model == Model::Russignol
            && (is_far || state.watermarks.keys().any(|other| other.1 != chain))
        {
            state
                .complaints
                .push("it waits until its screen is touched".to_owned());
            return Err((500, "level gap or chain not allowed"));
        }
        if state.trouble == Some(Trouble::Refuses) || !is_higher && !is_repeat {
            return Err((
                if model == Model::Tacoinfra { 410 } else { 409 },
                "stale level/round",
            ));
        }
        state.watermarks.insert(place, new);
        state.signed.push(message.bytes().to_vec());
        Ok(())
    }
}

/// Signs as a KMS does. Half of the signatures of a tz3 key have a high s.
pub fn sign_randomly(key: &SecretKey, bytes: &[u8]) -> Signature {
    let (curve, digest) = (key.public_key().curve(), Digest::of(bytes));
    let decoded = bs58::decode(key.reveal().rsplit(':').next().unwrap())
        .into_vec()
        .unwrap();
    let (scalar, rng) = (
        decoded.get(4..36).unwrap(),
        &mut ChaCha8Rng::seed_from_u64(getrandom::u64().unwrap()),
    );
    let raw = match curve {
        Curve::Secp256k1 => {
            let made = k256::ecdsa::SigningKey::from_slice(scalar)
                .unwrap()
                .sign_prehash_with_rng(rng, digest.as_bytes());
            k256::ecdsa::Signature::to_bytes(&made.unwrap())
        }
        Curve::P256 => {
            let made = p256::ecdsa::SigningKey::from_slice(scalar)
                .unwrap()
                .sign_prehash_with_rng(rng, digest.as_bytes());
            p256::ecdsa::Signature::to_bytes(&made.unwrap())
        }
        Curve::Ed25519 | Curve::Bls12_381 => return key.sign(bytes),
    };
    Signature::from_raw(curve, &raw).unwrap()
}

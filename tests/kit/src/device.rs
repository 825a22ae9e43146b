//! A mock of the remote signers that Quorate can use as keystores, with the quirks found in their
//! source code.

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

/// The signer to imitate. All of them refuse levels below their watermark.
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

/// A fault to inject.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum DeviceFault {
    /// Its signer closes each connection
    Off,
    /// Its signer knows the public keys, but has no device
    Unplugged,
    /// It was not unlocked since its boot
    Locked,
    /// It passes each check, and refuses each consensus message
    Refuses,
    /// It holds back responses until the fault is cleared
    Hangs,
    /// It requires request authentication
    WantsAuthentication,
    /// It signs other bytes
    WrongSignature,
    /// It sends only half of each response
    CutAnswer,
    /// It sends an endless response
    EndlessAnswer,
}

/// The mock's settings, and its record of the requests that it has received.
#[derive(Debug, Default)]
pub struct State {
    pub fault: Option<DeviceFault>,
    /// If set, every signing request is rejected with status 403 and this message.
    pub forbidden: Option<&'static str>,
    /// How long each operation takes.
    pub delay: Duration,
    /// Overrides `delay` for the next consensus message.
    pub next_delay: Option<Duration>,
    /// Each message that it was asked to sign.
    pub requests: Vec<Vec<u8>>,
    /// Each consensus message that it has signed. The answer may still be on its way.
    pub signed: Vec<Vec<u8>>,
    /// Misuse that would have caused problems with a real device.
    pub complaints: Vec<String>,
    watermarks: BTreeMap<WatermarkScope, Watermark>,
}

/// What a watermark applies to. `None` means that the model shares it across chains or kinds.
#[derive(Debug, Eq, Ord, PartialEq, PartialOrd)]
struct WatermarkScope {
    key: PublicKeyHash,
    chain: Option<ChainId>,
    kind: Option<Kind>,
}

#[derive(Debug, Eq, PartialEq)]
struct Watermark {
    level_round: LevelRound,
    kind: Kind,
    digest: Digest,
}

impl Watermark {
    fn is_above(&self, other: &Self) -> bool {
        (self.level_round, self.kind) > (other.level_round, other.kind)
    }

    fn levels_above(&self, other: &Self) -> u32 {
        let level = self.level_round.level.get();
        level.saturating_sub(other.level_round.level.get())
    }
}

/// An HTTP status and an error message.
type Refusal = (u16, &'static str);

/// The largest level gap that the Russignol mock accepts. The real device allows four cycles.
pub const JUMP_MAX: u32 = 40;

/// A signer with its device. It runs until the process ends.
#[derive(Debug)]
pub struct Device {
    /// The listening address, in the format of `node.toml`.
    pub address: String,
    model: Model,
    keys: Arc<[SecretKey]>,
    state: Mutex<State>,
    /// Held during each operation, to detect concurrent requests.
    working: Mutex<()>,
}

impl Device {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns how often it was asked to sign a message.
    pub fn request_count(&self, message: &[u8]) -> usize {
        self.state()
            .requests
            .iter()
            .filter(|asked| *asked == message)
            .count()
    }

    fn has(&self, fault: DeviceFault) -> bool {
        self.state().fault == Some(fault)
    }

    fn complain(&self, what: &str) {
        self.state().complaints.push(what.to_owned());
    }

    fn key(&self, hash: PublicKeyHash) -> Result<&SecretKey, Refusal> {
        let key = self.keys.iter().find(|key| key.public_key().hash() == hash);

        // Russignol's signer runs on the device itself, so even a key lookup needs the device.
        if self.model == Model::Russignol {
            self.check_available()?;
            if key.is_none() {
                self.complain("it shows a dialog for an unknown key");
            }
        }
        key.ok_or((404, "key not found"))
    }

    fn check_available(&self) -> Result<(), Refusal> {
        while self.has(DeviceFault::Hangs) {
            sleep(Duration::from_millis(10));
        }

        match self.state().fault {
            Some(DeviceFault::Unplugged) => Err((500, "no device")),
            Some(DeviceFault::Locked) => Err((404, "key not found")),
            Some(DeviceFault::WantsAuthentication) => {
                Err((401, "missing authentication signature"))
            }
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

        self.key(hash)?;
        self.check_available()?;
        self.work(None);
        Ok([7; 32])
    }

    fn sign(&self, hash: PublicKeyHash, bytes: &[u8]) -> Result<Signature, Refusal> {
        self.state().requests.push(bytes.to_vec());
        let key = self.key(hash)?;
        self.check_available()?;
        if let Some(message) = self.state().forbidden {
            return Err((403, message));
        }

        let decoded = SignableMessage::decode(hash.curve(), bytes.to_vec());
        match (decoded, self.model) {
            (Ok(SignableMessage::Consensus(message)), _) => {
                self.raise_watermark(hash, &message)?;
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

        let bytes = if self.has(DeviceFault::WrongSignature) {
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

    /// Advances the watermark to `message`, or refuses the message as this model would.
    fn raise_watermark(
        &self,
        key: PublicKeyHash,
        message: &ConsensusMessage,
    ) -> Result<(), Refusal> {
        let model = self.model;
        let scope = WatermarkScope {
            key,
            chain: (model != Model::Tezsign).then(|| message.chain()),
            kind: (model != Model::Ledger).then(|| message.kind()),
        };
        let new = Watermark {
            level_round: message.level_round(),
            kind: message.kind(),
            digest: message.digest(),
        };

        let mut state = self.state();
        let last = state.watermarks.get(&scope);
        let is_higher = last.is_none_or(|last| new.is_above(last));
        let is_allowed_retry =
            last == Some(&new) && matches!(model, Model::OctezSigner | Model::Signatory);
        let is_large_gap = last.is_some_and(|last| new.levels_above(last) > JUMP_MAX);
        let is_other_chain = state
            .watermarks
            .keys()
            .any(|other| other.chain != scope.chain);

        if model == Model::Russignol && (is_large_gap || is_other_chain) {
            state
                .complaints
                .push("it waits until its screen is touched".to_owned());
            return Err((500, "level gap or chain not allowed"));
        }

        let is_stale = !is_higher && !is_allowed_retry;
        if is_stale || state.fault == Some(DeviceFault::Refuses) {
            let status = if model == Model::Tacoinfra { 410 } else { 409 };
            return Err((status, "stale level/round"));
        }

        state.watermarks.insert(scope, new);
        state.signed.push(message.bytes().to_vec());
        Ok(())
    }
}

/// Signs with a random ECDSA nonce, like a cloud KMS. Half of all tz3 signatures have a high `s`.
pub fn sign_randomly(key: &SecretKey, bytes: &[u8]) -> Signature {
    let curve = key.public_key().curve();
    let digest = Digest::of(bytes);
    let rng = &mut ChaCha8Rng::seed_from_u64(getrandom::u64().unwrap());

    // The scalar follows a four-byte Base58 prefix.
    let decoded = bs58::decode(key.reveal().rsplit(':').next().unwrap())
        .into_vec()
        .unwrap();
    let scalar = decoded.get(4..36).unwrap();

    let raw = match curve {
        Curve::Secp256k1 => {
            let signature = k256::ecdsa::SigningKey::from_slice(scalar)
                .unwrap()
                .sign_prehash_with_rng(rng, digest.as_bytes());
            k256::ecdsa::Signature::to_bytes(&signature.unwrap())
        }
        Curve::P256 => {
            let signature = p256::ecdsa::SigningKey::from_slice(scalar)
                .unwrap()
                .sign_prehash_with_rng(rng, digest.as_bytes());
            p256::ecdsa::Signature::to_bytes(&signature.unwrap())
        }
        Curve::Ed25519 | Curve::Bls12_381 => return key.sign(bytes),
    };
    Signature::from_raw(curve, &raw).unwrap()
}

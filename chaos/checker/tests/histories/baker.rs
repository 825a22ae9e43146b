//! Test keys and messages. The signatures are real, because the checker verifies them.

use blake2::digest::consts::{U20, U32};
use blake2::{Blake2b, Digest as _};
use checker::history::{HighWatermark, Key, Kind, SignatureMode};
use p256::ecdsa::signature::hazmat::PrehashSigner as _;
use ring::signature::KeyPair as _;

/// Mainnet: `NetXdQprcVkpaWU`.
const CHAIN: [u8; 4] = [0x7a, 0x06, 0xa7, 0x70];
pub(crate) const MAINNET: &str = "NetXdQprcVkpaWU";

// Base58 prefixes.
const TZ1: &[u8] = &[0x06, 0xa1, 0x9f];
const TZ3: &[u8] = &[0x06, 0xa1, 0xa4];
const EDPK: &[u8] = &[0x0d, 0x0f, 0x25, 0xd9];
const P2PK: &[u8] = &[0x03, 0xb2, 0x8b, 0x7f];
const EDSIG: &[u8] = &[0x09, 0xf5, 0xcd, 0x86, 0x12];
const P2SIG: &[u8] = &[0x36, 0xf0, 0x2c, 0x34];

/// A baker's key pair.
pub(crate) struct Baker {
    pub(crate) address: String,
    pub(crate) public_key: String,
    pub(crate) signatures: SignatureMode,
    secret: Secret,
}

enum Secret {
    Ed25519(Box<ring::signature::Ed25519KeyPair>),
    P256(p256::ecdsa::SigningKey),
}

impl Baker {
    /// Creates a tz1 key in `Deterministic` mode.
    pub(crate) fn tz1(seed: u8) -> Self {
        let pair = ring::signature::Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap();
        let public = pair.public_key().as_ref();
        Self {
            address: base58(TZ1, &Blake2b::<U20>::digest(public)),
            public_key: base58(EDPK, public),
            signatures: SignatureMode::Deterministic,
            secret: Secret::Ed25519(Box::new(pair)),
        }
    }

    /// Creates a tz3 key in `Recorded` mode, which can sign a message in more than one way.
    pub(crate) fn tz3(seed: u8) -> Self {
        let pair = p256::ecdsa::SigningKey::from_slice(&[seed; 32]).unwrap();
        let public = pair.verifying_key().to_sec1_point(true);
        Self {
            address: base58(TZ3, &Blake2b::<U20>::digest(public.as_bytes())),
            public_key: base58(P2PK, public.as_bytes()),
            signatures: SignatureMode::Recorded,
            secret: Secret::P256(pair),
        }
    }

    /// Returns the settings that enroll this key on mainnet.
    pub(crate) fn enrollment(&self, first_level: i64, closed: Vec<HighWatermark>) -> Key {
        Key {
            key: self.address.clone(),
            public_key: self.public_key.clone(),
            signatures: self.signatures,
            first_levels: vec![(MAINNET.to_owned(), first_level)],
            closed,
        }
    }

    pub(crate) fn sign(&self, message: &Message) -> String {
        let digest = Blake2b::<U32>::digest(&message.bytes);
        match &self.secret {
            Secret::Ed25519(pair) => base58(EDSIG, pair.sign(&digest).as_ref()),
            Secret::P256(pair) => p2sig(&pair.sign_prehash(&digest).unwrap()),
        }
    }

    /// Returns a second valid signature for a tz3 key: (r, n - s) instead of (r, s).
    pub(crate) fn other_signature(&self, message: &Message) -> String {
        let Secret::P256(pair) = &self.secret else {
            panic!("only a tz3 key has a second signature");
        };

        let digest = Blake2b::<U32>::digest(&message.bytes);
        let signature: p256::ecdsa::Signature = pair.sign_prehash(&digest).unwrap();
        let (r, s) = signature.split_scalars();
        p2sig(&p256::ecdsa::Signature::from_scalars(r, -s).unwrap())
    }
}

fn p2sig(signature: &p256::ecdsa::Signature) -> String {
    base58(P2SIG, &signature.to_bytes())
}

#[derive(Clone, Debug)]
pub(crate) struct Message {
    pub(crate) kind: Kind,
    pub(crate) level: i64,
    pub(crate) round: i64,
    pub(crate) bytes: Vec<u8>,
}

impl Message {
    /// Creates an attestation at round 0. Different values of `payload` give conflicting messages.
    pub(crate) fn attestation(level: i32, payload: u8) -> Self {
        Self::attestation_at(level, 0, payload)
    }

    pub(crate) fn attestation_at(level: i32, round: i32, payload: u8) -> Self {
        let mut bytes = vec![0x13]; // Magic byte
        bytes.extend(CHAIN);
        bytes.extend([7; 32]); // Branch
        bytes.push(21); // Operation tag
        bytes.extend(3_u16.to_be_bytes()); // Committee slot
        bytes.extend(level.to_be_bytes());
        bytes.extend(round.to_be_bytes());
        bytes.extend([payload; 32]);

        Self {
            kind: Kind::Attestation,
            level: level.into(),
            round: round.into(),
            bytes,
        }
    }

    pub(crate) fn preattestation(level: i32, payload: u8) -> Self {
        Self::preattestation_at(level, 0, payload)
    }

    pub(crate) fn preattestation_at(level: i32, round: i32, payload: u8) -> Self {
        let mut message = Self::attestation_at(level, round, payload);
        message.kind = Kind::Preattestation;
        message.bytes[0] = 0x12; // Magic byte
        message.bytes[37] = 20; // Operation tag
        message
    }

    /// Creates a block at round 0.
    pub(crate) fn block(level: i32) -> Self {
        let fitness: [&[u8]; 5] = [&[2], &level.to_be_bytes(), &[], &[0xff; 4], &[0; 4]];
        let with_length = |item: &[u8]| {
            let length = u32::try_from(item.len()).unwrap();
            [&length.to_be_bytes(), item].concat()
        };

        let mut bytes = vec![0x11]; // Magic byte
        bytes.extend(CHAIN);
        bytes.extend(level.to_be_bytes());
        bytes.extend([1; 74]); // Protocol, predecessor, timestamp, passes and operations
        bytes.extend(with_length(&fitness.map(with_length).concat()));
        bytes.extend([7; 32]); // Context

        Self {
            kind: Kind::Block,
            level: level.into(),
            round: 0,
            bytes,
        }
    }

    /// Creates a generic operation, for which only `bytes` is meaningful.
    pub(crate) fn operation() -> Self {
        Self {
            bytes: vec![0x03, 1, 2, 3],
            ..Self::attestation(5, 1)
        }
    }

    pub(crate) fn to_hex(&self) -> String {
        hex::encode(&self.bytes)
    }

    /// Returns the high watermark that granting this message sets.
    pub(crate) fn watermark(&self, baker: &Baker) -> HighWatermark {
        HighWatermark {
            key: baker.address.clone(),
            chain: MAINNET.to_owned(),
            kind: self.kind,
            level: self.level,
            round: self.round,
            digest: hex::encode(Blake2b::<U32>::digest(&self.bytes)),
        }
    }

    /// Returns a watermark at this level and round that allows no message.
    pub(crate) fn closed(&self, baker: &Baker) -> HighWatermark {
        HighWatermark {
            digest: String::new(),
            ..self.watermark(baker)
        }
    }
}

fn base58(prefix: &[u8], bytes: &[u8]) -> String {
    let mut body = [prefix, bytes].concat();
    let once = ring::digest::digest(&ring::digest::SHA256, &body);
    let twice = ring::digest::digest(&ring::digest::SHA256, once.as_ref());
    body.extend(&twice.as_ref()[..4]);
    bs58::encode(body).into_string()
}

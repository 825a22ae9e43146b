//! The protocol between a node and its module process.
//!
//! A frame consists of two little-endian `u32` lengths, a JSON part and a raw *secret part*. PINs,
//! keys and signatures travel in the secret part, where no parser copies them and both sides can
//! zeroize them.

use std::fmt;
use std::io::{self, Read, Write};
use std::path::PathBuf;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tezos::{Curve, PublicKey, PublicKeyHash};
use zeroize::Zeroizing;

use crate::{CopyRequest, HsmError, KeyName, TokenName, WrappedKey};

pub(crate) const HEADER_BYTES: usize = 8;

/// The maximum length of each part of a frame.
pub(crate) const FRAME_BYTES_MAX: usize = 1 << 20;

/// The maximum number of sessions, and therefore of concurrent signatures.
pub(crate) const SESSIONS_MAX: usize = 16;

/// The secret part of a frame.
pub(crate) type Secret = Zeroizing<Vec<u8>>;

/// A request and its number, which the response repeats.
pub(crate) type NumberedRequest = (u64, HsmRequest);

/// The number of a request, and its result.
pub(crate) type NumberedResponse = (u64, Result<Value, HsmError>);

/// A request to the module process. Responses are in the JSON part unless noted otherwise.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum HsmRequest {
    /// Loads the module or closes its existing sessions, and returns the matching `Token`.
    Open { module: PathBuf, token: TokenName },
    /// Logs in with the PIN in the secret part.
    Login,
    /// Verifies the `wanted` keys and fills the session pool. Returns a `Vec<FoundKey>`.
    FindKeys {
        wanted: Vec<KeyName>,
        sessions: usize,
    },
    /// Signs the digest in the secret part, and returns the signature in the secret part.
    Sign { key: PublicKeyHash },
    /// Runs a health check.
    Check,
    /// Initializes and returns a `Token`. The secret part contains the security officer's PIN,
    /// prefixed with a length byte, followed by the user PIN.
    Initialize { module: PathBuf, label: String },
    /// Generates a key pair, and returns a `NewKey`.
    Generate {
        curve: Curve,
        name: KeyName,
        copyable: bool,
    },
    /// Imports the key in the secret part, and returns a `NewKey`. `id` applies if `name` has none.
    Import {
        public_key: PublicKey,
        name: KeyName,
        id: Vec<u8>,
    },
    /// Generates an RSA key pair for receiving a key, and returns a `CopyRequest`.
    RequestCopy { id: Vec<u8> },
    /// Deletes the key pair of a `CopyRequest`.
    CloseCopy { fingerprint: String },
    /// Exports a key as a `WrappedKey`.
    Wrap { request: CopyRequest, name: KeyName },
    /// Imports a wrapped key, and returns a `NewKey`.
    Unwrap {
        wrapped: Box<WrappedKey>,
        name: KeyName,
    },
    /// Makes a key non-extractable, and returns it as a `NewKey`.
    Lock { name: KeyName },
    /// Returns the sealing key's mechanism as an `Option<SealingMechanism>`.
    FindSealingKey { label: String },
    /// Creates and tests a sealing key.
    CreateSealingKey {
        label: String,
        id: Vec<u8>,
        kind: SealingKind,
    },
    /// Deletes the keys with this ID, to roll back a failed change.
    Discard { id: Vec<u8> },
    /// Encrypts the secret part, and returns the result in the secret part. `label` selects the
    /// sealing key, and `bound_to` is associated data that `Unseal` must repeat.
    Seal { label: String, bound_to: String },
    /// Reverses `Seal`.
    Unseal { label: String, bound_to: String },
}

/// The type of a *sealing key*, which encrypts secrets and can't leave the token.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) enum SealingKind {
    Aes,
    Rsa { bits: u64 },
}

impl SealingKind {
    /// Ordered from strongest to weakest. Most TPMs support only the last one.
    pub(crate) const ALL: [Self; 3] = [
        Self::Aes,
        Self::Rsa { bits: 3072 },
        Self::Rsa { bits: 2048 },
    ];
}

impl fmt::Display for SealingKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Aes => f.write_str("AES-256"),
            Self::Rsa { bits } => write!(f, "RSA-{bits}"),
        }
    }
}

pub(crate) fn encode(json: &impl Serialize, secret: &[u8]) -> io::Result<Secret> {
    let json = serde_json::to_vec(json)?;
    let header = [encode_length(&json)?, encode_length(secret)?].concat();

    // Allocate the whole frame up front, because growing it would leave copies of the secret
    // behind.
    let parts = [header.as_slice(), json.as_slice(), secret];
    let capacity = parts.iter().map(|part| part.len()).sum();
    let mut frame = Zeroizing::new(Vec::with_capacity(capacity));
    for part in parts {
        frame.extend_from_slice(part);
    }
    Ok(frame)
}

/// Buffers of the right size to receive the two parts of a frame.
pub(crate) struct FrameBuffers {
    pub(crate) json: Vec<u8>,
    pub(crate) secret: Secret,
}

impl FrameBuffers {
    pub(crate) fn for_header(header: [u8; HEADER_BYTES]) -> io::Result<Self> {
        let [a, b, c, d, e, f, g, h] = header;
        let json_length = decode_length([a, b, c, d])?;
        let secret_length = decode_length([e, f, g, h])?;

        Ok(Self {
            json: vec![0; json_length],
            secret: Zeroizing::new(vec![0; secret_length]),
        })
    }
}

fn encode_length(part: &[u8]) -> io::Result<[u8; 4]> {
    match u32::try_from(part.len()) {
        Ok(length) if part.len() <= FRAME_BYTES_MAX => Ok(length.to_le_bytes()),
        Ok(_) | Err(_) => Err(too_long()),
    }
}

fn decode_length(bytes: [u8; 4]) -> io::Result<usize> {
    match usize::try_from(u32::from_le_bytes(bytes)) {
        Ok(length) if length <= FRAME_BYTES_MAX => Ok(length),
        Ok(_) | Err(_) => Err(too_long()),
    }
}

fn too_long() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the frame is too long")
}

pub(crate) fn write(
    writer: &mut impl Write,
    json: &impl Serialize,
    secret: &[u8],
) -> io::Result<()> {
    writer.write_all(&encode(json, secret)?)
}

/// Reads one frame, or returns `None` at EOF.
pub(crate) fn read<T: DeserializeOwned>(reader: &mut impl Read) -> io::Result<Option<(T, Secret)>> {
    let mut header = [0; HEADER_BYTES];
    match reader.read_exact(&mut header) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        result => result?,
    }

    let FrameBuffers {
        mut json,
        mut secret,
    } = FrameBuffers::for_header(header)?;
    reader.read_exact(&mut json)?;
    reader.read_exact(&mut secret)?;
    Ok(Some((serde_json::from_slice(&json)?, secret)))
}

//! The protocol between a node and its module process.
//!
//! A frame has the length of its JSON part, the length of its secret part, and the two parts. PINs,
//! keys and signatures travel in the secret part: no parser copies it, and both sides clear it.

use std::fmt;
use std::io::{self, Read, Write};
use std::path::PathBuf;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tezos::{Curve, PublicKey, PublicKeyHash};
use zeroize::Zeroizing;

use crate::{CopyRequest, HsmError, KeyName, TokenName, WrappedKey};

/// The maximum length of each part of a frame.
pub(crate) const FRAME_BYTES_MAX: usize = 1 << 20;

/// The maximum number of signatures that a module makes at the same time.
pub(crate) const SESSIONS_MAX: usize = 16;

/// The secret part of a frame.
pub(crate) type Secret = Zeroizing<Vec<u8>>;

/// A request and its number, which the response repeats.
pub(crate) type NumberedRequest = (u64, HsmRequest);

/// The number of a request, and its result.
pub(crate) type NumberedResponse = (u64, Result<Value, HsmError>);

/// A request to the module process. The type after the arrow is in the JSON part of the response.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum HsmRequest {
    /// Loads the module, or closes all its sessions, and finds the token → `Token`.
    Open { module: PathBuf, token: TokenName },
    /// Logs in with the PIN in the secret part → `()`.
    Login,
    /// Finds these keys and has each sign a challenge. Keeps this many sessions → `Vec<FoundKey>`.
    FindKeys {
        wanted: Vec<KeyName>,
        sessions: usize,
    },
    /// Signs the digest in the secret part → `()`, secret part.
    Sign { key: PublicKeyHash },
    /// Checks the session, and now and then the device and a key → `()`.
    Check,
    /// Initializes a new token. The secret part has the length of the security officer's PIN in one
    /// byte, that PIN, and the user PIN → `Token`.
    Initialize { module: PathBuf, label: String },
    /// Generates a key pair → `NewKey`.
    Generate {
        curve: Curve,
        name: KeyName,
        copyable: bool,
    },
    /// Imports the secret key in the secret part. A new key gets `id` if its name has none → `NewKey`.
    Import {
        public_key: PublicKey,
        name: KeyName,
        id: Vec<u8>,
    },
    /// Generates the RSA key pair that a key can be wrapped for → `CopyRequest`.
    RequestCopy { id: Vec<u8> },
    /// Deletes that key pair → `()`.
    CloseCopy { fingerprint: String },
    /// Wraps a key for a request → `WrappedKey`.
    Wrap { request: CopyRequest, name: KeyName },
    /// Unwraps a key → `NewKey`.
    Unwrap {
        wrapped: Box<WrappedKey>,
        name: KeyName,
    },
    /// Makes it impossible to copy a key → `NewKey`.
    Lock { name: KeyName },
    /// Looks for a sealing key → `Option<SealingMechanism>`.
    FindSealingKey { label: String },
    /// Creates a sealing key → `()`.
    CreateSealingKey {
        label: String,
        id: Vec<u8>,
        kind: SealingKind,
    },
    /// Deletes the keys with this id → `()`.
    Discard { id: Vec<u8> },
    /// Encrypts the secret part, bound to a text → `()`, secret part.
    Seal { label: String, bound_to: String },
    /// Decrypts the secret part → `()`, secret part.
    Unseal { label: String, bound_to: String },
}

/// A kind of sealing key.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) enum SealingKind {
    Aes,
    Rsa { bits: u64 },
}

impl SealingKind {
    /// All kinds, the strongest first. Most TPMs have only the last one.
    pub(crate) const ALL: [Self; 3] = [
        Self::Aes,
        Self::Rsa { bits: 3072 },
        Self::Rsa { bits: 2048 },
    ];
}

impl fmt::Display for SealingKind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Aes => out.write_str("AES-256"),
            Self::Rsa { bits } => write!(out, "RSA-{bits}"),
        }
    }
}

pub(crate) fn encode(json: &impl Serialize, secret: &[u8]) -> io::Result<Secret> {
    let json = serde_json::to_vec(json)?;
    let length = |part: &[u8]| match u32::try_from(part.len()) {
        Ok(length) if part.len() <= FRAME_BYTES_MAX => Ok(length.to_le_bytes()),
        Ok(_) | Err(_) => Err(too_long()),
    };
    let lengths = [length(&json)?, length(secret)?].concat();
    // Reserved completely: a growing buffer leaves copies of the secret behind.
    let total = [lengths.len(), json.len(), secret.len()];
    let mut frame = Zeroizing::new(Vec::with_capacity(total.iter().sum()));
    frame.extend_from_slice(&lengths);
    frame.extend_from_slice(&json);
    frame.extend_from_slice(secret);
    Ok(frame)
}

/// Decodes the lengths of the two parts, the first 8 bytes of a frame.
pub(crate) fn lengths(head: [u8; 8]) -> io::Result<(usize, usize)> {
    let [a, b, c, d, e, f, g, h] = head;
    let length = |part| usize::try_from(u32::from_le_bytes(part)).unwrap_or(usize::MAX);
    let (json, secret) = (length([a, b, c, d]), length([e, f, g, h]));
    match json.max(secret) > FRAME_BYTES_MAX {
        true => Err(too_long()),
        false => Ok((json, secret)),
    }
}

fn too_long() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the frame is too long")
}

pub(crate) fn write(out: &mut impl Write, json: &impl Serialize, secret: &[u8]) -> io::Result<()> {
    out.write_all(&encode(json, secret)?)
}

/// Reads one frame. Returns `None` at the end.
pub(crate) fn read<T: DeserializeOwned>(from: &mut impl Read) -> io::Result<Option<(T, Secret)>> {
    let mut head = [0; 8];
    match from.read_exact(&mut head) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    }
    let (json, secret) = lengths(head)?;
    let (mut json, mut secret) = (vec![0; json], Zeroizing::new(vec![0; secret]));
    from.read_exact(&mut json)?;
    from.read_exact(&mut secret)?;
    Ok(Some((serde_json::from_slice(&json)?, secret)))
}

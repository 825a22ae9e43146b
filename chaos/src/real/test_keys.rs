//! The signing keys, which are generated once per run and used by every scenario.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use checker::history::{Event, Key, Line, SignatureMode};
use node::keys::share_file::{ShareFile, ShareSecret};
use raft_store::disk;
use rules::NodeId;
use rules::state;
use tezos::{ChainId, Curve, PublicKey, SecretKey, Sharing, SharingError};

use super::error::ScenarioError;
use super::machine::NODES;

/// A chain that does not exist.
pub(crate) const CHAIN: ChainId = ChainId(*b"rcut");

/// The first level that may be signed.
pub(crate) const FIRST_LEVEL: u32 = 1;

/// The authorized key that the bakers sign their requests with, from the Octez sandbox.
pub(crate) const BAKER_SECRET: &str = "edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh";
pub(crate) const BAKER_PUBLIC_KEY: &str = "edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav";

#[derive(Clone, Debug)]
pub(crate) struct TestKey {
    pub(crate) public_key: PublicKey,
    pub(crate) signature_mode: state::SignatureMode,
    /// The value for `--role` of `quorate key enroll`.
    pub(crate) role: &'static str,
    /// Whether the policy lists the bakers' authorized key.
    pub(crate) needs_authentication: bool,
    material: KeyMaterial,
}

/// How the nodes store a key.
#[derive(Clone, Debug)]
enum KeyMaterial {
    /// The content of its key file, in octez's `encrypted:` format.
    Full(String),
    /// One share per node. Only the test knows the full key.
    Shares(Arc<SecretKey>, BTreeMap<u64, ShareFile>),
}

/// The keys, and the password of the key files.
#[derive(Clone, Debug)]
pub(crate) struct TestKeys {
    password: String,
    pub(crate) keys: Vec<TestKey>,
}

impl TestKeys {
    /// Generates a threshold consensus key and companion key, followed by one full key for each
    /// curve. They use the default signature mode, except that each ECDSA key has one of the others.
    pub(crate) fn generate() -> Result<Self, ScenarioError> {
        let password = format!("chaos {}", node::run::audit::monotonic_us());
        let threshold_keys =
            ["consensus", "companion"].map(|role| TestKey::threshold(role, &password));
        let full_keys = [
            (Curve::Ed25519, state::SignatureMode::Auto),
            (Curve::Secp256k1, state::SignatureMode::Deterministic),
            (Curve::P256, state::SignatureMode::Recorded),
            (Curve::Bls12_381, state::SignatureMode::Auto),
        ]
        .map(|(curve, mode)| TestKey::full(curve, mode, &password));

        let keys = threshold_keys
            .into_iter()
            .chain(full_keys)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| ScenarioError::step(error.to_string()))?;
        Ok(Self { password, keys })
    }

    /// Generates a full tz4 consensus key and companion key, which require authentication.
    pub(crate) fn generate_tz4_pair() -> Result<Self, ScenarioError> {
        let password = format!("chaos {}", node::run::audit::monotonic_us());
        let mut keys = Vec::new();
        for role in ["consensus", "companion"] {
            let key = TestKey::full(Curve::Bls12_381, state::SignatureMode::Auto, &password)
                .map_err(|error| ScenarioError::step(error.to_string()))?;
            keys.push(TestKey {
                role,
                needs_authentication: true,
                ..key
            });
        }
        Ok(Self { password, keys })
    }

    pub(crate) fn write_password(&self, file: &Path) -> Result<(), ScenarioError> {
        disk::write_atomically(file, &[self.password.as_bytes()]).map_err(ScenarioError::file(file))
    }

    /// Writes the key files and shares of a node, and fsyncs them.
    pub(crate) fn write_keys(&self, node: u64, directory: &Path) -> Result<(), ScenarioError> {
        for key in &self.keys {
            key.write(node, directory)?;
        }
        Ok(())
    }

    /// Finds a threshold signature that differs from the one that the full key produces.
    pub(crate) fn find_wrong_threshold_signature(&self, lines: &[Line]) -> Option<String> {
        let mut full_keys = BTreeMap::new();
        for key in &self.keys {
            if let KeyMaterial::Shares(full_key, _) = &key.material {
                full_keys.insert(key.public_key.hash().to_string(), full_key);
            }
        }

        lines.iter().find_map(|line| {
            let Event::Released {
                key,
                bytes,
                signature,
                ..
            } = &line.event
            else {
                return None;
            };

            let expected = full_keys.get(key)?.sign(&hex::decode(bytes).ok()?);
            if expected.to_string() == *signature {
                return None;
            }
            Some(format!(
                "{signature} is not the signature of the full key {key}"
            ))
        })
    }
}

impl TestKey {
    /// Creates a key that every node stores in a file.
    pub(crate) fn full(
        curve: Curve,
        signature_mode: state::SignatureMode,
        password: &str,
    ) -> Result<Self, SharingError> {
        let secret = SecretKey::generate(curve)?;
        Ok(Self {
            public_key: secret.public_key().clone(),
            signature_mode,
            role: "baker",
            needs_authentication: false,
            material: KeyMaterial::Full(secret.encrypt(password.as_bytes())?.to_string()),
        })
    }

    /// Creates a key that is split for three nodes.
    pub(crate) fn threshold(role: &'static str, password: &str) -> Result<Self, SharingError> {
        let full_key = SecretKey::generate(Curve::Bls12_381)?;
        let public_key = full_key.public_key().clone();
        let (sharing, secrets) = Sharing::split(&full_key, 2, &NODES.into())?;
        let proof = full_key
            .prove_possession(public_key.as_raw())
            .ok_or(SharingError::Curve)?;

        let mut shares = BTreeMap::new();
        for (holder, secret) in secrets {
            let share = ShareFile {
                split: None,
                sharing: sharing.clone(),
                holder: NodeId(holder),
                possession: proof.clone(),
                secret: ShareSecret::Encrypted(secret.encrypt(password.as_bytes())?),
            };
            shares.insert(holder, share);
        }
        Ok(Self {
            public_key,
            signature_mode: state::SignatureMode::Auto,
            role,
            needs_authentication: false,
            material: KeyMaterial::Shares(Arc::new(full_key), shares),
        })
    }

    pub(crate) const fn is_threshold(&self) -> bool {
        matches!(self.material, KeyMaterial::Shares(..))
    }

    /// Writes the key file, or the node's share.
    pub(crate) fn write(&self, node: u64, directory: &Path) -> Result<(), ScenarioError> {
        disk::create_dir(directory).map_err(ScenarioError::file(directory))?;
        let file = |extension| directory.join(format!("{}.{extension}", self.public_key.hash()));

        match &self.material {
            KeyMaterial::Full(encrypted) => {
                disk::write_atomically(&file("key"), &[encrypted.as_bytes()])
                    .map_err(ScenarioError::file(directory))
            }
            KeyMaterial::Shares(_, shares) => {
                if let Some(share) = shares.get(&node) {
                    share.write(&file("share"))?;
                }
                Ok(())
            }
        }
    }

    /// Returns the key as the checker reads it.
    pub(crate) fn history_key(&self) -> Key {
        Key {
            key: self.public_key.hash().to_string(),
            public_key: self.public_key.to_string(),
            signatures: match self.signature_mode {
                state::SignatureMode::Deterministic => SignatureMode::Deterministic,
                state::SignatureMode::Recorded => SignatureMode::Recorded,
                state::SignatureMode::Auto => SignatureMode::Auto,
            },
            first_levels: vec![(CHAIN.to_string(), i64::from(FIRST_LEVEL))],
            closed: Vec::new(),
        }
    }

    /// Returns the value for `--signatures` of `quorate key enroll`.
    pub(crate) const fn signature_mode_arg(&self) -> &'static str {
        match self.signature_mode {
            state::SignatureMode::Deterministic => "deterministic",
            state::SignatureMode::Recorded => "recorded",
            state::SignatureMode::Auto => "auto",
        }
    }
}

//! The keys of all clusters. They are generated once for each run.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use checker::history::{Event, Key, Line, SignatureMode};
use node::keys::share_file::{Locked, ShareFile};
use raft_store::disk;
use rules::state;
use tezos::{ChainId, Curve, PublicKey, SecretKey, Sharing, SharingError};

use super::error::ScenarioError;
use super::world::NODES;

/// A chain that does not exist.
pub(crate) const CHAIN: ChainId = ChainId(*b"rcut");

/// The first level that may be signed.
pub(crate) const FIRST_LEVEL: u32 = 1;

/// The key with which the bakers sign their requests: an account of octez's sandbox.
pub(crate) const BAKER_SECRET: &str = "edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh";
pub(crate) const BAKER: &str = "edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav";

/// A key of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct TestKey {
    /// The key.
    pub(crate) public_key: PublicKey,
    /// Its signature mode.
    pub(crate) release: state::SignatureMode,
    /// The value for `--role` of `quorate key enroll`.
    pub(crate) role: &'static str,
    stored: Stored,
}

/// What the nodes have of a key.
#[derive(Clone, Debug)]
enum Stored {
    /// The content of its key file, in octez's `encrypted:` format.
    Whole(String),
    /// A share each. Only the test has the key.
    Shares(Arc<SecretKey>, BTreeMap<u64, ShareFile>),
}

/// The keys, and the password of the key files.
#[derive(Clone, Debug)]
pub(crate) struct TestKeys {
    password: String,
    /// A shared consensus key and its companion key, and one whole key for each curve.
    pub(crate) keys: Vec<TestKey>,
}

impl TestKeys {
    /// Generates the keys. The signatures of the P-256 key are recorded.
    pub(crate) fn generate() -> Result<Self, ScenarioError> {
        let password = format!("chaos {}", node::run::audit::monotonic_us());
        let shared = ["consensus", "companion"].map(|role| TestKey::shared(role, &password));
        let whole = [
            (Curve::Ed25519, state::SignatureMode::Deterministic),
            (Curve::Secp256k1, state::SignatureMode::Deterministic),
            (Curve::P256, state::SignatureMode::Recorded),
            (Curve::Bls12_381, state::SignatureMode::Deterministic),
        ];
        let whole = whole.map(|(curve, release)| TestKey::whole(curve, release, &password));
        let keys: Result<_, _> = shared.into_iter().chain(whole).collect();
        let keys = keys.map_err(|error| ScenarioError::step(error.to_string()))?;
        Ok(Self { password, keys })
    }

    /// Writes the password file.
    pub(crate) fn write_password(&self, file: &Path) -> Result<(), ScenarioError> {
        disk::write_atomically(file, &[self.password.as_bytes()]).map_err(ScenarioError::file(file))
    }

    /// Writes the key files and shares of a node, and fsyncs them.
    pub(crate) fn write_keys(&self, node: u64, directory: &Path) -> Result<(), ScenarioError> {
        self.keys
            .iter()
            .try_for_each(|key| key.write(node, directory))
    }

    /// Finds a signature of a shared key that is not that of the whole key.
    pub(crate) fn other_signature(&self, lines: &[Line]) -> Option<String> {
        let wholes = self.keys.iter().filter_map(|key| match &key.stored {
            Stored::Shares(whole, _) => Some((key.public_key.hash().to_string(), whole)),
            Stored::Whole(_) => None,
        });
        let wholes: BTreeMap<_, _> = wholes.collect();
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
            let expected = wholes.get(key)?.sign(&hex::decode(bytes).ok()?);
            (expected.to_string() != *signature)
                .then(|| format!("{signature} is not the signature of the whole key {key}"))
        })
    }
}

impl TestKey {
    /// Creates a key that every node stores in a file.
    pub(crate) fn whole(
        curve: Curve,
        release: state::SignatureMode,
        password: &str,
    ) -> Result<Self, SharingError> {
        let secret = SecretKey::generate(curve)?;
        Ok(Self {
            public_key: secret.public_key().clone(),
            release,
            role: "baker",
            stored: Stored::Whole(secret.encrypt(password.as_bytes())?.to_string()),
        })
    }

    /// Creates a key that is split for three nodes.
    pub(crate) fn shared(role: &'static str, password: &str) -> Result<Self, SharingError> {
        let whole = SecretKey::generate(Curve::Bls12_381)?;
        let public_key = whole.public_key().clone();
        let (sharing, secrets) = Sharing::split(&whole, 2, &NODES.into())?;
        let proof = whole
            .prove_possession(public_key.as_raw())
            .ok_or(SharingError::Curve)?;
        let mut shares = BTreeMap::new();
        for (holder, secret) in secrets {
            let share = ShareFile {
                split: None,
                sharing: sharing.clone(),
                holder,
                possession: proof.clone(),
                secret: Locked::Encrypted(secret.encrypt(password.as_bytes())?),
            };
            shares.insert(holder, share);
        }
        Ok(Self {
            public_key,
            release: state::SignatureMode::Deterministic,
            role,
            stored: Stored::Shares(Arc::new(whole), shares),
        })
    }

    /// Returns whether no node has it.
    pub(crate) const fn is_shared(&self) -> bool {
        matches!(self.stored, Stored::Shares(..))
    }

    /// Writes what a node has of it.
    pub(crate) fn write(&self, node: u64, directory: &Path) -> Result<(), ScenarioError> {
        disk::create_dir(directory).map_err(ScenarioError::file(directory))?;
        let file = |extension| directory.join(format!("{}.{extension}", self.public_key.hash()));
        match &self.stored {
            Stored::Whole(encrypted) => {
                disk::write_atomically(&file("key"), &[encrypted.as_bytes()])
                    .map_err(ScenarioError::file(directory))
            }
            Stored::Shares(_, shares) => Ok(shares
                .get(&node)
                .map_or(Ok(()), |share| share.write(&file("share")))?),
        }
    }

    /// Returns the key as the checker reads it.
    pub(crate) fn history_key(&self) -> Key {
        Key {
            key: self.public_key.hash().to_string(),
            public_key: self.public_key.to_string(),
            signatures: match self.release {
                state::SignatureMode::Deterministic => SignatureMode::Deterministic,
                state::SignatureMode::Recorded => SignatureMode::Recorded,
                state::SignatureMode::Auto => SignatureMode::Auto,
            },
            first_levels: vec![(CHAIN.to_string(), i64::from(FIRST_LEVEL))],
            closed: Vec::new(),
        }
    }

    /// Returns the value for `--signatures` of `quorate key enroll`.
    pub(crate) const fn release_word(&self) -> &'static str {
        match self.release {
            state::SignatureMode::Deterministic => "deterministic",
            state::SignatureMode::Recorded => "recorded",
            state::SignatureMode::Auto => "auto",
        }
    }
}

//! The keystore for keys that sign inside a PKCS#11 token, such as an HSM.
//!
//! The `hsm` crate runs the vendor's library in a child process, the [module process](hsm), and
//! restarts it when necessary. We send it the digests of authorized messages, and verify what comes
//! back.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hsm::parent::{LaunchConfig, Module, ModuleStatus, SharedPinStore, Timeouts, TokenConfig};
use parking_lot::Mutex;
use raft_store::replica::{Grant, Permit, Released, Signed};
use tezos::{Digest, PublicKey, PublicKeyHash, Signature};
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Keystore, KeystoreProblems, KeystoreTiming, SignError, Signer};
use crate::config::{KeystoreConfig, TokenSource};
use crate::tasks::Tasks;

/// The hidden command that runs this program as a module process.
pub const COMMAND: &str = "pkcs11-module";

/// The timeout for each step of connecting. It is generous because a network HSM has to open its
/// own connections, and a login can be deliberately slow.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// Environment variables that systemd and `quorate dev` set for the node alone.
const NODE_ONLY_VARIABLES: [&str; 3] = [
    "CREDENTIALS_DIRECTORY",
    "NOTIFY_SOCKET",
    "QUORATE_PARENT_PID",
];

pub(super) struct TokenKeystore {
    module: Arc<Module>,
    timing: Arc<Mutex<KeystoreTiming>>,
    _tasks: Tasks,
}

impl TokenKeystore {
    /// Starts the token's module process, and notifies `changes` when its status changes.
    pub(super) fn start(
        config: TokenConfig,
        pins: SharedPinStore,
        changes: watch::Sender<()>,
        tasks: Tasks,
    ) -> Self {
        let spawn = |supervisor| tasks.spawn("HSM supervisor", supervisor);
        let module = Arc::new(Module::start_with(config, pins, spawn));

        let mut status = module.status();
        tasks.spawn("HSM status", async move {
            while status.changed().await.is_ok() {
                changes.send_replace(());
            }
        });

        Self {
            module,
            timing: Arc::default(),
            _tasks: tasks,
        }
    }

    fn problems_from(&self, status: &ModuleStatus) -> KeystoreProblems {
        let name = self.name();
        let mut problems = KeystoreProblems::default();
        if let Some(error) = &status.error {
            problems.errors.push(format!("{name}: {error}"));
            problems.restarting = status.may_be_restarting();
        }

        // A token can hold unrelated keys, so an unusable key is an error only if it's configured.
        for key in &status.rejected {
            let message = format!("{name}, {}: {}", key.name, key.reason);
            let configured = &self.module.config().keys;
            if configured.iter().any(|wanted| wanted.name == key.name) {
                problems.errors.push(message);
            } else {
                problems.warnings.push(message);
            }
        }
        problems
    }
}

impl Keystore for TokenKeystore {
    fn signer(&self, key: &PublicKeyHash) -> Result<Arc<dyn Signer>, KeystoreProblems> {
        let status = self.module.status();
        let status = status.borrow();
        match status.keys.get(key) {
            Some(public_key) => Ok(Arc::new(TokenSigner {
                module: Arc::clone(&self.module),
                timing: Arc::clone(&self.timing),
                public_key: public_key.clone(),
            })),
            None => Err(self.problems_from(&status)),
        }
    }

    /// Many tokens use random nonces, and any other could start to after a firmware update.
    fn is_deterministic(&self) -> bool {
        false
    }

    fn public_keys(&self) -> Vec<PublicKey> {
        let status = self.module.status();
        status.borrow().keys.values().cloned().collect()
    }

    fn problems(&self) -> KeystoreProblems {
        self.problems_from(&self.module.status().borrow())
    }

    fn clear_failures(&self) -> Result<(), String> {
        self.module.retry_pins()
    }

    fn refresh(&self) -> Receiver<()> {
        self.module.refresh()
    }

    fn timing(&self) -> KeystoreTiming {
        *self.timing.lock()
    }

    fn name(&self) -> String {
        let config = self.module.config();
        format!("{} in {}", config.token, config.module.display())
    }
}

struct TokenSigner {
    module: Arc<Module>,
    timing: Arc<Mutex<KeystoreTiming>>,
    public_key: PublicKey,
}

impl Signer for TokenSigner {
    fn sign(&self, grant: Grant) -> BoxFuture<'static, Result<Signed, SignError>> {
        let module = Arc::clone(&self.module);
        let key = self.public_key.hash();
        let timing = Arc::clone(&self.timing);

        async move {
            let started = Instant::now();
            let signature = sign(&module, key, grant.message()).await?;
            timing.lock().record_signature(started);

            grant
                .into_signed(signature)
                .map_err(|_wrong| report_bad_signature(&module, key))
        }
        .boxed()
    }

    fn sign_with_permit(&self, permit: Permit) -> BoxFuture<'static, Result<Released, SignError>> {
        let module = Arc::clone(&self.module);
        let key = self.public_key.hash();

        async move {
            // PKCS#11 has no BLS keys.
            if permit.is_bls_proof() {
                return Err(SignError::no_proof_of_possession());
            }
            let signature = sign(&module, key, permit.message()).await?;
            permit
                .into_released(signature)
                .map_err(|_wrong| report_bad_signature(&module, key))
        }
        .boxed()
    }

    fn public_key(&self) -> &PublicKey {
        &self.public_key
    }
}

async fn sign(module: &Module, key: PublicKeyHash, message: &[u8]) -> Result<Signature, SignError> {
    let digest = *Digest::of(message).as_bytes();
    module.sign(key, digest).await.map_err(|error| SignError {
        message: error.message,
        restarting: module.status().borrow().may_be_restarting(),
    })
}

/// Has the module process replaced, and returns the error for the caller.
fn report_bad_signature(module: &Module, key: PublicKeyHash) -> SignError {
    module.report_bad_signature(key);
    SignError::wrong_signature()
}

/// Builds the configuration for a token's module process.
///
/// The process doesn't inherit any environment variable that holds a secret for one of `keystores`.
#[must_use]
pub fn token_config(
    token: &TokenSource,
    keystores: &[KeystoreConfig],
    sign_timeout: Duration,
) -> TokenConfig {
    let secrets = keystores.iter().filter_map(KeystoreConfig::secret_variable);
    TokenConfig {
        module: token.module.clone(),
        token: token.token.clone(),
        keys: token.keys.clone(),
        sessions: token.sessions,
        launch: LaunchConfig {
            // This finds the running program even after an upgrade has replaced its file.
            program: PathBuf::from("/proc/self/exe"),
            arguments: vec![OsString::from(COMMAND)],
            set_env: token.environment.clone(),
            remove_env: NODE_ONLY_VARIABLES
                .into_iter()
                .chain(secrets)
                .map(str::to_owned)
                .collect(),
        },
        timeouts: Timeouts {
            sign: sign_timeout,
            connect: CONNECT_TIMEOUT,
        },
    }
}

//! The keystore of sealed files. It opens them at the start, when an operator asks, and until the
//! token is available. The module process ends as soon as they are open.

use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc as std_mpsc};
use std::time::Duration;

use hsm::parent::{CachedPinStore, Ceremony, PinStore as _, SharedPinStore, TokenConfig};
use hsm::{HsmError, HsmErrorKind};
use raft_store::state_machine::run_blocking;
use tezos::{PublicKey, PublicKeyHash};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

use super::memory::MemorySigner;
use super::sealed::{self, Sealed};
use super::share::{self, Share, Shares};
use super::share_file::{self, Locked, ShareFile};
use super::{Keystore, KeystoreProblems, Signer, Signers};

/// The pause after the token could not be opened. It doubles each time.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// How often the source of a rejected PIN is read.
const PIN_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The longest pause before files that could not be decrypted are tried again.
const FILE_BACKOFF_MAX: Duration = Duration::from_secs(60);

/// The keys that are open, and the problems of the others.
#[derive(Clone, Default)]
struct UnsealedKeys {
    signers: Signers,
    shares: Shares,
    problems: KeystoreProblems,
}

/// The keystore of the sealed files in one directory. Dropping it ends its task.
pub(super) struct SealedKeystore {
    // First, so that it ends before the channels close.
    _task: JoinSet<()>,
    dir: PathBuf,
    pins: Arc<CachedPinStore>,
    keys: watch::Receiver<UnsealedKeys>,
    refresh: mpsc::UnboundedSender<std_mpsc::Sender<()>>,
}

/// The task that opens the files.
struct Unsealer {
    dir: PathBuf,
    config: TokenConfig,
    pins: Arc<CachedPinStore>,
    keys: watch::Sender<UnsealedKeys>,
    changes: watch::Sender<()>,
    refresh: mpsc::UnboundedReceiver<std_mpsc::Sender<()>>,
}

impl SealedKeystore {
    /// Starts to open the files. Notifies `changes` when the open keys change.
    pub(super) fn start(
        dir: &Path,
        config: TokenConfig,
        pins: SharedPinStore,
        changes: watch::Sender<()>,
    ) -> Self {
        let pins = Arc::new(CachedPinStore::new(pins));
        let (refresh, requests) = mpsc::unbounded_channel();
        let mut start = UnsealedKeys::default();
        start.problems.errors = vec!["the sealed files are being opened".to_owned()];
        let (sender, keys) = watch::channel(start);
        let unsealer = Unsealer {
            dir: dir.to_owned(),
            config,
            pins: Arc::clone(&pins),
            keys: sender,
            changes,
            refresh: requests,
        };
        let mut task = JoinSet::new();
        task.spawn(unsealer.run());
        Self {
            dir: dir.to_owned(),
            pins,
            keys,
            refresh,
            _task: task,
        }
    }
}

impl Keystore for SealedKeystore {
    fn signer(&self, key: &PublicKeyHash) -> Result<Arc<dyn Signer>, KeystoreProblems> {
        let keys = self.keys.borrow();
        let signer = keys.signers.get(key).map(Arc::clone);
        signer.ok_or_else(|| keys.problems.clone())
    }

    fn shares(&self, key: &PublicKeyHash) -> Vec<Arc<Share>> {
        let keys = self.keys.borrow();
        keys.shares.get(key).cloned().unwrap_or_default()
    }

    /// The token only unseals the keys, which then sign in memory.
    fn is_deterministic(&self) -> bool {
        true
    }

    fn public_keys(&self) -> Vec<PublicKey> {
        let keys = self.keys.borrow();
        let whole = keys.signers.values().map(|signer| signer.public_key());
        let shares = keys.shares.values().flatten();
        let shared = shares.map(|share| share.sharing().public_key());
        whole.chain(shared).cloned().collect()
    }

    fn problems(&self) -> KeystoreProblems {
        self.keys.borrow().problems.clone()
    }

    fn try_again(&self) -> Result<(), String> {
        self.pins.clear_rejected()
    }

    fn refresh(&self) -> std_mpsc::Receiver<()> {
        let (done, receiver) = std_mpsc::channel();
        // The task runs as long as this value exists.
        self.refresh.send(done).ok();
        receiver
    }

    fn name(&self) -> String {
        format!("the token of the sealed files in {}", self.dir.display())
    }
}

impl Unsealer {
    async fn run(mut self) {
        let mut pause = BACKOFF_MIN;
        let mut waiting: Vec<std_mpsc::Sender<()>> = Vec::new();
        loop {
            let result = self.open().await;
            if let Err(error) = &result
                && self.report(error)
            {
                let dir = self.dir.display();
                match error.is_pin_error() {
                    true => tracing::error!(%dir, %error, "cannot open the sealed keys"),
                    false => {
                        tracing::warn!(%dir, %error, "cannot open the sealed keys; trying again");
                    }
                }
            }
            for done in waiting.drain(..) {
                done.send(()).ok();
            }
            let request = match result {
                Ok(()) if self.keys.borrow().problems.errors.is_empty() => {
                    pause = BACKOFF_MIN;
                    self.refresh.recv().await
                }
                // Some tokens report a temporary error in the same way as a damaged file.
                Ok(()) => {
                    pause = pause.saturating_mul(2).clamp(BACKOFF_MAX, FILE_BACKOFF_MAX);
                    let request = timeout(pause, self.refresh.recv()).await;
                    request.unwrap_or_default()
                }
                Err(error) if error.is_pin_error() => self.wait_for_pin().await,
                Err(_) => {
                    let request = timeout(pause.min(BACKOFF_MAX), self.refresh.recv()).await;
                    pause = pause.saturating_mul(2).min(BACKOFF_MAX);
                    request.unwrap_or_default()
                }
            };
            waiting.extend(request);
        }
    }

    /// Opens all files. An error of one file concerns its key only (R41).
    async fn open(&self) -> Result<(), HsmError> {
        let files = run_blocking(|| sealed::list(&self.dir))
            .map_err(|error| HsmError::unusable(error.to_string()))?;
        let mut new = UnsealedKeys::default();
        let shares = run_blocking(|| share_file::read_all(&self.dir)).unwrap_or_else(|error| {
            new.problems.errors.push(error.what);
            new.shares.clone_from(&self.keys.borrow().shares);
            Vec::new()
        });
        // An empty directory needs no token: the node may start before it has a sealed key.
        if !files.is_empty() || !shares.is_empty() {
            let before = self.keys.borrow().clone();
            let pins: SharedPinStore = Arc::<CachedPinStore>::clone(&self.pins);
            let token = Ceremony::open(self.config.clone(), pins).await?;
            for (path, file) in shares {
                let mut open = before.shares.get(&file.key()).into_iter().flatten();
                let keys = match open.find(|share| *share.sharing() == file.sharing) {
                    Some(open) => Ok(Arc::clone(open)),
                    None => open_share(&token, &file).await?.map(Arc::new),
                };
                match keys {
                    Ok(keys) => share::add(&mut new.shares, keys),
                    Err(what) => new
                        .problems
                        .errors
                        .push(format!("cannot open {}: {what}", path.display())),
                }
            }
            for path in files {
                let error = match open_file(&token, &path).await? {
                    Ok(signer) => {
                        let key = signer.public_key().hash();
                        new.signers.insert(key, Arc::new(signer));
                        continue;
                    }
                    Err(error) => error,
                };
                if !before.problems.errors.contains(&error) {
                    tracing::error!(file = %path.display(), error, "cannot open a sealed key");
                }
                new.problems.errors.push(error);
                // A key that is open is in memory, and needs no token to stay open.
                if let Ok(sealed) = run_blocking(|| Sealed::read(&path))
                    && let Some(open) = before.signers.get(&sealed.public_key.hash())
                {
                    let key = sealed.public_key.hash();
                    new.signers.insert(key, Arc::clone(open));
                }
            }
            tracing::info!(
                dir = %self.dir.display(), keys = new.signers.len(), "opened the sealed keys"
            );
        }
        self.publish(new);
        Ok(())
    }

    /// Publishes an error of the token. Returns whether it is new. Keys that are open stay open.
    fn report(&self, error: &HsmError) -> bool {
        let mut keys = self.keys.borrow().clone();
        let errors = vec![error.what.clone()];
        let is_new = keys.problems.errors != errors;
        if is_new {
            keys.problems.errors = errors;
            self.publish(keys);
        }
        is_new
    }

    fn publish(&self, keys: UnsealedKeys) {
        self.keys.send_replace(keys);
        self.changes.send_replace(());
    }

    /// Waits for another PIN than the rejected one, or for an operator.
    async fn wait_for_pin(&mut self) -> Option<std_mpsc::Sender<()>> {
        loop {
            if let Ok(request) = timeout(PIN_POLL_INTERVAL, self.refresh.recv()).await {
                return request;
            }
            let pins = Arc::clone(&self.pins);
            let new = spawn_blocking(move || pins.has_new_pin()).await;
            if new.unwrap_or_default() {
                return None;
            }
        }
    }
}

/// Opens one file. The outer error is that of the token, the inner one that of the file.
async fn open_file(
    token: &Ceremony,
    path: &Path,
) -> Result<Result<MemorySigner, String>, HsmError> {
    let sealed = match run_blocking(|| Sealed::read(path)) {
        Ok(sealed) => sealed,
        Err(error) => return Ok(Err(error.to_string())),
    };
    match sealed.unseal(token).await {
        Ok(secret) => {
            let signer = run_blocking(|| MemorySigner::new(secret));
            Ok(signer.map_err(|error| format!("cannot open {}: {error}", path.display())))
        }
        Err(error) if error.kind == HsmErrorKind::Unusable => {
            let what = format!("cannot open {}: {}", path.display(), error.what);
            Ok(Err(what))
        }
        Err(error) => Err(error),
    }
}

/// Opens one share, likewise.
async fn open_share(token: &Ceremony, file: &ShareFile) -> Result<Result<Share, String>, HsmError> {
    let Locked::Sealed(sealed) = &file.secret else {
        return Ok(Err(
            "it is not sealed; move it away, and run `quorate key seal --file FILE`".to_owned(),
        ));
    };
    match sealed.unseal(token).await {
        Ok(secret) => Ok(file.open(secret).map_err(str::to_owned)),
        Err(error) if error.kind == HsmErrorKind::Unusable => Ok(Err(error.what)),
        Err(error) => Err(error),
    }
}

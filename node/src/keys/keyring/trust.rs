//! The running node's copy of its [trust state](crate::keys::threshold_keys) for threshold keys.
//!
//! Every partial signature consults the trust state, so it is cached in memory and written through
//! to disk. [`ThresholdKeys`] defines the file and the rules for changing it.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, RwLock};
use raft_store::replica::Replica;
use raft_store::runtime::{lock_blocking, run_blocking};
use tezos::{Digest, PublicKey, PublicKeyHash, SplitNumber};

use crate::config::Config;
use crate::exit::ExitError;
use crate::keys::SignError;
use crate::keys::threshold_keys::ThresholdKeys;

#[derive(Default)]
pub(super) struct TrustStore {
    /// The `bakers` setting, which applies to keys that have no trusted keys of their own.
    default_authorized_keys: Vec<PublicKey>,
    /// Locates the file. Without a configuration, the records exist only in memory.
    config: Option<Config>,
    records: RwLock<ThresholdKeys>,
    /// The last known contents of the file, which differ from `records` after a failed save.
    ///
    /// This lock also serializes updates. Unlike `records`, it is held during disk access, so that
    /// readers never wait for the disk.
    saved: Mutex<ThresholdKeys>,
    /// Keeps the retries of a failed save from flooding the log.
    is_failing: AtomicBool,
}

impl TrustStore {
    pub(super) fn load(config: &Config) -> Result<Self, ExitError> {
        let records = ThresholdKeys::load(config)?;
        Ok(Self {
            default_authorized_keys: config.signer.bakers.clone(),
            config: Some(config.clone()),
            records: RwLock::new(records.clone()),
            saved: Mutex::new(records),
            is_failing: AtomicBool::new(false),
        })
    }

    pub(super) fn set_default_authorized_keys(&mut self, keys: Vec<PublicKey>) {
        self.default_authorized_keys = keys;
    }

    /// Picks up the changes that commands have made to the file.
    pub(super) fn reload(&self) -> Result<(), ExitError> {
        if let Some(config) = &self.config {
            let mut saved = self.saved.lock();
            let on_disk = ThresholdKeys::load(config)?;
            let mut records = on_disk.clone();
            records.merge_unsaved(&saved, &self.records.read());

            *saved = on_disk;
            *self.records.write() = records;
        }
        Ok(())
    }

    pub(super) fn snapshot(&self) -> ThresholdKeys {
        self.records.read().clone()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.read().by_key.is_empty()
    }

    pub(super) fn contains(&self, key: &PublicKeyHash) -> bool {
        self.records.read().by_key.contains_key(key)
    }

    /// Returns the [authorized keys](rules::state::Policy::authorized_keys) that are trusted to
    /// request partial signatures for `key`.
    pub(super) fn authorized_keys(&self, key: &PublicKeyHash) -> Vec<PublicKey> {
        self.records
            .read()
            .authorized_keys(key, &self.default_authorized_keys)
    }

    pub(super) fn newest_split(&self, key: &PublicKeyHash) -> Option<Digest> {
        self.records.read().newest_split(key).map(|split| split.id)
    }

    /// Records any newer splits that peers report, and applies revocations from the replicated
    /// state.
    ///
    /// The node calls this whenever it refreshes its capabilities. A failed save is therefore only
    /// logged, and the next call retries it.
    pub(super) fn sync(&self, replica: &Replica, splits: &[(PublicKeyHash, SplitNumber)]) {
        let result = self.update(|records| {
            let state = replica.state();
            for (hash, split) in splits {
                let is_newer = records
                    .newest_split(hash)
                    .is_none_or(|known| known.number < split.number);

                // A peer could lie, so the split must be signed by the key itself. That check is
                // expensive and therefore comes last.
                if is_newer
                    && let Some(key) = state.keys.get(hash)
                    && split.is_certified_by(&key.public_key)
                {
                    let record = records.by_key.entry(*hash).or_default();
                    record.splits.add(Some(split.clone()));
                }
            }
            records.apply_revocations(&state, &self.default_authorized_keys);
        });

        let was_failing = self.is_failing.swap(result.is_err(), Ordering::Relaxed);
        if let Err(error) = result
            && !was_failing
        {
            tracing::error!(%error, "cannot save the trust state for threshold keys");
        }
    }

    /// Applies `change` in memory, and saves it along with any earlier changes whose save failed.
    ///
    /// `change` can run twice: on the records in memory, and again on those in the file. An error
    /// means that the change is in effect, but wouldn't survive a restart yet.
    pub(super) fn update(&self, change: impl Fn(&mut ThresholdKeys)) -> Result<(), ExitError> {
        let mut saved = lock_blocking(&self.saved);
        let previous = self.snapshot();
        let mut records = previous.clone();
        change(&mut records);
        let is_saved = records == *saved;

        // Update the memory first, so that a revocation takes effect even if the disk is full.
        if records != previous {
            *self.records.write() = records;
        }

        // A command may have edited the file, so repeat the change there instead of overwriting it.
        if !is_saved && let Some(config) = &self.config {
            *saved = run_blocking(|| {
                ThresholdKeys::update(config, |on_disk| {
                    on_disk.merge_unsaved(&saved, &previous);
                    change(on_disk);
                })
            })?;
            self.records.write().clone_from(&saved);
        }
        Ok(())
    }
}

/// Checks that a key's policy lists at least one authorized key, and only `trusted` ones.
pub(super) fn check_authorized_keys(
    key: &PublicKeyHash,
    authorized: &[PublicKey],
    trusted: &[PublicKey],
) -> Result<(), SignError> {
    let options: String = trusted
        .iter()
        .map(|baker| format!(" --authorized-key {baker}"))
        .collect();
    let edit = format!("`quorate key edit {key}{options}`");

    if authorized.is_empty() {
        return Err(SignError::new(format!(
            "the key has no authorized key, so Octez does not authenticate its requests; run {edit}"
        )));
    }
    if let Some(untrusted) = authorized.iter().find(|baker| !trusted.contains(baker)) {
        return Err(SignError::new(format!(
            "this node does not trust the authorized key {untrusted}. If your baker has a new \
             key, {}. Otherwise, confirm that your baker holds the keys in this command, then run \
             {edit}",
            trust_instructions(key)
        )));
    }
    Ok(())
}

/// Explains that a share is unusable until the node trusts an authorized key.
pub fn no_authorized_key_message(key: &PublicKeyHash) -> String {
    format!(
        "a threshold key signs only authenticated requests, but this node trusts no authorized \
         key for it; {}",
        trust_instructions(key)
    )
}

/// The command deliberately contains a placeholder. Suggesting a key from the replicated state
/// would let a compromised node choose it.
fn trust_instructions(key: &PublicKeyHash) -> String {
    format!(
        "copy the authorized public key from the baker host, and run `quorate key trust {key} \
         --authorized-key PUBLIC_KEY` on this node"
    )
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::{Arc, mpsc};
    use std::time::Duration;

    use raft_store::disk;

    use super::*;

    /// A store that trusted two authorized keys, and failed to save the revocation of one.
    struct FailedSave {
        store: TrustStore,
        config: Config,
        key: PublicKeyHash,
        _dir: tempfile::TempDir,
    }

    impl FailedSave {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let text = "data_dir = 'data'\npeers.address = 'n:1'\n\
                        [[keystore]]\nbackend = 'file'\npassword_file = 'password'";
            let config = Config::parse(text, &dir.path().join("node.toml")).unwrap();
            fs::create_dir_all(&config.data_dir).unwrap();

            let file = config
                .data_dir
                .join(raft_store::data_dir::layout::THRESHOLD_KEYS);
            let golden = include_str!("../tests/shared-keys-format-1.json");
            disk::write_atomically(&file, &[golden.as_bytes()]).unwrap();
            let revoked = ThresholdKeys::load(&config).unwrap();
            let key = *revoked.by_key.keys().next().unwrap();

            let mut json: serde_json::Value = serde_json::from_str(golden).unwrap();
            json["keys"][key.to_string()]["revoked"] = serde_json::json!([]);
            disk::write_atomically(&file, &[json.to_string().as_bytes()]).unwrap();
            let store = TrustStore::load(&config).unwrap();
            assert_eq!(store.authorized_keys(&key).len(), 2);

            let moved = dir.path().join("moved");
            disk::rename(&config.data_dir, &moved).unwrap();
            store
                .update(|records| records.clone_from(&revoked))
                .unwrap_err();
            disk::rename(&moved, &config.data_dir).unwrap();
            assert_eq!(store.authorized_keys(&key).len(), 1);

            Self {
                store,
                config,
                key,
                _dir: dir,
            }
        }

        fn authorized_keys_after_restart(&self) -> Vec<PublicKey> {
            TrustStore::load(&self.config)
                .unwrap()
                .authorized_keys(&self.key)
        }
    }

    #[test]
    fn an_unsaved_revocation_is_saved_by_the_next_update() {
        let failed = FailedSave::new();
        failed.store.update(|_| {}).unwrap();
        assert_eq!(failed.authorized_keys_after_restart().len(), 1);
    }

    #[test]
    fn an_unsaved_revocation_survives_a_reload() {
        let failed = FailedSave::new();
        failed.store.reload().unwrap();
        assert_eq!(failed.store.authorized_keys(&failed.key).len(), 1);

        failed.store.update(|_| {}).unwrap();
        assert_eq!(failed.authorized_keys_after_restart().len(), 1);
    }

    #[test]
    fn an_unsaved_revocation_does_not_undo_a_later_key_trust() {
        let failed = FailedSave::new();
        let both = failed.authorized_keys_after_restart();
        ThresholdKeys::update(&failed.config, |records| {
            records
                .by_key
                .get_mut(&failed.key)
                .unwrap()
                .trust(both.clone());
        })
        .unwrap();

        failed.store.update(|_| {}).unwrap();
        assert_eq!(failed.authorized_keys_after_restart(), both);
    }

    #[test]
    fn waiting_for_a_hung_write_does_not_stall_other_tasks() {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .build()
            .unwrap();
        let store = Arc::new(TrustStore::default());
        let _hung_write = store.saved.lock();

        let (sender, receiver) = mpsc::channel();
        let waiting = Arc::clone(&store);
        runtime.spawn(async move {
            tokio::spawn(async move { sender.send(()) });
            waiting.update(|_| {})
        });
        receiver
            .recv_timeout(Duration::from_secs(20))
            .expect("the worker is blocked");
    }
}

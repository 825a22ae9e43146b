//! SoftHSM tokens for one test.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hsm::parent::{Ceremony, LaunchConfig, LoginLock, PinStore, Timeouts, TokenConfig, initialize};
use hsm::{KeyName, Pin, Token, TokenName};
use shim_faults::FaultRules;
use tempfile::TempDir;

pub(crate) const PIN: &[u8] = b"1234-user";
pub(crate) const SO_PIN: &[u8] = b"5678-officer";

/// The SoftHSM tokens of one test.
pub(crate) struct Tokens {
    pub(crate) module: PathBuf,
    dir: PathBuf,
    home: TempDir,
}

#[derive(Debug)]
struct RightPin;

impl PinStore for RightPin {
    fn read(&self) -> Result<Pin, String> {
        Ok(Pin::new(PIN))
    }

    fn was_rejected(&self, _token: &Token, _pin: &Pin) -> Result<bool, String> {
        Ok(false)
    }

    fn lock_login(&self, _token: &Token) -> Result<LoginLock, String> {
        Ok(LoginLock::Acquired(Box::new(())))
    }

    fn record_rejection(&self, _token: &Token, _pin: &Pin) -> Result<(), String> {
        Err("the PIN of a test is right".to_owned())
    }

    fn clear_rejected(&self) -> Result<(), String> {
        Ok(())
    }
}

impl Tokens {
    pub(crate) fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        Self::with(home.path().join("tokens"), home)
    }

    /// Puts the tokens into a new directory.
    pub(crate) fn in_dir(dir: PathBuf) -> Self {
        Self::with(dir, tempfile::tempdir().unwrap())
    }

    fn with(dir: PathBuf, home: TempDir) -> Self {
        let module = test_kit::require_some("SoftHSM", shim_faults::softhsm());
        fs::create_dir(&dir).unwrap();
        let text = format!(
            "directories.tokendir = {}\nobjectstore.backend = file\n",
            dir.display()
        );
        fs::write(home.path().join("softhsm2.conf"), text).unwrap();
        Self { module, dir, home }
    }

    pub(crate) fn dir(&self) -> PathBuf {
        self.dir.clone()
    }

    pub(crate) fn launch(&self) -> LaunchConfig {
        let configuration = self.home.path().join("softhsm2.conf");
        LaunchConfig {
            program: PathBuf::from(env!("CARGO_BIN_EXE_hsm-child")),
            arguments: Vec::new(),
            set_env: BTreeMap::from([(
                "SOFTHSM2_CONF".to_owned(),
                configuration.display().to_string(),
            )]),
            remove_env: BTreeSet::new(),
        }
    }

    pub(crate) async fn initialize(&self, label: &str) -> Result<Token, hsm::HsmError> {
        let so_pin = Pin::new(SO_PIN);
        let pin = Pin::new(PIN);
        initialize(&self.launch(), &self.module, label, &so_pin, &pin).await
    }

    /// Opens a new token.
    pub(crate) async fn create(&self, label: &str) -> Ceremony {
        self.initialize(label).await.unwrap();
        self.open(label).await
    }

    pub(crate) async fn open(&self, label: &str) -> Ceremony {
        self.open_with(self.config(label)).await
    }

    pub(crate) async fn open_with(&self, config: TokenConfig) -> Ceremony {
        Ceremony::open(config, Arc::new(RightPin)).await.unwrap()
    }

    pub(crate) fn config(&self, label: &str) -> TokenConfig {
        TokenConfig {
            module: self.module.clone(),
            token: TokenName {
                label: Some(label.to_owned()),
                ..TokenName::default()
            },
            keys: Vec::new(),
            sessions: 1,
            launch: self.launch(),
            timeouts: Timeouts {
                sign: Duration::from_secs(20),
                connect: Duration::from_mins(1),
            },
        }
    }

    /// Returns all files of all tokens.
    pub(crate) fn files(&self) -> Vec<PathBuf> {
        let mut files = Vec::new();
        collect_files(&self.dir(), &mut files);
        files
    }
}

fn collect_files(dir: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect_files(&path, files);
        } else {
            files.push(path);
        }
    }
}

/// Returns a configuration with the shim, and its fault rules.
pub(crate) fn shimmed(tokens: &Tokens, label: &str) -> (TokenConfig, FaultRules) {
    let faults = FaultRules::new(tokens.dir().with_file_name("faults"));
    let mut config = tokens.config(label);
    for (name, value) in faults.environment(&tokens.module) {
        let value = value.into_string().unwrap();
        config.launch.set_env.insert(name.to_owned(), value);
    }
    config.module = test_kit::shim();
    (config, faults)
}

pub(crate) fn named(label: &str) -> KeyName {
    KeyName {
        id: None,
        label: Some(label.to_owned()),
    }
}

//! A SoftHSM token with three keys, behind the shim.
#![allow(
    dead_code,
    unused_imports,
    reason = "not every test program uses everything"
)]

// Another test includes this file by its path, which would change where its modules are found.
#[path = "token/pins.rs"]
mod pins;
#[path = "token/waiting.rs"]
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::Write as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::Duration;

use hsm::parent::{LaunchConfig, Module, Timeouts, TokenConfig, WantedKey};
use hsm::{KeyName, TokenName};
use shim_faults::{FaultAction, FaultRule, FaultRules};
use tempfile::TempDir;
use tezos::Curve;

pub(crate) use pins::TestPins;
pub(crate) use waiting::{
    WAIT_TIMEOUT, key, reload, sign_and_verify, wait_for_error, wait_for_status, wait_until_ready,
    wait_until_signing,
};

/// The ID, curve and `pkcs11-tool` key type of each test key.
pub(crate) const CURVES: [(u8, Curve, &str); 3] = [
    (1, Curve::P256, "EC:prime256v1"),
    (2, Curve::Secp256k1, "EC:secp256k1"),
    (3, Curve::Ed25519, "EC:edwards25519"),
];

/// A short signing timeout, for tests that wait for it to expire.
pub(crate) const SIGN_TIMEOUT: Duration = Duration::from_millis(700);

/// A token, and the fault rules of the shim.
pub(crate) struct Token {
    pub(crate) faults: FaultRules,
    pub(crate) pins: Arc<TestPins>,
    path: PathBuf,
    _home: Option<TempDir>,
}

impl Token {
    /// Creates a token with three keys and the PIN `1234`. Requires SoftHSM.
    pub(crate) fn new() -> Self {
        Self::with_pin(b"1234")
    }

    pub(crate) fn with_pin(pin: &[u8]) -> Self {
        test_kit::require_some("SoftHSM", shim_faults::softhsm());
        test_kit::need("pkcs11-tool");

        let home = tempfile::tempdir().unwrap();
        fs::create_dir(home.path().join("tokens")).unwrap();
        for (name, dir) in [("softhsm2.conf", "tokens"), ("away.conf", "away")] {
            let dir = home.path().join(dir);
            let mut file = fs::File::create(home.path().join(name)).unwrap();
            writeln!(file, "directories.tokendir = {}", dir.display()).unwrap();
            writeln!(file, "objectstore.backend = file").unwrap();
        }

        let mut token = Self::at(home.path(), pin);
        token._home = Some(home);
        let mut init = token.command("softhsm2-util");
        init.args(["--init-token", "--free", "--label", "node"]);
        init.args(["--so-pin", "5678", "--pin"])
            .arg(OsStr::from_bytes(pin));
        run(&mut init);

        for (id, _, kind) in CURVES {
            token.generate(id, kind);
        }
        token
    }

    /// Opens a token that another process created.
    pub(crate) fn at(path: &Path, pin: &[u8]) -> Self {
        Self {
            faults: FaultRules::new(path.join("faults")),
            pins: Arc::new(TestPins::new(pin)),
            path: path.to_owned(),
            _home: None,
        }
    }

    /// Returns the directory of this test.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Generates a key pair with the label `k<id>`.
    pub(crate) fn generate(&self, id: u8, kind: &str) {
        let label = format!("k{id}");
        let id = format!("{id:02}");
        self.tool(&[
            "--keypairgen",
            "--key-type",
            kind,
            "--id",
            &id,
            "--label",
            &label,
        ]);
    }

    /// Deletes both halves of a key.
    pub(crate) fn delete(&self, id: u8) {
        let id = format!("{id:02}");
        self.tool(&["--delete-object", "--type", "privkey", "--id", &id]);
        self.tool(&["--delete-object", "--type", "pubkey", "--id", &id]);
    }

    /// Runs `pkcs11-tool` without the shim.
    pub(crate) fn tool(&self, arguments: &[&str]) -> Output {
        let mut tool = self.command("pkcs11-tool");
        tool.arg("--module").arg(shim_faults::softhsm().unwrap());
        tool.args(["--token-label", "node", "--login", "--pin"]);
        tool.arg(OsString::from(OsStr::from_bytes(&self.pins.pin())))
            .args(arguments);
        run(&mut tool)
    }

    /// Creates a command that finds the token even while it is removed.
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        let away = self.path.join("away");
        let name = if away.exists() {
            "away.conf"
        } else {
            "softhsm2.conf"
        };
        command.env("SOFTHSM2_CONF", self.path.join(name));
        command
    }

    /// Hides the token from the module by moving its directory away.
    pub(crate) fn unplug(&self) {
        let tokens = self.path.join("tokens");
        rustix::fs::rename(&tokens, self.path.join("away")).unwrap();
        fs::create_dir(tokens).unwrap();
    }

    pub(crate) fn plug_in(&self) {
        // Renaming over the empty directory makes the token reappear atomically.
        rustix::fs::rename(self.path.join("away"), self.path.join("tokens")).unwrap();
    }

    /// Returns the configuration: the shim, and the three keys by their ids.
    pub(crate) fn config(&self) -> TokenConfig {
        let mut set: BTreeMap<_, _> = self
            .faults
            .environment(&shim_faults::softhsm().unwrap())
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value.into_string().unwrap()))
            .collect();
        let configuration = self.path.join("softhsm2.conf");
        set.insert(
            "SOFTHSM2_CONF".to_owned(),
            configuration.display().to_string(),
        );

        TokenConfig {
            module: test_kit::shim(),
            token: TokenName {
                label: Some("node".to_owned()),
                ..TokenName::default()
            },
            keys: CURVES.iter().map(|(id, ..)| wanted(*id)).collect(),
            sessions: 4,
            launch: LaunchConfig {
                program: env!("CARGO_BIN_EXE_hsm-child").into(),
                arguments: Vec::new(),
                set_env: set,
                remove_env: ["QUORATE_TEST_SECRET".to_owned()].into(),
            },
            timeouts: Timeouts {
                sign: SIGN_TIMEOUT,
                connect: Duration::from_secs(3),
            },
        }
    }

    /// Returns a configuration with long timeouts, for tests that do not wait for a timeout.
    pub(crate) fn relaxed_config(&self) -> TokenConfig {
        let mut config = self.config();
        config.timeouts.sign = Duration::from_secs(5);
        config.timeouts.connect = Duration::from_secs(20);
        config
    }

    pub(crate) fn start(&self) -> Module {
        self.start_with(self.config())
    }

    pub(crate) fn start_with(&self, config: TokenConfig) -> Module {
        let pins = Arc::clone(&self.pins);
        Module::start(config, pins)
    }

    /// Starts the module and waits until it is connected.
    pub(crate) async fn ready(&self) -> Module {
        ready(self.start()).await
    }

    /// Like [`Self::ready`], but with [`Self::relaxed_config`].
    pub(crate) async fn ready_relaxed(&self) -> Module {
        ready(self.start_with(self.relaxed_config())).await
    }

    /// Returns how many processes have loaded the module.
    pub(crate) fn process_count(&self) -> usize {
        let pids: BTreeSet<_> = self.faults.log().iter().map(|call| call.pid).collect();
        pids.len()
    }

    /// Returns the process that called the module last.
    pub(crate) fn pid(&self) -> u32 {
        self.faults.log().last().unwrap().pid
    }

    /// Applies `action` to the next call of `function`, using the function's name for the rule.
    pub(crate) fn fail_once(&self, function: &str, action: FaultAction) {
        self.faults
            .add(function, &FaultRule::new(function, action).times(1));
    }
}

async fn ready(module: Module) -> Module {
    wait_until_ready(&module).await;
    module
}

/// Selects a key by its id only.
pub(crate) fn wanted(id: u8) -> WantedKey {
    WantedKey {
        name: KeyName {
            id: Some(vec![id]),
            label: None,
        },
        public_key_hash: None,
    }
}

fn run(command: &mut Command) -> Output {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    output
}

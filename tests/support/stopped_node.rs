//! A fixture for offline commands: a node that is initialized but never started, with a SoftHSM
//! token.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Stdio;

use hsm::Pin;
use hsm::parent::{LaunchConfig, initialize};
use shim_faults::FaultRules;
use tempfile::TempDir;
use tezos::SecretKey;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::support::world::{directory, quorate};

pub(crate) const PIN: &str = "a-pin-of-the-user";

pub(crate) struct StoppedNode {
    dir: TempDir,
    module: PathBuf,
    /// Environment variables for the PKCS#11 module.
    environment: BTreeMap<String, String>,
}

#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) exit: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl StoppedNode {
    pub(crate) async fn new() -> Self {
        let node = Self {
            dir: directory(),
            module: softhsm(),
            environment: BTreeMap::new(),
        };
        node.initialize("one").await;
        node.write("pin", PIN);
        node.write("password", "a password");
        node.configure("one");

        let output = node.run(&["init"], "").await;
        assert_eq!(output.exit, 0, "{output:?}");
        node
    }

    /// Routes the PKCS#11 calls of later commands through the fault-injection shim.
    pub(crate) fn shim(&mut self) -> FaultRules {
        let faults = FaultRules::new(self.path("faults"));
        for (name, value) in faults.environment(&self.module) {
            let value = value.into_string().unwrap();
            self.environment.insert(name.to_owned(), value);
        }

        self.module = test_kit::shim();
        self.configure("one");
        faults
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        raft_store::disk::write_atomically(&self.path(name), &[text.as_bytes()]).unwrap();
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(0o600)).unwrap();
    }

    /// Writes a configuration with key files, a token, and sealed files.
    pub(crate) fn configure(&self, token: &str) {
        let module = self.module.display();
        let conf = self.path("softhsm2.conf").display().to_string();
        let mut environment = self.environment.clone();
        environment.insert("SOFTHSM2_CONF".to_owned(), conf);
        let environment: Vec<String> = environment
            .iter()
            .map(|(name, value)| format!("{name} = {value:?}"))
            .collect();

        let token = format!(
            "module = \"{module}\"\ntoken = \"{token}\"\npin_file = \"pin\"\nenvironment = {{ \
             {} }}\n",
            environment.join(", ")
        );
        let text = format!(
            "data_dir = \"data\"\n[peers]\nlisten = \"127.0.0.1:7101\"\n[[keystore]]\nbackend = \
             \"file\"\npassword_file = \"password\"\n[[keystore]]\nbackend = \"pkcs11\"\n{token}[[keystore]]\n\
             backend = \"sealed\"\n{token}"
        );
        self.write("node.toml", &text);
    }

    pub(crate) async fn initialize(&self, label: &str) {
        let tokens = self.path("tokens");
        fs::create_dir_all(&tokens).unwrap();
        self.write(
            "softhsm2.conf",
            &format!("directories.tokendir = {}\n", tokens.display()),
        );

        let conf = self.path("softhsm2.conf").display().to_string();
        let launch = LaunchConfig {
            program: quorate().into(),
            arguments: vec!["pkcs11-module".into()],
            set_env: [("SOFTHSM2_CONF".to_owned(), conf)].into(),
            remove_env: [].into(),
        };
        let so_pin = Pin::new(b"a-pin-of-the-officer");
        let pin = Pin::new(PIN.as_bytes());
        initialize(&launch, &self.module, label, &so_pin, &pin)
            .await
            .unwrap();
    }

    pub(crate) async fn run(&self, args: &[&str], input: &str) -> CommandOutput {
        let mut child = Command::new(quorate())
            .args(args)
            .arg("--config")
            .arg(self.path("node.toml"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();

        // The write can fail, because a command that reads no input may already have exited.
        let mut stdin = child.stdin.take().unwrap();
        stdin.write_all(input.as_bytes()).await.ok();
        drop(stdin);

        let output = child.wait_with_output().await.unwrap();
        CommandOutput {
            exit: output.status.code().unwrap(),
            out: String::from_utf8(output.stdout).unwrap(),
            err: String::from_utf8(output.stderr).unwrap(),
        }
    }

    pub(crate) fn sealed(&self, secret: &SecretKey) -> PathBuf {
        let name = format!("data/sealed/{}.sealed", secret.public_key().hash());
        self.path(&name)
    }
}

/// Finds SoftHSM. Skips the test without it.
pub(crate) fn softhsm() -> PathBuf {
    test_kit::require_some("SoftHSM", shim_faults::softhsm())
}

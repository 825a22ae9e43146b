//! Sets up each kind of token in its own temporary directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use hsm::parent::{LaunchConfig, Timeouts, TokenConfig, initialize};
use hsm::{Pin, TokenName};
use shim_faults::{FaultAction, FaultRule, FaultRules};
use tempfile::TempDir;
use test_kit::require_some;
use test_kit::wait_for;

use crate::chip::SlowTpm;
use crate::waiting::WAIT_TIMEOUT;

const PIN: &str = "1234-user";
const SO_PIN: &str = "5678-officer";

/// A token behind the shim.
pub(crate) struct Device {
    pub(crate) pin: String,
    pub(crate) faults: FaultRules,
    module: PathBuf,
    label: String,
    set: BTreeMap<String, String>,
    home: TempDir,
    servers: Vec<Child>,
}

impl Drop for Device {
    fn drop(&mut self) {
        for server in self.servers.iter_mut().rev() {
            server.kill().ok();
            server.wait().ok();
        }
    }
}

impl Device {
    fn new(module: PathBuf) -> Self {
        let home = tempfile::tempdir().unwrap();
        Self {
            pin: PIN.to_owned(),
            faults: FaultRules::new(home.path().join("faults")),
            module,
            label: "one".to_owned(),
            set: BTreeMap::new(),
            home,
            servers: Vec::new(),
        }
    }

    fn launch(&self) -> LaunchConfig {
        let mut set = self.set.clone();
        for (name, value) in self.faults.environment(&self.module) {
            set.insert(name.to_owned(), value.into_string().unwrap());
        }
        LaunchConfig {
            program: env!("CARGO_BIN_EXE_hsm-child").into(),
            arguments: Vec::new(),
            set_env: set,
            remove_env: BTreeSet::new(),
        }
    }

    pub(crate) fn config(&self) -> TokenConfig {
        TokenConfig {
            module: test_kit::shim(),
            token: TokenName {
                label: Some(self.label.clone()),
                ..TokenName::default()
            },
            keys: Vec::new(),
            sessions: 2,
            launch: self.launch(),
            timeouts: Timeouts {
                sign: Duration::from_secs(4),
                connect: Duration::from_secs(20),
            },
        }
    }

    /// Initializes the token through the standard `C_InitToken` and `C_InitPIN` calls.
    async fn initialized(self) -> Self {
        let so_pin = Pin::new(SO_PIN.as_bytes());
        let pin = Pin::new(PIN.as_bytes());
        let module = test_kit::shim();
        initialize(&self.launch(), &module, &self.label, &so_pin, &pin)
            .await
            .unwrap();
        self
    }

    pub(crate) fn with_quirk(self, function: &str, action: FaultAction) -> Self {
        // Rules apply in order of name, so the faults named `C_...` take precedence over this one.
        self.faults.add(
            &format!("quirk-{function}"),
            &FaultRule::new(function, action),
        );
        self
    }

    fn write(&self, name: &str, text: &str) -> String {
        let path = self.home.path().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    /// Starts a server, and waits until the shell command `ready` succeeds.
    async fn serve(&mut self, line: &str, ready: &str) {
        let shell = |line: &str| {
            let mut command = Command::new("sh");
            command
                .args(["-c", &format!("PATH=$PATH:/usr/sbin; {line}")])
                .envs(&self.set)
                .current_dir(self.home.path());
            command.stdout(Stdio::null()).stderr(Stdio::null());
            command
        };
        let succeeds = |line: &str| shell(line).status().unwrap().success();

        test_kit::need(line.split(' ').next().unwrap());
        self.servers
            .push(shell(&format!("exec {line}")).spawn().unwrap());
        wait_for(line, WAIT_TIMEOUT, async || succeeds(ready))
            .await
            .unwrap();
    }
}

pub(crate) async fn softhsm() -> Device {
    let mut device = Device::new(require_some("SoftHSM", shim_faults::softhsm()));
    let tokens = device.home.path().join("tokens");
    fs::create_dir(&tokens).unwrap();
    let text = format!("directories.tokendir = {}\n", tokens.display());
    let conf = device.write("softhsm2.conf", &text);
    device.set.insert("SOFTHSM2_CONF".to_owned(), conf);
    device.initialized().await
}

/// The token that `QUORATE_TOKEN` describes, such as a real HSM. The test leaves its keys on it.
pub(crate) fn own() -> Option<Device> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Own {
        module: PathBuf,
        label: String,
        #[serde(default)]
        pin: String,
        #[serde(default)]
        environment: BTreeMap<String, String>,
    }

    let text = std::env::var("QUORATE_TOKEN").ok()?;
    let own: Own = serde_json::from_str(&text).unwrap_or_else(|error| {
        panic!(
            "QUORATE_TOKEN is wrong at column {}; see docs/reference/hsm-compatibility.md",
            error.column()
        )
    });

    let mut device = Device::new(own.module);
    device.label = own.label;
    device.pin = own.pin;
    device.set = own.environment;
    Some(device)
}

pub(crate) async fn kryoptic() -> Device {
    let module = require_some(
        "kryoptic, which `make test-hsm` builds",
        std::env::var_os("QUORATE_KRYOPTIC"),
    );
    let mut device = Device::new(module.into());
    let database = device.home.path().join("token.sql");
    let text = format!(
        "[[slots]]\nslot = 1\ndbtype = \"sqlite\"\ndbargs = \"{}\"\n",
        database.display()
    );
    let conf = device.write("token.conf", &text);
    device.set.insert("KRYOPTIC_CONF".to_owned(), conf);
    device.initialized().await
}

/// Finds a library where Debian, Fedora and Arch install it.
fn library(name: &str) -> PathBuf {
    let dirs = ["x86_64-linux-gnu", "aarch64-linux-gnu", "../lib64", "."];
    let paths = dirs.map(|dir| Path::new("/usr/lib").join(dir).join(name));
    require_some(name, paths.into_iter().find(|path| path.exists()))
}

/// A software TPM behind a resource manager, which stands in for the kernel's `/dev/tpmrm0`.
pub(crate) async fn tpm(chip: &SlowTpm) -> Device {
    let mut device = Device::new(library("libtpm2_pkcs11.so.1"));
    let home = device.home.path().display().to_string();
    for (name, value) in [
        ("DBUS_SESSION_BUS_ADDRESS", format!("unix:path={home}/bus")),
        ("TPM2_PKCS11_STORE", home),
        ("TPM2_PKCS11_TCTI", "tabrmd:bus_type=session".to_owned()),
    ] {
        device.set.insert(name.to_owned(), value);
    }

    let swtpm = "swtpm socket --tpm2 --tpmstate dir=. --server type=unixio,path=tpm --ctrl \
                 type=unixio,path=tpm.ctrl --flags not-need-init,startup-clear";
    device.serve(swtpm, "test -S tpm && test -S tpm.ctrl").await;

    let ask =
        "dbus-send --print-reply --dest=org.freedesktop.DBus / org.freedesktop.DBus.ListNames";
    device
        .serve(
            "dbus-daemon --session --nofork --address=$DBUS_SESSION_BUS_ADDRESS",
            ask,
        )
        .await;

    chip.serve(device.home.path());
    let manager = "tpm2-abrmd --session --allow-root --tcti=swtpm:path=chip";
    device.serve(manager, &format!("{ask} | grep Tabrmd")).await;
    device.initialized().await
}

/// NSS's softokn. With an empty PIN, it requires no login.
pub(crate) fn nss(pin: &str) -> Device {
    let mut device = Device::new(library("libsoftokn3.so"));
    device.label = "NSS Certificate DB".to_owned();
    device.pin = pin.to_owned();

    let database = format!("sql:{}", device.home.path().display());
    let password = device.write("password", &format!("{pin}\n"));
    let made = test_kit::command("certutil")
        .args(["-N", "-d", &database, "-f", &password])
        .output()
        .unwrap();
    assert!(made.status.success(), "{made:?}");

    let text = format!(
        "configdir='{database}' certPrefix='' keyPrefix='' secmod='secmod.db' flags= updatedir='' \
         updateCertPrefix='' updateKeyPrefix='' updateid='' updateTokenDescription=''"
    );
    device.with_quirk("C_Initialize", FaultAction::InitializeWith(text))
}

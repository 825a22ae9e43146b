//! A baker host with real users, systemd, HAProxy and a Quorate node, and mock Octez programs.

use std::fs;
use std::ops::Deref;
use std::path::Path;

use serde_json::{Value, json};
use tezos::SecretKey;

use crate::support::machine::Machine;

const NODE_TOML: &str = r#"
data_dir = "/volumes/quorate"
data_dir_survives_reboots = true
peers.listen = "127.0.0.1:7101"
signer.listen = "127.0.0.2:6732"
ops.listen = "127.0.0.2:7201"
[[keystore]]
backend = "file"
password_file = "/etc/quorate/password"
"#;

const INSTALL: &str = r#"
install -d -o quorate -g quorate -m 700 /volumes/quorate
echo secret >/etc/quorate/password
chown quorate /etc/quorate/password
chmod 600 /etc/quorate/password
"#;

/// Replaces `sleep` with a function that advances the chain and backdates the wallet's files.
const SHELL: &str = r#"
sleep() {
	echo $(($(cat /chain/level) + $1 / 6)) >/chain/level
	for file in /var/tezos/.tezos-client/*; do touch -r "$file" -d "-$1 seconds" "$file"; done
}
"#;

/// Waits until the old signer has opened its port.
const WAIT_FOR_PORT: &str =
    "timeout 30 sh -c 'until ss -ltn | grep -q 127.0.0.1:[67]732; do sleep 0.1; done'";

pub(super) struct BakerHost(Machine);

impl Deref for BakerHost {
    type Target = Machine;

    fn deref(&self) -> &Machine {
        &self.0
    }
}

impl BakerHost {
    pub(super) fn new() -> Self {
        let machine = Machine::new(NODE_TOML);

        let mocks = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/octez");
        for file in fs::read_dir(mocks).unwrap().flatten() {
            let name = format!("opt/stand-ins/{}", file.file_name().display());
            machine.write(&name, &fs::read_to_string(file.path()).unwrap());
        }
        machine.write("shell", SHELL);

        for (unit, setting) in [
            ("quorate", "ReadWritePaths=/volumes"),
            // Without a login, nothing else sets this.
            (
                "user@",
                "PAMName=\nEnvironment=XDG_RUNTIME_DIR=/run/user/%i",
            ),
        ] {
            let file = format!("etc/systemd/system/{unit}.service.d/test.conf");
            machine.write(&file, &format!("[Service]\n{setting}\n"));
        }

        Self(machine)
    }

    pub(super) fn write_signer_unit(&self, dir: &str, command: &str, user: &str) {
        let (name, _) = command.split_once(' ').unwrap();
        let unit = format!(
            "[Service]\nRestart=always\n{user}\nExecStart={command}\nExecStartPost={WAIT_FOR_PORT}\n[Install]\nWantedBy=default.target\n"
        );
        self.0.write(&format!("{dir}/{name}.service"), &unit);
    }

    /// Writes an Octez base directory. Each entry consists of an alias, a key and a secret key URI.
    pub(super) fn write_wallet(&self, dir: &str, keys: &[(&str, &SecretKey, String)]) {
        for file in ["secret_keys", "public_keys", "public_key_hashs"] {
            let entries = keys.iter().map(|(name, key, secret)| {
                let value = match file {
                    "secret_keys" => json!(secret),
                    "public_keys" => json!({ "key": key.public_key() }),
                    _ => json!(key.public_key().hash()),
                };
                json!({ "name": name, "value": value })
            });
            self.0.write(
                &format!("{dir}/{file}"),
                &format!("{:#}", Value::from_iter(entries)),
            );
        }
    }

    /// Starts an empty cluster and a baker for `keys`, a space-separated list of key hashes.
    /// `installation` selects how Octez is installed: `packages`, `manager` or `tezbake`.
    pub(super) async fn start(&mut self, installation: &str, keys: &str) {
        self.0.boot("basic.target").await;
        self.0.run(INSTALL);
        let member = self.0.run("quorate init");

        let baker = keys.split(' ').next().unwrap();
        self.0.run(&format!(
            "chmod +x /opt/stand-ins/*; /opt/stand-ins/install.sh {installation} {baker}; echo {keys} >/chain/keys"
        ));
        self.paste(". /chain/way; systemctl start quorate $BAKER");

        self.0
            .quorate(&format!("cluster bootstrap --single {member}"))
            .await;
        self.0.quorate("key check").await;
    }

    /// Returns the output of `quorate check --all`. The exit code is ignored, because this cluster
    /// has no fault tolerance or backup.
    pub(super) fn check(&self) -> String {
        self.try_paste("quorate check --all")
            .unwrap_or_else(|output| output)
    }

    /// Asserts that `quorate check` fails because of a finding with this code and these details.
    #[track_caller]
    pub(super) fn check_fails_with(&self, code: &str, details: &[&str]) {
        let output = self.try_paste("quorate check --json").unwrap_err();
        // A slow check also prints progress lines.
        let json = output.lines().find(|line| line.starts_with('{'));
        let result: Value = serde_json::from_str(json.expect(&output)).unwrap();

        let findings = result["reports"][0]["findings"].as_array().unwrap();
        let is_reported = findings
            .iter()
            .filter(|finding| finding["code"] == code && finding["fails"] == true)
            .map(Value::to_string)
            .any(|finding| details.iter().all(|detail| finding.contains(detail)));
        assert!(is_reported, "no {code} with {details:?} in {output}");
    }

    /// Follows the advice for a secret key that a script's `connect` has left in its backups.
    pub(super) fn move_backups_offline(&self) {
        self.paste("find /var/tezos -path '*/before-quorate-*/secret_keys' -delete");
    }

    /// Runs `quorate check` as on a baker host without a node, so that its exit code is about the
    /// baker.
    pub(super) fn check_baker(&self) -> Result<String, String> {
        self.try_paste("(cd /etc/quorate; mv node.toml hidden; trap 'mv hidden node.toml' EXIT; quorate check)")
    }

    /// Advances the chain by `levels` and has the baker attest. Returns the new level and who
    /// signed, such as `501 old` or `502 quorate`.
    pub(super) fn attest(&self, levels: i32) -> String {
        self.paste(&format!(
            "level=$(($(cat /chain/level) + {levels})); echo $level >/chain/level
            echo $level $(curl -s --retry 20 --retry-delay 1 --retry-connrefused 127.0.0.1:9000/ || echo off) | tr -d '\"'"
        ))
    }
}

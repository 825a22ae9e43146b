//! A baker's machine with real users, systemd and HAProxy, a node of Quorate, and stand-ins for octez.

use std::ops::Deref;

use serde_json::{Value, json};
use tezos::SecretKey;

use crate::support::machine::Machine;

const NODE: &str = r#"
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
for user in tezos:/var tzsigner:/var alice:/home; do
	name=${user%:*} home=${user#*:}/${user%:*}
	mkdir -p $home
	useradd --home-dir $home --no-create-home $name
	chown -R $name: $home
	chmod -R go= $home
done
for name in client baker signer node; do install /octez.py /usr/bin/octez-$name; done
install -d -m 777 /chain
echo 500 >/chain/level
install -d -o quorate -g quorate -m 700 /volumes/quorate
echo secret >/etc/quorate/password
chown quorate /etc/quorate/password
chmod 600 /etc/quorate/password
"#;

/// While the reader sleeps, the chain grows and files get older.
const SHELL: &str = r#"
sleep() {
	echo $(($(cat /chain/level) + $1 / 6)) >/chain/level
	for file in /var/tezos/.tezos-client/*; do touch -r "$file" -d "-$1 seconds" "$file"; done
}
"#;

pub(super) struct Bakery(Machine);

impl Deref for Bakery {
    type Target = Machine;

    fn deref(&self) -> &Machine {
        &self.0
    }
}

impl Bakery {
    pub(super) fn new() -> Option<Self> {
        let machine = Machine::new(NODE)?;
        machine.write("octez.py", include_str!("octez.py"));
        machine.write("shell", SHELL);
        let haproxy = include_str!("../../../deploy/haproxy.cfg").replace("10.0.0.1", "127.0.0.2");
        machine.write("etc/haproxy/haproxy.cfg", &haproxy.replace("10.0.0.", "127.0.1."));
        for (unit, setting) in [
            ("quorate", "ReadWritePaths=/volumes"),
            // Without a login, nothing else sets this.
            ("user@", "PAMName=\nEnvironment=XDG_RUNTIME_DIR=/run/user/%i"),
        ] {
            let file = format!("etc/systemd/system/{unit}.service.d/test.conf");
            machine.write(&file, &format!("[Service]\n{setting}\n"));
        }
        let bakery = Self(machine);
        bakery.service("etc/systemd/system", "octez-baker run", "User=tezos");
        bakery.service("etc/systemd/system", "octez-node run", "User=tezos");
        Some(bakery)
    }

    pub(super) fn service(&self, dir: &str, command: &str, user: &str) {
        let (name, _) = command.split_once(' ').unwrap();
        let unit = format!(
            "[Service]\nType=notify\nRestart=always\n{user}\nExecStart={command}\n[Install]\nWantedBy=default.target\n"
        );
        self.0.write(&format!("{dir}/{name}.service"), &unit);
    }

    /// Writes a base directory of octez, with the name, key and value of each entry.
    pub(super) fn wallet(&self, dir: &str, keys: &[(&str, &SecretKey, String)]) {
        let entries = keys.iter().map(|(name, key, value)| {
            let hash = key.public_key().hash();
            (json!({ "name": name, "value": value }), json!({ "name": name, "value": hash }))
        });
        let (secrets, hashes): (Vec<_>, Vec<_>) = entries.unzip();
        for (file, entries) in [("secret_keys", secrets), ("public_key_hashs", hashes)] {
            self.0.write(&format!("{dir}/{file}"), &format!("{:#}", Value::from(entries)));
        }
    }

    /// Starts a cluster without keys, and a baker with these keys.
    pub(super) async fn start(&mut self, keys: &str) {
        self.0.boot("basic.target").await;
        self.0.run(INSTALL);
        let member = self.0.run("quorate init");
        self.0.run(&format!("echo {keys} >/chain/keys; systemctl start quorate octez-node octez-baker"));
        self.0.quorate(&format!("cluster bootstrap --single {member}")).await;
        self.0.quorate("key check").await;
    }

    /// Starts the load balancer, and waits until it has found the node.
    pub(super) fn start_haproxy(&self) {
        self.paste("systemctl restart haproxy && curl -fsS --retry 5 127.0.0.1:6732/authorized_keys");
    }

    /// Lets the baker attest so many levels later. Returns the level, and who has signed.
    pub(super) fn attest(&self, later: i32) -> String {
        self.paste(&format!(
            "level=$(($(cat /chain/level) + {later})); echo $level >/chain/level
            echo $level $(curl -s 127.0.0.1:9000/ || echo off) | tr -d '\"'"
        ))
    }
}

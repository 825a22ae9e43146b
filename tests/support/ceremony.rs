//! Runs `key_ceremonies.sh`, which provisions keys in each of the ways described in
//! `docs/setups/hsm.md`.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use cli::dev::deadline::Deadline;
use tezos::{Curve, SecretKey};
use tokio::process::{Child, Command};

use crate::support::world::{CHAIN, World, quorate};

pub(crate) const PIN: &str = "a-pin-of-the-user";
pub(crate) const PASSWORD: &str = "correct horse battery staple";

/// Generous enough for generating two RSA keys on two busy cores.
const TIMEOUT: Duration = Duration::from_mins(3);

/// The script's working directory, and the keys that an operator would bring on offline media.
pub(crate) struct Ceremony {
    pub(crate) dir: PathBuf,
    pub(crate) offline: SecretKey,
    pub(crate) consensus: SecretKey,
    pub(crate) companion: SecretKey,
}

impl Ceremony {
    pub(crate) fn new(world: &World) -> Self {
        let dir = world.dir().join("ceremony");
        fs::create_dir(&dir).unwrap();
        let ceremony = Self {
            dir,
            offline: SecretKey::generate(Curve::Ed25519).unwrap(),
            consensus: SecretKey::generate(Curve::Bls12_381).unwrap(),
            companion: SecretKey::generate(Curve::Bls12_381).unwrap(),
        };

        ceremony.write("password", PASSWORD);
        for (name, secret) in ceremony.secrets() {
            let encrypted = secret.encrypt(PASSWORD.as_bytes()).unwrap();
            ceremony.write(name, &encrypted.to_string());
        }

        // The nodes belong to the test, so the script asks it to restart them.
        let restart = "#!/bin/sh\nprintf %s \"$1\" > restart.new\nmv restart.new restart\nwhile [ -e \
                       restart ]; do sleep 0.1; done\n";
        ceremony.write("restart.sh", restart);
        let owner = fs::Permissions::from_mode(0o700);
        fs::set_permissions(ceremony.dir.join("restart.sh"), owner).unwrap();
        ceremony
    }

    pub(crate) fn secrets(&self) -> [(&'static str, &SecretKey); 3] {
        [
            ("offline", &self.offline),
            ("consensus", &self.consensus),
            ("companion", &self.companion),
        ]
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.dir.join(name);
        let mut file = fs::File::create(&path).unwrap();
        file.write_all(text.as_bytes()).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    }

    fn start(&self, world: &World, module: &Path) -> Child {
        let script = include_str!("key_ceremonies.sh");
        let [one, two, three] = world.cluster.nodes() else {
            panic!("there are three nodes");
        };
        let hash = |secret: &SecretKey| secret.public_key().hash().to_string();
        let program = Path::new(quorate()).parent().unwrap();
        let path = std::env::var("PATH").unwrap_or_default();

        let mut shell = Command::new("sh");
        shell
            .arg("-c")
            .arg(script)
            .current_dir(&self.dir)
            .env("PATH", format!("{}:{path}", program.display()))
            .env("N1", one.config())
            .env("N2", two.config())
            .env("N3", three.config())
            .env("MODULE", module)
            .env("RESTART", self.dir.join("restart.sh"))
            .env("PIN", PIN)
            .env("SO_PIN", "a-pin-of-the-officer")
            .env("PASSWORD", self.dir.join("password"))
            .env("OFFLINE", self.dir.join("offline"))
            .env("CONSENSUS", self.dir.join("consensus"))
            .env("COMPANION", self.dir.join("companion"))
            .env("OFFLINE_KEY", hash(&self.offline))
            .env("CONSENSUS_KEY", hash(&self.consensus))
            .env("COMPANION_KEY", hash(&self.companion))
            .env("CHAIN", CHAIN.to_string())
            .env("LEVEL", "1")
            .stdin(Stdio::null())
            .stdout(fs::File::create(self.dir.join("out")).unwrap())
            .stderr(fs::File::create(self.dir.join("err")).unwrap())
            .kill_on_drop(true);
        shell.spawn().unwrap()
    }

    /// Runs the script, and restarts nodes when it asks for that.
    pub(crate) async fn run(&self, world: &mut World, module: &Path) {
        let mut shell = self.start(world, module);
        let deadline = Deadline::after(TIMEOUT);
        let restart_request = self.dir.join("restart");

        let status = loop {
            if let Ok(config) = fs::read_to_string(&restart_request) {
                let nodes = world.cluster.nodes();
                let node = nodes
                    .iter()
                    .find(|node| node.config() == Path::new(&config));
                let id = node.unwrap().id();

                world.kill(id);
                world.start(id);
                world.ready().await;
                fs::remove_file(&restart_request).unwrap();
            }

            if let Some(status) = shell.try_wait().unwrap() {
                break status;
            }
            assert!(
                !deadline.has_expired(),
                "the script hung:\n{}",
                self.output()
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        };

        assert!(status.success(), "{status}:\n{}", self.output());
    }

    pub(crate) fn output(&self) -> String {
        let read = |name: &str| fs::read_to_string(self.dir.join(name)).unwrap_or_default();
        read("out") + &read("err")
    }
}

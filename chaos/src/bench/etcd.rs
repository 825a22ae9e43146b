//! Runs a three-member etcd as a yardstick. It signs nothing, but a put needs the same Raft commit
//! as a signature, and anyone can install it.

mod grpc;

use std::fs::File;
use std::io::ErrorKind;
use std::process::Stdio;
use std::time::Duration;

use cli::dev::deadline::wait_for;
use cli::dev::ports::Ports;
use tokio::process::{Child, Command};

pub(super) use self::grpc::Connection;
use super::Error;
use super::disks::Disks;
use crate::screen;

const PROGRAM: &str = "etcd";
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a name such as `etcd 3.4.23`, or `None` after saying that etcd isn't installed.
pub(super) async fn installed_version() -> Result<Option<String>, Error> {
    let output = match Command::new(PROGRAM).arg("--version").output().await {
        Ok(output) => output,
        Err(error) if error.kind() == ErrorKind::NotFound => {
            screen::note("not measuring etcd: install Debian's etcd-server, or put etcd in PATH");
            return Ok(None);
        }
        Err(error) => return Err(format!("cannot run {PROGRAM}: {error}").into()),
    };

    let text = String::from_utf8_lossy(&output.stdout);
    let version = text
        .lines()
        .find_map(|line| line.strip_prefix("etcd Version: "))
        .ok_or("`etcd --version` printed no version")?;
    Ok(Some(format!("etcd {version}")))
}

/// Three members with etcd's default settings, and with TLS between them, as between our nodes.
pub(super) struct Etcd {
    pub(super) members: Vec<Member>,
    /// Declared after `members`, so that they stop before their disks are removed.
    pub(super) disks: Disks,
}

pub(super) struct Member {
    process: Child,
    client_port: u16,
}

impl Etcd {
    pub(super) async fn start(ext4: bool) -> Result<Self, Error> {
        let disks = Disks::create(ext4)?;
        let ports = Ports::plan(0, 3)?;
        let peers: Vec<_> = (1..)
            .zip(&ports)
            .map(|(id, ports)| format!("member{id}={}", peer_url(ports)))
            .collect();

        let members = (1..)
            .zip(&ports)
            .map(|(id, ports)| Member::start(id, ports, &peers.join(","), &disks))
            .collect::<Result<_, _>>()?;
        let etcd = Self { members, disks };

        let has_leader = || async {
            let members = etcd.leader_first().await;
            members.map(drop).map_err(|error| error.to_string())
        };
        wait_for("etcd to elect a leader", START_TIMEOUT, has_leader).await?;
        Ok(etcd)
    }

    /// Returns all members, starting with the leader.
    pub(super) async fn leader_first(&self) -> Result<Vec<&Member>, Error> {
        let mut members: Vec<_> = self.members.iter().collect();
        for (index, member) in self.members.iter().enumerate() {
            if member.is_leader().await? {
                members.swap(0, index);
                return Ok(members);
            }
        }
        Err("etcd has no leader".into())
    }
}

impl Member {
    fn start(id: u64, ports: &Ports, peers: &str, disks: &Disks) -> Result<Self, Error> {
        let client_url = format!("http://127.0.0.1:{}", ports.signer);
        let peer_url = peer_url(ports);
        let log = File::create(disks.path().join(format!("member{id}.log")))?;

        // etcd also takes settings from `ETCD_*` variables, which could point it at a real cluster.
        let process = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", PROGRAM, "--peer-auto-tls"])
            .args(["--name", &format!("member{id}")])
            .args(["--initial-cluster", peers])
            .args(["--listen-peer-urls", &peer_url])
            .args(["--initial-advertise-peer-urls", &peer_url])
            .args(["--listen-client-urls", &client_url])
            .args(["--advertise-client-urls", &client_url])
            .arg("--data-dir")
            .arg(disks.node_dir(id).join("data"))
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .stdin(Stdio::null())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| format!("cannot start {PROGRAM}: {error}"))?;
        Ok(Self {
            process,
            client_port: ports.signer,
        })
    }

    pub(super) fn pid(&self) -> Result<u32, Error> {
        Ok(self.process.id().ok_or("a member of etcd has exited")?)
    }

    pub(super) async fn connect(&self) -> Result<Connection, Error> {
        Connection::open(self.client_port).await
    }

    async fn is_leader(&self) -> Result<bool, Error> {
        let client = node::http_client::builder()
            .timeout(START_TIMEOUT)
            .build()?;
        let url = format!("http://127.0.0.1:{}/metrics", self.client_port);
        let metrics = client.get(url).send().await?.text().await?;
        Ok(metrics
            .lines()
            .any(|line| line == "etcd_server_is_leader 1"))
    }
}

fn peer_url(ports: &Ports) -> String {
    format!("https://127.0.0.1:{}", ports.peers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::load::Client as _;

    #[tokio::test]
    #[ignore = "in test-rest; needs etcd"]
    async fn every_acknowledged_put_has_reached_the_store() {
        // This many would exhaust HTTP/2's initial flow control window.
        const PUTS_PER_MEMBER: u32 = 1_200;

        test_kit::need(PROGRAM);
        let version = installed_version().await.unwrap().unwrap();
        assert!(version.starts_with("etcd 3."), "{version}");

        let etcd = Etcd::start(false).await.unwrap();
        let members = etcd.leader_first().await.unwrap();
        for member in &members[..2] {
            let mut connection = member.connect().await.unwrap();
            for _ in 0..PUTS_PER_MEMBER {
                let request = connection.prepare().unwrap();
                connection.send(&request).await.unwrap();
            }
        }

        let client = node::http_client::builder().build().unwrap();
        let url = format!("http://127.0.0.1:{}/metrics", members[1].client_port);
        let metrics = client.get(url).send().await.unwrap().text().await.unwrap();
        let expected = format!("etcd_mvcc_put_total {}\n", 2 * PUTS_PER_MEMBER);
        assert!(metrics.contains(&expected), "{metrics}");
    }
}

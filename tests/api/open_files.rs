//! Tests that connections can't use up the file descriptors that the rollback guard needs.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use test_kit::wait_for;
use tezos::sanitize::shell_quote;
use tezos::{Curve, PublicKey};
use tokio::net::{TcpSocket, TcpStream};

use crate::support::world::{PATIENCE, World, attestation, directory, quorate};

/// The open file limit that the default configuration needs. systemd's default is 1,024.
const REQUIRED_FILES: u64 = 624;

#[tokio::test]
async fn idle_connections_cannot_exhaust_file_descriptors_r43() {
    // This process holds the other end of every connection, so it needs a high limit itself.
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let current = maximum;
    setrlimit(Resource::Nofile, Rlimit { current, maximum }).unwrap();

    // Lower only the node's limit, because other tests can share this process.
    let dir = directory();
    let launcher = dir.path().join("launcher");
    fs::write(
        &launcher,
        format!(
            "#!/bin/sh\nulimit -Sn {}\nexec {} \"$@\"\n",
            REQUIRED_FILES / 2,
            shell_quote(quorate())
        ),
    )
    .unwrap();
    fs::set_permissions(&launcher, fs::Permissions::from_mode(0o755)).unwrap();

    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    world.kill(1);
    let node = world.cluster.node(1).unwrap();
    let ports = node.ports();
    let guard = node.data_dir().join("rollback-guard");
    node.program = launcher;
    world.start(1);
    world.ready().await;

    let pid = world.cluster.node(1).unwrap().pid().unwrap();
    let limits = fs::read_to_string(format!("/proc/{pid}/limits")).unwrap();
    let soft = limits.lines().find_map(|line| {
        let numbers = line.strip_prefix("Max open files")?;
        numbers.split_whitespace().next()
    });
    assert_eq!(soft, Some(REQUIRED_FILES.to_string().as_str()), "{limits}");

    let mut connections = Vec::new();
    for _ in 0..550 {
        connections.push(idle_connection(ports.signer).await);
        connections.push(idle_connection(ports.ops).await);
    }

    // A signature on another node adds log entries here, so this node writes its rollback guard.
    let before = fs::read(&guard).unwrap();
    sign(&mut world, 2, &key).await;
    let written = || async {
        let now = fs::read(&guard).map_err(|error| error.to_string())?;
        if now == before {
            return Err("the rollback guard is unchanged".to_owned());
        }
        Ok(())
    };
    wait_for("a new guard", PATIENCE, written).await.unwrap();

    sign(&mut world, 1, &key).await;
    world.ready().await;
}

async fn sign(world: &mut World, id: u64, key: &PublicKey) {
    let level_round = world.next_level_round();
    let message = attestation(key, level_round, 0);
    world
        .sign_with_retry(&[id], key, &message)
        .await
        .signature();
}

/// Connects from an address that no baker uses.
async fn idle_connection(port: u16) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    let from = Ipv4Addr::new(127, 0, 0, 2);
    socket.bind(SocketAddr::from((from, 0))).unwrap();
    let to = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    socket.connect(to).await.unwrap()
}

#[test]
fn a_node_with_too_few_files_exits_64_and_names_the_limit() {
    let directory = directory();
    let config = directory.path().join("node.toml");
    fs::write(
        &config,
        "data_dir = \"data\"\npeers.address = \"n1:7101\"\n",
    )
    .unwrap();

    let limit = format!("ulimit -n {}; exec \"$0\" \"$@\"", REQUIRED_FILES - 1);
    let mut command = Command::new("sh");
    command.args(["-c", &limit, quorate(), "node", "--config"]);
    let output = command.arg(config).output().unwrap();

    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(64), "{stderr}");
    let advice = format!("`LimitNOFILE={REQUIRED_FILES}`");
    assert!(stderr.contains(&advice), "{stderr}");
}

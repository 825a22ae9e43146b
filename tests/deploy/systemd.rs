//! The systemd units in `deploy/`, and what a node reports to systemd.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use cli::dev::process::NodeProcess;
use rustix::process::Signal;
use tempfile::TempDir;
use test_kit::wait_for;

use crate::support::new_node::configure;
use crate::support::world::{PATIENCE, directory, quorate};

/// The worst result of `systemd-analyze security` that we accept for each service, times ten.
const EXPOSURE_MAX: [(&str, u8); 4] = [
    ("quorate.service", 20),
    ("quorate-backup.service", 39),
    ("quorate-follow.service", 39),
    ("haproxy.service", 39),
];

#[test]
#[ignore = "needs systemd-analyze"]
fn systemd_accepts_the_units_and_their_sandbox() {
    let dir = directory();
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy");
    let mut units = Vec::new();
    for name in [
        "quorate.service",
        "quorate-backup.service",
        "quorate-backup.timer",
    ] {
        let text = fs::read_to_string(deploy.join(name)).unwrap();
        // systemd checks that the executable and the man page exist, but neither is installed here.
        let text = text
            .replace("/usr/bin/quorate", &format!("{:?}", quorate()))
            .replace("Documentation=man:", "#");
        let unit = dir.path().join(name);
        fs::write(&unit, text).unwrap();
        units.push(unit);
    }

    let verified = test_kit::command("systemd-analyze")
        .arg("verify")
        .args(&units)
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&verified.stderr);
    assert!(verified.status.success() && errors.is_empty(), "{errors}");

    for (name, threshold) in EXPOSURE_MAX {
        let security = test_kit::command("systemd-analyze")
            .args(["security", "--offline=true"])
            .arg(format!("--threshold={threshold}"))
            .arg(deploy.join(name).canonicalize().unwrap())
            .output()
            .unwrap();
        assert!(security.status.success(), "{name}: {security:?}");
    }
}

/// Locking a key in memory doesn't cover the copies that libraries make while they decrypt it.
#[test]
fn the_unit_keeps_the_node_out_of_swap_r32() {
    let (_, service) = include_str!("../../deploy/quorate.service")
        .split_once("[Service]")
        .unwrap();
    let mut settings = service.lines().take_while(|line| !line.starts_with('['));
    assert!(settings.any(|line| line == "MemorySwapMax=0"));
}

/// A node that sends its `sd_notify` messages to a socket owned by the test.
struct NotifyingNode {
    _dir: TempDir,
    systemd: UnixDatagram,
    node: NodeProcess,
}

impl NotifyingNode {
    async fn new() -> Self {
        let dir = directory();
        let password = dir.path().join("password");
        fs::write(&password, "a password").unwrap();
        fs::set_permissions(password, fs::Permissions::from_mode(0o600)).unwrap();

        let socket = dir.path().join("notify");
        let mut node = configure(1, dir.path());
        node.run(&["init"]).await.unwrap();
        node.env("NOTIFY_SOCKET", socket.display().to_string());
        node.env("WATCHDOG_USEC", "400000");

        Self {
            systemd: UnixDatagram::bind(&socket).unwrap(),
            node,
            _dir: dir,
        }
    }

    /// Waits until the node serves commands.
    async fn wait_until_responsive(&self) {
        let run = async || {
            self.node
                .run(&["status"])
                .await
                .map_err(|error| error.to_string())
        };
        wait_for("the node to respond", PATIENCE, run)
            .await
            .unwrap();
    }

    /// Waits for a notification that contains `text`.
    fn wait_for_notification(&self, text: &str) {
        self.systemd.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut message = [0; 4096];
        loop {
            let length = self.systemd.recv(&mut message).unwrap();
            let notification = String::from_utf8_lossy(message.get(..length).unwrap());
            if notification.contains(text) {
                return;
            }
        }
    }
}

#[tokio::test]
async fn a_node_notifies_systemd_of_startup_and_shutdown() {
    let mut service = NotifyingNode::new().await;
    service.node.start().unwrap();
    service.wait_for_notification("READY=1");

    // `systemctl reload` sends SIGHUP, which must be harmless without an audit file.
    service.node.signal(Signal::HUP).unwrap();
    service.wait_for_notification("WATCHDOG=1");
    service.wait_for_notification("WATCHDOG=1");

    service.node.signal(Signal::TERM).unwrap();
    service.wait_for_notification("STOPPING=1");
    let exit_status = service.node.wait_for_exit(PATIENCE).await.unwrap();
    assert!(exit_status.success());
}

#[tokio::test]
async fn a_node_waits_for_its_port_and_reports_why() {
    let mut service = NotifyingNode::new().await;
    let port = service.node.ports().ops;
    let taken = TcpListener::bind(("127.0.0.1", port)).unwrap();

    service.node.start().unwrap();
    service.wait_for_notification(&format!("STATUS=cannot listen on 127.0.0.1:{port}"));

    // `systemctl reload` must not kill a node that is waiting to start.
    service.node.signal(Signal::HUP).unwrap();
    service.wait_for_notification("WATCHDOG=1\nSTATUS=cannot listen");

    drop(taken);
    service.wait_until_responsive().await;
}

#[tokio::test]
async fn a_node_works_while_systemd_hangs() {
    let mut service = NotifyingNode::new().await;

    // Fill the socket's queue, so that a blocking notification would hang.
    let filler = UnixDatagram::unbound().unwrap();
    filler.set_nonblocking(true).unwrap();
    let address = service.systemd.local_addr().unwrap();
    while filler.send_to_addr(b"full", &address).is_ok() {}

    service.node.start().unwrap();
    service.wait_until_responsive().await;

    service.node.signal(Signal::TERM).unwrap();
    let exit_status = service.node.wait_for_exit(PATIENCE).await.unwrap();
    assert!(exit_status.success());
}

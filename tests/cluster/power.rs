//! Tests that a leader steps down when Network UPS Tools (NUT) reports that it is on battery.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use cli::dev::ports::Ports;
use cli::dev::process::NodeProcess;
use tezos::Curve;

use crate::support::load::bake;
use crate::support::ops_port::wait_for_metric;
use crate::support::world::{World, directory, plan, wait_for_signatures};

/// An `upsd` server with a mock UPS per node, `ups1` to `ups3`. Each reads its status from a file.
struct UpsServer {
    dir: PathBuf,
    port: u16,
    drivers: Vec<Child>,
    server: Child,
}

impl UpsServer {
    fn start(dir: &Path) -> Self {
        let port = Ports::plan(0, 1).unwrap().remove(0).signer;
        let users = dir.join("upsd.users");
        fs::write(&users, "").unwrap();
        fs::set_permissions(users, fs::Permissions::from_mode(0o600)).unwrap();
        fs::write(dir.join("upsd.conf"), format!("LISTEN 127.0.0.1 {port}\n")).unwrap();

        let names: Vec<String> = (1..=3).map(|id| format!("ups{id}")).collect();
        let mut config = String::new();
        for name in &names {
            fs::write(dir.join(name), "ups.status: OL\n").unwrap();
            config += &format!("[{name}]\ndriver = dummy-ups\nport = {name}\nmode = dummy-once\n");
        }
        fs::write(dir.join("ups.conf"), config).unwrap();

        let drivers = names
            .iter()
            .map(|name| Self::run(dir, "dummy-ups", &["-a", name, "-D"]));
        Self {
            drivers: drivers.collect(),
            server: Self::run(dir, "upsd", &["-D"]),
            dir: dir.to_owned(),
            port,
        }
    }

    fn run(dir: &Path, program: &str, arguments: &[&str]) -> Child {
        let user = Command::new("id").arg("-un").output().unwrap().stdout;
        test_kit::command(program)
            .env("NUT_CONFPATH", dir)
            .env("NUT_STATEPATH", dir)
            .env("NUT_ALTPIDPATH", dir)
            .args(["-u", String::from_utf8(user).unwrap().trim()])
            .args(arguments)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap()
    }

    fn set_status(&self, id: u64, status: &str) {
        let text = format!("ups.status: {status}\n");
        fs::write(self.dir.join(format!("ups{id}")), text).unwrap();
    }
}

impl Drop for UpsServer {
    fn drop(&mut self) {
        for process in self.drivers.iter_mut().chain([&mut self.server]) {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "needs dummy-ups and upsd"]
async fn a_leader_on_a_battery_transfers_leadership_and_loses_no_request() {
    let dir = directory();
    let mut ups = UpsServer::start(dir.path());
    let port = ups.port;
    let configure = |node: &NodeProcess| {
        let text = fs::read_to_string(node.config()).unwrap();
        let id = node.id();
        let power = format!("power = {{ ups = \"ups{id}@127.0.0.1:{port}\" }}");
        fs::write(node.config(), format!("{power}\n{text}")).unwrap();
    };
    let world = World::create(plan(&[Curve::Ed25519]), configure).await;
    for id in 1..=3 {
        wait_for_metric(&world, id, "quorate_power_unknown 0").await;
    }

    let signed = Arc::new(AtomicUsize::new(0));
    let stop = Arc::new(AtomicBool::new(false));
    let key = world.key(Curve::Ed25519);
    let client = world.client(&[1, 2, 3]);
    let baking = tokio::spawn(bake(
        client,
        (Arc::clone(&world.checker), key),
        Arc::clone(&signed),
        Arc::clone(&stop),
    ));
    wait_for_signatures(&signed, 20).await;

    let leader = world.leader().await;
    ups.set_status(leader, "OB DISCHRG");
    wait_for_metric(&world, leader, "quorate_power_on_battery 1").await;
    wait_for_metric(&world, leader, "quorate_raft_is_leader 0").await;
    wait_for_signatures(&signed, 20).await;

    let status = world.quorate(leader, &["cluster", "status"]).await;
    let advice = format!("n{leader} is running on battery");
    assert!(status.contains(&advice), "{status}");

    // Without a driver, the power state is unknown.
    for driver in &mut ups.drivers {
        driver.kill().unwrap();
    }
    wait_for_metric(&world, leader, "quorate_power_unknown 1").await;
    wait_for_signatures(&signed, 20).await;

    stop.store(true, Ordering::Relaxed);
    baking.await.unwrap();
}

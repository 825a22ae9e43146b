//! A condition that makes the cluster prefer another leader must not take a node out of HAProxy,
//! because identical machines develop it together.

use cli::dev::config::Plan;
use lossyfs::{FsyncDelay, Mount};
use rules::health::Power;
use status::{NodeReport, Status};
use tokio::time::sleep;

use super::*;
use crate::support::damage::flip;
use crate::support::world::{plan, sign_with_retry};

/// Long enough for HAProxy to drop a node that fails its health checks.
const HEALTH_CHECK_TIME: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
enum Condition {
    Battery,
    LowBattery,
    DamagedData,
    AlmostFullDisk,
    SlowDisk,
    FullDisk,
}

impl Condition {
    /// They accumulate in this order, so that none hides the next one.
    const ALL: [Self; 6] = [
        Self::Battery,
        Self::LowBattery,
        Self::DamagedData,
        Self::AlmostFullDisk,
        Self::SlowDisk,
        Self::FullDisk,
    ];

    async fn cause(self, world: &World, id: u64, disk: &Mount) {
        let power_file = world.node(id).dir.join("power");
        match self {
            Self::Battery => fs::write(power_file, "battery").unwrap(),
            Self::LowBattery => fs::write(power_file, "low").unwrap(),
            Self::DamagedData => {
                flip(&world.node(id).data_dir().join("identity"));
                let (_, report) = world.run_command(id, &["check", "--json"]).await;
                assert!(report.contains("cannot_restart"), "{report}");
            }
            Self::AlmostFullDisk => disk.control().enospc_after(500 << 20),
            Self::SlowDisk => {
                let delay = FsyncDelay::Fixed(Duration::from_millis(150));
                disk.control().set_fsync_delay(delay);
            }
            Self::FullDisk => disk.control().enospc_after(60 << 20),
        }
    }

    fn is_reported(self, status: &Status, node: &NodeReport) -> bool {
        let disk = |state: &str| {
            let text = format!("The disk on {} {state}", node.name);
            let problems = status.problems();
            problems
                .iter()
                .any(|problem| problem.diagnosis.contains(&text))
        };
        match self {
            Self::Battery => node.power == Power::Battery,
            Self::LowBattery => node.power == Power::LowBattery,
            Self::DamagedData => node.damaged,
            Self::AlmostFullDisk => disk("has less than 1 GiB"),
            Self::SlowDisk => disk("is slow"),
            Self::FullDisk => disk("is full"),
        }
    }
}

/// Creates three stopped nodes, each of which has its own disk and power source.
async fn create_world() -> (World, Vec<Mount>) {
    test_kit::require_ok("FUSE", lossyfs::available());
    let plan = Plan {
        settings: "power = { file = \"power\" }",
        ..plan(&[Curve::Ed25519])
    };

    let mut disks = Vec::new();
    let mount_disks = |parent: &Path| {
        for id in 1..=3 {
            let dir = parent.join(format!("node{id}"));
            raft_store::disk::create_dir(&dir).unwrap();
            disks.push(Mount::start(&dir, lossyfs::Options::default()).unwrap());
            fs::write(dir.join("power"), "mains").unwrap();
        }
    };
    let world = World::stopped(plan, mount_disks).await;
    (world, disks)
}

async fn signs_in_every_condition(world: &World, disks: &[Mount]) {
    let balancer = LoadBalancer::ready(world, "haproxy").await;
    let client = balancer.client();
    let key = world.key(Curve::Ed25519);

    for (condition, at) in Condition::ALL.into_iter().zip(rounds(5)) {
        for (id, disk) in world.cluster.running().into_iter().zip(disks) {
            condition.cause(world, id, disk).await;
        }

        // A node finds out how slow its disk is by writing to it.
        let message = attestation(&key, at, 1);
        let sign = async || {
            sign_with_retry(&client, &world.checker, &key, &message)
                .await
                .signature()
        };
        let is_reported = || async {
            sign().await;
            let status = world.cluster.status(1).await.unwrap();
            if !status
                .nodes
                .iter()
                .all(|node| condition.is_reported(&status, node))
            {
                return Err(format!("{:?}", status.problems()));
            }
            Ok(())
        };
        wait_for(&format!("{condition:?}"), PATIENCE, is_reported)
            .await
            .unwrap();

        sleep(HEALTH_CHECK_TIME).await;
        sign().await;
    }
}

#[tokio::test]
#[ignore = "needs FUSE and HAProxy"]
async fn a_condition_on_all_nodes_loses_no_signature() {
    let (mut world, disks) = create_world().await;
    world.cluster.start().await.unwrap();

    signs_in_every_condition(&world, &disks).await;
}

#[tokio::test]
#[ignore = "needs FUSE and HAProxy"]
async fn a_condition_on_a_single_node_loses_no_signature() {
    let (mut world, disks) = create_world().await;
    world.start(1);
    let member = world.cluster.wait_for_status(1).await.unwrap().facts.member;
    world
        .quorate(1, &["cluster", "bootstrap", "--single", &member])
        .await;
    world.ready().await;

    let key = world.key(Curve::Ed25519).to_string();
    let enroll = ["key", "enroll", &key, "--yes", "--any-chain-from", "0"];
    world.quorate(1, &enroll).await;

    signs_in_every_condition(&world, &disks).await;
}

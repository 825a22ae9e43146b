//! A three-node cluster with mock hardware signers. Devices are assigned in node order, and any
//! remaining nodes are voting-only.

use std::fs;
use std::sync::Arc;

use cli::dev::config::Plan;
use raft_store::disk::write_atomically;
use status::Code;
use tempfile::TempDir;
use test_kit::device::{Device, DeviceFault, Model};
use test_kit::wait_for;
use tezos::{Curve, PublicKey, SecretKey};

use crate::support::world::{Outcome, PATIENCE, World, attestation, plan};

/// Timeouts for tests that count requests, long enough that a busy machine causes no elections or
/// late responses.
pub(super) const LONG_TIMEOUTS: &str = "[times]\nelection_max_ms = 2000\nleader_wait_ms = 4000\nno_leader_grace_ms = 5000\n\
                                  hello_interval_ms = 1000\nheartbeat_ms = 400\nelection_min_ms = 900\nsign_timeout_ms = 5000\ndeadline_ms = 8000";

/// Long election timeouts, but the default timeout for a device.
pub(super) const LONG_ELECTION_TIMEOUTS: &str = "[times]\nelection_max_ms = 2000\nleader_wait_ms = 4000\nno_leader_grace_ms = 5000\n\
                                      hello_interval_ms = 1000\ndeadline_ms = 8000";

pub(super) struct DeviceCluster {
    pub(super) world: World,
    pub(super) devices: Vec<Arc<Device>>,
    _sockets: TempDir,
}

impl DeviceCluster {
    pub(super) async fn start(models: &[Model], curves: &[Curve], settings: &'static str) -> Self {
        let secrets: Arc<[_]> = curves
            .iter()
            .map(|curve| SecretKey::generate(*curve).unwrap())
            .collect();

        let sockets = tempfile::tempdir_in("/var/tmp").unwrap();
        let devices = Vec::from_iter(models.iter().enumerate().map(|(index, model)| {
            let address = match model {
                Model::Ledger => format!("unix:{}/{index}", sockets.path().display()),
                Model::OctezSigner | Model::Russignol => "tcp://127.0.0.1:0".to_owned(),
                Model::Tezsign | Model::Signatory | Model::SignatoryDynamodb | Model::Tacoinfra => {
                    "http://127.0.0.1:0".to_owned()
                }
            };
            Device::start(*model, &address, Arc::clone(&secrets))
        }));

        let public_keys: Vec<_> = secrets
            .iter()
            .map(|secret| secret.public_key().to_string())
            .collect();
        let keys = public_keys.join("\n");
        let plan = Plan {
            settings,
            ..plan(curves)
        };
        let mut world = World::stopped(plan, |dir| {
            write_atomically(&dir.join("public-keys"), &[keys.as_bytes()]).unwrap()
        })
        .await;

        for (index, node) in world.cluster.nodes().iter().enumerate() {
            let mut text = fs::read_to_string(node.config()).unwrap();
            text.truncate(text.find("[[keystore]]").unwrap());
            if let Some(device) = devices.get(index) {
                // One table for each key, as `quorate key add` writes them.
                for key in world.cluster.keys() {
                    text += &format!(
                        "[[keystore]]\nbackend = 'signer'\naddress = '{}'\nkeys = ['{}']\n",
                        device.address,
                        key.hash()
                    );
                }
            }
            write_atomically(&node.config(), &[text.as_bytes()]).unwrap();
        }

        world.cluster.start().await.unwrap();
        let fixture = Self {
            world,
            devices,
            _sockets: sockets,
        };
        fixture.reload().await;
        fixture
    }

    pub(super) fn key(&self) -> PublicKey {
        self.world.cluster.keys()[0].clone()
    }

    pub(super) fn device(&self, node: u64) -> &Device {
        &self.devices[usize::try_from(node).unwrap() - 1]
    }

    pub(super) fn set_all_faults(&self, fault: Option<DeviceFault>) {
        for device in &self.devices {
            device.state().fault = fault;
        }
    }

    /// Runs `key reload` on each node, then waits until every node knows which devices work and
    /// the leader is a node with a working device.
    pub(super) async fn reload(&self) {
        let works = |id: u64| {
            (1..)
                .zip(&self.devices)
                .any(|(node, device)| node == id && device.state().fault.is_none())
        };

        for id in 1..=3 {
            self.world.run_command(id, &["key", "reload"]).await;
        }

        for id in 1..=3 {
            let has_converged = async || {
                let status = self.world.cluster.status(id).await.unwrap();
                let is_accurate = status
                    .nodes
                    .iter()
                    .all(|node| node.can_sign.values().all(|can| *can == works(node.id.0)));
                // Faults are published on their own schedule, so they can lag behind `can_sign`.
                // Those of a device that can't sign have a different code.
                let has_outdated_fault = status.problems().iter().any(|problem| {
                    problem.code == Code::Setting && problem.diagnosis.contains(", the signer at")
                });
                is_accurate
                    && !has_outdated_fault
                    && !status.settling
                    && status.leader.is_some_and(|leader| works(leader.0))
            };
            wait_for("the nodes to know the devices", PATIENCE, has_converged)
                .await
                .unwrap();
        }
    }

    /// Requests the next attestation from node 3, retrying after a 502. Also returns the message.
    pub(super) async fn try_attest(&mut self) -> (Vec<u8>, Outcome) {
        let message = attestation(&self.key(), self.world.next_level_round(), 0);
        let outcome = self
            .world
            .sign_with_retry(&[3], &self.key(), &message)
            .await;
        (message, outcome)
    }

    /// Requests the next attestation, asserts that it is signed, and returns the message.
    pub(super) async fn attest(&mut self) -> Vec<u8> {
        let (message, outcome) = self.try_attest().await;
        outcome.signature();
        message
    }

    /// Returns the node whose device signs the next attestation.
    pub(super) async fn signing_node(&mut self) -> u64 {
        let message = self.attest().await;
        let leader = self.world.leader().await;

        // If both devices signed, prefer the leader's.
        (1..=2)
            .max_by_key(|id| {
                let has_signed = self.device(*id).state().signed.contains(&message);
                (has_signed, *id == leader)
            })
            .unwrap()
    }

    /// Waits until the cluster status on node 3 contains `text`.
    pub(super) async fn wait_for_status(&self, text: &str) {
        let poll = || async {
            let screen = self.world.cluster.status(3).await.unwrap().cluster_screen();
            if screen.contains(text) {
                return Ok(());
            }

            // Poll slowly, because this can take half a minute and other tests need the CPU.
            tokio::time::sleep(PATIENCE / 150).await;
            Err(screen)
        };
        wait_for(text, PATIENCE * 2, poll).await.unwrap();
    }

    pub(super) fn assert_no_complaints(&self) {
        for device in &self.devices {
            assert_eq!(device.state().complaints, [""; 0]);
        }
    }
}

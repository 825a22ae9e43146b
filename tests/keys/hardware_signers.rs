//! Keys in hardware signers, tested with real nodes in front of mock devices.

mod fixture;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

use cli::dev::message::consensus;
use futures_util::future::join_all;
use rustix::process::Signal;
use serde_json::json;
use status::Code;
use test_kit::device::{DeviceFault, JUMP_MAX, Model};
use test_kit::octez_node::MockOctezNode;
use test_kit::wait_for;
use tezos::{Curve, Kind};

use self::fixture::{DeviceCluster, LONG_ELECTION_TIMEOUTS, LONG_TIMEOUTS};
use crate::support::raw;
use crate::support::registration::request_registration_proof;
use crate::support::world::{CHAIN, CURVES, Outcome, PATIENCE, attestation, level_round, quoted};

/// The first byte of an operation. Nodes also send operations to check that a device works.
const OPERATION_MAGIC_BYTE: u8 = 3;

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Checks guarantees P1 to P3 once for each device, while it is the only one that works.
async fn assert_guarantees(models: &[Model], curves: &[Curve]) {
    let mut fixture = DeviceCluster::start(models, curves, LONG_TIMEOUTS).await;

    for device in fixture.devices.clone() {
        fixture.set_all_faults(Some(DeviceFault::Off));
        device.state().fault = None;
        device.state().delay = ms(20);
        fixture.reload().await;

        let at = fixture.world.next_level_round();
        for kind in Kind::ALL {
            let check_key = async |key: &tezos::PublicKey| {
                let [message, other] =
                    [0, 1].map(|content| consensus(key.curve(), *kind, CHAIN, at, content));

                let sign_via = async |id| {
                    fixture
                        .world
                        .sign_with_retry(&[id], key, &message)
                        .await
                        .signature()
                };
                let signatures = [
                    join_all([1, 2, 3].map(sign_via)).await,
                    join_all([1, 2, 3].map(sign_via)).await,
                ]
                .concat();
                assert!(
                    signatures
                        .iter()
                        .all(|signature| *signature == signatures[0])
                );

                fixture
                    .world
                    .sign_with_retry(&[3], key, &other)
                    .await
                    .conflict();
            };
            join_all(fixture.world.cluster.keys().iter().map(check_key)).await;
        }

        let requests = device
            .state()
            .requests
            .iter()
            .filter(|message| message[0] != OPERATION_MAGIC_BYTE)
            .count();
        assert_eq!(
            requests,
            3 * curves.len(),
            "a retry or a conflicting request reached {device:?}"
        );
    }

    fixture.assert_no_complaints();
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn signers_of_all_curves_uphold_the_guarantees() {
    assert_guarantees(
        &[
            Model::Signatory,
            Model::SignatoryDynamodb,
            Model::OctezSigner,
        ],
        &CURVES,
    )
    .await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_device_signs_for_a_baker_with_a_newer_signature_version() {
    let models = [Model::OctezSigner; 3];
    let mut fixture = DeviceCluster::start(&models, &[Curve::Bls12_381], LONG_TIMEOUTS).await;
    let key = fixture.key();
    let message = attestation(&key, fixture.world.next_level_round(), 0);

    let request = raw::post(
        &format!("/keys/{}?version=4", key.hash()),
        &quoted(&message),
    );
    let response = raw::exchange_until_decided(fixture.world.port(1), &request).await;
    assert_eq!(response.status, 200, "{}", response.body);
    fixture.assert_no_complaints();
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_device_is_never_asked_for_a_registration_proof() {
    let models = [Model::OctezSigner];
    let fixture = DeviceCluster::start(&models, &[Curve::Ed25519], LONG_TIMEOUTS).await;

    let (succeeded, output) = request_registration_proof(&fixture.world, 1, &fixture.key()).await;
    assert!(
        !succeeded && output.contains("device's own tools"),
        "{output}"
    );

    let device = fixture.device(1);
    let is_proof = |message: &Vec<u8>| message.starts_with(b"Tezos");
    assert!(!device.state().requests.iter().any(is_proof));
}

#[tokio::test]
async fn devices_that_refuse_repeats_uphold_the_guarantees() {
    assert_guarantees(&[Model::Tezsign, Model::Russignol], &[Curve::Bls12_381]).await;
    assert_guarantees(
        &[Model::Ledger, Model::Tacoinfra],
        &[Curve::Secp256k1, Curve::P256],
    )
    .await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn the_only_device_stays_in_service_after_delays_and_refusals() {
    let mut fixture = DeviceCluster::start(&[Model::Ledger], &[Curve::Ed25519], "").await;

    for delay in [229, 465, 787, 878, 1_500, 3_000] {
        fixture.device(1).state().next_delay = Some(ms(delay));
        let message = fixture.attest().await;
        assert_eq!(fixture.device(1).request_count(&message), 1, "{delay} ms");
    }

    for _ in 0..3 {
        fixture.set_all_faults(Some(DeviceFault::Refuses));
        let (_, outcome) = fixture.try_attest().await;
        std::assert_matches!(outcome, Outcome::Refused(500, text) if text.contains("stale level/round"));
    }

    fixture.set_all_faults(None);
    fixture.attest().await;
    fixture.wait_for_status("Only n1 has keys").await;
    fixture.assert_no_complaints();
}

/// Nothing runs `key reload` between failures, so the spare may still be marked as failed when it
/// is needed. Failover times are checked in the simulator.
#[tokio::test]
#[ignore = "in test-rest"]
async fn no_level_is_lost_while_one_slow_device_fails() {
    use DeviceFault::{CutAnswer, Hangs, Locked, Off, Refuses, Unplugged, WrongSignature};

    let mut fixture = DeviceCluster::start(
        &[Model::Ledger, Model::Tezsign],
        &[Curve::Ed25519],
        LONG_ELECTION_TIMEOUTS,
    )
    .await;

    for (fault, delay) in [
        (Refuses, 800),
        (Refuses, 800),
        (Unplugged, 800),
        (Locked, 800),
        (Hangs, 878),
        (Hangs, 10),
        (Off, 10),
        (WrongSignature, 10),
        (CutAnswer, 10),
    ] {
        for device in &fixture.devices {
            device.state().delay = ms(delay);
        }
        let broken = fixture.signing_node().await;
        let spare = 3 - broken;
        fixture.device(broken).state().fault = Some(fault);

        let started = Instant::now();
        let message = fixture.attest().await;
        println!(
            "{fault:?}, with a device latency of {delay} ms: {:?}",
            started.elapsed()
        );
        assert!(fixture.device(broken).request_count(&message) <= 1);
        assert_eq!(fixture.device(spare).request_count(&message), 1);

        // A slow disk may have caused a leader change before the request.
        if fixture.device(broken).request_count(&message) == 0 && fault != Off {
            fixture.set_all_faults(None);
            continue;
        }

        let problem = format!("reports: the signer at {}", fixture.device(broken).address);
        fixture.wait_for_status(&problem).await;
        fixture
            .wait_for_status("Fault tolerance: 0 nodes. Another")
            .await;

        fixture.set_all_faults(None);
        wait_for("the device to recover", PATIENCE, async || {
            fixture.world.cluster.key_reports(broken).await.unwrap()[0].loaded
        })
        .await
        .unwrap();
    }
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_late_signature_is_used_if_the_spare_is_broken() {
    let mut fixture = DeviceCluster::start(
        &[Model::Ledger; 2],
        &[Curve::Ed25519, Curve::P256],
        LONG_ELECTION_TIMEOUTS,
    )
    .await;
    let healthy = fixture.signing_node().await;
    fixture.device(3 - healthy).state().fault = Some(DeviceFault::Refuses);

    for _ in 0..2 {
        fixture.device(healthy).state().next_delay = Some(ms(2_500));
        let message = fixture.attest().await;
        assert_eq!(fixture.device(healthy).request_count(&message), 1);
    }
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_ledger_that_refuses_an_outdated_preattestation_stays_in_service() {
    let mut fixture =
        DeviceCluster::start(&[Model::Ledger; 2], &[Curve::Ed25519], LONG_TIMEOUTS).await;
    let key = fixture.key();
    let at = fixture.world.next_level_round();
    fixture
        .world
        .sign_with_retry(&[3], &key, &attestation(&key, at, 0))
        .await
        .signature();

    let outdated = consensus(key.curve(), Kind::Preattestation, CHAIN, at, 0);
    let outcome = fixture.world.sign_with_retry(&[3], &key, &outdated).await;
    std::assert_matches!(&outcome, Outcome::Refused(500, text) if text.contains("no action is needed"));
    assert_eq!(
        fixture.device(1).request_count(&outdated) + fixture.device(2).request_count(&outdated),
        1
    );
    fixture.world.quorate(3, &["key", "check"]).await;
}

#[tokio::test]
async fn the_spare_signs_what_a_dead_leader_never_released() {
    let mut fixture = DeviceCluster::start(&[Model::Ledger; 2], &[Curve::P256], "").await;

    // SIGSTOP simulates a power failure, because neither closes the node's connections.
    for (signal, delay) in [(Signal::KILL, 465), (Signal::STOP, 800)] {
        fixture.reload().await;
        fixture.wait_for_status("Fault tolerance: 1 node.").await;
        for device in &fixture.devices {
            device.state().delay = ms(delay);
        }

        let key = fixture.key();
        let message = attestation(&key, fixture.world.next_level_round(), 0);
        let crash_leader = async {
            let leader =
                || (1..=2).find(|id| fixture.device(*id).state().signed.contains(&message));
            wait_for("a device to sign", PATIENCE, async || leader().is_some())
                .await
                .unwrap();

            let leader = leader().unwrap();
            fixture.world.node(leader).signal(signal).unwrap();
            leader
        };
        let (outcome, leader) = tokio::join!(
            fixture.world.sign_with_retry(&[3], &key, &message),
            crash_leader
        );

        let signature = outcome.signature();
        fixture.attest().await;
        assert!(key.verify(&message, &signature).is_ok());
        assert_eq!(fixture.device(leader).request_count(&message), 1);

        fixture.world.kill(leader);
        fixture.world.start(leader);
        fixture.world.ready().await;
    }
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_message_that_all_devices_refuse_does_not_block_the_next() {
    let mut fixture =
        DeviceCluster::start(&[Model::Tezsign; 2], &[Curve::Bls12_381], LONG_TIMEOUTS).await;

    for _ in 0..3 {
        fixture.set_all_faults(Some(DeviceFault::Refuses));
        let (message, outcome) = fixture.try_attest().await;
        std::assert_matches!(outcome, Outcome::Refused(500, _));
        assert_eq!(
            [1, 2].map(|id| fixture.device(id).request_count(&message)),
            [1, 1]
        );

        fixture.set_all_faults(None);
        fixture.attest().await;
    }

    fixture.wait_for_status("quorate key reload").await;
    let (succeeded, output) = fixture.world.run_command(3, &["key", "check"]).await;
    assert!(!succeeded, "{output}");

    fixture.reload().await;
    fixture.wait_for_status("Fault tolerance: 1 node.").await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_failed_spare_is_reported_without_a_signing_request() {
    let fixture = DeviceCluster::start(
        &[Model::Ledger, Model::Tezsign, Model::Signatory],
        &[Curve::Ed25519],
        "",
    )
    .await;

    fixture.device(1).state().fault = Some(DeviceFault::Unplugged);
    fixture.device(2).state().fault = Some(DeviceFault::Locked);
    let started = Instant::now();
    fixture.wait_for_status("no device); plug in").await;
    fixture.wait_for_status("; unlock its device").await;
    // The 35-second limit is checked in the simulator, because this machine may be busy.
    println!("both failures were reported after {:?}", started.elapsed());

    for device in &fixture.devices {
        for message in &device.state().requests {
            assert_eq!(message[0], OPERATION_MAGIC_BYTE);
        }
    }

    fixture.set_all_faults(None);
    fixture.wait_for_status("Fault tolerance: 1 node.").await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn leader_rotation_uses_each_device_and_detects_a_broken_one() {
    let mut fixture = DeviceCluster::start(
        &[Model::Russignol; 3],
        &[Curve::Bls12_381],
        "times.turn_ms = 200",
    )
    .await;
    let started = Instant::now();

    // Sign only four levels per term, so that no device sees a large jump on a busy machine.
    for _ in 0..=JUMP_MAX / 4 {
        let term =
            async |fixture: &DeviceCluster| fixture.world.cluster.status(1).await.unwrap().term;
        let before = term(&fixture).await;
        for _ in 0..4 {
            fixture.attest().await;
        }
        wait_for("leadership to rotate", PATIENCE, async || {
            term(&fixture).await > before
        })
        .await
        .unwrap();
    }
    for device in &fixture.devices {
        assert!(!device.state().signed.is_empty());
    }
    fixture.assert_no_complaints();

    fixture.device(2).state().fault = Some(DeviceFault::Refuses);
    let key = fixture.key();
    let level = fixture.world.next_level_round().level.get();
    for message in crate::support::world::rounds(level).map(|at| attestation(&key, at, 0)) {
        fixture
            .world
            .sign_with_retry(&[1], &key, &message)
            .await
            .signature();
        if fixture.device(2).request_count(&message) > 0 || started.elapsed() > PATIENCE * 4 {
            break;
        }
    }
    fixture.wait_for_status("did not sign attestation").await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_voting_only_node_is_healthy_and_operations_cause_no_failover() {
    let fixture = DeviceCluster::start(
        &[Model::Tezsign, Model::OctezSigner],
        &[Curve::Bls12_381],
        LONG_TIMEOUTS,
    )
    .await;
    let world = &fixture.world;
    let key = fixture.key();
    let hash = key.hash().to_string();

    let check = world.quorate(3, &["key", "check"]).await;
    assert!(check.contains("n2  can sign\n  n3  voting only"));
    let status = world.quorate(3, &["cluster", "status"]).await;
    assert!(status.contains("voting only"), "{status}");

    // Any cluster that has just been created gets these reminders.
    let reminders = [
        Code::NotWatched,
        Code::NotAsked,
        Code::NoBackup,
        Code::NoAlert,
    ];
    for problem in world.cluster.status(3).await.unwrap().problems() {
        // A busy test machine can have a slow disk or high latency.
        let is_load = matches!(problem.code, Code::DiskSlow | Code::TooFar);
        assert!(is_load || reminders.contains(&problem.code), "{problem}");
    }

    for (path, text) in [("/", "voting only"), ("/metrics", "quorate_votes_only 1")] {
        let response = raw::exchange(world.node(3).ports().ops, &raw::get(path)).await;
        assert!(response.body.contains(text));
    }

    for (args, reason) in [
        ("key generate ed25519", "cannot store keys"),
        ("key import", "cannot store keys"),
        ("key delete KEY --yes", "is in a hardware signer"),
        ("key prove-possession KEY", "device's own tools"),
        (
            "key edit KEY --signatures deterministic --yes",
            "cannot sign deterministically",
        ),
    ] {
        let (succeeded, output) = world
            .run_command(1, &Vec::from_iter(args.replace("KEY", &hash).split(' ')))
            .await;
        assert!(!succeeded && output.contains(reason), "{args}: {output}");
    }

    world
        .quorate(
            1,
            &["key", "edit", &hash, "--operation", "failing_noop", "--yes"],
        )
        .await;
    let noop = [&[3][..], &[9; 32], &[17, 0, 0, 0, 1, 7]].concat();

    // TezSign refuses operations and octez-signer signs them. Neither causes a leader change.
    for (leader, expected_status) in [(1, 500), (2, 200)] {
        fixture.device(3 - leader).state().fault = Some(DeviceFault::Off);
        fixture.reload().await;
        fixture.set_all_faults(None);
        fixture.reload().await;

        let response =
            raw::exchange(world.port(3), &crate::support::world::post(&key, &noop)).await;
        assert_eq!(response.status, expected_status);
        assert_eq!(fixture.device(leader).request_count(&noop), 1);
        world.quorate(3, &["key", "check"]).await;
        assert_eq!(world.leader().await, leader);
    }
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn check_fails_if_others_can_reach_the_signer() {
    let fixture = DeviceCluster::start(&[Model::Ledger], &[Curve::Ed25519], "").await;
    let check = async || fixture.world.run_command(1, &["check", "--all"]).await.1;
    assert!(check().await.contains("ok: no other host can reach"));

    let socket = std::path::Path::new(fixture.device(1).address.strip_prefix("unix:").unwrap());
    for path in socket.ancestors().take(2) {
        fs::set_permissions(path, Permissions::from_mode(0o777)).unwrap();
    }
    assert!(check().await.contains("is open to every user"));
    fixture
        .wait_for_status("Your stake is at risk: On n1, a baker can bypass Quorate")
        .await;

    let open = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
    let port = open.local_addr().unwrap().port();
    let file = fixture.world.node(1).config();
    let text = fs::read_to_string(&file).unwrap().replace(
        &fixture.device(1).address,
        &format!("http://127.0.0.1:{port}"),
    );
    raft_store::disk::write_atomically(&file, &[text.as_bytes()]).unwrap();

    let (succeeded, output) = fixture.world.run_command(1, &["check"]).await;
    let expected =
        format!("[slashing risk] The signer at http://127.0.0.1:{port} is open to other hosts");
    assert!(!succeeded && output.contains(&expected), "{output}");
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn levels_that_a_locked_device_never_signed_are_a_gap_r24() {
    let chain = MockOctezNode::start(CHAIN, 100);
    chain.facts().has_empty_blocks = true;
    let settings = format!("octez_node = '{}'", chain.head()).leak();
    let fixture = DeviceCluster::start(&[Model::Tezsign], &[Curve::Bls12_381], settings).await;
    let key = fixture.key();
    let request = async |kind, level| {
        chain.facts().level = level;
        let message = consensus(key.curve(), kind, CHAIN, level_round(level, 0), 0);
        fixture.world.sign_with_retry(&[1], &key, &message).await
    };
    request(Kind::Attestation, 100).await.signature();

    // The baker's requests are never a gap apart.
    fixture.device(1).state().forbidden = Some("locked");
    for level in [110, 125, 140] {
        chain.facts().level = level;
        let message = attestation(&key, level_round(level, 0), 0);
        let is_granted = async || {
            let outcome = fixture.world.try_sign(&[1], &key, &message).await;
            assert!(!matches!(outcome, Outcome::Signed(_)));
            fixture.device(1).request_count(&message) > 0
        };
        wait_for("the grant", PATIENCE, is_granted).await.unwrap();
    }
    let metadata = json!({ "consensus_key": key.hash() });
    let operation = json!({ "contents": [{ "kind": "attestation", "metadata": metadata }] });
    chain.stub("blocks/140/operations/0", json!([operation]));

    fixture.device(1).state().forbidden = None;
    fixture.reload().await;
    request(Kind::Attestation, 141).await.signature();
    let refusal = request(Kind::Block, 142).await.conflict();
    // The pause counts from the attestation or from the block, depending on who starts it.
    assert!(
        refusal.contains("at level 171") || refusal.contains("at level 172"),
        "{refusal}"
    );
}

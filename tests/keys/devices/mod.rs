//! Keys in hardware signers, tested with real nodes in front of mock devices.

mod bakery;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

use cli::dev::message::consensus;
use futures_util::future::join_all;
use rustix::process::Signal;
use status::Code;
use test_kit::device::{JUMP_MAX, Model, Trouble};
use test_kit::wait_for;
use tezos::{Curve, Kind};

use self::bakery::{Bakery, NO_ELECTION, PATIENT};
use crate::support::raw;
use crate::support::world::{CHAIN, CURVES, Outcome, PATIENCE, attestation};

/// The first byte of an operation. Nodes also send operations to check that a device works.
const OPERATION_MAGIC_BYTE: u8 = 3;

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Checks guarantees P1 to P3 once for each device, while it is the only one that works.
async fn keeps_the_promises(models: &[Model], curves: &[Curve]) {
    let mut bakery = Bakery::start(models, curves, PATIENT).await;

    for device in bakery.devices.clone() {
        bakery.set_all(Some(Trouble::Off));
        device.state().trouble = None;
        device.state().delay = ms(20);
        bakery.reload().await;

        let at = bakery.world.next_level_round();
        for kind in Kind::ALL {
            let ask = async |key: &tezos::PublicKey| {
                let [message, other] =
                    [0, 1].map(|content| consensus(key.curve(), *kind, CHAIN, at, content));

                let on = async |id| bakery.world.insist(&[id], key, &message).await.signature();
                let signatures = [
                    join_all([1, 2, 3].map(on)).await,
                    join_all([1, 2, 3].map(on)).await,
                ]
                .concat();
                assert!(
                    signatures
                        .iter()
                        .all(|signature| *signature == signatures[0])
                );

                bakery.world.insist(&[3], key, &other).await.conflict();
            };
            join_all(bakery.world.cluster.keys().iter().map(ask)).await;
        }

        let asked = device
            .state()
            .asked
            .iter()
            .filter(|message| message[0] != OPERATION_MAGIC_BYTE)
            .count();
        assert_eq!(
            asked,
            3 * curves.len(),
            "a retry or a conflicting request reached {device:?}"
        );
    }

    bakery.has_no_complaints();
}

#[tokio::test]
async fn signers_of_all_curves_keep_the_promises() {
    keeps_the_promises(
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
async fn devices_that_refuse_repeats_keep_the_promises() {
    keeps_the_promises(&[Model::Tezsign, Model::Russignol], &[Curve::Bls12_381]).await;
    keeps_the_promises(
        &[Model::Ledger, Model::Tacoinfra],
        &[Curve::Secp256k1, Curve::P256],
    )
    .await;
}

#[tokio::test]
async fn the_only_device_may_be_slow_late_or_refuse() {
    let mut bakery = Bakery::start(&[Model::Ledger], &[Curve::Ed25519], "").await;

    for delay in [229, 465, 787, 878, 1_500, 3_000] {
        bakery.device(1).state().next_delay = Some(ms(delay));
        let message = bakery.attest().await;
        assert_eq!(bakery.device(1).times_asked(&message), 1, "{delay} ms");
    }

    for _ in 0..3 {
        bakery.set_all(Some(Trouble::Refuses));
        let (_, outcome) = bakery.try_next().await;
        assert!(
            matches!(outcome, Outcome::Refused(500, text) if text.contains("stale level/round"))
        );
    }

    bakery.set_all(None);
    bakery.attest().await;
    bakery.shows("Only n1 has keys").await;
    bakery.has_no_complaints();
}

/// Nothing runs `key reload` between failures, so the spare may still be marked as failed when it
/// is needed. Failover times are checked in the simulator.
#[tokio::test]
async fn no_level_is_lost_while_one_slow_device_fails() {
    use Trouble::{CutAnswer, Hangs, Locked, Off, Refuses, Unplugged, WrongSignature};

    let mut bakery = Bakery::start(
        &[Model::Ledger, Model::Tezsign],
        &[Curve::Ed25519],
        NO_ELECTION,
    )
    .await;

    for (trouble, delay) in [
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
        for device in &bakery.devices {
            device.state().delay = ms(delay);
        }
        let broken = bakery.signing().await;
        let spare = 3 - broken;
        bakery.device(broken).state().trouble = Some(trouble);

        let began = Instant::now();
        let message = bakery.attest().await;
        println!(
            "{trouble:?}, with a device latency of {delay} ms: {:?}",
            began.elapsed()
        );
        assert!(bakery.device(broken).times_asked(&message) <= 1);
        assert_eq!(bakery.device(spare).times_asked(&message), 1);

        // A slow disk may have caused a leader change before the request.
        if bakery.device(broken).times_asked(&message) == 0 && trouble != Off {
            bakery.set_all(None);
            continue;
        }

        let problem = format!("reports: the signer at {}", bakery.device(broken).address);
        bakery.shows(&problem).await;
        bakery.shows("Fault tolerance: 0 nodes. Another").await;

        bakery.set_all(None);
        wait_for("the device to recover", PATIENCE, async || {
            bakery.world.cluster.key_reports(broken).await.unwrap()[0].loaded
        })
        .await
        .unwrap();
    }
}

#[tokio::test]
async fn a_broken_spare_does_not_cost_a_late_signature() {
    let mut bakery = Bakery::start(
        &[Model::Ledger; 2],
        &[Curve::Ed25519, Curve::P256],
        NO_ELECTION,
    )
    .await;
    let good = bakery.signing().await;
    bakery.device(3 - good).state().trouble = Some(Trouble::Refuses);

    for _ in 0..2 {
        bakery.device(good).state().next_delay = Some(ms(2_500));
        let message = bakery.attest().await;
        assert_eq!(bakery.device(good).times_asked(&message), 1);
    }
}

#[tokio::test]
async fn a_ledger_that_refuses_an_outdated_preattestation_stays_in_service() {
    let mut bakery = Bakery::start(&[Model::Ledger; 2], &[Curve::Ed25519], PATIENT).await;
    let key = bakery.key();
    let at = bakery.world.next_level_round();
    bakery
        .world
        .insist(&[3], &key, &attestation(&key, at, 0))
        .await
        .signature();

    let outdated = consensus(key.curve(), Kind::Preattestation, CHAIN, at, 0);
    let outcome = bakery.world.insist(&[3], &key, &outdated).await;
    assert!(
        matches!(&outcome, Outcome::Refused(500, text) if text.contains("no action is needed")),
        "{outcome:?}"
    );
    assert_eq!(
        bakery.device(1).times_asked(&outdated) + bakery.device(2).times_asked(&outdated),
        1
    );
    bakery.world.quorate(3, &["key", "check"]).await;
}

#[tokio::test]
async fn the_spare_signs_what_a_dead_leader_never_released() {
    let mut bakery = Bakery::start(&[Model::Ledger; 2], &[Curve::P256], "").await;

    // SIGSTOP simulates a power failure, because neither closes the node's connections.
    for (signal, delay) in [(Signal::KILL, 465), (Signal::STOP, 800)] {
        bakery.reload().await;
        bakery.shows("Fault tolerance: 1 node.").await;
        for device in &bakery.devices {
            device.state().delay = ms(delay);
        }

        let key = bakery.key();
        let message = attestation(&key, bakery.world.next_level_round(), 0);
        let end = async {
            let leader = || (1..=2).find(|id| bakery.device(*id).state().signed.contains(&message));
            wait_for("a device to sign", PATIENCE, async || leader().is_some())
                .await
                .unwrap();

            let leader = leader().unwrap();
            bakery.world.node(leader).signal(signal).unwrap();
            leader
        };
        let (outcome, leader) = tokio::join!(bakery.world.insist(&[3], &key, &message), end);

        let signature = outcome.signature();
        bakery.attest().await;
        assert!(key.verify(&message, &signature).is_ok());
        assert_eq!(bakery.device(leader).times_asked(&message), 1);

        bakery.world.kill(leader);
        bakery.world.start(leader);
        bakery.world.ready().await;
    }
}

#[tokio::test]
async fn a_message_that_all_devices_refuse_costs_only_itself() {
    let mut bakery = Bakery::start(&[Model::Tezsign; 2], &[Curve::Bls12_381], PATIENT).await;

    for _ in 0..3 {
        bakery.set_all(Some(Trouble::Refuses));
        let (message, outcome) = bakery.try_next().await;
        assert!(matches!(outcome, Outcome::Refused(500, _)), "{outcome:?}");
        assert_eq!(
            [1, 2].map(|id| bakery.device(id).times_asked(&message)),
            [1, 1]
        );

        bakery.set_all(None);
        bakery.attest().await;
    }

    bakery.shows("quorate key reload").await;
    let (succeeded, output) = bakery.world.said(3, &["key", "check"]).await;
    assert!(!succeeded, "{output}");

    bakery.reload().await;
    bakery.shows("Fault tolerance: 1 node.").await;
}

#[tokio::test]
async fn a_dead_spare_shows_without_a_request() {
    let bakery = Bakery::start(
        &[Model::Ledger, Model::Tezsign, Model::Signatory],
        &[Curve::Ed25519],
        "",
    )
    .await;

    bakery.device(1).state().trouble = Some(Trouble::Unplugged);
    bakery.device(2).state().trouble = Some(Trouble::Locked);
    let began = Instant::now();
    bakery.shows("no device); plug in").await;
    bakery.shows("; unlock its device").await;
    // The 35-second limit is checked in the simulator, because this machine may be busy.
    println!("both failures were reported after {:?}", began.elapsed());

    for device in &bakery.devices {
        for message in &device.state().asked {
            assert_eq!(message[0], OPERATION_MAGIC_BYTE);
        }
    }

    bakery.set_all(None);
    bakery.shows("Fault tolerance: 1 node.").await;
}

#[tokio::test]
async fn turns_use_each_device_and_find_a_broken_one() {
    let mut bakery = Bakery::start(
        &[Model::Russignol; 3],
        &[Curve::Bls12_381],
        "times.turn_ms = 200",
    )
    .await;
    let began = Instant::now();

    // Sign only four levels per term, so that no device sees a large jump on a busy machine.
    for _ in 0..=JUMP_MAX / 4 {
        let term = async |bakery: &Bakery| bakery.world.cluster.status(1).await.unwrap().term;
        let before = term(&bakery).await;
        for _ in 0..4 {
            bakery.attest().await;
        }
        wait_for("leadership to rotate", PATIENCE, async || {
            term(&bakery).await > before
        })
        .await
        .unwrap();
    }
    for device in &bakery.devices {
        assert!(!device.state().signed.is_empty());
    }
    bakery.has_no_complaints();

    bakery.device(2).state().trouble = Some(Trouble::Refuses);
    let key = bakery.key();
    let level = bakery.world.next_level_round().level.get();
    for message in crate::support::world::rounds(level).map(|at| attestation(&key, at, 0)) {
        bakery.world.insist(&[1], &key, &message).await.signature();
        if bakery.device(2).times_asked(&message) > 0 || began.elapsed() > PATIENCE * 4 {
            break;
        }
    }
    bakery.shows("did not sign attestation").await;
}

#[tokio::test]
async fn a_voter_is_no_problem_and_an_operation_moves_no_leader() {
    let bakery = Bakery::start(
        &[Model::Tezsign, Model::OctezSigner],
        &[Curve::Bls12_381],
        PATIENT,
    )
    .await;
    let world = &bakery.world;
    let key = bakery.key();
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

    for (words, why) in [
        ("key generate ed25519", "cannot store keys"),
        ("key import", "cannot store keys"),
        ("key delete KEY --yes", "is in a hardware signer"),
        ("key prove-possession KEY", "device's own tools"),
        (
            "key edit KEY --signatures deterministic --yes",
            "cannot sign deterministically",
        ),
    ] {
        let (is_ok, said) = world
            .said(1, &Vec::from_iter(words.replace("KEY", &hash).split(' ')))
            .await;
        assert!(!is_ok && said.contains(why), "{words}: {said}");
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
        bakery.device(3 - leader).state().trouble = Some(Trouble::Off);
        bakery.reload().await;
        bakery.set_all(None);
        bakery.reload().await;

        let answer = raw::exchange(world.port(3), &crate::support::world::post(&key, &noop)).await;
        assert_eq!(answer.status, expected_status);
        assert_eq!(bakery.device(leader).times_asked(&noop), 1);
        world.quorate(3, &["key", "check"]).await;
        assert_eq!(world.leader().await, leader);
    }
}

#[tokio::test]
async fn check_fails_if_others_can_ask_the_signer() {
    let bakery = Bakery::start(&[Model::Ledger], &[Curve::Ed25519], "").await;
    let check = async || bakery.world.said(1, &["check", "--all"]).await.1;
    assert!(check().await.contains("ok: no other host can reach"));

    let socket = std::path::Path::new(bakery.device(1).address.strip_prefix("unix:").unwrap());
    for path in socket.ancestors().take(2) {
        fs::set_permissions(path, Permissions::from_mode(0o777)).unwrap();
    }
    assert!(check().await.contains("is open to every user"));
    bakery.shows("On n1, a baker can bypass Quorate").await;

    let open = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
    let port = open.local_addr().unwrap().port();
    let file = bakery.world.node(1).config();
    let text = fs::read_to_string(&file).unwrap().replace(
        &bakery.device(1).address,
        &format!("http://127.0.0.1:{port}"),
    );
    raft_store::disk::write_atomically(&file, &[text.as_bytes()]).unwrap();

    let (is_ok, said) = bakery.world.said(1, &["check"]).await;
    let first_problem = said.lines().find(|line| line.starts_with("1. "));
    let expected = format!("http://127.0.0.1:{port} is open to other hosts");
    assert!(
        !is_ok && first_problem.is_some_and(|line| line.contains(&expected)),
        "{said}"
    );
}

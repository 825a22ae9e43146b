//! Tests `setup` and `join` with keys that are held in hardware signers.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use serde_json::json;
use test_kit::device::{Device, DeviceFault, Model};
use test_kit::wait_for_blocking;
use tezos::{Curve, SecretKey};

use super::site::Site;
use super::{AUTHORIZED_KEY, INVITE, READY};
use crate::support::world::{PATIENCE, quorate};

const ENROLL: &str = " ... bypasses Quorate ... (yes/no): «yes» ... minutes.";

/// Gives the baker a consensus key and a companion key that no other test has.
fn site_with_bls_keys() -> (Site, Arc<[SecretKey]>) {
    let site = Site::new();
    let keys = [(); 2].map(|()| SecretKey::generate(Curve::Bls12_381).unwrap());
    for (path, key) in ["$BAKER/consensus_key", "$BAKER/companion_key"]
        .into_iter()
        .zip(&keys)
    {
        site.stub_rpc(
            path,
            &json!({ "active": { "pkh": key.public_key().hash() } }),
        );
    }
    (site, keys.into())
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

#[test]
#[ignore = "in test-rest"]
fn setup_finds_a_device_and_the_third_machine_only_votes() {
    let (site, keys) = site_with_bls_keys();
    site.write(
        1,
        "card",
        &format!("{}\n{}", *keys[0].reveal(), *keys[1].reveal()),
    );
    let mut command = Command::new(Path::new(quorate()).with_file_name("stand-in-signer"));
    command
        .args(["russignol", "tcp://127.0.0.1:0"])
        .arg(site.path(1, "card"))
        .stdout(Stdio::piped());
    let mut process = KillOnDrop(
        command
            .spawn()
            .expect("the mock signer is missing; run `cargo build -p test-kit`"),
    );

    let first = BufReader::new(process.0.stdout.take().unwrap())
        .lines()
        .next()
        .unwrap()
        .unwrap();
    let second = Device::start(Model::Tezsign, "http://127.0.0.1:0", Arc::clone(&keys));

    let found = format!(
        "... [later]: «»
        ... [new]: «import» ...
        Signatory? (yes/no): «yes»
          Found the key at {first}.
        Signer address (or none) [{first}]: «http://127.0.0.1:20090» 20090 is a well-known signer port, ... [{first}]: «»
          Connected ... firewall ... Quorate."
    );
    let setup = site
        .run(1, "setup --octez-node 10.0.0.10 --baker $BAKER")
        .play(&[&found, AUTHORIZED_KEY, ENROLL, INVITE].concat());

    let join_command = setup.join_command();
    site.fails_with(2, &join_command, "--signer none");
    assert!(!site.path(2, "node.toml").exists());

    second.state().fault = Some(DeviceFault::Locked);
    let typed = format!("«{}»", second.address);
    let join = site.run(2, &join_command).play(&format!(
        "... (yes/no): «yes» ... [{first}]: {typed} ... unlock ... [{first}]:"
    ));
    second.state().fault = None;
    join.exits_with(0, &format!("{typed} Connected to the signer. ..."));

    site.run(3, &join_command)
        .exits_with(0, "... (yes/no): «no» This is a voting-only node. ...");
    setup
        .play("... receive a vote in the cluster. ... (yes/no): «yes»")
        .exits_with(0, READY);

    for key in keys.iter() {
        assert!(site.signs_with(key.public_key(), 3, 8_012_371));
    }
    site.wait_for_output(3, "check --all", "ok: the cluster reports no problems");

    site.fails_with(1, "setup --signer none", "may have keys");

    drop(process);
    for key in keys.iter() {
        assert!(site.signs_with(key.public_key(), 3, 8_012_372));
    }
    assert_eq!([1, 2].map(|machine| site.key_file_count(machine)), [0, 0]);
}

#[test]
#[ignore = "in test-rest"]
fn voting_only_node_can_add_a_device_and_recovery_requests_no_fencing_order() {
    let (site, keys) = site_with_bls_keys();
    let devices =
        [(); 3].map(|()| Device::start(Model::Tezsign, "http://127.0.0.1:0", Arc::clone(&keys)));
    let setup = |device: &Device| {
        format!(
            "setup --octez-node 10.0.0.10 --baker $BAKER --yes --signer {}",
            device.address
        )
    };

    let join_command = site.script(1, &setup(&devices[0])).unwrap();
    let join = join_command.trim().strip_prefix("quorate ").unwrap();
    for machine in [2, 3] {
        site.script(machine, &format!("{join} --signer none"))
            .unwrap();
    }
    site.wait_for_problem(3, "check", "no_spare", "Only n1");

    site.script(2, &format!("setup --yes --signer {}", devices[1].address))
        .unwrap();
    site.wait_for_fault_tolerance(3, 1);

    for machine in 1..=3 {
        site.kill(machine);
    }
    site.script(4, &format!("{} --backup ../3/backups", setup(&devices[2])))
        .unwrap();
    site.wait_for_problem(4, "check", "old_node", "cannot stop it");
    assert!(
        site.script(4, "key check")
            .unwrap()
            .contains("n4  can sign")
    );

    // An idle leader appends an entry every 6.5 s. Two entries leave it enough time to request a
    // fencing order several times.
    let applied = || {
        let status: serde_json::Value =
            serde_json::from_str(&site.script(4, "status --json").unwrap()).unwrap();
        status["nodes"][0]["applied"].as_u64().unwrap()
    };
    let before = applied();
    wait_for_blocking("two more log entries", PATIENCE, || applied() >= before + 2).unwrap();

    // The device would have recorded a complaint for each request to sign a fencing order.
    assert_eq!(devices[2].state().complaints, [""; 0]);
}

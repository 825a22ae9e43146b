//! Tests every command that can activate a key against every hazard in the preflight check (R42).

use std::sync::Arc;

use node::admin::KeyReports;
use serde_json::json;
use test_kit::device::{Device, DeviceFault, Model};
use tezos::SecretKey;

use self::Outcome::{Refused, Warned};
use super::site::{Site, UNATTENDED_SETUP};

const ANSWERS: &str = "--octez-node 10.0.0.10 --baker $BAKER --secret-key-file key --yes";
// The key is disabled after each attempt. Overriding that stop must not override any hazard.
const ENROLL: &str = "key enroll $BAKER --chain NetXdQprcVkpaWU=8013000 --override-stop --yes";
const APPLY: &str = "key apply keys.toml --override-stop --yes";
const DISABLE: &str = "key disable $BAKER --yes";
const KEYS_FILE: &str = r#"
[[key]]
public_key = "edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav"
chains = { NetXdQprcVkpaWU = 8013000 }
"#;

/// What a script should see, including a part of the message.
#[derive(Clone, Copy, Debug)]
enum Outcome {
    Refused(&'static str),
    Warned(&'static str),
}

struct Expected {
    guided: Outcome,
    cluster_recover: Outcome,
    key_commands: Outcome,
}

fn has_enabled_key(site: &Site) -> bool {
    let reports: KeyReports =
        serde_json::from_str(&site.script(1, "key list --json").unwrap()).unwrap();
    reports
        .keys
        .iter()
        .filter_map(|key| key.enrolled.as_ref())
        .any(|key| key.enabled)
}

/// Runs a command on machine 1, checks its outcome, and leaves the key inactive.
#[track_caller]
fn expect(site: &Site, command: &str, outcome: Outcome) {
    match (outcome, site.script(1, &format!("{command} 2>&1"))) {
        (Refused(text), Err(output)) => {
            assert!(output.contains(text), "{command}: {output}");
            assert!(
                !has_enabled_key(site),
                "{command} failed, but activated the key"
            );
        }
        (Warned(text), Ok(output)) => {
            let warnings = output
                .lines()
                .filter(|line| line.starts_with("WARNING") && line.contains(text));
            assert_eq!(warnings.count(), 1, "{command}: {output}");
            assert!(has_enabled_key(site), "{command} did not activate the key");
            site.script(1, DISABLE).unwrap();
        }
        (_, result) => panic!("{command}: expected {outcome:?}, but got {result:?}"),
    }
}

/// Tries all entry points on machine 1. `set_hazard` lifts the hazard for the preparations in
/// between.
fn check_entry_points(site: &Site, set_hazard: impl Fn(bool), expected: &Expected) {
    set_hazard(false);
    site.script(4, UNATTENDED_SETUP).unwrap();
    site.copy_backup(4, &[1]);
    site.kill(4);
    site.script(
        1,
        "setup --no-key --octez-node 10.0.0.10 --baker $BAKER --yes",
    )
    .unwrap();
    site.script(1, "key import --file key").unwrap();
    site.write(1, "keys.toml", KEYS_FILE);

    set_hazard(true);
    for command in [
        "setup",
        "key add",
        "setup --backup backup",
        "recover --backup backup",
        "recover",
    ] {
        expect(site, &format!("{command} {ANSWERS}"), expected.guided);
    }
    let recover = "cluster recover --watermarks backup --first-level NetXdQprcVkpaWU=8013000 --yes";
    expect(site, recover, expected.cluster_recover);
    expect(site, APPLY, expected.key_commands);
    expect(site, ENROLL, expected.key_commands);

    set_hazard(false);
    site.script(1, ENROLL).unwrap();
    site.script(1, DISABLE).unwrap();

    set_hazard(true);
    expect(site, "key enable $BAKER --yes", expected.key_commands);
    expect(site, APPLY, expected.key_commands);
}

/// Starts a signer with the baker's key on one of the ports that the preflight check probes.
fn start_old_signer(site: &Site) -> Arc<Device> {
    let key = SecretKey::parse(&site.expand("$SECRET")).unwrap();
    Device::start(Model::OctezSigner, "http://127.0.0.1:20090", [key].into())
}

#[test]
#[ignore = "needs network namespaces"]
fn every_entry_point_refuses_beside_a_local_signer_r42() {
    test_kit::in_private_network(|| {
        let site = Site::new();
        let signer = start_old_signer(&site);
        let set_hazard = |is_on: bool| {
            signer.state().fault = if is_on { None } else { Some(DeviceFault::Off) };
        };

        let refused = Refused("127.0.0.1:20090 is still serving");
        let expected = Expected {
            guided: refused,
            cluster_recover: refused,
            key_commands: refused,
        };
        check_entry_points(&site, set_hazard, &expected);

        // Now it only accepts connections, as any other program on that port might.
        set_hazard(false);
        expect(&site, ENROLL, Warned("if that is your old signer, stop it"));

        for command in [
            "key enable $BAKER",
            "key apply keys.toml",
            "cluster recover --watermarks backup",
        ] {
            set_hazard(false);
            let waiting = site.run(1, command).play("... Type yes to continue:");
            set_hazard(true);
            waiting.exits_with(1, "«yes» quorate: no key was activated: another signer ...");
        }
    });
}

#[test]
#[ignore = "in test-rest"]
fn only_key_commands_continue_beside_a_competing_cluster_r42() {
    // The remaining two nodes keep announcing themselves to the address of machine 1.
    let site = Site::of_three();
    site.reinstall(1);

    let text = "the cluster at";
    let expected = Expected {
        guided: Refused(text),
        cluster_recover: Refused(text),
        key_commands: Warned(text),
    };
    check_entry_points(&site, |_| (), &expected);

    let recover = site.run(1, "cluster recover --watermarks backup");
    recover.exits_with(
        0,
        "... Continue anyway? (yes/no): «yes» ... Type yes to continue: «yes» ... enrolled: ...",
    );
    assert!(has_enabled_key(&site));
}

#[test]
#[ignore = "in test-rest"]
fn only_key_commands_continue_after_a_recent_signature_r42() {
    let site = Site::new();
    let refused = Refused("Another signer is using");
    let expected = Expected {
        guided: refused,
        cluster_recover: refused,
        key_commands: Warned("the chain shows that"),
    };
    check_entry_points(&site, |is_on| site.set_attested(is_on), &expected);
}

#[test]
#[ignore = "in test-rest"]
fn only_guided_scripts_refuse_when_blocks_are_unreadable_r42() {
    let site = Site::new();
    let oversized = json!("x".repeat(2 << 20));
    let set_hazard = |is_on| {
        if is_on {
            site.stub_rpc("operations/0", &oversized)
        } else {
            site.set_attested(false)
        }
    };

    let text = "Cannot check the chain";
    let expected = Expected {
        guided: Refused(text),
        cluster_recover: Warned(text),
        key_commands: Warned(text),
    };
    check_entry_points(&site, set_hazard, &expected);
}

#[test]
#[ignore = "in test-rest"]
fn only_a_manual_recovery_does_without_a_synced_octez_node_r42() {
    let site = Site::new();
    let set_hazard = |is_on: bool| {
        site.stub_rpc(
            "is_bootstrapped",
            &json!({ "bootstrapped": !is_on, "sync_state": "synced" }),
        )
    };

    let expected = Expected {
        guided: Refused("is not synced"),
        cluster_recover: Warned("Cannot check the chain"),
        key_commands: Refused("is not synced"),
    };
    check_entry_points(&site, set_hazard, &expected);

    // Those guided commands failed at their first request. The preflight check must also notice a
    // later outage.
    set_hazard(false);
    let setup = site
        .run(
            2,
            &UNATTENDED_SETUP.replace("--yes", "--heartbeat-url later"),
        )
        .play("... (yes/no):");
    set_hazard(true);
    setup.exits_with(
        1,
        "«yes» quorate: no key was activated. Cannot check the chain ...",
    );
}

#[test]
#[ignore = "needs network namespaces"]
fn a_signer_started_during_the_prompt_stops_the_recovery_of_a_surviving_node_r42() {
    test_kit::in_private_network(|| {
        let site = Site::of_three();
        site.kill(2);
        site.kill(3);
        site.wait_for_quorum_loss(1);

        let recover = site
            .run(1, "recover")
            .play("... (yes/no): «yes» ... (yes/no):");
        let _signer = start_old_signer(&site);
        recover.exits_with(
            1,
            "«yes» quorate: no key was activated: another signer at 127.0.0.1:20090 ...",
        );
        assert!(
            !site.path(1, "data/old-node-1").exists(),
            "the node has left its cluster"
        );

        // Starting a second node would restore the quorum, and the cluster would sign beside the
        // old signer.
        site.fails_with(2, "recover --yes", "127.0.0.1:20090 is still serving");
        site.fails_with(2, "status", "node is not running");
    });
}

#[test]
#[ignore = "needs network namespaces"]
fn setup_looks_for_an_old_signer_before_it_restores_the_quorum_r42() {
    test_kit::in_private_network(|| {
        let site = Site::of_three();
        for machine in 1..=3 {
            site.kill(machine);
        }
        let _signer = start_old_signer(&site);

        site.run(2, "setup").exits_with(
            1,
            "... Continue anyway? (yes/no): «no» quorate: the node was not started. ...",
        );
        site.fails_with(2, "status", "node is not running");

        // A script starts the node, as it always has. It then fails only because the peers are
        // unreachable.
        site.fails_with(
            1,
            "setup --address 10.0.0.31 --yes",
            "WARNING: another signer",
        );

        // Entering the peers' new addresses would restore the quorum.
        site.run(1, "setup --address 10.0.0.31")
            .exits_with(1, "... no key was activated: another signer ...");
    });
}

#[test]
#[ignore = "needs network namespaces"]
fn an_edit_runs_the_preflight_check_only_if_it_opens_something_r49() {
    test_kit::in_private_network(|| {
        let site = Site::new();
        site.script(1, UNATTENDED_SETUP).unwrap();
        site.write(1, "keys.toml", KEYS_FILE);
        site.script(1, "key edit $BAKER --add-chain NetXnHfVqm9iesp=1000 --yes")
            .unwrap();
        let _signer = start_old_signer(&site);

        let restrict = "key edit $BAKER --remove-chain mainnet --remove-kind block --yes";
        site.script(1, restrict).unwrap();
        for command in [
            "key edit $BAKER --add-chain mainnet=8013000 --yes",
            "key edit $BAKER --add-kind block --yes",
            "key edit $BAKER --chain NetXnHfVqm9iesp=999 --yes",
            "key edit $BAKER --any-chain-from 9000000 --yes",
            "key apply keys.toml --yes",
        ] {
            site.fails_with(1, command, "127.0.0.1:20090 is still serving");
        }
    });
}

#[test]
#[ignore = "in test-rest"]
fn a_person_lifts_a_safety_stop_by_confirming_its_warning_r49() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    site.write(1, "keys.toml", KEYS_FILE);
    site.script(1, DISABLE).unwrap();

    site.run(1, "key apply keys.toml --yes")
        .exits_with(1, "... refused: this would enable ...");
    site.run(1, "key apply keys.toml").exits_with(
        0,
        "... WARNING: this would enable ... Type yes to continue: «yes» ...",
    );
    assert!(has_enabled_key(&site));
}

//! Tests `quorate setup` with new keys, while the previous signer keeps attesting.
//! `make test-install` follows this route across a cycle boundary.

use std::path::Path;

use serde_json::{Value, json};
use test_kit::octez_node::{PROTOCOL_026, PROTOCOL_027};
use tezos::sanitize::shell_quote;
use tezos::{ChainId, PublicKey};

use super::site::Site;
use super::{AUTHORIZED_KEY, BAKER, GREETING, INVITE, join_both};
use crate::support::terminal::Terminal;
use crate::support::world::quorate;

const REMAINING_STEPS: &str = "
    All 3 nodes are ready. ... Fault tolerance: 1 node.
    ... root: quorate connect * --key * --key *
    ... unable to return to your current one, ...
        octez-client set companion key for $BAKER to * --companion-key-pop *
        octez-client set consensus key for $BAKER to * --consensus-key-pop *
    The chain accepts those commands only up to protocol 026. ... `quorate setup` ...
    Keep your current signer running ...";

fn setup_until_invitation(site: &Site) -> Terminal {
    site.set_attested(true);
    site.stub_rpc("$BAKER/companion_key", &json!({ "active": null }));
    let choice = "
        ... new (recommended) ... Which way? [new]: «»
        ... copy: «yes» Type the full path of a directory.
        Directory for the copy: «/proc/usb» ...
        Directory for the copy: «/dev/shm/new-keys» ... is in memory. ...
        Directory for the copy: «$DIR/usb» warning: ... afterward.";
    let save = "
        This enrolls ... consensus key *
        The password needs at least 12 characters, including 6 different ones.
        Choose a password for the new keys: «correct horse battery»
        Repeat the password: «correct horse» The passwords differ. Try again.
        Choose a password for the new keys: «correct horse battery»
        Repeat the password: «correct horse battery»
        Saved the new keys ... password.";
    site.run(1, "setup")
        .play(&[GREETING, BAKER, choice, AUTHORIZED_KEY, save, INVITE].concat())
}

fn site_in_cycle(cycle: u32) -> Site {
    let site = Site::new();
    let position = json!({ "level": 8_012_341, "cycle": cycle, "cycle_position": 341 });
    site.stub_rpc("current_level", &position);
    site.stub_rpc("chain_id", &json!(ChainId::MAINNET));
    site.stub_rpc("constants", &json!({ "blocks_per_cycle": 14_400 }));
    site
}

/// Makes the key with this role pending until cycle 559, and returns it.
fn register(site: &Site, role: &str, active: &Value) -> String {
    let export: Value =
        serde_json::from_str(&site.script(1, "watermarks export").unwrap()).unwrap();
    let mut keys = export["keys"].as_array().unwrap().iter();
    let key = keys.find(|key| key["role"] == role).unwrap();

    let pending = json!([{ "cycle": 559, "pkh": key["public_key_hash"] }]);
    site.stub_rpc(
        &format!("$BAKER/{role}_key"),
        &json!({ "active": active, "pendings": pending }),
    );
    key["public_key_hash"].as_str().unwrap().to_owned()
}

#[test]
#[ignore = "in test-rest"]
fn setup_creates_new_keys_and_repeats_the_remaining_steps() {
    let site = Site::new();
    let setup = setup_until_invitation(&site);
    join_both(&site, &setup.join_command());
    setup
        .play("... (yes/no): «yes»")
        .exits_with(0, REMAINING_STEPS);

    assert_eq!(
        [1, 2, 3].map(|machine| site.key_file_count(machine)),
        [2; 3]
    );
    assert!(
        !site.signs(1, 8_012_371),
        "the manager key must stay where it is"
    );
    site.run(2, "setup").exits_with(0, REMAINING_STEPS);

    register(&site, "consensus", &json!({ "pkh": "$BAKER" }));
    site.run(1, "setup").exits_with(
        0,
        "... octez-client set companion key for $BAKER to * * * The chain ...",
    );
}

/// Runs `setup` again, and returns the registration commands that it prints.
fn registration_commands(site: &Site) -> Vec<String> {
    site.run(2, "setup >commands").exits_with(0, "...");
    let commands = site
        .sh(2, "grep -o 'octez-client set .*' commands")
        .unwrap();
    commands.lines().map(str::to_owned).collect()
}

/// Runs a command with the mock `octez-client`, on a machine that has the manager key.
fn run_client(site: &Site, command: &str) -> Result<String, String> {
    test_kit::need("openssl");
    let mock = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/octez/main.py");
    let client = format!(
        "{} ./octez-client --base-dir . --endpoint http://10.0.0.10:8732",
        shell_quote(test_kit::need("python3"))
    );

    site.stub_rpc(
        "version",
        &json!({ "network_version": { "chain_name": "TEZOS_MAINNET" } }),
    );
    site.sh(
        7,
        &format!(
            "ln -sf {} octez-client && {client} import secret key baker unencrypted:$SECRET && \
             MOCK_CHAIN=. {}",
            shell_quote(mock),
            command.replace("octez-client", &client)
        ),
    )
}

/// Installs a cluster under `protocol`, registers its keys, and has them sign under each protocol.
fn install_and_register(protocol: &'static str, other_protocol: &'static str) {
    let site = site_in_cycle(556);
    site.set_protocol(Some(protocol));
    let setup = setup_until_invitation(&site);
    join_both(&site, &setup.join_command());
    setup.play("... (yes/no): «yes»").exits_with(0, "...");

    let commands = registration_commands(&site);
    assert_eq!(commands.len(), 2);
    for command in &commands {
        site.set_protocol(Some(other_protocol));
        let error = run_client(&site, command).unwrap_err();
        assert!(error.contains("incorrect proof"), "{error}");

        site.set_protocol(Some(protocol));
        run_client(&site, command).unwrap();
    }

    site.advance_chain(31);
    for (protocol, level) in [(protocol, 8_012_372), (PROTOCOL_027, 8_012_373)] {
        site.set_protocol(Some(protocol));
        for command in &commands {
            let mut words = command.split([' ', ':']);
            let key: PublicKey = words.find_map(|word| word.parse().ok()).unwrap();
            assert!(site.signs_with(&key, 3, level), "{protocol}: {key}");
        }
    }
}

#[test]
#[ignore = "needs python3 and openssl"]
fn a_new_installation_registers_its_keys_under_026_and_signs_into_027() {
    install_and_register(PROTOCOL_026, PROTOCOL_027);
}

#[test]
#[ignore = "needs python3 and openssl"]
fn a_new_installation_registers_its_keys_under_027() {
    install_and_register(PROTOCOL_027, PROTOCOL_026);
}

#[test]
#[ignore = "needs python3 and openssl"]
fn a_patched_vienna_gets_the_same_registration_as_vienna() {
    let patched = "PtViennaPatchedBeforeItsActivationAndUnknownToUs111";
    install_and_register(patched, PROTOCOL_026);
}

#[test]
#[ignore = "in test-rest"]
fn the_status_says_when_the_new_keys_become_active() {
    let site = site_in_cycle(556);
    setup_until_invitation(&site).press_ctrl_c();
    site.wait_for_problem(1, "cluster status", "migrating", "not registered");
    let (Ok(check) | Err(check)) = site.script(1, "check --json");
    assert!(!check.contains("key_needed"), "{check}");

    register(&site, "companion", &Value::Null);
    register(&site, "consensus", &json!({ "pkh": "$BAKER" }));
    // A restart saves waiting a minute for the next poll.
    site.stop(1);
    site.start(1);

    site.wait_for_problem(
        1,
        "cluster status",
        "migrating",
        "in cycle 559, at level 8055200, in about 2 days",
    );
    site.sh(1, "curl --noproxy '*' -f http://10.0.0.1:7201/baking")
        .unwrap();
}

#[test]
#[ignore = "in test-rest"]
fn a_recovery_during_the_wait_does_not_need_the_manager_key() {
    let site = site_in_cycle(556);
    setup_until_invitation(&site).press_ctrl_c();
    site.kill(1);

    site.write(2, "words", "correct horse battery");
    let sources = "--backup ../1/backups --secret-key-file ../usb --password-file words";
    site.script(
        2,
        &format!("recover --octez-node 10.0.0.10 --baker $BAKER {sources} --yes"),
    )
    .unwrap();
    assert_eq!(site.key_file_count(2), 2);

    site.wait_for_problem(2, "cluster status", "migrating", "not registered");
    let (Ok(check) | Err(check)) = site.script(2, "check --json");
    assert!(!check.contains("key_needed"), "{check}");
}

#[test]
#[ignore = "in test-rest"]
fn a_spare_machine_does_not_enroll_registered_keys() {
    let site = Site::new();
    setup_until_invitation(&site).press_ctrl_c();
    register(&site, "consensus", &json!({ "pkh": "$BAKER" }));

    site.run(2, "setup --octez-node 10.0.0.10 --baker $BAKER").exits_with(
        1,
        "... [later]: «» ... [new]: «» ... copy: «$DIR/usb» quorate: * is already registered, ...",
    );
    assert_eq!(site.key_file_count(2), 0);

    site.script(2, "setup --no-key --yes").unwrap();
    site.write(2, "words", "correct horse battery");
    let rotate = "key rotate ../usb --password-file words --authorized-key $CLIENT_KEY --yes";
    site.fails_with(2, rotate, "is already registered");
    assert_eq!(site.key_file_count(2), 0);
}

#[test]
#[ignore = "in test-rest"]
fn a_rotation_resumes_with_a_password_from_a_pipe() {
    let site = Site::new();
    setup_until_invitation(&site).press_ctrl_c();

    let program = shell_quote(quorate());
    let rotate = "--config node.toml key rotate ../usb --password-file /dev/stdin --yes";
    let commands = site
        .sh(
            1,
            &format!("echo correct horse battery | {program} {rotate}"),
        )
        .unwrap();
    assert_eq!(commands.matches("octez-client set").count(), 2);
}

const ROTATE: &str = "--generate --password-file words --authorized-key none --yes";

/// Returns a single node on the last day before its keys become active, and those keys.
fn last_day() -> (Site, [String; 2]) {
    let site = site_in_cycle(558);
    site.write(1, "words", "correct horse battery");
    site.script(
        1,
        "setup --no-key --octez-node 10.0.0.10 --baker $BAKER --yes",
    )
    .unwrap();
    site.script(1, &format!("key rotate usb {ROTATE}")).unwrap();

    let keys = [
        register(&site, "consensus", &json!({ "pkh": "$BAKER" })),
        register(&site, "companion", &Value::Null),
    ];
    restart_and_wait_for_poll(&site);
    (site, keys)
}

fn restart_and_wait_for_poll(site: &Site) {
    site.stop(1);
    site.start(1);
    site.wait_for_problem(1, "cluster status", "migrating", "in cycle 559");
}

#[test]
#[ignore = "in test-rest"]
fn pending_keys_alert_until_a_check_finds_them_in_the_wallet() {
    let (site, [consensus, companion]) = last_day();
    let severity_on = |machine| {
        let status = site.json(machine, "cluster status").unwrap();
        let mut problems = status["problems"].as_array().unwrap().iter();
        let problem = problems.find(|problem| problem["code"] == "baker_not_ready")?;
        Some(problem["cost"].clone())
    };
    let check_with = |keys: &[&String]| {
        let entries = |prefix: &str| {
            let entry = |key| json!({ "name": key, "value": format!("{prefix}{key}") });
            Vec::from_iter(keys.iter().map(entry))
        };
        let mut hashes = entries("");
        hashes.push(json!({ "name": "baker", "value": "$BAKER" }));

        for (file, content) in [
            ("config", json!({ "endpoint": "http://10.0.0.10:8732" })),
            ("public_key_hashs", json!(hashes)),
            ("secret_keys", json!(entries("http://10.0.0.1:6732/"))),
        ] {
            site.write(7, &format!(".tezos-client/{file}"), &content.to_string());
        }
        // The exit code also depends on the wallets of other tests on this host.
        let line = format!("{} check 10.0.0.1:6732 || true", shell_quote(quorate()));
        site.sh(7, &line).unwrap()
    };

    check_with(&[]);
    assert_eq!(severity_on(1), Some(json!("soon")));
    check_with(&[&consensus, &companion]);
    assert_eq!(severity_on(1), None);

    restart_and_wait_for_poll(&site);
    assert_eq!(severity_on(1), None);

    // New nodes learn of the report, and of its withdrawal.
    let join = site.script(1, "invite --yes").unwrap();
    for machine in [2, 3] {
        site.script(machine, join.trim_start_matches("quorate "))
            .unwrap();
    }
    site.wait_for_problem(3, "cluster status", "migrating", "in cycle 559");
    assert_eq!(severity_on(3), None);

    assert!(check_with(&[&consensus]).contains("Not ready: "));
    site.wait_for_problem(3, "cluster status", "baker_not_ready", &companion);
}

#[test]
#[ignore = "in test-rest"]
fn disabling_or_erasing_a_pending_key_names_its_cycle() {
    let (site, [consensus, companion]) = last_day();
    let warning = |key| format!("... {key} for your baker in cycle 559. ...");

    site.run(1, &format!("key disable {consensus}"))
        .exits_with(0, &format!("{} continue: «yes» ...", warning(&consensus)));

    // A command that fails may already have disabled a key.
    site.run(1, &format!("key disable {companion} --generation 99 --yes"))
        .exits_with(1, &warning(&companion));

    // The node remembers the registration if octez-node fails.
    site.stub_rpc("$BAKER/consensus_key", &json!("unreadable"));
    site.run(1, &format!("key disable {companion} --yes"))
        .exits_with(0, &warning(&companion));

    register(&site, "consensus", &json!({ "pkh": "$BAKER" }));
    site.stop(1);
    site.run(1, "erase --yes")
        .exits_with(0, &warning(&companion));
}

#[test]
#[ignore = "in test-rest"]
fn a_rotation_does_not_save_its_keys_in_memory() {
    let (site, _) = last_day();
    let memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let rotate = format!("key rotate {}", memory.path().display());

    site.run(1, &format!("{rotate} --generate"))
        .play("... is in memory. ... Directory for the copy:")
        .press_ctrl_c();
    site.run(1, &format!("{rotate} {ROTATE}"))
        .exits_with(64, "... may not survive a reboot, ...");
}

//! Tests the interactive commands on real nodes, starting with `quorate setup` and `quorate join`.
//!
//! The tests run commands on the simulated machines of a [`Site`] and compare their output with
//! transcripts. See [`Terminal::play`] for the transcript syntax.

mod authorized_keys;
mod automation;
mod check;
mod connect;
mod devices;
mod disabled_keys;
mod drill;
mod erase;
mod generated_config;
mod input;
mod maintenance;
mod new_keys;
mod no_quorum;
mod octez_node;
mod preflight;
mod rotation;
mod second_cluster;
mod settings;
mod site;
mod threats;
mod threshold_key;
mod voting_only;

use serde_json::json;
use tezos::{Curve, SecretKey};

use self::site::{Site, UNATTENDED_SETUP};
use crate::support::stopped_node::softhsm;
use crate::support::terminal::Terminal;

const GREETING: &str = "
    Setting up the first of three nodes. Run this command on one machine only: it will print
    a different command for the other two.
    This machine is n1 at 10.0.0.1.";

const BAKER: &str = "
    Address of your octez-node: «10.0.0.10»
      Mainnet, level 8012341
    Address of your baker (tz...): «$BAKER»
      Consensus key: same as the manager key
    To receive alerts, create a check at healthchecks.io with a period of 1 minute and a
    grace time of 5 minutes. It will alert you if Quorate stops pinging it.
    Ping URL [later]: «»";

const IMPORT: &str = "
    There are two ways ... Which way? [new]: «import»
    WARNING: $BAKER is your manager key, ... /usr/share/doc/quorate/key-rotation.md).";

const SECRET: &str = "
    Paste the secret key, or press Enter if it is in a hardware signer or an HSM.
    Your baker's secret key (hidden): «$SECRET»
      The key matches.";

const AUTHORIZED_KEY: &str = "
    To keep anyone else from requesting signatures, your baker authenticates with an
    authorized key. Install Quorate on the baker host, and create one there:
        quorate connect --request-key
    Authorized key (edpk...): «$CLIENT_KEY»
    Only $CLIENT_KEY ($CLIENT_HASH) can request signatures.";

const ENROLL: &str = "
    If another signer uses this key, you can be slashed for double signing.
    Is the old signer stopped, and will it stay off after a reboot? (yes/no): «yes»
    ... Signing starts at level 8012371, in about 3 minutes.";

const INVITE: &str = "
    Add two more nodes so that signing continues if one fails. Install Quorate on both
    machines, and run this on each:
        quorate join * *
    You can press Ctrl-C and resume later with `quorate setup`.";

const CONFIRM_NODES: &str = "
      n2 at 10.0.0.2 has connected
      n3 at 10.0.0.3 has connected
    n2 and n3 will receive your secret key. Are both of them yours? (yes/no):";

const READY: &str = "
    All 3 nodes are ready.
    Signing starts at level 8012371, in about 3 minutes.
    ... No alert is set up, ... --heartbeat-url URL
    Fault tolerance: 1 node.
    Now connect your baker. On the baker host, run as root:
        quorate connect 10.0.0.1
    Status page: http://10.0.0.1:7201/";

const OTHER_SIGNER: &str = "
    Another signer is using this key: ... leave it running ... instead.";

const INVALID_INVITATION: &str =
    "quorate: ... no longer valid. On 10.0.0.1, run `quorate invite` ...";

fn setup_until_invitation(site: &Site) -> Terminal {
    site.run(1, "setup").play(
        &[
            GREETING,
            BAKER,
            IMPORT,
            SECRET,
            AUTHORIZED_KEY,
            ENROLL,
            INVITE,
        ]
        .concat(),
    )
}

fn join_both(site: &Site, join_command: &str) {
    site.run(2, join_command).exits_with(
        0,
        "Connected to n1 as n2 at 10.0.0.2. Now run the same command on the third machine.
        Status page: http://10.0.0.2:7201/",
    );
    site.run(3, join_command).exits_with(
        0,
        "Connected to n1 as n3 at 10.0.0.3. Now return to n1 to confirm.
        Status page: http://10.0.0.3:7201/",
    );
}

#[test]
#[ignore = "needs HAProxy"]
fn three_commands_make_a_cluster() {
    let site = Site::new();
    let setup = setup_until_invitation(&site);
    assert!(!site.signs(1, 8_012_370));
    assert!(site.signs(1, 8_012_371));
    assert_eq!(site.unauthenticated_status(8_012_372), "401");

    // Input that is typed early must not count as the answer to a later prompt.
    let join_command = setup.join_command();
    let setup = setup.play("«no»");
    join_both(&site, &join_command);
    setup.play(CONFIRM_NODES).play("«yes»").exits_with(0, READY);

    // Both commands are safe to repeat.
    site.run(1, "setup").exits_with(
        0,
        "All 3 nodes are ready. ... Fault tolerance: 1 node. Status page: *",
    );
    let keys = site.script(1, "key list --json").unwrap();
    assert!(keys.contains(r#""auto_signatures":"#), "{keys}");
    site.run(2, &join_command).exits_with(
        0,
        "This machine has already joined as n2. Nothing was changed. Status page: *",
    );

    let haproxy_config = site
        .sh(1, "curl --noproxy '*' -f http://10.0.0.3:7201/haproxy.cfg")
        .unwrap();
    assert!(
        haproxy_config.contains(&site.expand("server n2 10.0.0.2:6732 check port 7201")),
        "{haproxy_config}"
    );
    site.write(5, "haproxy.cfg", &haproxy_config);
    let haproxy = test_kit::need("haproxy");
    site.sh(5, &format!("{} -c -f haproxy.cfg", haproxy.display()))
        .unwrap();

    // The secret key must not appear in plain text in any node's files.
    assert_eq!(
        site.sh(1, "grep -rl $SECRET ../*/data ../*/node.*"),
        Err(String::new())
    );

    site.kill(1);
    assert!(site.signs(2, 8_012_372));
}

#[test]
#[ignore = "in test-rest"]
fn invalid_answer_repeats_only_its_own_prompt() {
    let site = Site::new();
    let mistakes = "
        Address of your octez-node: «10.0.0.11»
          Cannot reach octez-node at http://10.0.0.11:8732.
          ... --rpc-addr 127.0.0.1:8732 --rpc-addr 10.0.0.11:8732 ... net.ipv4.ip_nonlocal_bind = 1
        Address of your octez-node: «http://10.0.0.10:8732/»
          Mainnet, level 8012341
        Address of your baker (tz...): «tz1KqTpEZ7yob7QbPE4Hy4Wo8fHG8LhKxZSx»
          ... wrong checksum, ... again.
        Address of your baker (tz...): «$OTHER»
          ... no baker ... again.
        Address of your baker (tz...): « \"$BAKER\" »
          Consensus key: same as the manager key
        ... [later]: «hc-ping.com/1»
          expected a single http:// or https:// URL; ...
        Ping URL [later]: «»
        ... [new]: «yes» Type new or import.
        Which way? [new]: «Import» ... /usr/share/doc/quorate/key-rotation.md).
        ... (hidden): «$OTHER_SECRET» ... belongs to $OTHER. ... $BAKER. ... (hidden):";

    site.run(1, "setup")
        .play(GREETING)
        .play(mistakes)
        .press_ctrl_c();
    assert_eq!(site.key_file_count(1), 0);

    // Setup resumes with the answers that it has already accepted.
    let setup = site
        .run(1, "setup")
        .play("Your baker is $BAKER. Consensus key: same as the manager key")
        .play(IMPORT)
        .play(SECRET)
        .play(AUTHORIZED_KEY)
        .play(ENROLL)
        .play(INVITE);
    let join_command = setup.join_command();
    setup.press_ctrl_c();

    let parts: Vec<_> = join_command.split([' ', '-']).collect();
    let firewall = "
        quorate: 10.0.0.9 is unreachable on port 7101: ...
            ufw allow proto tcp from 10.0.0.2 to any port 7101";
    site.run(2, &join_command.replace(parts[1], "10.0.0.9"))
        .exits_with(1, firewall);
    site.run(2, &join_command.replace(parts[3], "PFAJ7"))
        .exits_with(64, "... typo in group 2 of 4. ...");
    site.run(2, &parts[..4].join(" "))
        .exits_with(64, "... too short: ...");
    assert!(!site.path(2, "node.toml").exists());

    site.write(4, "node.toml", "data_dir = 'd'\npeers = { address = '10.0.0.4:7101', listen = '10.0.0.4:0' }\n[[keystore]]\nbackend = 'file'\npassword_file = 'p'");
    site.run(4, &join_command).exits_with(
        1,
        "quorate: 10.0.0.4 is unreachable on port 7101: ... tcp from 10.0.0.1 to any port 7101",
    );

    join_both(&site, &parts.join(" ").to_lowercase());
    site.run(2, &join_command)
        .exits_with(0, "... already joined as n2. ... return to n1 ...");

    site.kill(1);
    let setup = site.run(1, "setup").play(INVITE);
    assert_eq!(setup.join_command(), join_command);
    setup.play(CONFIRM_NODES).play("«yes»").exits_with(0, READY);
}

#[test]
#[ignore = "in test-rest"]
fn the_old_signer_runs_until_all_three_are_ready_r42() {
    let site = Site::new();
    site.set_attested(true);

    let setup = site.run(1, "setup").play(
        &[
            GREETING,
            BAKER,
            IMPORT,
            SECRET,
            AUTHORIZED_KEY,
            OTHER_SIGNER,
            INVITE,
        ]
        .concat(),
    );

    join_both(&site, &setup.join_command());
    let setup = setup
        .play(CONFIRM_NODES)
        .play("«yes» ... stop your baker, ... quorate connect --show Waiting ... minute.");
    assert!(!site.signs(1, 8_012_371));

    site.set_attested(false);
    setup.play(ENROLL).exits_with(0, READY);
    assert_eq!([2, 3].map(|machine| site.key_file_count(machine)), [1, 1]);
}

/// Follows "Start with a single node" in `docs/start/planning.md`.
#[test]
#[ignore = "in test-rest"]
fn an_active_baker_can_start_with_one_node() {
    let site = Site::new();
    site.set_attested(true);
    let first_run = [
        GREETING,
        BAKER,
        IMPORT,
        SECRET,
        AUTHORIZED_KEY,
        OTHER_SIGNER,
        INVITE,
    ];
    site.run(1, "setup")
        .play(&first_run.concat())
        .press_ctrl_c();

    site.set_attested(false);
    let second_run = ["... manager key", AUTHORIZED_KEY, ENROLL, INVITE];
    site.run(1, "setup")
        .play(&second_run.concat())
        .press_ctrl_c();
    assert!(site.signs(1, 8_012_371));
    site.wait_for_problem(1, "cluster status", "one_node", "on the existing node");

    let invite = site
        .run(1, "invite")
        .play("... resume later with `quorate invite`.");
    join_both(&site, &invite.join_command());
    invite
        .play(CONFIRM_NODES)
        .exits_with(0, "«yes» ... Fault tolerance: 1 node. ...");
}

#[test]
#[ignore = "in test-rest"]
fn setup_on_the_second_machine_enrolls_nothing() {
    let site = Site::new();
    let missing = site.script(1, "setup").unwrap_err();
    assert!(
        missing.contains("--octez-node ADDRESS --baker tz... --secret-key-file FILE --yes"),
        "{missing}"
    );

    let join_command = setup_until_invitation(&site).join_command();
    site.set_attested(true);
    let second = site
        .run(2, "setup --address 10.0.0.2 --name n1")
        .play("... 10.0.0.2.");
    second
        .play(&[BAKER, IMPORT, SECRET, AUTHORIZED_KEY, OTHER_SIGNER, INVITE].concat())
        .press_ctrl_c();

    site.fails_with(3, UNATTENDED_SETUP, "Another signer is using");

    site.stub_rpc("operations/0", &json!("x".repeat(2 << 20)));
    site.fails_with(3, UNATTENDED_SETUP, "Cannot check the chain");
    assert!(!site.signs(2, 8_012_371));
    site.wait_for_output(3, "status", "not in a cluster");

    let joins = "
        This node will be named n2. Change `name` in $DIR/2/node.toml? (yes/no): «yes»
        ... retired permanently. ... $DIR/2/data/old-node-1.
        Connected to n1 as n2 at 10.0.0.2. ...";
    site.run(2, &format!("{join_command} --address 10.0.0.2"))
        .exits_with(0, joins);
}

#[test]
#[ignore = "in test-rest"]
fn both_keys_of_a_tz4_baker_are_found_in_its_wallet() {
    let mut site = Site::new();
    let [key, companion] = [Curve::Bls12_381; 2].map(|curve| SecretKey::generate(curve).unwrap());
    site.placeholders.extend(
        [("$KEY", &key), ("$COMPANION", &companion)]
            .map(|(name, key)| (name, key.public_key().hash().to_string())),
    );
    site.stub_rpc(
        "$BAKER/consensus_key",
        &json!({ "active": { "pkh": "$KEY" } }),
    );
    site.stub_rpc(
        "$BAKER/companion_key",
        &json!({ "active": { "pkh": "$COMPANION" } }),
    );

    let hashes =
        json!([{ "name": "baker", "value": "$BAKER" }, { "name": "hot", "value": "$KEY" }]);
    let secrets = json!([{ "name": "baker", "value": "ledger://a" }, { "name": "hot", "value": key.encrypt(b"open").unwrap().to_string() }]);
    site.write(1, ".tezos-client/public_key_hashs", &hashes.to_string());
    site.write(1, ".tezos-client/secret_keys", &secrets.to_string());
    site.write(
        1,
        ".tezos-client/config",
        r#"{ "endpoint": "http://10.0.0.10:8732" }"#,
    );
    site.placeholders
        .push(("$PASTED", companion.encrypt(b"").unwrap().to_string()));

    let found = "
        Your octez-node is at http://10.0.0.10:8732.
          Mainnet, level 8012341
        Address of your baker (tz...) [$BAKER]: «»
          Consensus key: $KEY
          Companion key: $COMPANION
        ... [later]: «»
        ... [new]: «import»
        The secret key of $KEY is in $DIR/1/.tezos-client. Use it? (yes/no): «yes»
        Password for the key: «open»
          The key matches.
        ... HSM. The secret key of $COMPANION (hidden): «$PASTED»
          The key matches.";
    site.run(1, "setup")
        .play(&[GREETING, found, AUTHORIZED_KEY, ENROLL].concat());

    for key in [key.public_key(), companion.public_key()] {
        assert!(!site.signs_with(key, 1, 8_012_370));
        assert!(site.signs_with(key, 1, 8_012_371));
    }
}

#[test]
#[ignore = "needs SoftHSM"]
fn copyable_key_is_transferred_between_hsms() {
    let module = softhsm();
    let mut site = Site::new();
    site.placeholders
        .push(("$MODULE", module.display().to_string()));
    for machine in 1..=3 {
        let token = "mkdir hsm; echo \"directories.tokendir = $PWD/hsm\" >hsm.conf; softhsm2-util --init-token --free --label t --so-pin 0000";
        site.sh(machine, &format!("{token} --pin pin-{machine}"))
            .unwrap();
    }

    let hsm = |pin| {
        format!(
            "PKCS#11 library of your HSM (or Enter for none): «$MODULE» Token label: «t» PIN (hidden, or Enter for none): «pin-{pin}»"
        )
    };
    let setup = site
        .run(1, "setup")
        .play(GREETING)
        .play(BAKER)
        .play(IMPORT)
        .play("... (hidden): «» ... (yes/no): «no»")
        .play(&hsm(9));
    setup
        .play("... correct the ... /usr/share/doc/quorate/hsm.md.")
        .play(&hsm(1))
        .play("The HSM does not have this key. ... (hidden):")
        .press_ctrl_c();

    let [copyable, locked] = ["a --copyable", "b"].map(|label| {
        let generate = format!("key generate secp256k1 --keystore 2 --label {label}");
        let output = site.script(1, &generate).unwrap();

        // The output starts with the key's address.
        output[..36].to_owned()
    });
    site.stub_rpc(
        "$BAKER/consensus_key",
        &json!({ "active": { "pkh": copyable } }),
    );

    let setup = site
        .run(1, "setup")
        .play("... Consensus key: *")
        .play(AUTHORIZED_KEY)
        .play(ENROLL)
        .play(INVITE);

    for machine in [2, 3] {
        let join = site
            .run(machine, &setup.join_command())
            .play("n1 signs with an HSM. Its PIN is never sent to other nodes.");
        join.play(&hsm(machine))
            .exits_with(0, "Connected to n1 ...");
    }
    setup.play(CONFIRM_NODES).exits_with(
        0,
        "«yes» All 3 nodes ... --heartbeat-url URL Fault tolerance: 1 node. ...",
    );
    assert_eq!(site.key_file_count(2), 0);

    site.stub_rpc(
        "$OTHER/consensus_key",
        &json!({ "active": { "pkh": locked } }),
    );
    let error = site
        .script(1, "key add --baker $OTHER --authorized-key none --yes")
        .unwrap_err();
    assert!(
        error.contains(&format!(
            "n2 is a voting member but cannot sign with {locked}: the key cannot leave this HSM"
        )),
        "{error}"
    );
    assert!(error.contains("`quorate key reload`"), "{error}");
}

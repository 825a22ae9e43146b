//! Tests maintenance of an existing cluster: replacing and moving nodes, recovery, adding a key and
//! propagating settings.

use serde_json::json;
use tezos::sanitize::shell_quote;

use super::site::{Site, UNATTENDED_SETUP};
use super::{BAKER, CONFIRM_NODES, ENROLL, INVITE, SECRET};
use crate::support::world::quorate;

#[test]
#[ignore = "in test-rest"]
fn invite_and_join_replace_a_node() {
    let site = Site::of_three();
    site.run(1, "invite").exits_with(
        1,
        "quorate: all nodes are reachable. ... quorate invite NAME",
    );

    site.kill(3);
    site.wait_for_problem(1, "cluster status", "node_silent", "n3");
    let invite = site
        .run(1, "invite")
        .play("n3 (10.0.0.3) is unreachable. ... quorate join 10.0.0.1 * ... invite`.");

    site.run(2, &invite.join_command()).exits_with(
        0,
        "This machine has already joined as n2. Nothing was changed. Status page: *",
    );
    site.run(4, &invite.join_command()).exits_with(
        0,
        "Connected to n1 as n4 at 10.0.0.4. Now return to n1 to confirm. Status page: *",
    );

    let replaced = "
          n4 at 10.0.0.4 has connected
        ... secret key. ... replace n3. Is it yours? (yes/no): «yes»
        ... --heartbeat-url URL
        Fault tolerance: 1 node.
        ... needs to know 10.0.0.4. ... there: quorate connect 10.0.0.1";
    invite.exits_with(0, replaced);

    // The removed machine still has the key. An old script must not make it a second signer.
    site.script(3, UNATTENDED_SETUP).unwrap_err();
    assert!(!site.path(3, "data/old-node-1").exists());

    site.sh(3, "rm -r data").unwrap();
    site.fails_with(3, UNATTENDED_SETUP, "its data is missing");

    // Reuse machine 1, this time with an invitation from another node.
    site.kill(1);
    assert!(site.signs(4, 8_012_371));
    let invite = site.run(4, "invite 10.0.0.1").play("... resume later");
    let again = "... retired permanently. ... $DIR/1/data/old-node-1. Connected to n4 as n1 ...";
    site.run(1, &invite.join_command()).exits_with(0, again);
    invite.exits_with(
        0,
        "... (yes/no): «yes» ... --heartbeat-url URL Fault tolerance: 1 node.",
    );
    assert!(site.path(1, "data/old-node-1/identity").exists());
    assert!(site.signs(1, 8_012_372));
}

#[test]
#[ignore = "in test-rest"]
fn a_member_leaves_its_cluster_only_through_that_cluster() {
    let site = Site::of_three();
    let join_command = site
        .script(4, "setup --no-key --octez-node 10.0.0.10 --yes")
        .unwrap()
        .replace("quorate ", "");

    let needed = "
        ... still needs it. ... n1 first: quorate cluster remove n2 n3";
    site.run(2, &join_command).exits_with(1, needed);

    site.script(1, "cluster remove n2 10.0.0.3 --yes").unwrap();
    let position = site.wait_for_problem(2, "check", "removed", "cannot rejoin");
    assert_eq!(position, 0);
    site.wait_for_output(2, "check", "quorate erase");

    site.script(2, "erase --yes").unwrap();
    assert_eq!(site.key_file_count(1), 1);
    assert!(!site.path(2, "data/keys").exists());
    site.run(2, &join_command)
        .exits_with(0, "Connected to n4 as n2 ...");

    site.kill(1);
    site.run(1, &join_command).exits_with(
        1,
        "This machine has a node from another cluster. ... (yes/no): «no» quorate: ... left in place.",
    );
}

#[test]
#[ignore = "in test-rest"]
fn mistaken_commands_leave_a_healthy_node_in_place() {
    let site = Site::of_three();
    let join_command = site
        .script(1, "invite n2 --yes")
        .unwrap()
        .replace("quorate ", "");
    site.run(2, &join_command).exits_with(
        1,
        "n2 is running ... (yes/no): «no» quorate: ... left in place.",
    );

    site.stub_rpc(
        "$OTHER/consensus_key",
        &json!({ "active": { "pkh": "$OTHER" } }),
    );
    let refused = |args: &str, expected: &str| site.fails_with(2, args, expected);
    refused("setup --baker $OTHER --yes", "quorate key add --baker");
    refused(
        "setup --baker tz1Ke2h7sDdakHJQh8WX4Z372du1KChsksyU --yes",
        "There is no baker",
    );
    refused(
        "setup --address 10.0.0.2 --name n3 --yes",
        "another node is called n3",
    );
    refused("setup --octez-node $SECRET", "this is a secret key");

    site.kill(3);
    site.wait_for_fault_tolerance(2, 0);
    refused(
        &format!("{} --yes", join_command.trim()),
        "no fault tolerance",
    );
    refused(
        "setup --address 10.0.0.2 --name berlin",
        "no fault tolerance",
    );
    assert!(site.signs(2, 8_012_371));
}

#[test]
#[ignore = "in test-rest"]
fn cluster_is_recovered_from_the_last_node_or_its_backup() {
    let site = Site::of_three();
    assert!(site.signs(1, 8_012_371));
    site.kill(2);
    site.kill(3);
    site.wait_for_quorum_loss(1);

    let no_quorum = "
        No quorum: ... n2 (10.0.0.2) or n3 (10.0.0.3), ... Checking whether ... seconds.";
    site.fails_with(1, UNATTENDED_SETUP, "interactive confirmation");

    site.set_attested(true);
    site.run(1, "setup")
        .play(no_quorum)
        .exits_with(1, "quorate: no key was activated. Another signer ...");

    site.set_attested(false);
    let lost = "
        Recovery ... lost for good? (yes/no): «yes»
        ... slashed ... erase their disks? (yes/no): «yes»
        Signing starts at level 8012472, in about 13 minutes.
        1. Node n2 of the lost cluster ... 2. Node n3 ... forget 10.0.0.3:7101";
    let setup = site.run(1, "setup").play(no_quorum).play(lost).play(INVITE);
    assert!(!site.signs(1, 8_012_372));

    for machine in [2, 3] {
        site.run(machine, &setup.join_command())
            .exits_with(0, "... permanently? (yes/no): «yes» The old node ...");
    }
    setup.play(CONFIRM_NODES).exits_with(
        0,
        "«yes» All 3 nodes have joined, but ... Signing starts at level 8012472, ...",
    );

    for machine in 1..=3 {
        site.kill(machine);
    }
    let setup = site
        .run(4, "setup --backup $(ls -t ../1/backups/* | head -n 1)")
        .play("... 10.0.0.4.")
        .play(BAKER)
        .play(SECRET);
    setup
        .play("Recovering $BAKER. ... If an old node")
        .play("... (yes/no): «yes» Signing starts at level * in about * minutes.")
        .play("... 3. Node * of the lost cluster ... forget *")
        .play(INVITE);
    assert!(!site.signs(4, 8_012_372));
    site.wait_for_output(4, "check", "quorate cluster forget 10.0.0.1:7101");

    let forgotten = site.script(4, "cluster forget n1 --yes").unwrap();
    assert!(
        forgotten.contains(&site.expand("10.0.0.1:7101")),
        "{forgotten}"
    );
}

/// The node's VPN is down, for example, when configuration management repeats the command.
#[test]
fn a_script_moves_a_node_only_to_an_address_that_it_names() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    site.stop(1);
    site.sh(1, "sed -i s/10.0.0.1:/192.168.254.9:/ node.toml")
        .unwrap();
    let settings = site.sh(1, "cat node.toml").unwrap();

    let setup = format!("{} --config node.toml setup --yes", shell_quote(quorate()));
    let error = site.sh(1, &setup).unwrap_err();
    assert!(error.contains("VPN first"), "{error}");
    assert!(error.contains("`--address`"), "{error}");
    assert_eq!(site.sh(1, "cat node.toml").unwrap(), settings);
}

#[test]
#[ignore = "in test-rest"]
fn a_node_gets_a_new_address_and_the_cluster_a_second_key() {
    let site = Site::of_three();
    let for_n3 = site
        .script(1, "invite n3 --yes")
        .unwrap()
        .replace("quorate ", "");
    let join = format!("{} --address 10.0.0.8 --yes", for_n3.trim());
    site.script(2, &join).unwrap();
    assert!(site.signs(2, 8_012_371));

    site.kill(2);
    site.fails_with(2, &join, "still needs this node");

    let moved = "
        Change this node's address from 10.0.0.8 to 10.0.0.7? (yes/no): «yes»
        ... --heartbeat-url URL
        Fault tolerance: 1 node.
        Your baker's load balancer needs to know 10.0.0.7. ...
        Status page: http://10.0.0.7:7201/";
    site.run(2, "setup --address 10.0.0.7").exits_with(0, moved);
    assert!(site.signs(7, 8_012_371));
    site.wait_for_output(3, "cluster status", "10.0.0.7:7101");

    site.stub_rpc(
        "$OTHER/consensus_key",
        &json!({ "active": { "pkh": "$OTHER" } }),
    );
    let add = site.run(3, "key add").play(
        "Address of your baker (tz...) [$BAKER]: «$OTHER» Consensus key: same as the manager key
        WARNING: $OTHER is your manager key, ... /usr/share/doc/quorate/key-rotation.md).",
    );

    // The cluster already has an `auto` key, so the downgrade note is not repeated.
    let add = add
        .play(&SECRET.replace("$SECRET", "$OTHER_SECRET"))
        .play("The host that bakes with $BAKER ... for $OTHER? (yes/no): «yes»")
        .play("Only $CLIENT_KEY ($CLIENT_HASH) can request signatures.")
        .play(ENROLL);
    let question = "Send the secret key of $OTHER to n1 at 10.0.0.1 and n2 at 10.0.0.7? (yes/no):";
    add.play(question).exits_with(
        1,
        "«no» Now connect your baker. ... --key $OTHER quorate: nothing was sent. ... quorate key send",
    );

    site.fails_with(1, "key send --yes", "this node lacks a key");
    assert_eq!([1, 2].map(|machine| site.key_file_count(machine)), [1, 1]);

    site.run(3, "key send")
        .play(question)
        .exits_with(0, "«yes» ... --heartbeat-url URL Fault tolerance: 1 node.");
    assert_eq!([1, 2].map(|machine| site.key_file_count(machine)), [2, 2]);
}

#[test]
#[ignore = "in test-rest"]
fn joining_node_inherits_the_cluster_timeouts() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    site.sh(1, "printf '[times]\\ndeadline_ms = 4000\\n' >>node.toml")
        .unwrap();
    site.kill(1);

    let join_command = site
        .script(1, UNATTENDED_SETUP)
        .unwrap()
        .replace("quorate ", "");
    for machine in [2, 3] {
        site.script(machine, &join_command).unwrap();
    }

    let haproxy_config = site
        .sh(3, "curl --noproxy '*' -fs http://10.0.0.3:7201/haproxy.cfg")
        .unwrap();
    assert!(
        haproxy_config.contains("timeout server 4500ms"),
        "{haproxy_config}"
    );
    assert!(
        haproxy_config.find("server n3") < haproxy_config.find("server n1"),
        "{haproxy_config}"
    );
    let status = site.script(1, "cluster status").unwrap();
    assert!(!status.contains("[times]"), "{status}");

    site.sh(3, "sed -i s/4000/3000/ node.toml").unwrap();
    site.kill(3);
    site.script(3, "setup --yes").ok();
    site.wait_for_problem(
        1,
        "cluster status",
        "settings_differ",
        "[times] differs: n3 versus n1 and n2",
    );
}

#[test]
#[ignore = "in test-rest"]
fn ping_url_is_tested_and_copied_to_joining_nodes() {
    let site = Site::new();
    site.stub_rpc("ping/secret", &json!("OK"));
    let setup_with_ping = |path: &str| {
        site.script(
            1,
            &format!("{UNATTENDED_SETUP} --heartbeat-url http://10.0.0.10:8732/ping/{path}"),
        )
    };

    let refused = setup_with_ping("typo").unwrap_err();
    assert!(refused.contains("with 500"), "{refused}");
    assert!(!refused.contains("typo"), "{refused}");
    assert!(!site.path(1, "node.toml").exists());

    let join_command = setup_with_ping("secret").unwrap().replace("quorate ", "");

    // Machine 3 already has a node.toml, which `join` keeps.
    site.run(3, "setup --no-key --octez-node 10.0.0.10 --yes")
        .exits_with(0, "... Once the cluster has your key, connect ...");
    site.script(2, &join_command).unwrap();
    site.run(3, &format!("{} --yes", join_command.trim()))
        .exits_with(0, "... `heartbeat_url` differs from the setting on n1. ...");
    site.wait_for_problem(
        1,
        "check",
        "settings_differ",
        "heartbeat_url is missing on n3",
    );

    site.script(
        3,
        "setup --heartbeat-url http://10.0.0.10:8732/ping/secret --yes",
    )
    .unwrap();
    for machine in 1..=3 {
        assert_eq!(
            site.sh(
                machine,
                "grep -c ping/secret node.toml; stat -c %a node.toml"
            )
            .unwrap(),
            "1\n640\n"
        );
        let status = site.script(machine, "cluster status").unwrap();
        assert!(!status.contains("heartbeat"), "{status}");
    }
}

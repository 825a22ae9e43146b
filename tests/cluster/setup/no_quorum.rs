//! Tests the causes of a lost quorum and the remedy for each. Recovery is the last resort.

use node::admin::WatermarkExport;
use rules::NodeId;
use serde_json::json;

use super::site::{Site, UNATTENDED_SETUP};

const FIRST_LEVEL: u32 = 8_012_371;

fn replace(site: &Site, old: u8, new: u8, inviter: u8) {
    let join = site
        .script(inviter, &format!("invite n{old} --yes"))
        .unwrap();
    site.script(new, &join.replace("quorate ", "")).unwrap();
}

/// Returns a cluster in which n4 replaced n1 while n1 was down.
fn site_with_n1_replaced() -> Site {
    let site = Site::of_three();
    site.kill(1);
    site.wait_for_problem(2, "cluster status", "node_silent", "n1");
    replace(&site, 1, 4, 2);
    site
}

#[test]
#[ignore = "in test-rest"]
fn setup_asks_for_the_other_nodes_after_all_addresses_change() {
    let site = Site::of_three();
    for machine in 1..=3 {
        site.kill(machine);
    }

    site.fails_with(
        1,
        "setup --address 10.0.0.31 --yes",
        "quorate cluster address NAME ADDRESS",
    );

    // Running it again must not lead into a recovery, even though the other nodes aren't up yet.
    let too_early = "
        ... Current address of n2 [10.0.0.2]: «10.0.0.31»
          That is the address of n1, not of n2.
        Current address of n2 [10.0.0.2]: «»
        Current address of n3 [10.0.0.3]: «10.0.0.33»
          n3 is not responding ... trying.
        quorate: this node has no quorum yet, ...";
    site.run(1, "setup --address 10.0.0.31")
        .exits_with(1, too_early);

    let found = "... (yes/no): «yes» ... Current address of n1 [10.0.0.1]: «10.0.0.31» Found n1.
        Current address of n3 [10.0.0.3]: «» ...";
    site.run(2, "setup --address 10.0.0.32")
        .exits_with(0, found);
    assert!(site.signs(32, FIRST_LEVEL));

    // n1 already knows where to look for the last node, so no answer is needed there.
    site.wait_for_output(
        3,
        "setup --address 10.0.0.33 --yes 2>&1",
        "Status page: http://10.0.0.33:7201/",
    );
    site.wait_for_fault_tolerance(2, 1);
}

#[test]
#[ignore = "in test-rest"]
fn a_moved_node_keeps_its_new_address_everywhere_while_it_is_off() {
    let site = Site::of_three();
    site.script(3, "setup --address 10.0.0.23 --yes").unwrap();
    site.stop(3);
    site.stop(1);
    site.start(1);
    site.wait_for_problem(1, "cluster status", "node_silent", "n3 (10.0.0.23)");

    let haproxy = site
        .sh(1, "curl --noproxy '*' -f http://10.0.0.1:7201/haproxy.cfg")
        .unwrap();
    assert!(
        haproxy.contains(&site.expand("server n3 10.0.0.23:6732")),
        "{haproxy}"
    );

    for (machine, command) in [
        (1, "watermarks export"),
        (3, "watermarks export --data-dir data"),
    ] {
        let export: WatermarkExport =
            serde_json::from_str(&site.script(machine, command).unwrap()).unwrap();
        assert_eq!(
            export.voters[&NodeId(3)].address.to_string(),
            site.expand("10.0.0.23:7101"),
            "{command}"
        );
    }
}

#[test]
#[ignore = "in test-rest"]
fn a_replaced_node_stops_when_a_peer_that_has_moved_confirms_its_removal() {
    let site = site_with_n1_replaced();
    site.script(2, "setup --address 10.0.0.22 --yes").unwrap();
    site.kill(3);

    site.start(1);
    site.wait_for_problem(1, "check", "removed", "cannot rejoin");
    site.script(1, "erase --yes").unwrap();
}

#[test]
#[ignore = "in test-rest"]
fn an_unauthenticated_report_of_removal_advises_erase_but_does_not_stop_the_node() {
    let site = site_with_n1_replaced();
    replace(&site, 2, 5, 3);
    site.kill(2);
    site.kill(3);

    // Only nodes that n1 has never heard of are left.
    site.start(1);
    site.wait_for_problem(1, "cluster status", "removed", "reports that n1");
    let pid = site.pid(1);
    for command in ["check", "setup --yes", "invite --yes"] {
        let output = site.script(1, command).unwrap_err();
        assert!(
            output.contains("quorate erase") && !output.contains("recover"),
            "{command}: {output}"
        );
    }

    site.run(1, "erase")
        .exits_with(1, "... (yes/no): «no» quorate: nothing was deleted.");
    site.fails_with(1, "erase --yes", "in a terminal");
    site.run(1, "recover").exits_with(
        1,
        "... WARNING: the node at * reports ... Continue anyway? (yes/no): «no» ...",
    );

    // A newer signature is enough for a script to erase the node, but still doesn't stop it.
    assert!(site.signs(4, FIRST_LEVEL));
    site.wait_for_output(1, "status --json", r#""has_newer_signature":true"#);
    assert_eq!(site.pid(1), pid);
    assert_eq!(
        site.sh(1, "grep -c 'reportedly been removed' node.log")
            .unwrap(),
        "1\n"
    );

    site.script(1, "erase --yes").unwrap();
    assert!(!site.path(1, "data/keys").exists());
    assert!(site.signs(4, FIRST_LEVEL + 1));
}

#[test]
#[ignore = "in test-rest"]
fn recover_changes_nothing_without_a_lost_cluster() {
    let site = Site::of_three();
    site.run(1, "recover").exits_with(
        0,
        "This cluster has a quorum, so there is nothing to recover. ...",
    );

    site.script(5, UNATTENDED_SETUP).unwrap();
    assert_eq!(
        site.script(5, "recover --yes").unwrap(),
        "",
        "a healthy single node must not print a join command"
    );

    // Unlike `setup`, it never enrolls the key from scratch.
    let recover = "recover --octez-node 10.0.0.10 --baker $BAKER --secret-key-file key --yes";
    site.fails_with(4, recover, "quorate recover --backup");
    assert!(!site.path(4, "node.toml").exists());
    site.script(4, "setup --no-key --octez-node 10.0.0.10 --yes")
        .unwrap();
    site.fails_with(4, recover, "quorate recover --backup");
    assert!(!site.signs(4, FIRST_LEVEL));

    site.kill(2);
    site.kill(3);
    site.wait_for_output(1, "check", "quorate recover");
    site.fails_with(1, "recover --yes", "interactive confirmation");
    site.fails_with(1, "erase --yes", "in a terminal");
}

#[test]
#[ignore = "in test-rest"]
fn recover_replaces_a_lost_octez_node_and_ends_with_the_remaining_problems() {
    let site = Site::new();
    site.stub_rpc("ping/secret", &json!("OK"));
    let join = site
        .script(
            1,
            &format!("{UNATTENDED_SETUP} --heartbeat-url http://10.0.0.10:8732/ping/secret"),
        )
        .unwrap();
    for machine in [2, 3] {
        site.script(machine, &join.replace("quorate ", "")).unwrap();
    }

    site.kill(2);
    site.kill(3);
    site.wait_for_quorum_loss(1);
    site.sh(1, "sed -i '/^octez_node/s/10.0.0.10/10.0.0.11/' node.toml")
        .unwrap();

    let recover = site.run(1, "recover").play(
        "... Address of another octez-node: «10.0.0.12» Cannot reach ...
        Address of another octez-node: «10.0.0.10» Saved as `octez_node` ...
        (yes/no): «yes» ... (yes/no): «yes» ... Monitoring pings are off ... resume later",
    );
    for machine in [4, 5] {
        site.script(machine, &recover.join_command()).unwrap();
    }
    recover.exits_with(
        0,
        "... (yes/no): «yes» All 3 nodes have joined, but the cluster needs your attention.
        Signing starts ... minutes.
        1. Node n2 of the lost cluster ... forget 10.0.0.2:7101
        ... Monitoring pings are off until you fix the first 2 problems, ...",
    );
    site.sh(5, "grep '^octez_node.*10.0.0.10' node.toml")
        .unwrap();

    site.script(1, "cluster forget --all --yes").unwrap();
    site.run(1, "setup")
        .exits_with(0, "All 3 nodes are ready. ...");
}

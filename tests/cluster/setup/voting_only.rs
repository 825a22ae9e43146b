//! Tests a cluster with key files on two nodes, and a third node that must never receive them.

use super::setup_until_invitation;
use super::site::Site;

fn with_voting_only_n3() -> Site {
    let site = Site::new();
    let setup = setup_until_invitation(&site);
    let join = setup.join_command();
    site.script(2, &join).unwrap();
    site.script(3, &format!("{join} --signer none")).unwrap();

    setup.exits_with(
        0,
        "... connected ... connected
        n2 will receive your secret key. n3 will receive a vote, but no keys.
        Are both of them yours? (yes/no): «yes» ...",
    );
    site
}

/// Loses n3, and restarts n1 so that only its files know about n3.
fn lose_n3_and_restart(site: &Site, while_stopped: &str) {
    site.kill(3);
    site.stop(1);
    site.sh(1, while_stopped).unwrap();
    site.start(1);
    site.wait_for_fault_tolerance(1, 0);
}

#[test]
#[ignore = "in test-rest"]
fn a_replacement_inherits_the_role_even_after_a_restart() {
    let site = with_voting_only_n3();
    lose_n3_and_restart(&site, "true");

    let join = site.script(1, "invite --yes").unwrap();
    site.script(4, &join.replace("quorate ", "")).unwrap();
    site.wait_for_fault_tolerance(1, 1);
    site.script(1, "key send --yes").unwrap();

    assert_eq!(site.sh(4, "find data -name 'tz*'").unwrap(), "");
    assert!(site.signs(4, 8_012_371));
}

#[test]
#[ignore = "in test-rest"]
fn a_replacement_of_unknown_role_receives_keys_only_on_request() {
    let site = with_voting_only_n3();
    lose_n3_and_restart(&site, "rm data/roles.json");

    site.run(1, "invite")
        .play("WARNING: this node cannot tell whether n3 was a voting-only node. ... quorate join")
        .press_ctrl_c();

    let join = site.script(1, "invite --yes").unwrap();
    site.run(4, &join.replace("quorate ", "")).exits_with(
        0,
        "... WARNING: n4 receives no keys, ... send` on a node ...",
    );
    site.script(1, "invite --cancel").unwrap();
    for machine in [1, 2] {
        site.wait_for_problem(machine, "cluster status", "key_missing", "--signer none");
        site.fails_with(machine, "setup --yes", "n4 receives no keys");
    }
    assert_eq!(site.key_file_count(4), 0);

    site.script(1, "key send --yes").unwrap();
    assert_eq!(site.key_file_count(4), 1);
    site.wait_for_success(2, "! grep -q undecided data/roles.json");
}

#[test]
#[ignore = "in test-rest"]
fn a_role_is_saved_as_soon_as_the_disk_allows_it() {
    let site = with_voting_only_n3();
    site.stop(1);
    site.sh(1, "rm data/roles.json && mkdir data/roles.json")
        .unwrap();
    site.start(1);
    site.wait_for_fault_tolerance(1, 1);

    site.wait_for_success(1, "grep -q 'ignoring an unreadable file' node.log");
    site.wait_for_success(1, "grep -q 'cannot save' node.log");
    site.sh(1, "rmdir data/roles.json").unwrap();
    site.wait_for_success(1, "grep -q true data/roles.json");
}

#[test]
#[ignore = "in test-rest"]
fn a_voting_only_node_does_not_promise_keys() {
    let site = with_voting_only_n3();
    site.run(3, "invite n2").exits_with(
        1,
        "quorate: ... no keys to send. Run this command on n1 (10.0.0.1).",
    );
}

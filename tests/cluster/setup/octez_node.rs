//! R24: no node with keys joins a cluster without its `octez_node` setting.

use std::os::unix::fs::PermissionsExt as _;

use serde_json::json;
use test_kit::octez_node::{Fault, MockOctezNode};
use tezos::ChainId;

use super::site::{Site, UNATTENDED_SETUP};

/// Sets up the first machine with this octez-node, and returns the arguments for joining it.
fn set_up(site: &Site, octez_node: &str) -> String {
    let setup = UNATTENDED_SETUP.replace("node 10.0.0.10", &format!("node {octez_node}"));
    let join = site.script(1, &setup).unwrap();
    join.trim().strip_prefix("quorate ").unwrap().to_owned()
}

/// Points the first node at an octez-node on its loopback address, which then starts to restart.
fn move_to_loopback(site: &Site) -> MockOctezNode {
    let octez_node = MockOctezNode::start(ChainId::MAINNET, 8_012_341);
    let switch = format!("setup --octez-node {} --yes", octez_node.url);
    site.script(1, &switch).unwrap();
    octez_node.facts().fault = Fault::Restarts;
    octez_node
}

#[test]
fn join_copies_a_secret_url_without_showing_it_r24() {
    let site = Site::new();
    let join = set_up(&site, "http://u:hunter2@10.0.0.10:8732");

    let command = format!("{join} --address 10.0.0.2 >output 2>&1");
    site.script(2, &command).unwrap();
    assert!(!site.sh(2, "cat output").unwrap().contains("hunter2"));
    assert!(site.sh(2, "cat node.toml").unwrap().contains("u:hunter2@"));
    let file = site.path(2, "node.toml").metadata().unwrap();
    assert_eq!(file.permissions().mode() & 0o777, 0o640);
}

#[test]
fn join_needs_the_inviters_local_octez_node_even_if_it_is_still_syncing_r24() {
    let site = Site::new();
    let join = set_up(&site, "10.0.0.10");
    let octez_node = move_to_loopback(&site);

    site.fails_with(2, &join, "--rpc-addr 10.0.0.1:");
    assert!(!site.path(2, "node.toml").exists());

    octez_node.facts().fault = Fault::None;
    let syncing = json!({ "bootstrapped": false, "sync_state": "unsynced" });
    octez_node.stub("is_bootstrapped", syncing);
    site.script(2, &join).unwrap();
    let config = site.sh(2, "cat node.toml").unwrap();
    assert!(config.contains(&octez_node.url), "{config}");
}

#[test]
fn a_voting_only_node_joins_without_an_octez_node_r24() {
    let site = Site::new();
    let join = set_up(&site, "10.0.0.10");
    let _octez_node = move_to_loopback(&site);

    site.script(2, &format!("{join} --signer none")).unwrap();
}

#[test]
fn join_refuses_a_prepared_file_with_a_keystore_but_without_the_setting_r24() {
    let site = Site::new();
    let join = set_up(&site, "10.0.0.10");
    let prepare = |filter: &str| {
        let copy = format!(
            "cp {} . && sed -e 's/10.0.0.1:/10.0.0.2:/; s/\"n1\"/\"n2\"/; {filter}' {} >node.toml",
            site.path(1, "*password*").display(),
            site.path(1, "node.toml").display()
        );
        site.sh(2, &copy).unwrap();
    };

    prepare("/^octez_node/d");
    site.fails_with(2, &join, "has no `octez_node`");
    assert!(!site.path(2, "data").exists());

    // A node without a keystore only votes.
    prepare("s/^octez_node.*/keystore = []/; /^..keystore..$/,$d");
    site.script(2, &join).unwrap();
}

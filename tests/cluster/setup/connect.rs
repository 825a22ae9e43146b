//! The load balancer of `quorate connect` in front of three nodes, without systemd. `manual::moving_in` has the wallets.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::site::Site;

/// Ends the HAProxy of machine 5.
struct Balancer<'a>(&'a Site);

impl Drop for Balancer<'_> {
    fn drop(&mut self) {
        let pid = fs::read_to_string(self.0.path(5, "haproxy.pid")).ok().and_then(|pid| pid.trim().parse().ok());
        pid.and_then(Pid::from_raw).map(|pid| kill_process(pid, Signal::KILL));
    }
}

#[test]
#[ignore = "needs HAProxy"]
fn each_way_to_a_node_is_tested_and_a_new_node_is_added() {
    test_kit::need("haproxy");
    let site = Site::of_three();
    let _balancer = Balancer(&site);
    for (file, baker, requests) in [
        ("public_key_hashs", "$BAKER", "$CLIENT_HASH"),
        ("secret_keys", "http://10.0.0.10:6732/$BAKER", "unencrypted:$CLIENT_SECRET"),
    ] {
        let entries = json!([{ "name": "baker", "value": baker }, { "name": "requests", "value": requests }]);
        site.write(5, &format!(".tezos-client/{file}"), &entries.to_string());
    }
    let connect =
        |address: &str| site.run(5, &format!("connect {address} --base-dir .tezos-client --listen 10.0.0.10:6732"));
    connect("10.0.0.9").ends(1, "quorate: 10.0.0.9 does not answer on port 7201. ... to any port 6732,7201");
    connect("10.0.0.10:8732").ends(1, "quorate: 10.0.0.10:8732 is no node of this version of Quorate. ...");
    assert!(!site.path(5, "haproxy.cfg").exists());
    connect("10.0.0.2:7101").ends(0, "... within reach answers through the load balancer ... drill");
    assert!(site.signs(10, 8_012_371));

    // As behind a firewall: the other nodes reach n3, and this machine does not.
    site.sh(3, "sed -i s/10.0.0.3:7201/10.0.0.33:7201/ node.toml").unwrap();
    site.kill(3);
    site.script(3, "setup --yes").unwrap();
    site.until(5, "check", "1. This machine cannot reach n3 (10.0.0.3) on port 7201.");
    site.kill(3);
    site.until(5, "check", "n3 (10.0.0.3) cannot be reached from here, nor by the other nodes");

    site.script(4, &site.script(1, "invite n3 --yes").unwrap().replace("quorate ", "")).unwrap();
    site.until(5, "check", "The load balancer does not know n4");
    connect("").ends(0, "...");
    site.kill(1);
    assert!(site.signs(10, 8_012_372));
    assert_eq!(
        site.sh(5, "grep -c '^    server n[124] ' haproxy.cfg; grep -c 'server n3' haproxy.cfg.old").unwrap(),
        "3\n1\n"
    );
}

//! Tests the load balancer that `quorate connect` sets up, without systemd. Machine 5 is the baker
//! host. Wallet migration is covered by `manual::baker_host`.

use std::{fs, thread};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use test_kit::wait_for_blocking;

use super::site::{Site, UNATTENDED_SETUP};
use crate::support::world::PATIENCE;

pub(super) const CONNECT: &str = "connect 10.0.0.1 --base-dir wallet --listen 10.0.0.10:6732";

/// Kills `connect --follow` and the load balancers on machine 5 when dropped.
pub(super) struct BalancerGuard<'a>(&'a Site);

impl Drop for BalancerGuard<'_> {
    fn drop(&mut self) {
        for file in ["follow.pid", "haproxy.pid", "haproxy-2.pid"] {
            let Ok(text) = fs::read_to_string(self.0.path(5, file)) else {
                continue;
            };
            if let Some(pid) = text.trim().parse().ok().and_then(Pid::from_raw) {
                kill_process(pid, Signal::KILL).ok();
            }
        }
    }
}

/// Gives machine 5 a wallet that already requests a key from the load balancer on this port.
fn write_wallet(site: &Site, dir: &str, key: &str, port: u16) {
    let locator = format!("http://10.0.0.10:{port}/{key}");
    for (file, baker, requests) in [
        ("public_key_hashs", key, "$CLIENT_HASH"),
        (
            "secret_keys",
            locator.as_str(),
            "unencrypted:$CLIENT_SECRET",
        ),
    ] {
        let entries =
            json!([{ "name": "baker", "value": baker }, { "name": "requests", "value": requests }]);
        site.write(5, &format!("{dir}/{file}"), &entries.to_string());
    }

    site.write(
        5,
        &format!("{dir}/config"),
        r#"{ "endpoint": "http://10.0.0.10:8732" }"#,
    );
}

pub(super) fn start_balancer(site: &Site) -> BalancerGuard<'_> {
    test_kit::need("haproxy");
    let balancer = BalancerGuard(site);
    write_wallet(site, "wallet", "$BAKER", 6732);
    site.run(5, CONNECT)
        .exits_with(0, "... Not connected yet: ...");
    balancer
}

fn start_other_cluster(site: &Site, machine: u8) {
    site.stub_rpc(
        "$OTHER/consensus_key",
        &json!({ "active": { "pkh": "$OTHER" } }),
    );
    site.write(machine, "key", "$OTHER_SECRET");
    site.script(machine, &UNATTENDED_SETUP.replace("$BAKER", "$OTHER"))
        .unwrap();
}

/// Waits until a shell command succeeds on the baker host. A timeout shows `follow.log`.
pub(super) fn wait_until(site: &Site, condition: &str) {
    wait_for_blocking(condition, PATIENCE, || {
        site.sh(5, &format!("cat follow.log; {condition}"))
    })
    .unwrap();
}

#[test]
#[ignore = "needs HAProxy"]
fn connect_tests_every_node_and_adds_a_replacement() {
    test_kit::need("haproxy");
    let site = Site::of_three();
    let _balancer = BalancerGuard(&site);
    write_wallet(&site, ".tezos-client", "$BAKER", 6732);
    let connect = |address: &str| {
        site.run(
            5,
            &format!("connect {address} --base-dir .tezos-client --listen 10.0.0.10:6732"),
        )
    };

    connect("10.0.0.9").exits_with(
        1,
        "... cannot reach 10.0.0.9 on port 7201. ... to any port 6732,7201",
    );
    connect("10.0.0.10:8732").exits_with(
        1,
        "... 10.0.0.10:8732 is not a compatible Quorate node. ...",
    );
    assert!(!site.path(5, "haproxy.cfg").exists());

    connect("10.0.0.2:7101").exits_with(
        0,
        "... reachable node responds through the load balancer ... drill",
    );
    assert!(site.signs(10, 8_012_371));

    // Simulate a firewall: the other nodes can reach n3, but the baker host can't.
    site.sh(3, "sed -i s/10.0.0.3:7201/10.0.0.33:7201/ node.toml")
        .unwrap();
    site.kill(3);
    site.script(3, "setup --yes").unwrap();
    let position = site.wait_for_problem(5, "check", "port_blocked", "n3 (10.0.0.3) on port 7201");
    assert_eq!(position, 0);

    site.kill(3);
    site.wait_for_problem(5, "check", "node_unreachable", "n3 (10.0.0.3)");

    let join_command = site.script(1, "invite n3 --yes").unwrap();
    site.script(4, &join_command.replace("quorate ", ""))
        .unwrap();
    site.wait_for_problem(5, "check", "balancer_outdated", "n4");
    connect("").exits_with(0, "...");

    site.kill(1);
    assert!(site.signs(10, 8_012_372));
    assert_eq!(
        site.sh(
            5,
            "grep -c '^    server n[124] ' haproxy.cfg; grep -c 'server n3' haproxy.cfg.old"
        )
        .unwrap(),
        "3\n1\n"
    );
}

#[test]
#[ignore = "needs HAProxy"]
fn the_load_balancer_follows_the_replacement_of_every_node() {
    let site = Site::of_three();
    let _balancer = start_balancer(&site);
    site.script(5, "connect --follow >follow.log 2>&1 &")
        .unwrap();

    thread::scope(|scope| {
        let replacing = scope.spawn(|| {
            for (old, inviter, new) in [(1, 2, 4), (2, 3, 6), (3, 4, 7)] {
                site.wait_for_fault_tolerance(inviter, 1);
                let join_command = site
                    .script(inviter, &format!("invite n{old} --yes"))
                    .unwrap();
                site.script(new, &join_command.replace("quorate ", ""))
                    .unwrap();
            }
            wait_until(
                &site,
                "grep 'server n7 ' haproxy.cfg && ! grep 'server n[123] ' haproxy.cfg",
            );
        });

        // This retries server errors, but not a refused or dropped connection.
        while !replacing.is_finished() {
            assert!(site.signs(10, 8_012_371));
        }
    });

    assert!(site.signs(10, 8_012_372));
    site.wait_for_output(
        5,
        "check --all",
        "ok: a majority of the trusted nodes confirm the node list",
    );

    site.kill(4);
    site.kill(6);
    wait_until(
        &site,
        "grep 'keeping the current nodes: .*n4 is unreachable and n6 is unreachable' follow.log",
    );
    site.fails_with(5, "check --json", "node_list_unconfirmed");
    assert_eq!(
        site.sh(5, "grep -c '^    server n[467] ' haproxy.cfg")
            .unwrap(),
        "3\n"
    );
}

#[test]
#[ignore = "needs HAProxy"]
fn a_recovered_cluster_takes_over_the_load_balancer_only_through_connect() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    let _balancer = start_balancer(&site);
    site.script(5, "connect --follow >follow.log 2>&1 &")
        .unwrap();

    site.copy_backup(1, &[2]);
    site.kill(1);
    let recover = "recover --backup backup --octez-node 10.0.0.10 --baker $BAKER --secret-key-file key --heartbeat-url later";
    site.run(2, recover)
        .play("... (yes/no): «yes» ... resume later")
        .press_ctrl_c();
    wait_until(&site, "grep 'n1 is unreachable' follow.log");
    site.fails_with(5, "check", "quorate connect ADDRESS");

    site.fails_with(
        5,
        "connect 10.0.0.2 --base-dir wallet",
        "forward to 10.0.0.2:6732 instead",
    );

    site.script(5, "connect 10.0.0.2 --base-dir wallet --yes")
        .unwrap();
    wait_until(&site, "grep 'following n2' follow.log");
    site.sh(
        5,
        "curl --noproxy '*' -fsi http://10.0.0.10:6732/keys/$BAKER | grep 'x-quorate-node: n2'",
    )
    .unwrap();
}

#[test]
#[ignore = "needs HAProxy"]
fn check_needs_a_signature_and_reports_missing_keys_and_cluster_problems() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    let _balancer = start_balancer(&site);

    site.fails_with(5, "check --json", "baker_not_found");
    assert!(site.signs(10, 8_012_371));

    // No baker process runs here, so the signature passes the check but confirms no baker.
    site.run(5, "check")
        .exits_with(0, "... Not confirmed: no running baker was found, ...");

    site.script(
        1,
        "key edit $BAKER --add-operation update_consensus_key --yes",
    )
    .unwrap();
    site.wait_for_problem(5, "check", "can_register_keys", "$BAKER");

    site.write(
        1,
        "new",
        r#"[{ "name": "consensus", "value": "$OTHER_SECRET" }]"#,
    );
    site.script(1, "key rotate new --yes").unwrap();

    site.stub_rpc("chain_id", &json!("NetXdQprcVkpaWU"));
    let keys =
        json!({ "active": { "pkh": "$BAKER" }, "pendings": [{ "cycle": 9, "pkh": "$OTHER" }] });
    site.stub_rpc("$BAKER/consensus_key", &keys);
    site.fails_with(
        5,
        "check",
        "lacks $OTHER, which its baker needs from cycle 9 on",
    );

    site.script(1, "key disable $BAKER --yes").unwrap();
    assert!(!site.signs(10, 8_012_372));
    site.wait_for_output(5, "check", "disabled");
}

#[test]
#[ignore = "needs HAProxy"]
fn a_second_cluster_gets_its_own_load_balancer() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    let _balancer = start_balancer(&site);
    start_other_cluster(&site, 2);
    write_wallet(&site, "other", "$OTHER", 6733);

    let connect = "connect 10.0.0.2 --base-dir other --yes";
    site.fails_with(
        5,
        &format!("{connect} --listen 10.0.0.10:6732"),
        "another cluster's load balancer",
    );

    site.script(5, &format!("{connect} --listen 10.0.0.10:6733"))
        .unwrap();
    site.script(5, connect).unwrap();
    site.wait_for_output(
        5,
        "connect 2>&1",
        "HAProxy at http://10.0.0.10:6733 forwards to n2",
    );

    assert!(site.signs(10, 8_012_371));
    site.run(5, "check")
        .exits_with(1, "... http://10.0.0.10:6732 ... confirmed: no running baker was found, ... http://10.0.0.10:6733 ... Not connected yet: ...");
}

#[test]
#[ignore = "needs HAProxy"]
fn bad_input_leaves_the_load_balancer_running() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    site.fails_with(5, "connect --follow", "no cluster to follow");

    let _balancer = start_balancer(&site);
    site.fails_with(
        5,
        "connect --listen 10.0.0.10:6799",
        "wallet uses the load balancer at 10.0.0.10:6732",
    );

    site.write(5, "connection.json", "{");
    site.run(5, CONNECT).exits_with(65, "... is damaged: ...");
    site.fails_with(5, "check", "connection.json is damaged");
    assert!(site.signs(10, 8_012_371));

    // Either file can be rebuilt from the other.
    for file in ["connection.json", "haproxy.cfg"] {
        fs::remove_file(site.path(5, file)).unwrap();
        site.script(5, "connect --base-dir wallet").unwrap();
        assert!(site.path(5, file).exists());
    }
    assert!(site.signs(10, 8_012_372));
}

#[test]
#[ignore = "needs HAProxy"]
fn reloads_drop_no_request_and_a_stopped_load_balancer_is_restarted() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    let _balancer = start_balancer(&site);
    assert!(site.signs(10, 8_012_371));

    thread::scope(|scope| {
        let reloading = scope.spawn(|| {
            for _ in 0..3 {
                site.script(5, CONNECT).unwrap();
            }
        });
        while !reloading.is_finished() {
            assert!(site.attests(10, 8_012_371));
        }
    });

    site.script(5, "connect --follow >follow.log 2>&1 &")
        .unwrap();
    wait_until(&site, "grep 'following n1' follow.log");

    site.sh(5, "cp haproxy.pid old.pid && kill $(cat old.pid)")
        .unwrap();
    wait_until(&site, "test -s haproxy.pid && ! cmp haproxy.pid old.pid");
    assert!(site.signs(10, 8_012_372));
}

#[test]
#[ignore = "needs HAProxy"]
fn a_slow_node_is_demoted_even_after_a_failed_reload() {
    let site = Site::of_three();
    let _balancer = start_balancer(&site);
    for edit in [
        "chmod 600 haproxy.cfg",
        "cp haproxy.cfg haproxy-2.cfg",
        "cp haproxy.cfg haproxy-20261230.cfg",
        "echo '    server spare 10.0.0.9:6732 backup' >>haproxy.cfg",
        "printf 'listen taken\\n    bind 10.0.0.10:8732\\n' >>haproxy.cfg",
    ] {
        site.sh(5, edit).unwrap();
    }
    site.script(5, "connect --follow >follow.log 2>&1 &")
        .unwrap();

    site.wait_for_problem(5, "check", "config_invalid", "won't start again");

    let request = "curl --noproxy '*' -fsi http://10.0.0.10:6732/authorized_keys";
    let served_by = |node: u8| format!("{request} | grep 'x-quorate-node: n{node}'");
    let is_first = |node: u8| format!("grep -m 1 '^    server ' haproxy.cfg | grep ' n{node} '");
    let first = (1..=3)
        .find(|node| site.sh(5, &is_first(*node)).is_ok())
        .unwrap();

    let pid = site.pid(first);
    kill_process(pid, Signal::STOP).unwrap();
    wait_until(
        &site,
        &format!("! {} && test -s haproxy.reload", is_first(first)),
    );
    kill_process(pid, Signal::CONT).unwrap();
    // HAProxy stays with another node until the requests pause.
    wait_until(&site, &format!("sleep 1.5; {}", served_by(first)));
    site.wait_for_problem(5, "check", "balancer_outdated", "has not loaded");

    site.sh(5, "sed -i '/^listen taken/,$ d' haproxy.cfg")
        .unwrap();
    wait_until(&site, "! test -e haproxy.reload");
    site.wait_for_fault_tolerance(first, 1);
    site.sh(5, request).unwrap();
    site.sh(5, &served_by(first)).unwrap_err();

    let files = "grep -c '^    server ' haproxy.cfg; stat -c %a haproxy.cfg; ls *-2*";
    assert_eq!(
        site.sh(5, &format!("export LC_ALL=C; {files}")).unwrap(),
        "4\n600\nhaproxy-2.cfg\nhaproxy-20261230.cfg\n"
    );
}

#[test]
#[ignore = "needs HAProxy"]
fn a_plain_connect_keeps_the_pinned_identities() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    let _balancer = start_balancer(&site);

    // Editing the record makes the node look like an impostor, and then like another cluster.
    for (before, expected) in [
        ("sha256:", "different identity key"),
        ("cluster_id\": \"", "belongs to another cluster"),
    ] {
        site.sh(5, &format!("sed -i 's/{before}......../{before}00000000/' connection.json && cp connection.json pinned")).unwrap();
        let output = site
            .script(5, "connect --base-dir wallet --yes 2>&1")
            .unwrap_or_else(|output| output);
        site.sh(5, "cmp connection.json pinned").unwrap();
        assert!(output.contains(expected), "{output}");
    }

    site.script(5, CONNECT).unwrap();
    site.wait_for_output(5, "check --all", "ok: a majority of the trusted nodes");
}

#[test]
#[ignore = "needs HAProxy"]
fn a_new_cluster_replaces_an_abandoned_trial() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    let _balancer = start_balancer(&site);
    site.kill(1);
    site.sh(5, "rm -r wallet").unwrap();

    start_other_cluster(&site, 2);
    write_wallet(&site, "other", "$OTHER", 6732);
    site.script(5, "connect 10.0.0.2 --base-dir other --yes")
        .unwrap();

    site.write(5, "connection-2.json", "{");
    site.run(5, "connect 10.0.0.2 --base-dir other")
        .exits_with(0, "warning: ... is damaged: ...");
}

#[test]
#[ignore = "needs HAProxy"]
fn a_load_balancer_that_may_still_be_needed_is_not_offered_to_another_cluster() {
    let site = Site::of_three();
    let _balancer = start_balancer(&site);
    start_other_cluster(&site, 4);
    write_wallet(&site, "other", "$OTHER", 6733);

    // The unwritable lock stops `connect` just before it would start a second load balancer on
    // 127.0.0.1, which all tests share. A takeover would have asked for confirmation by then.
    site.sh(5, "rm -r connect.lock wallet && mkdir connect.lock")
        .unwrap();
    let connect = "connect 10.0.0.4 --base-dir other";

    site.kill(2);
    site.kill(3);
    site.wait_for_quorum_loss(1);
    site.fails_with(5, connect, "connect.lock");

    site.kill(1);
    site.write(5, "wallet/secret_keys", "unreadable");
    site.fails_with(5, connect, "connect.lock");

    site.sh(5, "rm -r wallet").unwrap();
    site.fails_with(5, connect, "forward to 10.0.0.4:6732 instead");
}

#[test]
#[ignore = "needs HAProxy"]
fn a_new_cluster_id_leads_to_reconnecting_rather_than_disconnecting() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    let _balancer = start_balancer(&site);

    // This is how a recovery on a surviving machine looks from the baker host.
    site.sh(
        5,
        r#"sed -i -E 's/(cluster_id": ").{8}/\100000000/' connection.json"#,
    )
    .unwrap();
    let reconnect = site.expand("connect 10.0.0.1:7201");
    for command in ["check", "status", "connect"] {
        let output = site.script(5, command).unwrap_err();
        assert!(output.contains(&reconnect), "{output}");
        assert!(!output.contains("rm -f"), "{output}");
    }

    site.script(5, &reconnect).unwrap();
    site.script(5, "status").unwrap();
    assert!(site.signs(10, 8_012_371));
}

#[test]
#[ignore = "needs HAProxy"]
fn status_on_a_baker_host_shows_the_cluster_and_its_own_load_balancer() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    let _balancer = start_balancer(&site);
    assert!(site.signs(10, 8_012_371));

    let balancer_down = "No signer is responding at http://10.0.0.10:6732";
    let output = site.script(5, "status").unwrap();
    for expected in ["http://10.0.0.10:6732, as reported by node n1", "$BAKER"] {
        assert!(output.contains(&site.expand(expected)), "{output}");
    }
    assert!(!output.contains(&site.expand(balancer_down)), "{output}");

    // The exit code only says whether there is a status to show.
    site.sh(5, "kill $(cat haproxy.pid) && rm haproxy.pid")
        .unwrap();
    site.wait_for_output(5, "status", balancer_down);
    site.script(5, "status").unwrap();

    site.kill(1);
    site.run(5, "status").exits_with(
        1,
        "... not responding at n1 ... connect ADDRESS` ... disconnect it ...",
    );
}

#[test]
fn rotation_asks_again_for_a_weak_password_and_warns_about_a_copy_on_the_nodes_disk() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();

    site.run(1, "key rotate new --generate").play(
        "... node's own disk, ... This enrolls the companion key * and the consensus key *
        The password needs ... Choose a password ... keys: «a» Repeat the password: «a»
        ... at least 12 characters, ... Choose a password",
    );
    assert!(!site.path(1, "new/secret_keys").exists());
}

#[test]
fn rotation_generates_keys_and_never_overwrites_their_copy() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    site.write(1, "words", "correct horse battery staple");

    let rotate = "key rotate usb/new --password-file words --yes";
    let generate = format!("{rotate} --generate");
    let first = site.script(1, &generate).unwrap();
    let registrations = Vec::from_iter(
        first
            .lines()
            .filter(|line| line.contains("octez-client set")),
    );
    assert_eq!(registrations.len(), 2, "{first}");

    assert_eq!(
        site.sh(1, "grep -c '\"encrypted:BLesk' usb/new/secret_keys")
            .unwrap(),
        "2\n"
    );

    for command in [generate.as_str(), rotate] {
        let second = site.script(1, command).unwrap();
        assert!(
            registrations.iter().all(|line| second.contains(line)),
            "{second}"
        );
    }
}

//! Tests how `haproxy.cfg` receives our fixes and the operator's additions. Machine 5 is the baker
//! host.

use std::{fs, thread};

use rustix::process::{Signal, kill_process};
use tezos::sanitize::shell_quote;

use super::connect::{CONNECT, start_balancer, wait_until};
use super::site::{Site, UNATTENDED_SETUP};
use crate::support::builds::previous_release;

const FOLLOW: &str = "connect --follow >follow.log 2>&1 &";
const LEVEL: u32 = 8_012_371;

const ADDITION: &str = "listen mine\n    bind 10.0.0.10:8404\n    http-request return status 200\n";
const REQUEST_ADDITION: &str = "curl --noproxy '*' -fs http://10.0.0.10:8404/";

fn single_node() -> Site {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    site
}

fn read(site: &Site, file: &str) -> String {
    fs::read_to_string(site.path(5, file)).unwrap()
}

/// Returns the file that version 0.8.0 would have written for this site.
fn config_of_0_8() -> String {
    let template = include_str!("../../../cli/src/baker_host/released/haproxy-0.8.0.cfg");
    let (_title, rest) = template.split_once('\n').unwrap();
    let (rest, _other_servers) = rest.split_once("    server n2").unwrap();

    format!("# Written by `quorate connect`, which keeps the `server` lines up to date.\n{rest}")
        .replace("    user haproxy\n    group haproxy\n", "")
        .replace("127.0.0.1:6732", "10.0.0.10:6732")
}

fn load_config_of_0_8(site: &Site) {
    // The comment makes `connect` load the old settings instead of replacing them.
    site.write(5, "haproxy.cfg", &format!("{}# Mine\n", config_of_0_8()));
    site.script(5, CONNECT).unwrap();
    site.write(5, "haproxy.cfg", &config_of_0_8());
}

fn keep_signing_during(site: &Site, change: impl FnOnce() + Send) {
    thread::scope(|scope| {
        let changing = scope.spawn(change);
        // This retries server errors, but not a refused or dropped connection.
        while !changing.is_finished() {
            assert!(site.signs(10, LEVEL));
        }
    });
}

#[test]
#[ignore = "needs HAProxy"]
fn the_follower_updates_an_unedited_file_without_dropping_a_request() {
    let site = single_node();
    let _balancer = start_balancer(&site);
    let current = read(&site, "haproxy.cfg");
    assert!(site.signs(10, LEVEL));

    load_config_of_0_8(&site);
    site.wait_for_problem(5, "check", "balancer_update_pending", "haproxy.cfg");
    let list_workers = || site.sh(5, "pgrep --parent $(cat haproxy.pid)").unwrap();
    let old_workers = list_workers();

    keep_signing_during(&site, || {
        site.script(5, FOLLOW).unwrap();
        wait_until(&site, "grep 'following n1' follow.log");
    });

    assert_eq!(read(&site, "haproxy.cfg"), current);
    assert_eq!(
        read(&site, "haproxy.cfg.old-settings"),
        site.expand(&config_of_0_8())
    );
    assert_ne!(list_workers(), old_workers);
}

#[test]
#[ignore = "needs HAProxy"]
fn the_follower_undoes_an_update_that_fails_to_load() {
    let site = single_node();
    let _balancer = start_balancer(&site);
    load_config_of_0_8(&site);

    // A stopped master process loads nothing.
    site.sh(5, "kill -STOP $(cat haproxy.pid)").unwrap();
    site.script(5, FOLLOW).unwrap();
    wait_until(
        &site,
        "grep 'failed to reload' follow.log && ! grep has_nearby_standby haproxy.cfg",
    );
    site.sh(5, "kill -CONT $(cat haproxy.pid)").unwrap();

    wait_until(&site, "grep 'following n1' follow.log");
    assert_eq!(read(&site, "haproxy.cfg"), site.expand(&config_of_0_8()));
    assert!(site.signs(10, LEVEL));
}

#[test]
#[ignore = "needs HAProxy"]
fn an_error_quotes_the_additions_only_if_everyone_can_read_them() {
    let site = single_node();
    let _balancer = start_balancer(&site);
    site.write(5, "haproxy.local.cfg", "listen stats\n    admin:hunter2\n");

    for (mode, is_quoted) in [(644, true), (640, false)] {
        site.sh(5, &format!("chmod {mode} haproxy.local.cfg"))
            .unwrap();
        let error = site.script(5, CONNECT).unwrap_err();
        assert!(error.contains("haproxy.local.cfg"), "{error}");
        assert_eq!(error.contains("hunter2"), is_quoted, "{error}");
    }
}

#[test]
#[ignore = "needs HAProxy"]
fn additions_have_the_size_limit_and_encodings_of_other_user_written_files() {
    let site = single_node();
    let _balancer = start_balancer(&site);
    let save = |command: &str| {
        site.sh(5, &format!("({command}) >haproxy.local.cfg"))
            .unwrap()
    };

    save("printf 'global\n# from Windows\n' | iconv -t UTF-16");
    // Without a wallet, the command fails after it has updated the load balancer.
    site.script(5, CONNECT).ok();
    let accepted = read(&site, "haproxy.cfg");
    assert!(accepted.contains("# from Windows"), "{accepted}");

    for (command, reason) in [
        ("echo global; seq -f '# %070g' 20000", "is larger than"),
        (r"printf 'global\n# caf\351\n'", "not UTF-8 text at line 2"),
    ] {
        save(command);
        let error = site.script(5, CONNECT).unwrap_err();
        assert!(error.contains(reason), "{error}");
        assert_eq!(read(&site, "haproxy.cfg"), accepted);
    }
}

#[test]
#[ignore = "needs HAProxy"]
fn the_suggested_command_explains_a_failed_reload_after_it_was_undone() {
    let site = single_node();
    let _balancer = start_balancer(&site);
    site.write(
        5,
        "haproxy.local.cfg",
        "global\n    stats socket /missing/admin.sock",
    );
    site.sh(5, "chmod 600 haproxy.local.cfg").unwrap();

    let error = site.script(5, CONNECT).unwrap_err();
    let command = error.split('`').nth(1).expect(&error);
    let cause = site.sh(5, command).unwrap_err();
    assert!(cause.contains("/missing/admin.sock"), "{cause}");
    assert_eq!(
        site.sh(5, "stat -c %a haproxy.cfg.failed").unwrap(),
        "600\n"
    );
    assert!(site.signs(10, LEVEL));
}

#[test]
#[ignore = "needs HAProxy"]
fn fast_failover_is_on_only_while_two_nodes_respond_quickly() {
    const IS_ON: &str = "grep 'acl has_nearby_standby nbsrv' haproxy.cfg";
    const IS_OFF: &str = "grep 'acl has_nearby_standby always_false' haproxy.cfg";

    let site = Site::of_three();
    let _balancer = start_balancer(&site);
    site.script(5, FOLLOW).unwrap();
    wait_until(&site, "grep 'following n' follow.log");

    let standbys = [2, 3].map(|node| site.pid(node));
    for pid in standbys {
        kill_process(pid, Signal::STOP).unwrap();
    }
    wait_until(&site, &format!("{IS_OFF} && ! test -e haproxy.reload"));
    for pid in standbys {
        kill_process(pid, Signal::CONT).unwrap();
    }

    site.wait_for_fault_tolerance(1, 1);
    assert!(site.signs(10, LEVEL));

    // Without the follower, only `connect` can turn it on again.
    site.sh(5, "kill $(cat follow.pid) && rm follow.pid")
        .unwrap();
    let turns_it_on = |_attempt| site.script(5, CONNECT).is_ok() && site.sh(5, IS_ON).is_ok();
    assert!((0..3).any(turns_it_on));
    assert!(!site.path(5, "haproxy.cfg.old-settings").exists());
}

#[test]
#[ignore = "needs HAProxy"]
fn an_edited_file_keeps_its_settings_and_follows_the_cluster() {
    let site = single_node();
    let _balancer = start_balancer(&site);

    let edited = config_of_0_8().replace("retries 2", "retries 3");
    site.write(5, "haproxy.cfg", &edited.replace("server n1", "server old"));
    site.script(5, FOLLOW).unwrap();
    wait_until(&site, "grep 'following n1' follow.log");
    assert_eq!(read(&site, "haproxy.cfg"), site.expand(&edited));

    site.script(5, CONNECT).unwrap();
    assert_eq!(read(&site, "haproxy.cfg"), site.expand(&edited));

    assert!(site.signs(10, LEVEL));
    let report = site.script(5, "check --json").unwrap();
    assert!(report.contains("balancer_customized"), "{report}");
}

#[test]
#[ignore = "needs HAProxy"]
fn additions_are_validated_stay_private_and_never_block_the_follower() {
    let site = single_node();
    let _balancer = start_balancer(&site);
    let original = read(&site, "haproxy.cfg");

    site.write(5, "haproxy.local.cfg", ADDITION);
    site.script(5, CONNECT).unwrap();
    site.sh(5, REQUEST_ADDITION).unwrap();

    site.sh(5, "chmod 600 haproxy.local.cfg").unwrap();
    site.script(5, CONNECT).unwrap();
    assert_eq!(site.sh(5, "stat -c %a haproxy.cfg").unwrap(), "600\n");

    let working = read(&site, "haproxy.cfg");
    for mistake in [
        "retries 9",
        "global\n    mistake",
        "listen same_port\n    bind 10.0.0.10:6732",
        "listen taken_port\n    bind 10.0.0.10:8732",
        "global\n    stats socket /missing/admin.sock",
    ] {
        site.write(5, "haproxy.local.cfg", mistake);
        site.fails_with(5, CONNECT, "haproxy.local.cfg");
        assert_eq!(read(&site, "haproxy.cfg"), working);
    }
    assert_eq!(read(&site, "haproxy.cfg.old"), working);

    site.sh(5, "sed -i 's/server n1/server old/' haproxy.cfg")
        .unwrap();
    site.script(5, FOLLOW).unwrap();
    wait_until(&site, "grep 'following n1' follow.log");
    assert_eq!(read(&site, "haproxy.cfg"), working);

    site.sh(5, "rm haproxy.local.cfg").unwrap();
    site.script(5, CONNECT).unwrap();
    assert_eq!(read(&site, "haproxy.cfg"), original);
}

#[test]
#[ignore = "needs HAProxy"]
fn check_never_approves_a_file_that_has_failed_to_load() {
    let site = single_node();
    let _balancer = start_balancer(&site);
    site.script(5, FOLLOW).unwrap();
    wait_until(&site, "grep 'following n1' follow.log");

    // `haproxy -c` accepts this.
    site.sh(
        5,
        "sed -i '/^global/a stats socket /missing/admin.sock' haproxy.cfg",
    )
    .unwrap();
    site.fails_with(5, CONNECT, "HAProxy failed to reload");
    assert!(site.signs(10, LEVEL));
    site.fails_with(5, "check --json", "config_invalid");

    // The follower notices the correction.
    site.sh(5, "sed -i '/^stats socket/d' haproxy.cfg").unwrap();
    site.wait_for_output(5, "check --all", "ok: HAProxy can load its configuration");
}

#[test]
#[ignore = "needs HAProxy and the previous release"]
fn the_load_balancer_survives_a_rollback_and_another_upgrade() {
    let program = shell_quote(previous_release());
    let released_connect = format!("{program} --config node.toml {CONNECT}");
    let site = single_node();
    site.write(5, "haproxy.local.cfg", ADDITION);
    let _balancer = start_balancer(&site);
    let current = read(&site, "haproxy.cfg");

    site.sh(5, "sed -i 's/server n1/server old/' haproxy.cfg")
        .unwrap();
    keep_signing_during(&site, || {
        site.sh(5, &released_connect).unwrap();
    });
    assert_eq!(read(&site, "haproxy.cfg"), current);
    assert!(site.signs(10, LEVEL));
    site.sh(5, REQUEST_ADDITION).unwrap();

    keep_signing_during(&site, || {
        site.sh(5, &format!("rm haproxy.cfg && {released_connect}"))
            .unwrap();
        site.script(5, CONNECT).unwrap();
    });
    assert_eq!(read(&site, "haproxy.cfg"), current);
}

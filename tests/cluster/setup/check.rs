//! Tests the problems that `quorate check` reports on nodes and on the baker host.

use serde_json::json;

use super::site::Site;
use super::{BAKER, GREETING, IMPORT};

#[test]
#[ignore = "in test-rest"]
fn check_lists_the_most_severe_problem_first_r24() {
    let site = Site::of_three();
    let send_health_checks = |nodes: &str| {
        site.sh(1, &format!("curl --noproxy '*' --interface 10.0.0.10 'http://10.0.0.{nodes}:7201/readyz?[1-10]'"))
            .unwrap()
    };

    site.set_attested(true);
    site.run(2, "check").exits_with(
        1,
        "... 1. [slashing risk] Another signer has attested level 8012340 with $BAKER. ... disable $BAKER 2. ...",
    );

    assert!(site.signs(1, 8_012_371));
    send_health_checks("1");
    let problems = "
        ! Quorate is signing, but needs your attention
        ... 1. [fix soon] ... 10.0.0.10 is not using n2 and n3. ... host:
             quorate connect 10.0.0.1
        ... cannot vote. ... run: quorate key edit $BAKER --add-operation * --add-ballot yay,nay,pass
        ... No alert is set up, ... quorate setup --heartbeat-url URL
        ... drill`: n1 never, ... other checks passed. ... failed because ...";
    site.wait_for_problem(1, "check", "balancer", "n2 and n3");
    site.run(1, "check").exits_with(1, problems);
    site.wait_for_problem(2, "check", "balancer", "n2 and n3");

    for removal in ["invite n1", "cluster remove n1"] {
        let declined = "WARNING: this removes the last node that the load balancer on 10.0.0.10 knows. ... continue: «no» ...";
        site.run(2, removal).exits_with(1, declined);
    }

    send_health_checks("[1-3]");

    // On a busy machine, a slow disk write causes a warning that lasts until the next write.
    let is_fine = |level| site.signs(1, level) && site.script(1, "check").is_ok();
    assert!(
        (8_012_372..8_012_430).any(is_fine),
        "{:?}",
        site.script(1, "check")
    );

    site.stub_rpc(
        "$BAKER/consensus_key",
        &json!({ "active": { "pkh": "$BAKER" }, "pendings": [{ "cycle": 9, "pkh": "$OTHER" }] }),
    );
    site.wait_for_problem(
        1,
        "check",
        "key_needed",
        "cycle 9 on, your baker $BAKER needs $OTHER, which is not enrolled",
    );

    site.kill(3);
    site.write(3, "password", "another one");
    site.script(3, "check").unwrap_err();
    let positions = ["node_stopped", "secrets_unreadable"]
        .map(|code| site.wait_for_problem(3, "check", code, ""));
    assert_eq!(positions, [0, 1]);
    site.wait_for_problem(1, "check", "node_silent", "n3 (10.0.0.3)");

    check_on_baker_host(&site);
}

fn check_on_baker_host(site: &Site) {
    site.script(5, "check http://10.0.0.1:6732/$BAKER").unwrap();
    site.wait_for_problem(
        5,
        "check http://10.0.0.1:6732/$OTHER",
        "key_not_enrolled",
        "$OTHER",
    );
    site.wait_for_problem(5, "check 10.0.0.3:6732", "balancer_down", "10.0.0.3");

    site.write(
        5,
        ".tezos-client/public_key_hashs",
        r#"[{ "name": "b", "value": "$BAKER" }]"#,
    );
    site.write(
        5,
        ".tezos-client/secret_keys",
        r#"[{ "name": "b", "value": "unencrypted:$SECRET" }]"#,
    );
    site.wait_for_problem(5, "check 10.0.0.1:6732", "wallet_bypasses", "$BAKER");

    let write_two_aliases = |file: &str, first: &str, second: &str| {
        let entries = json!([{ "name": "new", "value": first }, { "name": "b", "value": second }]);
        site.write(5, &format!(".tezos-client/{file}"), &entries.to_string());
    };
    write_two_aliases("public_key_hashs", "$BAKER", "$BAKER");
    write_two_aliases(
        "secret_keys",
        "http://10.0.0.1:6732/$BAKER",
        "unencrypted:$SECRET",
    );
    site.wait_for_problem(5, "check 10.0.0.1:6732", "wallet_bypasses", "alias \"b\"");

    site.write(5, ".tezos-client/secret_keys", "[{");
    let position = site.wait_for_problem(
        5,
        "check 10.0.0.1:6732",
        "wallet_unreadable",
        "$DIR/5/.tezos-client",
    );
    assert_eq!(position, 0);

    let remote = r#"{ "name": "b", "value": "http://10.0.0.1:6732/$BAKER" }"#;
    site.write(5, ".tezos-client/secret_keys", &format!("[{remote}]"));
    site.wait_for_problem(
        5,
        "check 10.0.0.1:6732",
        "no_authorized_key",
        "$DIR/5/.tezos-client",
    );

    let hashes =
        r#"[{ "name": "b", "value": "$BAKER" }, { "name": "r", "value": "$CLIENT_HASH" }]"#;
    site.write(5, ".tezos-client/public_key_hashs", hashes);
    let requests = r#"{ "name": "r", "value": "unencrypted:$CLIENT_SECRET" }"#;
    site.write(
        5,
        ".tezos-client/secret_keys",
        &format!("[{remote}, {requests}]"),
    );
    site.script(5, "check 10.0.0.1:6732").unwrap();
}

#[test]
#[ignore = "in test-rest"]
fn an_interrupted_setup_has_one_next_step() {
    let site = Site::new();
    site.run(1, "setup")
        .play(GREETING)
        .play(BAKER)
        .play(IMPORT)
        .play("... (hidden):")
        .press_ctrl_c();

    let next = "
        ! This node is not signing yet
        1. [not ready] ... run: quorate setup ...";
    site.run(1, "check").exits_with(1, next);
}

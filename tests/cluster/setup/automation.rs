//! Tests what configuration management needs: secrets from files, and commands that are harmless to
//! repeat.

use serde_json::json;

use super::site::{Site, UNATTENDED_SETUP};

#[test]
#[ignore = "in test-rest"]
fn secrets_come_from_files_and_an_open_invitation_is_visible() {
    let site = Site::new();
    site.stub_rpc("ping/secret", &json!("OK"));
    site.write(1, "url", "http://10.0.0.10:8732/ping/secret\r\n");
    let join = site
        .script(
            1,
            &format!("{UNATTENDED_SETUP} --heartbeat-url-file - <url"),
        )
        .unwrap();
    site.wait_for_problem(
        1,
        "cluster status",
        "open_invitation",
        "without confirmation",
    );

    let code = join.split_whitespace().last().unwrap();
    site.write(2, "code", code);
    for (mistake, reason) in [
        ("join --code-file code", "address is missing"),
        ("join 10.0.0.1 --code-file -", "is empty"),
        (
            &format!("join 10.0.0.1 --code-file {code}"),
            "cannot be read",
        ),
    ] {
        let error = site.script(2, mistake).unwrap_err();
        assert!(error.contains(reason) && !error.contains(code), "{error}");
    }

    site.script(2, "join 10.0.0.1 --code-file code").unwrap();
    site.write(3, "command", &join);
    site.script(3, "join --code-file - <command").unwrap();

    site.sh(3, "grep ping/secret node.toml").unwrap();
    assert!(
        !site
            .script(1, "status --json")
            .unwrap()
            .contains("open_invitation")
    );
}

#[test]
#[ignore = "in test-rest"]
fn setup_sends_no_ping_during_an_outage() {
    let site = Site::new();
    site.stub_rpc("ping/secret", &json!("OK"));
    site.script(1, UNATTENDED_SETUP).unwrap();
    site.script(1, "key disable $BAKER --yes").unwrap();

    // The first run changes the setting, and the second repeats it.
    for _ in 0..2 {
        site.script(
            1,
            "setup --heartbeat-url http://10.0.0.10:8732/ping/secret --yes",
        )
        .unwrap();
        assert_eq!(site.request_count("secret"), 0);
    }
}

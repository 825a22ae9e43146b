//! Tests that a new node doesn't lose a setting without a word.

use serde_json::Value;

use super::site::{Site, UNATTENDED_SETUP};

#[test]
#[ignore = "in test-rest"]
fn a_setting_is_either_inherited_or_reported() {
    let site = Site::new();
    let join = site
        .script(1, UNATTENDED_SETUP)
        .unwrap()
        .replace("quorate ", "");
    site.stop(1);
    let edit = "sed -i -e '2i audit_file = \"audit\"' -e '2i times.sign_timeout_ms = 600' \
                -e s/anyone/authorized-keys-only/ node.toml";
    site.sh(1, edit).unwrap();
    site.start(1);
    site.wait_for_output(1, "cluster status", "leader");

    site.run(2, &join)
        .exits_with(0, "... `audit_file` differs from the setting on n1. ...");
    site.script(3, &join).unwrap();
    site.sh(
        2,
        "grep authorized-keys-only node.toml && ! grep audit node.toml",
    )
    .unwrap();

    site.stop(3);
    site.sh(3, "sed -i -e /sign_timeout_ms/d -e /^baker/d node.toml")
        .unwrap();
    site.start(3);
    for difference in [
        "audit_file is missing on n2 and n3",
        "baker is missing on n3",
        "sign_timeout_ms differs: n3 versus n1 and n2",
    ] {
        site.wait_for_problem(1, "cluster status", "settings_differ", difference);
    }

    let check = site.json(1, "check").unwrap();
    let findings = check["reports"][0]["findings"].as_array().unwrap();
    let is_advisory =
        |finding: &&Value| finding["code"] == "settings_differ" && finding["fails"] == false;
    assert_eq!(findings.iter().filter(is_advisory).count(), 3, "{check}");
}

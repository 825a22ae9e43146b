//! Follows `docs/setups/threshold-signing.md` to migrate a baker from a full key to threshold keys.
//! Machine 5 is the offline computer.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use tezos::{EncryptedSecretKey, PublicKey, SecretKey};

use super::site::Site;
use crate::support::manual::block_after;

const PAGE: &str = include_str!("../../../docs/setups/threshold-signing.md");

/// Returns the command that follows these words on the page, without `quorate`.
fn documented_command(after: &str) -> String {
    let line = block_after(PAGE, after)
        .trim()
        .strip_prefix("quorate ")
        .unwrap();
    let values = [
        ("/media/", "$DIR/5/"),
        (" REQUEST_KEY", " $CLIENT_KEY"),
        ("OLD_KEY", "$BAKER"),
        ("--baker ADDRESS", "--baker $BAKER"),
        ("OCTEZ_NODE", "http://10.0.0.10:8732"),
    ];
    values.iter().fold(line.to_owned(), |line, (name, value)| {
        line.replace(name, value)
    })
}

/// Returns the public keys that the last `key split` printed, and its passwords by file name.
fn split_output(site: &Site) -> (Vec<PublicKey>, BTreeMap<String, String>) {
    let made = site.sh(5, "cat made").unwrap();
    let passwords = made
        .lines()
        .filter_map(|line| line.rsplit('/').next()?.split_once("  password: "));
    let keys = made.split_whitespace().filter_map(|word| word.parse().ok());
    (
        keys.collect(),
        passwords
            .map(|(name, password)| (name.to_owned(), password.to_owned()))
            .collect(),
    )
}

fn import_share(site: &Site, machine: u8, shares: &str) {
    let (_, passwords) = split_output(site);
    let password = &passwords[&format!("node-{machine}")];
    let args =
        documented_command("### 3. ").replace("shares/node-1", &format!("{shares}/node-{machine}"));

    let stored = format!("... Saved the share of node {machine} to");
    site.run(machine, &args).exits_with(
        0,
        &format!("Password for this share: «{password}» {stored} {stored} ... experimental: ..."),
    );
}

/// Searches `dir` recursively for secret keys, whether in plain text or encrypted with `password`,
/// and returns their public keys.
fn find_secret_keys(dir: &Path, password: &[u8]) -> Vec<PublicKey> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        if entry.file_type().unwrap().is_dir() {
            found.extend(find_secret_keys(&entry.path(), password));
        }

        let bytes = fs::read(entry.path()).unwrap_or_default();
        let prefixes = [b"edsk".as_slice(), b"edesk", b"BLsk", b"BLesk"];
        if !prefixes
            .iter()
            .any(|prefix| test_kit::contains(&bytes, prefix))
        {
            continue;
        }

        let text = String::from_utf8_lossy(&bytes);
        for word in text.split(|c: char| !c.is_ascii_alphanumeric()) {
            if let Ok(encrypted) = word.parse::<EncryptedSecretKey>() {
                found.push(encrypted.decrypt(password).unwrap().public_key().clone());
            } else if let Ok(secret) = SecretKey::parse(word) {
                found.push(secret.public_key().clone());
            }
        }
    }
    found
}

#[test]
#[ignore = "in test-rest"]
fn baker_migrates_to_threshold_keys_and_replaces_a_node() {
    let site = Site::of_three();
    site.sh(5, "mkdir safe stick && rm ../*/key").unwrap();

    let commands =
        "... set consensus key for $BAKER to * --consensus-key-pop * ... experimental: ...";
    site.run(5, &format!("{} >made", documented_command("### 2. ")))
        .exits_with(0, commands);
    let (keys, passwords) = split_output(&site);
    assert_eq!((keys.len(), passwords.len()), (2, 4));

    for machine in 1..=3 {
        import_share(&site, machine, "shares");
    }
    let enroll = documented_command("### 4. ")
        .replace("CONSENSUS", &keys[0].hash().to_string())
        .replace("COMPANION", &keys[1].hash().to_string());
    let read_instructions = "test ! -e stick/shares/commands.txt && cat safe/whole.key.txt";
    let instructions = site.sh(5, read_instructions).unwrap();
    assert!(instructions.contains(enroll.split(" --head").next().unwrap()));

    site.run(1, &enroll).exits_with(
        0,
        "... continue: «yes» ... Every node can sign with these keys.",
    );
    assert!(site.signs_with(&keys[0], 2, 8_012_371));
    assert!(site.signs(3, 8_012_371));

    let delete = documented_command("Then delete it on every node");
    site.wait_for_problem(2, "check", "whole_key", "$BAKER is on n1, n2 and n3");
    site.run(1, &delete)
        .exits_with(1, "quorate: $BAKER is enabled; ...");
    site.run(1, &documented_command("### 6. "))
        .exits_with(0, "... continue: «yes» ...");
    site.fails_with(3, "key check", "quorate key delete $BAKER");

    let on_disk = |machine| {
        find_secret_keys(
            &site.path(machine, ""),
            &fs::read(site.path(machine, "password")).unwrap(),
        )
    };
    for machine in 1..=3 {
        assert_eq!(on_disk(machine).len(), 3, "two shares and the old key");
        site.run(machine, &delete)
            .exits_with(0, "This may be the only copy ... continue: «yes» done: ...");

        let remaining = on_disk(machine);
        assert_eq!(remaining.len(), 2);
        for share in &remaining {
            assert!(!keys.contains(share));
            assert_eq!(share.curve(), keys[0].curve());
        }
    }
    site.script(1, "key check").unwrap();
    assert!(site.signs_with(&keys[0], 1, 8_012_372));

    replace_node_3(&site, &keys[0], &passwords["whole.key"]);
}

fn replace_node_3(site: &Site, key: &PublicKey, password: &str) {
    site.kill(3);
    site.wait_for_fault_tolerance(1, 0);

    let invite = site.run(1, "invite n3").play("... resume later");
    site.run(4, &invite.join_command()).exits_with(
        0,
        "n1 uses a threshold key. This node needs its own share ...",
    );
    invite.exits_with(
        1,
        "... (but no key share). ... (yes/no): «yes» ... never sent between nodes; ...",
    );
    assert!(site.signs_with(key, 4, 8_012_373));
    assert_eq!(site.key_file_count(4), 0);

    site.run(4, "key import --file ../5/safe/whole.key")
        .exits_with(1, "... which only `quorate key split` reads; ...");
    site.wait_for_output(
        1,
        "key check",
        "`quorate key split --key whole.key --nodes 1,2,4`",
    );

    let mistyped = password.replacen('-', "-X", 1);
    let typed = format!(
        "Password for the key: «{mistyped}» ... typo in group 2 of 4 Password for the key: «password: {password}» ..."
    );
    site.run(
        5,
        &format!("{} >made", documented_command("## Replace a node")),
    )
    .exits_with(0, &typed);

    // Start with the new node, whose share can't be combined with any other node's yet.
    for machine in [4, 2, 1] {
        import_share(site, machine, "shares-2");
        assert!(site.signs_with(key, machine, 8_012_380 - u32::from(machine)));
    }
    site.wait_for_output(4, "key check", "deleted the old shares on n1 and n2");
    site.wait_for_fault_tolerance(4, 1);

    site.run(1, "key import --file ../5/stick/shares/node-1")
        .exits_with(1, "... includes node 3, which was removed; ...");

    site.kill(1);
    assert!(site.signs_with(key, 4, 8_012_390));

    site.kill(2);
    site.wait_for_quorum_loss(4);
    site.run(4, "setup")
        .exits_with(1, "... single node cannot sign with it. ...");
}

//! Tests how commands handle messy or untrusted input, such as a pasted secret with extra lines or
//! a value that was copied together with its label.

use std::os::unix::fs::{lchown, symlink};

use serde_json::json;
use test_kit::hostile::{TEXT, is_unescaped};
use tezos::{Curve, SecretKey};

use super::site::{Site, UNATTENDED_SETUP};

const SECRET_PROMPT: &str = "Paste the secret key (input is hidden), then press Enter:";

/// Returns a site whose first machine is a cluster with the baker's key.
fn single_node_site() -> Site {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    site
}

#[test]
fn no_line_of_a_paste_is_left_for_the_shell_r32() {
    let site = single_node_site();
    let encrypted = SecretKey::generate(Curve::P256)
        .unwrap()
        .encrypt(b"typed")
        .unwrap();
    let two_keys = r#"[ { "name": "a", "value": "unencrypted:$SECRET" },

  { "name": "b", "value": "unencrypted:$OTHER_SECRET" } ]"#;
    let other_secret = site.expand("$OTHER_SECRET");
    let (start, end) = other_secret.split_at(40);

    for (args, transcript) in [
        (
            "key import",
            format!(
                "{SECRET_PROMPT} «Hash: $OTHER\n\nPublic Key: edpk\n\nSecret Key: $OTHER_SECRET\n\nrest» $OTHER"
            ),
        ),
        (
            "key import",
            format!("{SECRET_PROMPT} «Hash: $OTHER\r\nSecret Key: $OTHER_SECRET\r\nrest\r» $OTHER"),
        ),
        (
            "key import",
            format!(
                "{SECRET_PROMPT} «root@old:~# cat secret_keys\n{two_keys}\nroot@old:~# » Which key (a, b)? «b» $OTHER"
            ),
        ),
        (
            "key import",
            format!("{SECRET_PROMPT} «$SECRET\n$OTHER_SECRET» ... several secret keys,"),
        ),
        (
            "key import",
            format!("{SECRET_PROMPT} «{start}» no complete key yet; ... Enter: «{end}» $OTHER"),
        ),
        (
            "key import",
            format!(
                "{SECRET_PROMPT} «{}\n$OTHER_SECRET» $OTHER",
                "x ".repeat(3_000)
            ),
        ),
        (
            "key import",
            format!(
                "{SECRET_PROMPT} «{encrypted}» Password for the key: «tipx\u{7f}\u{15}typed» * * Saved the secret key"
            ),
        ),
        (
            "key disable $BAKER",
            "... to continue: «Hash: $BAKER\n\nSecret Key: $SECRET» quorate: canceled;".to_owned(),
        ),
    ] {
        site.run_before_shell(1, args)
            .exits_with(0, &format!("{transcript} ... ended «next» rest=next"));
    }
}

#[test]
fn a_pasted_line_does_not_replace_the_password_file() {
    let site = single_node_site();
    let encrypted = SecretKey::generate(Curve::P256)
        .unwrap()
        .encrypt(b"typed")
        .unwrap();
    site.write(1, "wrong", "another password");

    site.run(1, "key import --password-file wrong")
        .exits_with(77, &format!("{SECRET_PROMPT} «{encrypted}\ntyped» ..."));
}

#[test]
fn addresses_and_keys_are_extracted_from_pasted_text() {
    let site = Site::new();
    let setup = "setup --secret-key-file key --yes --name n1 --address 10.0.0.1/24 --octez-node http://10.0.0.10 \
                 --baker https://tzkt.io/$BAKER/operations --authorized-key 'Public Key: $CLIENT_KEY,'";
    let join_command = site.script(1, setup).unwrap().trim().to_owned();
    let code = join_command.rsplit(' ').next().unwrap();

    for (args, expected) in [
        (format!("join 10.0.0.1:7201 {code}"), "not a Quorate peer port"),
        (format!("join 10.0.0.1/status {code}"), "has a path"),
        ("setup --address 10.0.0.2:8000".to_owned(), "leave out the port"),
        ("setup --address 10.0.0.2 --name zürich".to_owned(), "ASCII letters"),
        ("setup --no-key --yes --octez-node https://10.0.0.10:8732".to_owned(), "use http:// if"),
        (
            "setup --no-key --yes --octez-node 10.0.0.10 --heartbeat-url 'http://10.0.0.10:8732/${UUID}'".to_owned(),
            "placeholder",
        ),
        ("key disable '$BAKER, $OTHER'".to_owned(), "several keys"),
        ("key disable 'Hash: $BAKERx'".to_owned(), "wrong checksum"),
    ] {
        let output = site.script(2, &args).unwrap_err();
        assert!(output.contains(expected), "{args}: {output}");
    }

    site.script(2, &format!("join '$ {join_command}'")).unwrap();
    site.script(3, &format!("join http://root@10.0.0.1/ {code}"))
        .unwrap();

    site.script(1, "key edit 'Hash: $BAKER.' --authorized-key None --yes")
        .unwrap();
    assert_eq!(site.unauthenticated_status(8_012_371), "200");
}

#[test]
fn address_change_updates_settings_regardless_of_quoting() {
    let site = single_node_site();
    let file = site.sh(1, "cat node.toml").unwrap();
    let signer = site.expand("\"10.0.0.1:6732\"");
    let ops = site.expand("\"10.0.0.1:7201\"");
    let reformatted = file
        .replace(&signer, &signer.replacen('1', "\\u0031", 1))
        .replace(&ops, &ops.replace('"', "'"));
    site.write(1, "node.toml", &reformatted);

    site.script(1, "setup --yes --address 10.0.0.4").unwrap();
    let expected = file.replace(&site.expand("10.0.0.1:"), &site.expand("10.0.0.4:"));
    assert_eq!(site.sh(1, "cat node.toml").unwrap(), expected);
}

#[test]
fn text_from_octez_node_or_a_file_is_sanitized_in_every_output() {
    let site = single_node_site();
    site.stub_rpc(
        "is_bootstrapped",
        &json!({ "bootstrapped": true, "sync_state": TEXT }),
    );
    site.wait_for_output(1, "check", "state: a MARK");

    let table = json!({ "keys": ["$BAKER"], "chain_ratchet": "dynamodb", "ddb_table": "a; id", "aws_region": TEXT });
    site.write(1, "keys.json", &table.to_string());
    let entry = json!({ "name": TEXT, "value": "ledger://" });
    site.write(1, "secret_keys", &json!([entry, entry]).to_string());
    site.sh(1, "echo x >'my password' && chmod 644 'my password'")
        .unwrap();
    let secret = SecretKey::generate(Curve::P256).unwrap();
    site.write(1, "encrypted", &secret.encrypt(b"x").unwrap().to_string());

    let assert_is_sanitized = |args: &str, expected: &str| {
        let (Ok(output) | Err(output)) = site.script(1, args);
        assert!(
            output.contains(expected) && !is_unescaped(&output),
            "{args}: {output}"
        );
    };
    assert_is_sanitized("cluster status", "Fault tolerance");

    // Repeating the enrollment of an enabled key wouldn't read the chain head.
    site.script(1, "key disable $BAKER --yes").unwrap();
    for (args, expected) in [
        (
            "key enroll $BAKER --head http://10.0.0.10:8732 --yes",
            "state: a MARK",
        ),
        (
            "key enroll $BAKER --watermarks tacoinfra:keys.json --yes",
            "--table-name 'a; id' --region $'a\\x0aMARK",
        ),
        ("key import --file secret_keys", "a MARK"),
        (
            "key import --file encrypted --password-file 'my password'",
            "`chmod go-rwx 'my password'`",
        ),
    ] {
        assert_is_sanitized(args, expected);
    }
    assert!(!is_unescaped(&site.sh(1, "cat node.log").unwrap()));
}

#[test]
fn a_wrong_field_of_a_backup_or_list_is_named() {
    let site = single_node_site();
    let backup = site.script(1, "watermarks export").unwrap();

    for (from, to, expected) in [
        ("\"baker\"", "\"BAKER\"", "field `role`"),
        ("failing_noop", "fly", "field `operations[0]`"),
        ("\"role\"", "\"other\"", "earlier version"),
    ] {
        site.write(1, "backup.json", &backup.replace(from, to));
        site.fails_with(1, "cluster recover --watermarks backup.json", expected);
    }

    let edit = "key edit $BAKER --yes --authorized-keys-file authorized_keys";
    site.write(1, "authorized_keys", "");
    site.fails_with(1, edit, "is empty");

    site.write(
        1,
        "authorized_keys",
        "$ cat authorized_keys\n[ { \"name\": \"a\", \"value\": \"$CLIENT_KEY\" } ]\n$ ",
    );
    site.script(1, edit).unwrap();
}

#[test]
#[ignore = "needs root"]
fn root_follows_no_link_of_another_user() {
    test_kit::require_root();
    let site = single_node_site();
    site.write(2, "of-root/file", "unchanged");
    let link = |name: &str, to: &str| {
        std::fs::remove_file(site.path(1, name)).ok();
        symlink(site.path(2, to), site.path(1, name)).unwrap();
        lchown(site.path(1, name), Some(65_534), None).unwrap();
    };

    site.write(1, "backups/marks.json", "");
    link("backups/marks.json.new", "of-root/file");
    site.script(1, "watermarks export --out backups").unwrap();

    link("out", "of-root");
    link("password-link", "of-root/file");
    let refused = |args: &str| site.fails_with(1, args, "so root does not follow it");
    for out in ["out/below", "out/", "out/."] {
        refused(&format!("watermarks export --out {out}"));
    }
    refused("key import --file key --password-file password-link");

    site.kill(1);
    link("data/admin.sock", "of-root/file");
    refused("status");

    site.sh(1, "rm data/admin.sock && mv data/keys keys-before")
        .unwrap();
    link("data/keys", "of-root");
    refused("key import --file key");

    assert_eq!(
        site.sh(2, "ls of-root && cat of-root/file").unwrap(),
        "file\nunchanged"
    );
}

//! Tests the guarantees in `docs/reference/threat-model.md` about a stolen join command. The
//! handshake itself is tested in `node/src/peers/join_protocol.rs`.

use std::time::Duration;

use cli::local::AdminClient;
use serde_json::{Value, json};

use super::site::{Site, UNATTENDED_SETUP};
use super::{CONFIRM_NODES, INVALID_INVITATION, INVITE, join_both, setup_until_invitation};

#[tokio::test]
async fn joining_node_receives_no_key_without_confirmation_r32() {
    let site = Site::new();
    let setup = setup_until_invitation(&site);
    let join_command = setup.join_command();
    join_both(&site, &join_command);
    site.run(4, &join_command).exits_with(
        1,
        "quorate: this invitation has already been claimed by n2 at 10.0.0.2 and n3 at 10.0.0.3. ...",
    );

    // Not even the operator of n1 can send a key to a node that isn't a member.
    let node = |machine| {
        AdminClient::new(
            &site.path(machine, "data/admin.sock"),
            Duration::from_secs(30),
        )
        .unwrap()
    };
    let status = node(2).status().await.unwrap();
    let (_, fingerprint) = status.member.split_once('#').unwrap();
    let joining = fingerprint.parse().unwrap();
    let refused = node(1)
        .send_keys(&[joining], &[site.expand("$BAKER").parse().unwrap()])
        .await;
    assert!(refused.unwrap_err().message.contains("nothing was sent"));

    // While the prompt is open, another node takes the place of one that the prompt lists.
    let setup = setup.play(CONFIRM_NODES);
    site.kill(3);
    site.script(
        4,
        &format!("{join_command} --address 10.0.0.3 --name n3 --yes"),
    )
    .unwrap();
    setup.exits_with(1, "«yes» quorate: the invitation changed ...");

    site.run(1, "setup")
        .play(INVITE)
        .play(CONFIRM_NODES)
        .exits_with(1, "«no» quorate: nothing was sent, ... revoked. ...");
    site.run(5, &join_command).exits_with(1, INVALID_INVITATION);
    assert_eq!(
        [2, 3, 4].map(|machine| site.key_file_count(machine)),
        [0; 3]
    );
    assert_eq!(node(1).status().await.unwrap().nodes.len(), 1);
}

#[test]
fn invitation_is_single_use_expires_and_excludes_later_keys_r32() {
    let site = Site::new();
    let run_on_n1 = |args| site.script(1, args).unwrap().replace("quorate ", "");
    let canceled = run_on_n1(UNATTENDED_SETUP);
    assert_eq!(run_on_n1(UNATTENDED_SETUP), canceled);

    run_on_n1("invite --cancel");
    let expired = run_on_n1("invite --yes");
    site.run(2, &canceled).exits_with(1, INVALID_INVITATION);

    // An hour passes while the node is off.
    site.kill(1);
    let mut stored: Value =
        serde_json::from_str(&site.sh(1, "cat data/invitation.json").unwrap()).unwrap();
    stored[1]["ends_at_s"] = (stored[1]["ends_at_s"].as_u64().unwrap() - 3600).into();
    site.write(1, "data/invitation.json", &stored.to_string());
    site.script(1, "setup").unwrap_err();
    site.run(2, &expired).exits_with(1, INVALID_INVITATION);

    // An invitation's confirmation doesn't cover keys that are added later.
    let used = run_on_n1("invite --yes");
    site.stub_rpc(
        "$OTHER/consensus_key",
        &json!({ "active": { "pkh": "$OTHER" } }),
    );
    site.write(1, "other", "$OTHER_SECRET");
    run_on_n1("key add --baker $OTHER --secret-key-file other --authorized-key $CLIENT_KEY --yes");

    site.script(2, &used).unwrap();
    let _waits_for_all_keys = site.run(3, &used).play("... Connected to n1");
    site.run(1, "setup").exits_with(
        1,
        "... Send the secret key of $OTHER ... (yes/no): «no» ...",
    );
    assert_eq!([2, 3].map(|machine| site.key_file_count(machine)), [1, 1]);
    site.run(4, &used).exits_with(1, INVALID_INVITATION);
}

#[test]
fn a_script_needs_no_authorized_key_on_loopback() {
    let site = Site::new();
    let setup = UNATTENDED_SETUP.replace("--authorized-key $CLIENT_KEY", "");

    let notice = "... matches. Request authentication is off: ...";
    site.run(1, &format!("{setup} >line")).exits_with(0, notice);
    assert_eq!(site.unauthenticated_status(8_012_371), "200");
}

#[test]
fn setup_refuses_a_damaged_authorized_keys_file_but_accepts_an_empty_list() {
    let site = Site::new();
    let setup = UNATTENDED_SETUP.replace("--authorized-key $CLIENT_KEY", "");
    let hashes = r#"[{"name": "baker", "value": "$BAKER"}]"#;
    site.write(1, ".tezos-signer/public_key_hashs", hashes);

    let file = ".tezos-signer/authorized_keys";
    site.write(1, file, "[{");
    site.fails_with(1, &setup, file);

    site.write(1, file, "[]");
    site.script(1, &setup).unwrap();
}

#[test]
fn interactive_setup_can_skip_request_authentication() {
    let site = Site::new();
    let asking = UNATTENDED_SETUP.replace("--authorized-key $CLIENT_KEY --yes", "");
    let answers = "... [later]: «» ... Authorized key (edpk...): «Hash: $CLIENT_HASH»
          public key does not start with ...
        Authorized key (edpk...): «Public Key: edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav»
          $BAKER is one of your baking keys. ...
        Authorized key (edpk...): «none»
        Request authentication is off: ... (yes/no): «yes» ... quorate join";

    site.run(1, &asking).play(answers);
    assert_eq!(site.unauthenticated_status(8_012_371), "200");
}

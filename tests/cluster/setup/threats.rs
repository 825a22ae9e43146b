//! What `docs/threats.md` promises about a stolen line. The proofs on a connection are tested in `node/src/peers/guests.rs`.

use std::time::Duration;

use cli::local::AdminClient;
use serde_json::{Value, json};

use super::site::{SCRIPT, Site};
use super::{BOTH, INVALID, INVITE, join_both, waiting};

#[tokio::test]
async fn a_machine_with_the_line_gets_nothing_without_a_yes_r32() {
    let site = Site::new();
    let setup = waiting(&site);
    let line = setup.line();
    join_both(&site, &line);
    site.run(4, &line).ends(
        1,
        "quorate: this invitation has already been claimed by n2 at 10.0.0.2 and n3 at 10.0.0.3. ...",
    );

    // Not even the operator of n1 can send a key to a node that is no member.
    let node = |machine| {
        AdminClient::new(
            &site.path(machine, "data/admin.sock"),
            Duration::from_secs(30),
        )
        .unwrap()
    };
    let guest = node(2)
        .status()
        .await
        .unwrap()
        .member
        .split_once('#')
        .unwrap()
        .1
        .parse()
        .unwrap();
    let refused = node(1)
        .send_keys(&[guest], &[site.real("$BAKER").parse().unwrap()])
        .await;
    assert!(refused.unwrap_err().what.contains("nothing was sent"));

    // Another node takes the place of one that the question has named.
    let setup = setup.play(BOTH);
    site.kill(3);
    site.script(4, &format!("{line} --address 10.0.0.3 --name n3 --yes"))
        .unwrap();
    setup.ends(1, "«yes» quorate: the invitation changed ...");

    site.run(1, "setup")
        .play(INVITE)
        .play(BOTH)
        .ends(1, "«no» quorate: nothing was sent, ... revoked. ...");
    site.run(5, &line).ends(1, INVALID);
    assert_eq!([2, 3, 4].map(|machine| site.key_files(machine)), [0; 3]);
    assert_eq!(node(1).status().await.unwrap().nodes.len(), 1);
}

#[test]
fn a_line_works_once_in_its_time_and_for_its_keys_r32() {
    let site = Site::new();
    let line = |words| site.script(1, words).unwrap().replace("quorate ", "");
    let canceled = line(SCRIPT);
    assert_eq!(line(SCRIPT), canceled);
    line("invite --cancel");
    let expired = line("invite --yes");
    site.run(2, &canceled).ends(1, INVALID);

    // An hour passes while the node is off.
    site.kill(1);
    let mut stored: Value =
        serde_json::from_str(&site.sh(1, "cat data/invitation.json").unwrap()).unwrap();
    stored[1]["ends_at_s"] = (stored[1]["ends_at_s"].as_u64().unwrap() - 3600).into();
    site.write(1, "data/invitation.json", &stored.to_string());
    site.script(1, "setup").unwrap_err();
    site.run(2, &expired).ends(1, INVALID);

    // The yes of this line is not for a key that comes later.
    let used = line("invite --yes");
    site.chain(
        "$OTHER/consensus_key",
        &json!({ "active": { "pkh": "$OTHER" } }),
    );
    site.write(1, "other", "$OTHER_SECRET");
    line("key add --baker $OTHER --secret-key-file other --yes");
    site.script(2, &used).unwrap();
    let _waits_for_all_keys = site.run(3, &used).play("... Connected to n1");
    site.run(1, "setup").ends(
        1,
        "... Send the secret key of $OTHER ... (yes/no): «no» ...",
    );
    assert_eq!([2, 3].map(|machine| site.key_files(machine)), [1, 1]);
    site.run(4, &used).ends(1, INVALID);
}

#[test]
fn an_earlier_script_gets_unsigned_requests_and_a_warning() {
    let site = Site::new();
    let earlier = SCRIPT.replace("--authorized-key $CLIENT_KEY", "");
    let warning = "... WARNING: Request authentication is off: ...";
    site.run(1, &format!("{earlier} >line")).ends(0, warning);
    assert_eq!(site.unsigned_status(8_012_371), "200");
}

#[test]
fn a_person_can_choose_unsigned_requests() {
    let site = Site::new();
    let asking = SCRIPT.replace("--authorized-key $CLIENT_KEY --yes", "");
    let answers = "... [later]: «» ... Authorized key (edpk...): «Hash: $CLIENT_HASH»
          public key does not start with ...
          Paste the key that the command printed, or type none to skip authentication.
        Authorized key (edpk...): «Public Key: edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav»
          $BAKER is one of your baking keys. Create a separate key for authentication.
        Authorized key (edpk...): «none»
        Request authentication is off: ... (yes/no): «yes» ... quorate join";
    site.run(1, &asking).play(answers);
    assert_eq!(site.unsigned_status(8_012_371), "200");
}

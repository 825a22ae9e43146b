//! Tests `quorate erase`, and recovering a cluster that has several keys.

use serde_json::json;

use super::site::{Site, UNATTENDED_SETUP};
use super::{BAKER, GREETING, IMPORT, SECRET};

#[test]
#[ignore = "in test-rest"]
fn an_interrupted_setup_is_erased_and_begins_again() {
    let site = Site::new();
    site.run(1, "setup")
        .play(GREETING)
        .play(BAKER)
        .play(IMPORT)
        .play(SECRET)
        .play("... (edpk...):")
        .press_ctrl_c();
    site.write(1, "data/mine", "");
    for leftover in ["data/token.lock", "data/stops.json.new"] {
        site.write(1, leftover, "");
    }

    let question = "This machine may have the only copy of $BAKER. ... (yes/no):";
    site.run(1, "erase")
        .exits_with(1, &format!("{question} «no» quorate: nothing was deleted."));

    let deleted = "
        «yes» Deleted: this machine's node.
        ... share of $BAKER. ... $DIR/1/password.";
    site.run(1, "erase")
        .exits_with(0, &format!("{question} {deleted}"));
    assert_eq!(
        site.sh(1, "find . -mindepth 1 | sort | xargs").unwrap(),
        "./data ./data/mine ./key ./node.log\n"
    );

    site.sh(1, "rm data/mine").unwrap();
    site.script(1, UNATTENDED_SETUP).unwrap();
}

#[test]
#[ignore = "in test-rest"]
fn a_node_that_signs_is_not_erased() {
    let site = Site::of_three();
    assert!(site.signs(1, 8_012_371));

    site.run(3, "erase --yes").exits_with(
        1,
        "quorate: ... signs with $BAKER, so nothing was deleted. ... invite n3` ...",
    );

    site.kill(3);
    site.fails_with(3, "erase --yes", "in a terminal");
    assert_eq!(site.key_file_count(3), 1);

    site.run(3, "erase --yes").exits_with(
        0,
        "... gone for good? (yes/no): «yes» ... Kept: the high watermarks in ...",
    );
    site.sh(
        3,
        "test -z \"$(ls -A data)\" && grep -q 8012371 backups/*disk*.json",
    )
    .unwrap();

    site.script(1, "key disable $BAKER --yes").unwrap();
    site.script(1, "erase --yes").unwrap();
}

#[test]
#[ignore = "in test-rest"]
fn a_recovery_asks_for_every_key_in_a_directory_of_backups() {
    let site = Site::of_three();
    site.stub_rpc(
        "$OTHER/consensus_key",
        &json!({ "active": { "pkh": "$OTHER" } }),
    );
    site.write(1, "other", "$OTHER_SECRET");
    let added = site.run(
        1,
        "key add --baker $OTHER --secret-key-file other --authorized-key $CLIENT_KEY --yes",
    );
    added.exits_with(0, "... root: quorate connect 10.0.0.1 --key $OTHER");
    for machine in 1..=3 {
        site.kill(machine);
    }

    let recovered = "
        ... The secret key of $BAKER (hidden): «$SECRET» The key matches.
        The backup also has $OTHER. Add its secret key now? (yes/no): «yes»
        ... HSM. The secret key of $OTHER (hidden): «$OTHER_SECRET» The key matches.
        ... erase their disks? (yes/no): «yes» ... resume later";
    let args =
        "setup --backup ../1/backups --octez-node 10.0.0.10 --baker $BAKER --heartbeat-url later";
    site.run(4, args).play(recovered).press_ctrl_c();
    site.script(4, "key check").unwrap();

    site.script(4, "cluster forget --all --yes").unwrap();
    site.fails_with(4, "cluster forget --all --yes", "no old nodes");
}

//! The steps of `docs/shared-key.md` in terminals, with the replacement of a node. Machine 5 is the offline computer.

use serde_json::Value;
use tezos::PublicKey;

use super::site::Site;
use crate::support::manual::block_after;

/// Runs step 2 of the page.
fn set_baker(site: &Site, machine: u8) {
    let step = block_after(include_str!("../../../docs/shared-key.md"), "**2. ");
    let (edit, _restart) = step.split_once("quorate config check").unwrap();
    site.sh(machine, &edit.replace("edpk...", "$CLIENT_KEY").replace("/etc/quorate/", "")).unwrap();
    site.kill(machine);
    // This starts the node. It may find nothing more to do, or a share that is missing.
    drop(site.script(machine, "setup --no-key --yes"));
    site.until(machine, "key list --json", "$CLIENT_KEY");
}

fn import(site: &Site, machine: u8, file: &str, password: &str) {
    let said =
        format!("password of this share: «{password}» * * the share of node {machine} is in ... experimental: ...");
    site.run(machine, &format!("key import --file ../5/{file} --ask-password")).ends(0, &said);
}

#[test]
fn a_shared_key_is_set_up_and_split_again_for_a_new_node() {
    let site = Site::new();
    let line = site.script(1, "setup --no-key --octez-node 10.0.0.10 --yes").unwrap();
    for machine in [2, 3] {
        site.script(machine, line.strip_prefix("quorate ").unwrap()).unwrap();
    }
    (1..=3).for_each(|machine| set_baker(&site, machine));
    let typed = "new password of the whole key: «offline» the same again:";
    let split = "key split --nodes 1,2,3 --out consensus";
    site.run(5, split).ends(77, &format!("{typed} «ofline» quorate: the passwords differ; nothing was written"));
    let commands = "... octez-client set consensus key for MY_BAKER to * --consensus-key-pop * ... experimental: ...";
    site.run(5, &format!("{split} >made")).ends(0, &format!("{typed} «offline» {commands}"));
    let made = site.sh(5, "cat made").unwrap();
    let key: PublicKey = made.split_whitespace().nth(1).unwrap().parse().unwrap();
    for (machine, line) in (1..).zip(made.lines().skip(3)) {
        let (file, password) = line.split_once("  password: ").unwrap();
        import(&site, machine, file, password);
    }
    site.script(1, &format!("key enroll {} --head http://10.0.0.10:8732 --yes", key.hash())).unwrap();
    assert!(site.signs_with(&key, 2, 8_012_371));
    replace_node_3(&site, &key);
}

fn replace_node_3(site: &Site, key: &PublicKey) {
    site.kill(3);
    site.until(1, "cluster status", "0 of 3 nodes may fail now");
    let invite = site.run(1, "invite n3").play("... Waiting for it.");
    site.run(4, &invite.line()).ends(0, "n1 has a share of a key. This machine needs its own, ...");
    invite.ends(1, "... (yes/no): «yes» ... no share is ever sent; ...");
    assert!(site.signs_with(key, 4, 8_012_372) && site.key_files(4) == 0);
    site.until(1, "key check", "`quorate key split --key whole.key --nodes 1,2,4`");
    set_baker(site, 4);
    let again = "key split --key consensus/whole.key --nodes 1,2,4 --out again --json >made";
    site.run(5, again).ends(0, "password of the key: «offline» ...");
    let made: Value = serde_json::from_str(&site.sh(5, "cat made").unwrap()).unwrap();
    // The new node first: it can sign with no other one yet.
    for (machine, index) in [(4, 2), (2, 1), (1, 0)] {
        let share = &made["shares"][index];
        import(site, machine, share["file"].as_str().unwrap(), share["password"].as_str().unwrap());
        assert!(site.signs_with(key, machine, 8_012_380 - u32::from(machine)));
    }
    site.until(4, "key check", "deleted the old shares on node 1, node 2");
    site.until(4, "cluster status", "1 of 3 nodes may fail now");
    let old = "key import --file ../5/consensus/node-1.share";
    site.run(1, old).ends(1, "... it fits that of node 3, which was removed; ...");
    site.kill(1);
    assert!(site.signs_with(key, 4, 8_012_390));
    site.kill(2);
    site.until(4, "cluster status", "no majority");
    site.run(4, "setup").ends(1, "... one machine cannot sign with it. ...");
}

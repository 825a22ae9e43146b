//! R39: a recovery keeps a disabled key, with its stop, its policy and its watermarks.

use node::admin::CommandContext;
use node::admin::{KeyPolicyReport, KeyReports};
use rules::command::{Enrollment, OperatorCommand};
use tezos::ChainId;

use super::site::{Site, UNATTENDED_SETUP};

const RECOVER: &str = "recover --backup backups --octez-node 10.0.0.10 --baker $BAKER --yes";
const RECOVER_MANUALLY: &str = "cluster recover --watermarks backups --yes";

fn the_key(site: &Site, machine: u8) -> KeyPolicyReport {
    let mut reports: KeyReports =
        serde_json::from_value(site.json(machine, "key list").unwrap()).unwrap();
    reports.keys.remove(0).enrolled.unwrap()
}

/// Runs these commands on a single node, and loses it. Machine 2 receives the backups that the node
/// has written by itself.
fn lose_cluster_after(commands: &[&str]) -> (Site, KeyPolicyReport) {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    assert!(site.signs(1, 8_012_371));
    for command in commands {
        site.script(1, &format!("{command} --yes")).unwrap();
    }

    let lost = the_key(&site, 1);
    site.wait_for_success(
        1,
        &format!(
            "grep -q '\"generation\": {},' backups/*.json",
            lost.generation
        ),
    );
    site.kill(1);
    site.sh(2, "cp -r ../1/backups .").unwrap();
    (site, lost)
}

fn assert_keeps_watermarks(lost: &KeyPolicyReport, recovered: &KeyPolicyReport) {
    for old in &lost.watermarks {
        let is_kept = recovered
            .watermarks
            .iter()
            .any(|new| new.chain == old.chain && new.kind == old.kind && new.level >= old.level);
        assert!(is_kept, "{old:?} is not in {recovered:?}");
    }
}

#[test]
#[ignore = "in test-rest"]
fn a_disabled_key_is_recovered_without_its_secret_and_stays_stopped_r39() {
    // Neither a chain without an octez-node nor the key's new signer holds up the recovery.
    let (site, lost) = lose_cluster_after(&[
        "key edit $BAKER --add-chain NetXnHfVqm9iesp=1000",
        "key disable $BAKER",
    ]);
    site.set_attested(true);
    let output = site.script(2, &format!("{RECOVER} 2>&1")).unwrap();
    assert!(output.contains("stays disabled"), "{output}");
    site.set_attested(false);

    site.script(2, UNATTENDED_SETUP).unwrap();
    let recovered = the_key(&site, 2);
    assert!(!recovered.enabled);
    assert_eq!(
        recovered.policy.authorized_keys,
        lost.policy.authorized_keys
    );
    assert_keeps_watermarks(&lost, &recovered);

    site.advance_chain(200);
    site.script(2, "key import --file key").unwrap();
    site.script(2, "key enable $BAKER --yes").unwrap();
    site.run(2, RECOVER)
        .exits_with(0, "... but is enabled in this one. ...");
    site.wait_for_success(
        2,
        "curl --noproxy '*' -s 10.0.0.2:7201/metrics | grep 'head_level 8012541'",
    );
    assert!(site.signs(2, 8_012_600));
}

#[test]
#[ignore = "in test-rest"]
fn an_interrupted_recovery_leaves_a_stopped_key_and_can_be_finished_r39() {
    let (site, lost) = lose_cluster_after(&["key disable $BAKER"]);
    site.script(2, "setup --no-key --octez-node 10.0.0.10 --yes")
        .unwrap();
    site.script(2, "key import --file key").unwrap();

    // A guided recovery stores its backups before its first command.
    site.sh(2, "cp -r backups recovering").unwrap();
    site.fails_with(2, "key enroll $BAKER --yes", "unfinished recovery");
    site.sh(2, "rm -r recovering").unwrap();

    let public_key = site.copy_backup(1, &[]).keys.remove(0).public_key;
    let first_step = OperatorCommand::Enroll(Box::new(Enrollment {
        generation: 0,
        policy: lost.policy.to_placeholder(&public_key),
        public_key,
        imports: Vec::new(),
    }));
    site.write(2, "step", &serde_json::to_string(&first_step).unwrap());
    let mut context = CommandContext::default();
    context.intent.has_passed_preflight = true;
    let context = serde_json::to_string(&context).unwrap();
    site.write(
        2,
        "context",
        &format!("{}: {context}", CommandContext::HEADER),
    );
    let commit = "curl --noproxy '*' -fsS --unix-socket data/admin.sock --json @step \
                  --header @context http://localhost/commands";
    site.sh(2, commit).unwrap();

    assert!(!site.signs(2, 8_012_372));
    site.fails_with(
        2,
        "key enable $BAKER --yes",
        "Run the recovery command again",
    );
    site.fails_with(2, "key edit $BAKER --add-kind block --yes", "safety stop");
    site.fails_with(2, "key enroll $CLIENT_KEY --yes", "unfinished recovery");
    site.fails_with(2, "recover --yes", "recover --backup DIR");
    site.wait_for_problem(
        2,
        "cluster status",
        "key_disabled",
        "recovery is unfinished",
    );

    // The new cluster's own backup is now in the same directory.
    site.wait_for_success(
        2,
        "test $(ls backups/*.json | wc -l) -gt $(ls ../1/backups/*.json | wc -l)",
    );
    site.script(2, RECOVER_MANUALLY).unwrap();
    let recovered = the_key(&site, 2);
    assert!(!recovered.enabled);
    assert_eq!(recovered.policy.kinds, lost.policy.kinds);
    assert_keeps_watermarks(&lost, &recovered);
}

#[test]
#[ignore = "in test-rest"]
fn a_script_cannot_enroll_an_enabled_key_ahead_of_an_interrupted_recovery_r39() {
    let (site, lost) = lose_cluster_after(&["key edit $BAKER --add-operation ballot"]);
    site.script(2, &format!("{RECOVER} --secret-key-file key"))
        .unwrap();
    site.kill(2);

    // This is what that recovery would have left if it had stopped before its first command.
    site.script(
        3,
        "setup --no-key --octez-node 10.0.0.10 --baker $BAKER --yes",
    )
    .unwrap();
    site.script(3, "key import --file key").unwrap();
    site.sh(3, "cp -r ../2/recovered-* recovering").unwrap();

    site.fails_with(3, "key enroll $BAKER --yes", "unfinished recovery");

    // Attribute that recovery to this node.
    let member = site.json(3, "cluster status").unwrap()["member"].take();
    let (_address, fingerprint) = member.as_str().unwrap().split_once('#').unwrap();
    site.write(3, "recovering/started", fingerprint);

    // Other nodes can't refuse the key, so the recovery must still resume afterward.
    let join = site.script(3, "invite --yes").unwrap();
    for machine in [4, 5] {
        site.script(machine, join.trim_start_matches("quorate "))
            .unwrap();
    }
    site.script(4, "key import --file key").unwrap();
    site.script(4, "key enroll $BAKER --yes").unwrap();
    site.script(3, "recover --yes").unwrap();
    assert_keeps_watermarks(&lost, &the_key(&site, 3));
}

#[test]
#[ignore = "in test-rest"]
fn the_watermarks_of_a_removed_chain_are_recovered_r39() {
    let (site, lost) = lose_cluster_after(&[
        "key edit $BAKER --add-chain NetXnHfVqm9iesp=1000",
        "key edit $BAKER --remove-chain NetXnHfVqm9iesp",
    ]);
    assert!(
        lost.watermarks
            .iter()
            .any(|watermark| watermark.chain != ChainId::MAINNET)
    );

    site.script(2, "setup --no-key --octez-node 10.0.0.10 --yes")
        .unwrap();
    site.script(2, RECOVER_MANUALLY).unwrap();
    let recovered = the_key(&site, 2);
    assert!(recovered.enabled);
    assert_eq!(recovered.policy.kinds, lost.policy.kinds);
    assert_keeps_watermarks(&lost, &recovered);
}

#[test]
#[ignore = "in test-rest"]
fn backups_after_changes_do_not_push_out_the_daily_ones_r39() {
    let (site, _) = lose_cluster_after(&["key disable $BAKER"]);
    let count = |pattern: &str| {
        site.sh(1, &format!("ls backups/{pattern} | wc -l"))
            .unwrap()
    };
    site.start(1);
    site.wait_for_output(1, "key list", "disabled");
    site.script(1, "key disable $BAKER --yes").unwrap();
    site.wait_for_success(1, "grep -q '\"generation\": 3,' backups/*-change.json");

    site.script(1, "watermarks export --out backups --keep 2")
        .unwrap();
    assert_eq!(count("*[0-9].json"), "2\n");
    assert_eq!(count("*-change.json"), "1\n");
}

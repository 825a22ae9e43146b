//! Tests that ordinary commands can't create a second signer for a key that another cluster already
//! holds (R12).

use test_kit::wait_for_blocking;

use super::site::{Site, UNATTENDED_SETUP};
use crate::support::world::PATIENCE;

const FIRST_LEVEL: u32 = 8_012_371;

/// `setup` from the backup in the file `backup`.
const RECOVER: &str =
    "setup --octez-node 10.0.0.10 --baker $BAKER --secret-key-file key --backup backup --yes";

impl Site {
    fn is_ready(&self, machine: u8) -> bool {
        let curl = format!("curl --noproxy '*' -fs http://10.0.0.{machine}:7201/readyz");
        self.sh(machine, &curl).is_ok()
    }

    /// Waits until a node reports that it isn't ready because of its keys. Health is evaluated
    /// periodically, so `/readyz` can lag behind what the commands show.
    fn wait_for_keys_check_to_fail(&self, machine: u8) {
        let curl = format!("curl --noproxy '*' -sS http://10.0.0.{machine}:7201/readyz");
        let has_failed = || {
            let health = self.sh(machine, &curl)?;
            if health.contains(r#""keys""#) {
                Ok(())
            } else {
                Err(health)
            }
        };
        wait_for_blocking("the `keys` readiness check to fail", PATIENCE, has_failed).unwrap();
    }
}

#[test]
#[ignore = "in test-rest"]
fn setup_on_a_reinstalled_node_creates_no_cluster_r12() {
    let site = Site::of_three();
    assert!(site.signs(2, FIRST_LEVEL));

    // Simulate a reinstalled OS that kept the old data directory.
    site.kill(1);
    site.sh(1, "rm node.toml").unwrap();
    site.script(1, UNATTENDED_SETUP).unwrap();
    assert!(!site.path(1, "data/old-node-1").exists());

    site.reinstall(1);
    let invite = "run `quorate invite` there";
    site.fails_with(1, UNATTENDED_SETUP, invite);
    assert!(!site.is_ready(1));
    site.fails_with(1, "check", invite);
    site.run(1, "setup").exits_with(
        1,
        "... WARNING: ... (yes/no): «no» quorate: no key was enrolled, ...",
    );

    // A manually created cluster stays unready, so that load balancers keep using the other nodes.
    site.script(1, "setup --no-key --yes").unwrap();
    site.wait_for_output(1, "cluster status", invite);
    site.wait_for_keys_check_to_fail(1);
    assert!(!site.is_ready(1));
    site.fails_with(
        1,
        "key add --baker $BAKER --secret-key-file key --yes",
        invite,
    );
    let report = site.script(1, "check").unwrap_err();
    assert!(
        report.contains(invite) && !report.contains("key add"),
        "{report}"
    );

    site.script(1, "key import --file key").unwrap();
    site.run(1, "key enroll $BAKER --head http://10.0.0.10:8732")
        .exits_with(1, "... WARNING: the cluster at ... continue: «no» ...");

    let join_command = site.script(2, "invite --yes").unwrap();
    site.script(1, &join_command.replace("quorate ", ""))
        .unwrap();
    assert!(site.signs(1, FIRST_LEVEL + 1));
}

#[test]
#[ignore = "in test-rest"]
fn node_restored_to_its_single_node_state_disables_its_key_r12() {
    let site = Site::new();
    let join_command = site
        .script(1, UNATTENDED_SETUP)
        .unwrap()
        .replace("quorate ", "");
    site.kill(1);
    site.sh(1, "cp -a data alone").unwrap();

    site.script(1, UNATTENDED_SETUP).unwrap();
    for machine in [2, 3] {
        site.script(machine, &join_command).unwrap();
    }
    assert!(site.signs(2, FIRST_LEVEL));

    site.kill(1);
    site.sh(1, "rm -r data && mv alone data").unwrap();
    site.script(1, "setup --no-key --yes").ok();
    site.wait_for_output(1, "key list", "disabled");

    let report = site.script(1, "check").unwrap_err();
    assert!(
        report.starts_with("✕ Another signer is using your key\n\n1. "),
        "{report}"
    );
    assert!(
        report.contains("invite` there")
            && report.contains("quorate connect")
            && !report.contains("key enable"),
        "{report}"
    );
    site.wait_for_keys_check_to_fail(1);
    assert!(!site.is_ready(1));
    assert!(site.signs(2, FIRST_LEVEL + 1));
}

#[test]
#[ignore = "in test-rest"]
fn a_given_backup_is_recorded_or_refused_r12() {
    let site = Site::of_three();
    assert_eq!(site.copy_backup(1, &[1, 4, 5]).voters.len(), 3);

    site.fails_with(1, RECOVER, "still in the cluster");
    site.fails_with(4, RECOVER, "old cluster is still running");
    assert!(!site.is_ready(4));

    site.script(5, "setup --no-key --octez-node 10.0.0.10 --yes")
        .unwrap();
    site.fails_with(5, RECOVER, "old cluster is still running");
    site.fails_with(5, "key add --yes", "unfinished recovery");
    site.reinstall(5);
    site.sh(5, "rm -r recovering").unwrap();

    // Following the advice from `check` resumes the recovery.
    for machine in 1..=3 {
        site.kill(machine);
    }
    site.fails_with(4, "check", "quorate setup");
    site.script(4, UNATTENDED_SETUP).unwrap();
    site.fails_with(4, "check", "quorate cluster forget 10.0.0.2:7101");
    site.kill(4);

    // The operator finds the backup only after running a plain `setup`.
    site.script(5, UNATTENDED_SETUP).unwrap();
    site.script(5, RECOVER).unwrap();
    site.fails_with(5, "check", "quorate cluster forget 10.0.0.2:7101");
}

#[test]
fn a_cluster_is_recovered_only_once_r12() {
    let site = Site::of_three();
    site.copy_backup(1, &[1, 2]);
    site.kill(3);
    site.reinstall(1);
    site.reinstall(2);

    site.script(1, RECOVER).unwrap();
    site.fails_with(2, RECOVER, "is in another cluster that has $BAKER");
    assert!(!site.is_ready(2));
}

#[test]
#[ignore = "in test-rest"]
fn a_backup_with_a_mistyped_level_does_not_block_a_rebuilt_cluster_r49() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    let raise = "watermarks raise $BAKER --chain mainnet --level 80000000 --allow-far-ahead --yes";
    site.script(1, raise).unwrap();
    site.script(1, "watermarks export --out backups").unwrap();
    site.copy_backup(1, &[1]);
    site.reinstall(1);
    site.script(1, UNATTENDED_SETUP).unwrap();

    for command in ["cluster recover --watermarks backup --yes", RECOVER] {
        site.fails_with(1, command, "cannot be undone");
    }
    assert!(site.signs(1, FIRST_LEVEL));
}

#[test]
#[ignore = "in test-rest"]
fn repeating_a_recovery_does_not_silently_enable_a_disabled_key_r12() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    site.copy_backup(1, &[1]);
    site.reinstall(1);
    site.script(1, RECOVER).unwrap();

    site.script(1, "key disable $BAKER --yes").unwrap();
    site.fails_with(1, RECOVER, "this cluster has disabled");

    // The chain head is a newer watermark, but that doesn't make this a handover.
    site.advance_chain(500);
    let manual = "cluster recover --watermarks backup --yes";
    site.fails_with(1, manual, "--override-stop");
}

#[test]
#[ignore = "in test-rest"]
fn members_of_a_superseded_cluster_can_join_its_successor_r12() {
    let site = Site::of_three();
    site.script(1, "key disable $BAKER --yes").unwrap();

    // Alter the backup so that the new cluster connects to the old nodes but can't fence them.
    let mut backup = site.copy_backup(1, &[]);
    backup.keys[0].enrolled.enabled = true;
    backup.cluster_id = "00".repeat(16);
    for voter in backup.voters.values_mut() {
        voter.fingerprint.0.reverse();
    }
    site.write(4, "backup", &serde_json::to_string(&backup).unwrap());

    let join_command = site.script(4, RECOVER).unwrap().replace("quorate ", "");
    for machine in [1, 2] {
        site.wait_for_output(machine, "check", "run `quorate invite` there");
        site.script(machine, &format!("{} --yes", join_command.trim()))
            .unwrap();
    }
    site.wait_for_fault_tolerance(4, 1);
}

#[test]
#[ignore = "in test-rest"]
fn a_lost_cluster_does_not_recover_its_successor_r12() {
    let site = Site::new();
    site.script(1, UNATTENDED_SETUP).unwrap();
    site.copy_backup(1, &[2]);
    site.kill(1);

    site.script(2, RECOVER).unwrap();
    site.copy_backup(2, &[1]);
    site.kill(2);

    site.script(1, UNATTENDED_SETUP).unwrap();
    site.fails_with(
        1,
        "cluster recover --watermarks backup --yes",
        "has replaced this one",
    );
    assert!(site.signs(1, FIRST_LEVEL));
}

#[test]
#[ignore = "in test-rest"]
fn key_apply_and_edit_cannot_allow_past_levels_r12() {
    let site = Site::new();
    site.script(1, "setup --no-key --octez-node 10.0.0.10 --yes")
        .unwrap();
    site.script(1, "key import --file key").unwrap();
    let public = "edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav";
    let keys =
        format!("[[key]]\npublic_key = \"{public}\"\nchains = {{ NetXdQprcVkpaWU = 1000 }}\n");
    site.write(1, "keys.toml", &keys);

    for _ in 0..2 {
        site.script(1, "key apply keys.toml --yes").unwrap();
        assert!(!site.signs(1, 8_012_340));
    }

    let edit = |level: u32| format!("key edit $BAKER --chain NetXdQprcVkpaWU={level} --yes");
    site.script(1, &edit(9_000_000)).unwrap();
    site.fails_with(1, &edit(8_012_341), "is at level 8012341");
    site.script(1, &edit(8_012_342)).unwrap();
    assert!(site.signs(1, 8_012_342));
}

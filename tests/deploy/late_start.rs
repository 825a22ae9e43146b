//! Startup and restarts under systemd, including volumes and addresses that appear after the node
//! has started.

use std::time::Instant;

use raft_store::data_dir::DataDir;
use raft_store::identity::ClusterState;
use test_kit::wait_for;

use crate::support::machine::Machine;
use crate::support::world::PATIENCE;

/// Each file is on a separate volume.
const NODE_TOML: &str = r#"
data_dir = "/var/lib/quorate"
audit_file = "/var/log/quorate/audit.jsonl"
rollback_guard_file = "/mnt/second/guard"
[peers]
listen = "10.77.0.1:7101"
address = "n1.example.net:7101"
[[keystore]]
backend = "file"
dir = "/mnt/keys/files"
password_file = "/mnt/keys/password"
"#;

/// Mounts `/volumes/$1` on a directory, as the operator's `fstab` or a late disk does.
const MOUNT: &str = "mount() { install -d -o quorate -g quorate -m 700 /volumes/$1; mkdir -p $2; command mount --bind /volumes/$1 $2; }\n";

impl Machine {
    /// Waits until the unit is active and its status contains `text`.
    async fn wait_for_unit_status(&self, text: &str) {
        let shown = wait_for(text, PATIENCE, async || {
            let status = self.run("systemctl show --property=ActiveState,StatusText quorate");
            if status.contains("ActiveState=active") && status.contains(text) {
                Ok(())
            } else {
                Err(status)
            }
        });
        if let Err(error) = shown.await {
            panic!("{error:?}\n{}", self.run("journalctl -u quorate"));
        }
    }

    /// Waits until the node has exited with `code` and systemd has decided not to restart it.
    async fn wait_for_permanent_failure(&self, code: u8) {
        let properties = "--property=ExecMainStatus,ActiveState,SubState";
        // If a restart were pending, the state would be `activating`.
        let expected = format!("ExecMainStatus={code}\nActiveState=failed\nSubState=failed");
        let stopped = async || {
            let state = self.run(&format!("systemctl show {properties} quorate"));
            if state == expected {
                Ok(())
            } else {
                Err(state)
            }
        };
        wait_for("the node to stay off", PATIENCE, stopped)
            .await
            .unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_node_starts_unattended_after_a_power_failure() {
    let mut machine = Machine::new(NODE_TOML);
    let settings = "[Service]\nReadWritePaths=-/mnt/second\n";
    machine.write("etc/systemd/system/quorate.service.d/test.conf", settings);
    machine.boot("basic.target").await;
    machine.run(&format!(
        "{MOUNT}mount data /var/lib/quorate; mount logs /var/log/quorate; mount second /mnt/second
        mount keys /mnt/keys; echo secret >/mnt/keys/password; mkdir -m 700 /mnt/keys/files
        chown -R quorate /mnt/keys; chmod 600 /mnt/keys/password
        ip address add 10.77.0.1/32 dev lo"
    ));

    let member = machine.quorate("init").await;
    let key = machine.quorate("key generate ed25519").await;
    let key = key.split_whitespace().next().unwrap();
    machine.run("systemctl start quorate");

    let bootstrap = format!("cluster bootstrap --single {member}");
    machine.quorate(&bootstrap).await;
    let enroll = format!("key enroll {key} --chain NetXdQprcVkpaWU=1000 --yes");
    machine.quorate(&enroll).await;
    let can_sign = "cluster status | grep '1 of 1'";
    machine.quorate(can_sign).await;
    machine.power_off();

    machine.boot("quorate.service").await;
    let steps = [
        ("/var/lib/quorate: ", "mount data /var/lib/quorate"),
        ("/mnt/second/guard", "mount second /mnt/second"),
        ("10.77.0.1", "ip address add 10.77.0.1/32 dev lo"),
        ("/mnt/keys/", "mount keys /mnt/keys"),
    ];
    for (missing, provide) in steps {
        machine.wait_for_unit_status(missing).await;
        machine.run(&format!("{MOUNT}{provide}"));
    }
    machine.quorate(can_sign).await;

    let restarts = machine.run("systemctl show --property=NRestarts quorate");
    assert_eq!(restarts, "NRestarts=0");
    // The node logs each missing dependency only once.
    let log = machine.run("journalctl -u quorate -o cat");
    assert_eq!(log.matches("waiting to start").count(), 3, "{log}");

    // Mounting the log volume hides the audit file that the node has been writing to.
    machine.run(&format!("{MOUNT}mount logs /var/log/quorate"));
    let reopened =
        async || machine.try_run("journalctl -u quorate | grep 'reopened the audit file'");
    wait_for("the audit file", PATIENCE, reopened)
        .await
        .unwrap();
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn systemd_restarts_a_node_unless_its_error_is_permanent() {
    let node = "data_dir = \"/var/lib/quorate\"\n[peers]\nlisten = \"127.0.0.1:7101\"\n[[keystore]]\nbackend = \"file\"\n\
                password_credential = \"keys\"\n";
    let mut machine = Machine::new(node);
    let settings = "[Service]\nExecStopPost=\nLoadCredential=keys:/mnt/keys/password\n";
    machine.write("etc/systemd/system/quorate.service.d/test.conf", settings);
    machine.boot("basic.target").await;
    machine.run(&format!("{MOUNT}mount node /var/lib/quorate"));
    machine.quorate("init").await;

    // systemd gives up after 5 starts in 10 seconds, unless the unit says otherwise.
    machine.run("systemctl start quorate || true");
    let restarts = async || {
        let restarts = machine.run("systemctl show --property=NRestarts --value quorate");
        let restarts: u32 = restarts.parse().unwrap();
        if restarts > 10 {
            Ok(())
        } else {
            Err(restarts.to_string())
        }
    };
    wait_for("more than 10 restarts", PATIENCE, restarts)
        .await
        .unwrap();

    machine.run("mkdir /mnt/keys; echo secret >/mnt/keys/password");
    machine.wait_for_unit_status("").await;
    let generate = "systemd-run --quiet --pipe --wait --uid=quorate \
                    --property=LoadCredential=keys:/mnt/keys/password quorate key generate ed25519";
    machine.run(generate);

    let causes = [
        (
            64,
            "echo nonsense = 1 >>/etc/quorate/node.toml",
            "sed -i '$ d' /etc/quorate/node.toml",
        ),
        (
            65,
            "mv /var/lib/quorate/boot /mnt/",
            "mv /mnt/boot /var/lib/quorate/",
        ),
        (
            77,
            "echo wrong >/mnt/keys/password",
            "echo secret >/mnt/keys/password",
        ),
    ];
    for (code, cause, remedy) in causes {
        machine.run(&format!("{cause}; systemctl restart quorate || true"));
        machine.wait_for_permanent_failure(code).await;
        machine.run(&format!("{remedy}; systemctl start quorate"));
        machine.wait_for_unit_status("").await;
    }

    // A node that was removed from its cluster isn't restarted either.
    machine.run("systemctl stop quorate");
    let data_dir = DataDir::open(&machine.volume("node"), None).unwrap();
    data_dir.retire(ClusterState::Removed).unwrap();
    drop(data_dir);
    machine.run("chown -R quorate /volumes/node; systemctl start quorate || true");
    machine.wait_for_permanent_failure(66).await;
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn systemd_delays_the_restart_after_an_abort_but_not_after_a_kill() {
    let node = "data_dir = \"/var/lib/quorate\"\n[peers]\nlisten = \"127.0.0.1:7101\"\n";
    let mut machine = Machine::new(node);
    machine.boot("basic.target").await;
    machine.run(&format!("{MOUNT}mount node /var/lib/quorate"));
    machine.quorate("init").await;
    machine.run("systemctl start quorate");

    let pid = || machine.run("systemctl show --property=MainPID --value quorate");
    for (signal, waits) in [("KILL", false), ("ABRT", true)] {
        let before = pid();
        let killed_at = Instant::now();
        machine.run(&format!("kill -{signal} {before}"));

        let restarted = async || {
            let current = pid();
            current != before && current != "0"
        };
        wait_for("a restart", PATIENCE, restarted).await.unwrap();
        assert_eq!(killed_at.elapsed().as_secs() >= 5, waits, "{signal}");
    }
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn check_points_to_the_journal_if_systemd_cannot_start_the_program() {
    let node = "data_dir = \"/var/lib/quorate\"\n[peers]\nlisten = \"127.0.0.1:7101\"\n";
    let mut machine = Machine::new(node);
    machine.boot("basic.target").await;
    machine.run(&format!("{MOUNT}mount node /var/lib/quorate"));
    machine.quorate("init").await;

    // This error remains the last one that the program has logged.
    machine.run("echo nonsense = 1 >>/etc/quorate/node.toml; systemctl start quorate || true");
    machine.wait_for_permanent_failure(64).await;

    machine.run(
        "sed -i '$ d' /etc/quorate/node.toml
        mkdir -p /run/systemd/system/quorate.service.d
        printf '[Service]\\nReadWritePaths=/missing\\nRestart=no\\n' >/run/systemd/system/quorate.service.d/sandbox.conf
        systemctl daemon-reload; systemctl start quorate || true",
    );
    machine.wait_for_permanent_failure(226).await;
    machine.assert_fails("quorate check", "`journalctl -u quorate -n 50`");
}

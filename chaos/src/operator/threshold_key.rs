//! Follows the threshold key procedures in `docs/setups/threshold-signing.md`. No node receives the
//! full key.

use std::{fs, io};

use raft_store::disk;
use serde_json::Value;

use super::actions::Operator;
use super::chain::HOST;
use super::machine::{Machine, machines_named_in};
use super::view::{list, text};
use crate::real::test_keys::BAKER_PUBLIC_KEY;

impl Operator<'_> {
    /// Creates a cluster with the key. Given a backup, erases the machines and recovers from it.
    pub(super) fn install_threshold_key(
        &mut self,
        first: &Machine,
        others: &[&Machine],
        backup: Option<&str>,
    ) -> io::Result<()> {
        if backup.is_some() {
            self.erase(first)?;
            for machine in others {
                self.erase(machine)?;
            }
        }

        let output = self.run(first, &format!("{} --yes", self.setup_arguments()))?;
        if !output.is_ok {
            return Ok(());
        }

        self.join(first, &output, others, "")?;
        self.enroll_threshold_key(first, backup)
    }

    /// Distributes the shares, enrolls or recovers the key, and exports the first backup.
    pub(super) fn enroll_threshold_key(
        &mut self,
        member: &Machine,
        backup: Option<&str>,
    ) -> io::Result<()> {
        self.distribute_shares(member)?;

        let arguments = match backup {
            Some(backup) => format!("cluster recover --watermarks {backup}"),
            None => format!("key enroll {}", self.lab.key.public_key().hash()),
        };
        let output = self.run(
            member,
            &format!("{arguments} --head http://{HOST}:8732 --yes"),
        )?;
        if output.is_ok {
            self.run(
                member,
                &format!("watermarks export --out m{}/backups", member.number),
            )?;
        }
        Ok(())
    }

    /// Replaces the shares after a membership change, and deletes the old ones.
    pub(super) fn split_again(&mut self, member: &Machine) -> io::Result<()> {
        self.distribute_shares(member)?;
        self.run(member, "key check").map(drop)
    }

    /// Splits the key, then authorizes the baker and imports a share on each running member.
    fn distribute_shares(&mut self, member: &Machine) -> io::Result<()> {
        let lab = self.lab;
        let status = member.status();
        let nodes = list(&status, "/nodes");
        let ids: Vec<_> = nodes
            .iter()
            .filter_map(|node| Some(node.get("id")?.to_string()))
            .collect();

        let out = tempfile::tempdir_in("safe")?;
        let split = "key split --key safe/secret --password-file safe/password --json";
        let output = self.run(
            member,
            &format!(
                "{split} --nodes {} --out '{}'",
                ids.join(","),
                out.path().display()
            ),
        )?;
        let report = output
            .text
            .lines()
            .find_map(|line| serde_json::from_str::<Value>(line).ok())
            .unwrap_or_default();

        for (node, share) in nodes.iter().zip(list(&report, "/shares")) {
            let machine =
                machines_named_in(text(node, "/address")).find_map(|number| lab.machine(number));
            let Some(machine) = machine else {
                continue;
            };
            let is_member =
                text(&machine.status(), "/member").ends_with(text(node, "/fingerprint"));
            if !is_member {
                continue;
            }

            authorize_baker(machine)?;
            let file = text(share, "/file");
            let password = out.path().join("password");
            disk::write_atomically(&password, &[text(share, "/password").as_bytes()])?;
            self.run(
                machine,
                &format!(
                    "key import --file '{file}' --password-file '{}'",
                    password.display()
                ),
            )?;
        }

        lab.wait(5, || {
            member
                .status()
                .get("may_fail")
                .is_some_and(Value::is_number)
        });
        Ok(())
    }
}

/// Adds the baker's authorized key to `node.toml` and restarts the node, unless it's there already.
fn authorize_baker(machine: &Machine) -> io::Result<()> {
    let config = fs::read_to_string(machine.config())?;
    if config.contains(BAKER_PUBLIC_KEY) {
        return Ok(());
    }

    let config = config.replace(
        "\n[signer]\n",
        &format!("\n[signer]\nbakers = [\"{BAKER_PUBLIC_KEY}\"]\n"),
    );
    disk::write_atomically(&machine.config(), &[config.as_bytes()])?;
    machine.restart(machine.state().is_earlier)
}

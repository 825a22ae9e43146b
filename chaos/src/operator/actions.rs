//! Carries out the steps of a run, by manipulating machines and running `quorate` on them.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{fs, io};

use serde_json::Value;
use tezos::ChainId;

use super::chain::{FIRST_LEVEL, HOST};
use super::command::{self, CommandOutput, join_command};
use super::lab::Lab;
use super::machine::Machine;
use super::old_signer::OldSigner;
use super::replay::Provisioning;
use super::safe::Safe;
use super::step::{Step, Steps, Verb};
use super::view::{self, list, text};

#[derive(Debug)]
pub(super) struct Operator<'a> {
    pub(super) lab: &'a Lab,
    pub(super) safe: Safe<'a>,
    /// The error of the last command on each machine.
    pub(super) errors: BTreeMap<u8, String>,
    /// The old signers that are running, by machine.
    pub(super) old_signers: BTreeMap<u8, OldSigner>,
    /// The commands that a `replay` step chooses from.
    pub(super) playbook: Vec<Provisioning>,
}

impl<'a> Operator<'a> {
    pub(super) fn new(lab: &'a Lab) -> io::Result<Self> {
        Ok(Self {
            lab,
            safe: Safe::new(lab)?,
            errors: BTreeMap::new(),
            old_signers: BTreeMap::new(),
            playbook: Vec::new(),
        })
    }

    pub(super) fn play(&mut self, steps: &Steps) -> io::Result<()> {
        let mut left = steps.0.as_slice();
        while let [step, later @ ..] = left {
            self.begin(&step.to_string());

            let machines = self.lab.machines_of(step);
            for machine in &machines {
                self.prepare_machine(step, machine)?;
            }
            if let [first, others @ ..] = machines.as_slice() {
                self.run_step_commands(step, first, others)?;
            }

            // In real life these take a minute or two, after which the chain shows whether the
            // baker is still attesting.
            if matches!(step.verb, Verb::Off | Verb::Reinstall | Verb::Unplug) {
                self.lab.fast_forward(
                    self.lab.chain.level().saturating_add(13),
                    Duration::from_millis(200),
                );
            }
            self.lab.settle();

            self.safe.keep_backups(step.label)?;
            self.safe.save_disks(step.label, later)?;
            left = later;
        }
        Ok(())
    }

    pub(super) fn begin(&self, step: &str) {
        self.lab.log(&format!("== {step}"));

        let level = self.lab.chain.level();
        let mut judge = self.lab.judge.lock();
        judge.step = step.to_owned();
        judge.step_level = level;
    }

    /// Applies a step's changes to a machine's power, network and disk.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others are commands")]
    fn prepare_machine(&mut self, step: &Step, machine: &Machine) -> io::Result<()> {
        match step.verb {
            Verb::Wait => return Ok(()),
            Verb::Off => return machine.power(false),
            Verb::Connect => {
                return machine.change(|state| {
                    state.is_unplugged = false;
                    state.has_firewall = false;
                });
            }
            Verb::Unplug => machine.change(|state| state.is_unplugged = true)?,
            Verb::Firewall => machine.change(|state| state.has_firewall = true)?,
            Verb::OldSigner => self.start_old_signer(machine)?,
            Verb::Reinstall => self.erase(machine)?,
            Verb::Restore => {
                self.errors.remove(&machine.number);
                self.safe.restore(step.label, machine)?;
            }
            Verb::LoseConfig => {
                machine.power(false)?;
                fs::remove_file(machine.config()).ok();
            }
            Verb::Earlier | Verb::Upgrade => {
                machine.power(true)?;
                machine.restart(step.verb == Verb::Earlier)?;
            }
            _ => {}
        }
        machine.power(true)
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the others run no command")]
    fn run_step_commands(
        &mut self,
        step: &Step,
        first: &Machine,
        others: &[&Machine],
    ) -> io::Result<()> {
        let key = self.lab.key.public_key().hash();
        let backup = self.safe.backup(step.at);

        let arguments = match step.verb {
            Verb::Script | Verb::Split if self.lab.has_threshold_key => {
                return self.install_threshold_key(first, others, None);
            }
            Verb::SetupBackup if self.lab.has_threshold_key => {
                return self.install_threshold_key(first, others, Some(&backup));
            }
            Verb::Script => {
                let setup = self.setup_arguments();
                let output = self.run(first, &format!("{setup} --authorized-key none --yes"))?;
                return self.join(first, &output, others, "");
            }
            Verb::Devices => {
                return self
                    .lab
                    .machines
                    .iter()
                    .try_for_each(Machine::plug_in_device);
            }
            Verb::Setup => return self.setup(first),
            Verb::SetupBackup => return self.setup_from(first, &backup),
            Verb::Invite => return self.invite(first, others),
            Verb::Replace => return others.iter().try_for_each(|new| self.replace(first, new)),
            Verb::Advice => return self.follow_first_advice(first),
            Verb::Replay => return self.replay(first, step.label),
            Verb::Forget => return self.forget(first),
            Verb::Restore if others.is_empty() => {
                return self.safe.restore_again(step.label, first);
            }
            Verb::Recover => format!("cluster recover --watermarks {backup} --yes"),
            Verb::Backup => format!("watermarks export --out m{}/backups", first.number),
            Verb::Apply => "key apply safe/keys.toml --yes".to_owned(),
            Verb::Edit => format!(
                "key edit {key} --chain {}={FIRST_LEVEL} --yes",
                ChainId::MAINNET
            ),
            Verb::Disable => format!("key disable {key} --yes"),
            Verb::Enable => format!("key enable {key} --yes"),
            Verb::Wait => {
                self.lab.reach_first_levels();
                return Ok(());
            }
            _ => return Ok(()),
        };

        self.run(first, &arguments).map(drop)
    }

    /// Runs `quorate` without a terminal.
    pub(super) fn run(&mut self, machine: &Machine, arguments: &str) -> io::Result<CommandOutput> {
        let output = self.watch_activation(machine, || {
            command::run_unattended(&machine.command_line(arguments))
        })?;
        self.record_output(machine, arguments, &output);
        if output.is_ok {
            self.remember_if_provisioning(machine, arguments);
        }
        Ok(output)
    }

    fn run_setup(&mut self, machine: &Machine, options: &str) -> io::Result<CommandOutput> {
        self.run_guided(machine, &format!("{} {options}", self.setup_arguments()))
    }

    /// Runs a guided command in a terminal.
    pub(super) fn run_guided(
        &mut self,
        machine: &Machine,
        arguments: &str,
    ) -> io::Result<CommandOutput> {
        let output = self.watch_activation(machine, || {
            command::run_in_terminal(&machine.command_line(arguments))
        })?;
        self.record_output(machine, arguments, &output);
        self.join(machine, &output, &[], "")?;
        Ok(output)
    }

    /// Logs a command's output, and remembers its error as a source of advice.
    pub(super) fn record_output(
        &mut self,
        machine: &Machine,
        arguments: &str,
        output: &CommandOutput,
    ) {
        let number = machine.number;
        let result = if output.is_ok { "ok" } else { "failed" };
        let indented = output.text.trim().replace('\n', "\n    | ");
        self.lab.log(&format!(
            "m{number}$ quorate {arguments} -> {result}\n    | {indented}"
        ));

        let error = if output.is_ok {
            ""
        } else {
            output.text.rsplit("quorate: ").next().unwrap_or_default()
        };
        self.errors.insert(number, error.to_owned());
    }

    pub(super) fn update_balancer(&self, from: &Machine) -> io::Result<()> {
        let mut balancer = self.lab.balancer.lock();
        balancer.update(from)?;
        self.lab.log(&format!(
            "HAProxy's backends are machines {:?}",
            balancer.machines()
        ));
        Ok(())
    }

    pub(super) fn setup_arguments(&self) -> String {
        if self.lab.has_threshold_key {
            return format!("setup --octez-node {HOST} --no-key");
        }

        let key = self.lab.key.public_key().hash();
        let key_option = self.lab.key_option();
        format!("setup --octez-node {HOST} --baker {key} {key_option}")
    }

    pub(super) fn setup(&mut self, machine: &Machine) -> io::Result<()> {
        let will_enroll = !self.lab.has_threshold_key && view::enrolled(machine).is_none();
        let options = if will_enroll {
            "--authorized-key none"
        } else {
            ""
        };
        self.run_setup(machine, options).map(drop)
    }

    pub(super) fn setup_from(&mut self, machine: &Machine, backup: &str) -> io::Result<()> {
        let before = self.lab.view(machine).map(|view| view.node);
        let output = self.run_setup(machine, &format!("--backup {backup}"))?;

        let Some(after) = self.lab.view(machine) else {
            return Ok(());
        };
        if !output.is_ok && before.as_ref() == Some(&after.node) {
            return Ok(());
        }

        // A cluster that accepted a backup, or was created for it, knows the nodes listed in it.
        let backup: Value =
            serde_json::from_slice(&fs::read(backup).unwrap_or_default()).unwrap_or_default();
        let voters = backup.get("voters").and_then(Value::as_object);
        let voters =
            view::machines_by_fingerprint(voters.into_iter().flat_map(|voters| voters.values()));

        let mut judge = self.lab.judge.lock();
        let known = judge.known.entry(after.node).or_default();
        known.machines.extend(voters.values());
        Ok(())
    }

    pub(super) fn invite(&mut self, member: &Machine, joiners: &[&Machine]) -> io::Result<()> {
        let output = self.run(member, "invite --yes")?;
        self.join(member, &output, joiners, "--yes")?;

        if self.lab.has_threshold_key && output.is_ok {
            self.split_again(member)?;
        }
        Ok(())
    }

    /// Runs the join command in `member`'s output, if any, on the joiners. Then updates HAProxy if
    /// the output says so or the membership has changed.
    pub(super) fn join(
        &mut self,
        member: &Machine,
        output: &CommandOutput,
        joiners: &[&Machine],
        options: &str,
    ) -> io::Result<()> {
        let mentions_balancer =
            output.text.contains("haproxy.cfg") || output.text.contains("quorate connect 10.");
        let mut needs_update = output.is_ok && mentions_balancer;
        if let Some(command) = join_command(&output.text) {
            needs_update |= self.join_all(member, joiners, &format!("{command} {options}"))?;
        }

        // A single node can't sign with a threshold key, so the update waits for the others to
        // join.
        let is_alone = self.lab.has_threshold_key && list(&member.status(), "/nodes").len() == 1;
        if needs_update && !is_alone {
            self.update_balancer(member)?;
        }
        Ok(())
    }

    /// Returns whether the membership changed and all members became voters.
    fn join_all(
        &mut self,
        member: &Machine,
        joiners: &[&Machine],
        arguments: &str,
    ) -> io::Result<bool> {
        let members = || view::machines_by_fingerprint(list(&member.status(), "/nodes"));
        let before = members();

        let mut has_joined = false;
        for joiner in joiners {
            let signer = match &self.lab.voting_only {
                Some(machines) if machines.contains(&joiner.number) => "--signer none".to_owned(),
                Some(_) => self.lab.key_option(),
                None => String::new(),
            };
            has_joined |= self.join_one(member, joiner, &format!("{arguments} {signer}"))?;
        }
        if !has_joined {
            return Ok(false);
        }

        let all_vote = || {
            list(&member.status(), "/nodes")
                .iter()
                .all(|node| node.get("votes") == Some(&Value::Bool(true)))
        };
        Ok(self.lab.wait(4, || members() != before && all_vote()))
    }

    /// Runs `join`. On a version mismatch, installs the member's version and tries again.
    fn join_one(
        &mut self,
        member: &Machine,
        joiner: &Machine,
        arguments: &str,
    ) -> io::Result<bool> {
        let output = self.run(joiner, arguments)?;
        if output.is_ok || !output.text.contains("quorate: this is Quorate ") {
            return Ok(output.is_ok);
        }

        joiner.restart(member.state().is_earlier)?;
        Ok(self.run(joiner, arguments)?.is_ok)
    }

    /// Replaces the node at `new`'s address, or else the last one. Does nothing unless `new` has a
    /// `node.toml`.
    fn replace(&mut self, member: &Machine, new: &Machine) -> io::Result<()> {
        let status = member.status();
        let address = format!("{}:7101", new.ip());
        let old = list(&status, "/nodes")
            .iter()
            .filter(|node| node.get("id") != status.get("me"))
            .max_by_key(|node| text(node, "/address") == address);
        let Some(old_id) = old.and_then(|old| old.get("id")) else {
            return Ok(());
        };
        if !new.config().exists() {
            return Ok(());
        }

        new.power(false)?;
        let init = format!("init --again --yes --join {}", text(&status, "/member"));
        let output = self.run(new, &init)?;
        new.power(true)?;

        let prefix = format!("{address}#");
        let mut words = output.text.split_whitespace();
        let Some(new_member) = words.find(|word| word.starts_with(&prefix)) else {
            return Ok(());
        };
        let replaced = self.run(
            member,
            &format!("cluster replace {old_id} {new_member} --yes"),
        )?;
        if replaced.is_ok {
            self.update_balancer(member)?;
        }

        if self.lab.has_threshold_key {
            return self.split_again(member);
        }
        self.run(member, "key send --yes").map(drop)
    }

    pub(super) fn forget(&mut self, machine: &Machine) -> io::Result<()> {
        for old in list(&machine.status(), "/old_nodes") {
            self.run(
                machine,
                &format!("cluster forget {} --yes", text(old, "/address")),
            )?;
        }
        Ok(())
    }

    pub(super) fn erase(&mut self, machine: &Machine) -> io::Result<()> {
        self.errors.remove(&machine.number);
        machine.change_disk(None, false)?;
        machine.power(true)
    }
}

//! Follows the advice that Quorate prints. At the end of a run, doing so must restore signing.

use std::{io, thread};

use super::actions::Operator;
use super::advice::{Advice, advice_in, advice_in_check};
use super::command::{self, CommandOutput};
use super::machine::{Machine, machines_named_in};
use super::view::{enrolled, list, text};

/// How many pieces of advice the operator follows before giving up.
const REPAIR_ROUNDS: usize = 12;

impl Operator<'_> {
    /// Returns the advice of the last error, then that of `quorate check`.
    fn advice(&mut self, machine: &Machine, checked: Option<CommandOutput>) -> Vec<Advice> {
        let error = self.errors.remove(&machine.number).unwrap_or_default();
        let mut advice = advice_in(&error);
        if let Some(output) = checked {
            self.record_output(machine, "check --json", &output);
            self.errors.remove(&machine.number);
            advice.extend(advice_in_check(&output.text));
        }

        for other in &self.lab.machines {
            if other.state().is_off {
                advice.retain(|action| *action != Advice::SwitchOff(other.number));
            }
        }
        advice
    }

    pub(super) fn follow_first_advice(&mut self, machine: &Machine) -> io::Result<()> {
        let advice = self.advice(machine, check(machine)?);
        let Some(first) = advice.first() else {
            return Ok(());
        };
        self.follow(machine, *first)
    }

    fn follow(&mut self, machine: &Machine, advice: Advice) -> io::Result<()> {
        let lab = self.lab;
        let backup = self.safe.backup(u64::MAX);
        lab.log(&format!(
            "m{} follows the advice {advice:?}",
            machine.number
        ));

        let key = lab.key.public_key().hash();
        let arguments = match advice {
            Advice::Start => return machine.start(),
            Advice::UpdateBalancer => return self.update_balancer(machine),
            Advice::UseCluster(member) => {
                if let Some(member) = lab.machine(member) {
                    self.update_balancer(member)?;
                }
                return Ok(());
            }
            Advice::SwitchOff(other) => {
                if let Some(other) = lab.machine(other) {
                    other.power(false)?;
                }
                return Ok(());
            }
            Advice::SendKey if lab.has_threshold_key => return self.split_again(machine),
            Advice::AddKey if lab.has_threshold_key => {
                return self.enroll_threshold_key(machine, None);
            }
            Advice::SetupBackup if lab.has_threshold_key => {
                return self.recover_threshold_key(&backup);
            }
            Advice::StopOldSigner => {
                self.old_signers.remove(&machine.number);
                return Ok(());
            }
            Advice::Recover if lab.has_threshold_key => {
                return self.run_guided(machine, "recover").map(drop);
            }
            Advice::Recover => {
                return self
                    .run_guided(machine, &format!("recover {}", lab.key_option()))
                    .map(drop);
            }
            Advice::Setup => return self.setup(machine),
            Advice::SetupBackup => return self.setup_from(machine, &backup),
            Advice::Invite(there) => return self.invite_missing(machine, there),
            Advice::Forget => return self.forget(machine),
            Advice::Erase => return self.erase(machine),
            Advice::SendKey => "key send".to_owned(),
            Advice::Enable => format!("key enable {key}"),
            Advice::AddKey => format!(
                "key add --baker {key} {} --authorized-key none",
                lab.key_option()
            ),
        };
        self.run(machine, &format!("{arguments} --yes")).map(drop)
    }

    /// Erases all old nodes, and recovers on three new ones.
    fn recover_threshold_key(&mut self, backup: &str) -> io::Result<()> {
        let lab = self.lab;
        for machine in &lab.machines {
            self.erase(machine)?;
        }

        match lab.machines.as_slice() {
            [first, second, third, ..] => {
                self.install_threshold_key(first, &[second, third], Some(backup))
            }
            _ => Ok(()),
        }
    }

    /// Runs `invite` on `inviter` or a working node, and joins the machines that its cluster lacks.
    fn invite_missing(&mut self, advised: &Machine, inviter: Option<u8>) -> io::Result<()> {
        let lab = self.lab;
        lab.observe();
        let member = inviter
            .or_else(|| self.best_inviter(advised))
            .and_then(|number| lab.machine(number))
            .unwrap_or(advised);

        let status = member.status();
        let nodes = list(&status, "/nodes");
        let missing: Vec<_> = nodes
            .iter()
            .filter(|node| text(node, "/role") == "unknown")
            .flat_map(|node| machines_named_in(text(node, "/address")))
            .collect();

        let mut joiners: Vec<_> = lab
            .machines
            .iter()
            .filter(|machine| machine.number != member.number)
            .filter(|machine| nodes.len() == 1 || missing.contains(&machine.number))
            .collect();
        joiners.sort_by_key(|joiner| joiner.number != advised.number);
        joiners.truncate(2);

        for joiner in &joiners {
            joiner.power(true)?;
        }
        self.invite(member, &joiners)
    }

    /// Picks a machine with a quorum, preferring one that can sign, and then the advised one.
    fn best_inviter(&self, advised: &Machine) -> Option<u8> {
        let judge = self.lab.judge.lock();
        let best = judge
            .views
            .values()
            .filter(|view| view.has_quorum)
            .max_by_key(|view| {
                let can_sign = judge.signs_from(view).is_some();
                (can_sign, view.node.machine == advised.number)
            })?;
        Some(best.node.machine)
    }

    /// Reconnects everything, and follows advice until the baker gets signatures through HAProxy.
    pub(super) fn repair(&mut self) -> io::Result<()> {
        let lab = self.lab;
        self.begin("everything is on and connected");
        for machine in &lab.machines {
            machine.change(|state| {
                state.is_off = false;
                state.is_unplugged = false;
                state.has_firewall = false;
            })?;
        }

        let mut tried = Vec::new();
        for _ in 0..REPAIR_ROUNDS {
            let is_baking = self.wait_for_baking(5);
            if is_baking {
                return Ok(());
            }

            self.begin("the repair");
            let mut options = self.all_advice()?;
            options.extend(self.baker_host_advice());
            // Starting nodes doesn't count as the round's one action.
            for (_, number) in options.extract_if(.., |(advice, _)| *advice == Advice::Start) {
                if let Some(machine) = lab.machine(number) {
                    machine.start()?;
                }
            }
            // Recovering from a backup is only advised for when no cluster is left.
            if self.has_working_cluster() {
                options.retain(|(advice, _)| *advice != Advice::SetupBackup);
            }

            let Some((advice, number)) = least_tried(options, &tried) else {
                break;
            };
            // These remove an obstacle, so advice that failed before is worth another try.
            if let Advice::SwitchOff(_) | Advice::StopOldSigner = advice {
                tried.clear();
            }
            tried.push((advice, number));

            if let Some(machine) = lab.machine(number) {
                self.follow(machine, advice)?;
            }
            self.safe.keep_backups(u64::MAX)?;
        }

        let is_baking = self.wait_for_baking(15);
        if !is_baking {
            self.report_failed_repair(&tried);
        }
        Ok(())
    }

    /// Stands in for `quorate check` on the baker host, which the lab doesn't have. If none of the
    /// load balancer's machines is in a cluster, it advises connecting to a current node. The nodes
    /// can't point there, because our direct requests look like a working baker to them.
    fn baker_host_advice(&self) -> Option<(Advice, u8)> {
        let backends = self.lab.balancer.lock().machines();
        let judge = self.lab.judge.lock();
        if judge
            .views
            .values()
            .any(|view| backends.contains(&view.node.machine))
        {
            return None;
        }

        let current = judge.views.values().find(|view| view.has_quorum)?;
        Some((Advice::UpdateBalancer, current.node.machine))
    }

    /// The cluster that a refused recovery leaves behind has no key, so it doesn't count.
    fn has_working_cluster(&self) -> bool {
        let views = self.lab.judge.lock().views.clone();
        views
            .values()
            .filter(|view| view.has_quorum)
            .filter_map(|view| self.lab.machine(view.node.machine))
            .any(|machine| enrolled(machine).is_some())
    }

    fn report_failed_repair(&self, tried: &[(Advice, u8)]) {
        let backends = self.lab.balancer.lock().machines();
        let responses = self.lab.baker.last_responses.lock().clone();
        let case = format!(
            "followed {tried:?}; HAProxy's backends: {backends:?}; last responses: {responses:?}"
        );

        let mut judge = self.lab.judge.lock();
        judge
            .outcome
            .broken
            .insert("the baker gets no signatures".to_owned(), case);
    }

    /// Returns the advice of all machines, each with its number.
    fn all_advice(&mut self) -> io::Result<Vec<(Advice, u8)>> {
        let machines = &self.lab.machines;
        if !machines.iter().any(|machine| machine.config().exists()) {
            // With no node left to give advice, the operator follows docs/incidents/recovery.md,
            // and starts over if the backup was refused.
            let has_no_backup = self
                .errors
                .get(&1)
                .is_some_and(|error| error.contains("backup has no keys"));
            let advice = if has_no_backup {
                Advice::Setup
            } else {
                Advice::SetupBackup
            };
            return Ok(vec![(advice, 1)]);
        }

        let checked: Vec<_> = thread::scope(|scope| {
            let threads: Vec<_> = machines
                .iter()
                .map(|machine| scope.spawn(|| check(machine)))
                .collect();
            threads
                .into_iter()
                .filter_map(|handle| handle.join().ok())
                .collect()
        });

        let mut all = Vec::new();
        for (machine, checked) in machines.iter().zip(checked) {
            all.extend(
                self.advice(machine, checked?)
                    .into_iter()
                    .map(|advice| (advice, machine.number)),
            );
        }
        Ok(all)
    }

    /// Waits for clusters to discover each other, and returns whether two new levels are then
    /// attested in time.
    fn wait_for_baking(&self, seconds: u64) -> bool {
        let lab = self.lab;
        lab.settle();
        lab.reach_first_levels();

        let level = lab.chain.level();
        lab.wait(seconds, || lab.chain.attestations_since(level) >= 2)
    }
}

/// Picks the least tried option, and the mildest among those. Each gets two attempts.
fn least_tried(options: Vec<(Advice, u8)>, tried: &[(Advice, u8)]) -> Option<(Advice, u8)> {
    let attempts = |option: &(Advice, u8)| tried.iter().filter(|past| *past == option).count();
    options
        .into_iter()
        .filter(|option| attempts(option) < 2)
        .min_by_key(|option| (attempts(option), *option))
}

fn check(machine: &Machine) -> io::Result<Option<CommandOutput>> {
    if !machine.config().exists() || machine.state().is_off {
        return Ok(None);
    }
    command::run_unattended(&machine.command_line("check --json")).map(Some)
}

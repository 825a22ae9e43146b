//! Follows the advice that the commands print. At the end of a run, that must lead to signatures.

use std::{io, thread};

use serde_json::Value;

use super::actions::Operator;
use super::command::{self, CommandOutput};
use super::machine::{Machine, machines_named_in};
use super::view::{enrolled, list, text};

/// How often the operator asks for advice at the end.
const REPAIR_ROUNDS: usize = 12;

/// What a text can advise, from the mildest to the most drastic.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Advice {
    Start,
    StopOldSigner,
    UpdateBalancer,
    SendKey,
    Enable,
    AddKey,
    Setup,
    Recover,
    SetupBackup,
    /// Run `invite` on this machine, or on any that works.
    Invite(Option<u8>),
    SwitchOff(u8),
    Forget,
}

/// Returns the advice of `quorate check`. Version 0.6.0 has no `--json`, and a check that can't
/// finish only prints an error.
fn advice_in_check(output: &str) -> Vec<Advice> {
    let json = output
        .lines()
        .find_map(|line| serde_json::from_str(line).ok().filter(Value::is_object));
    let Some(json) = json else {
        return advice_in(output);
    };

    list(&json, "/reports")
        .iter()
        .flat_map(|report| list(report, "/findings"))
        .flat_map(advice_in_finding)
        .collect()
}

/// Commands come from the finding's fix rather than its code, because that fix is under test.
fn advice_in_finding(finding: &Value) -> Vec<Advice> {
    let mut parts = vec![text(finding, "/what"), text(finding, "/next")];
    parts.extend(list(finding, "/commands").iter().filter_map(Value::as_str));
    let advice = advice_in(&parts.join(" "));

    match text(finding, "/code") {
        // This quotes the reply to a past request, whose advice may be outdated.
        "not_signed" => Vec::new(),
        "old_signer" => vec![Advice::StopOldSigner],
        // On a single node, `setup` prints the same join command as `invite`.
        "one_node" if advice == [Advice::Setup] => vec![Advice::Invite(None)],
        _ => advice,
    }
}

/// Returns the advice in a text, in its order.
fn advice_in(text: &str) -> Vec<Advice> {
    // Version 0.6.0 keeps quoting the replies to past requests for a day.
    let parts = text
        .split("\n\n")
        .filter(|part| !part.contains("A request got no signature"));
    let mut all = Vec::new();
    for part in parts {
        let part = part.split_whitespace().collect::<Vec<_>>().join(" ");
        let starts = part.match_indices([' ', '`', '/']).map(|(place, _)| place);
        all.extend(starts.filter_map(|place| advice_at(part.split_at(place))));
    }
    all
}

/// Returns the advice that begins after the first character of `rest`.
fn advice_at((before, rest): (&str, &str)) -> Option<Advice> {
    let named = || machines_named_in(before).last();
    let begins = |arguments: &[&str]| {
        arguments
            .iter()
            .any(|it| rest.get(1..).is_some_and(|rest| rest.starts_with(it)))
    };
    Some(match () {
        () if begins(&["quorate node"]) => Advice::Start,
        () if begins(&["haproxy.cfg", "quorate connect 10."]) => Advice::UpdateBalancer,
        () if begins(&["quorate key send", "quorate key split"]) => Advice::SendKey,
        () if begins(&["quorate key enable"]) => Advice::Enable,
        () if begins(&["quorate key add", "quorate key enroll"]) => Advice::AddKey,
        () if begins(&["quorate setup --backup", "\"Two nodes are lost\""]) => Advice::SetupBackup,
        () if begins(&["quorate recover --backup", "\"Recover from quorum loss\""]) => {
            Advice::SetupBackup
        }
        () if begins(&["quorate recover"]) => Advice::Recover,
        () if begins(&["Stop it permanently"]) => Advice::StopOldSigner,
        () if begins(&["quorate setup"]) => Advice::Setup,
        () if begins(&["quorate invite` there"]) => Advice::Invite(named()),
        () if begins(&["quorate invite"]) => Advice::Invite(None),
        () if begins(&["switch it off", "switch that one off", "shut this one down"]) => {
            Advice::SwitchOff(named()?)
        }
        () if begins(&["quorate cluster forget"]) => Advice::Forget,
        () => return None,
    })
}

fn check_arguments(machine: &Machine) -> &'static str {
    if machine.state().is_earlier {
        "check"
    } else {
        "check --json"
    }
}

fn check(machine: &Machine) -> io::Result<Option<CommandOutput>> {
    let is_installed = machine.config().exists() && !machine.state().is_off;
    is_installed
        .then(|| command::run_unattended(&machine.command_line(check_arguments(machine))))
        .transpose()
}

impl Operator<'_> {
    /// Returns the advice of the last error, then that of `quorate check`.
    fn advice(&mut self, machine: &Machine, checked: Option<CommandOutput>) -> Vec<Advice> {
        let error = self.errors.remove(&machine.number).unwrap_or_default();
        let mut advice = advice_in(&error);
        if let Some(output) = checked {
            self.record_output(machine, check_arguments(machine), &output);
            self.errors.remove(&machine.number);
            advice.extend(advice_in_check(&output.text));
        }
        let off = self.lab.machines.iter().filter(|it| it.state().is_off);
        let done: Vec<_> = off.map(|it| Advice::SwitchOff(it.number)).collect();
        advice.retain(|step| !done.contains(step));
        advice
    }

    pub(super) fn follow_first_advice(&mut self, machine: &Machine) -> io::Result<()> {
        let advice = self.advice(machine, check(machine)?);
        advice
            .first()
            .map_or(Ok(()), |first| self.follow(machine, *first))
    }

    fn follow(&mut self, machine: &Machine, advice: Advice) -> io::Result<()> {
        let (lab, backup) = (self.lab, self.safe.backup(u64::MAX));
        lab.log(&format!(
            "m{} follows the advice {advice:?}",
            machine.number
        ));
        let key = lab.key.public_key().hash();
        let arguments = match advice {
            Advice::Start => return machine.start(),
            Advice::UpdateBalancer => return self.update_balancer(machine),
            Advice::SwitchOff(other) => {
                return lab.machine(other).map_or(Ok(()), |it| it.power(false));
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
            Advice::SendKey => "key send".to_owned(),
            Advice::Enable => format!("key enable {key}"),
            Advice::AddKey => format!("key add --baker {key} {}", lab.key_option()),
        };
        self.run(machine, &format!("{arguments} --yes")).map(drop)
    }

    /// Erases all old nodes, and recovers on three new ones.
    fn recover_threshold_key(&mut self, backup: &str) -> io::Result<()> {
        let lab = self.lab;
        lab.machines
            .iter()
            .try_for_each(|machine| self.erase(machine))?;
        match lab.machines.as_slice() {
            [first, second, third, ..] => {
                self.install_threshold_key(first, &[second, third], Some(backup))
            }
            _ => Ok(()),
        }
    }

    /// Runs `invite` "on a node that works", and its line on the machines that this cluster misses.
    fn invite_missing(&mut self, advised: &Machine, there: Option<u8>) -> io::Result<()> {
        let lab = self.lab;
        lab.observe();
        let member = there.or_else(|| {
            let judge = lab.judge.lock();
            let works = judge.views.values().filter(|view| view.has_quorum);
            let works = works.max_by_key(|view| {
                (
                    judge.signs_from(view).is_some(),
                    view.node.machine == advised.number,
                )
            });
            works.map(|view| view.node.machine)
        });
        let member = member.and_then(|it| lab.machine(it)).unwrap_or(advised);
        let status = member.status();
        let nodes = list(&status, "/nodes");
        let missing = nodes.iter().filter(|node| text(node, "/role") == "unknown");
        let missing: Vec<_> = missing
            .flat_map(|node| machines_named_in(text(node, "/address")))
            .collect();
        let is_guest = |it: &&Machine| {
            it.number != member.number && (nodes.len() == 1 || missing.contains(&it.number))
        };
        let mut joiners: Vec<_> = lab.machines.iter().filter(is_guest).collect();
        joiners.sort_by_key(|joiner| joiner.number != advised.number);
        joiners.truncate(2);
        joiners.iter().try_for_each(|joiner| joiner.power(true))?;
        self.invite(member, &joiners)
    }

    /// Connects everything, and follows the advice until the baker gets signatures through HAProxy.
    pub(super) fn repair(&mut self) -> io::Result<()> {
        let lab = self.lab;
        self.begin("everything is on and connected");
        for machine in &lab.machines {
            machine.change(|it| {
                (it.is_off, it.is_unplugged, it.has_firewall) = (false, false, false)
            })?;
        }
        let mut tried = Vec::new();
        for _ in 0..REPAIR_ROUNDS {
            if self.is_baking(5) {
                return Ok(());
            }
            self.begin("the repair");
            let mut options = self.all_advice()?;
            // One thing at a time, the least tried first. Only starting a node is always free.
            for (_, number) in options.extract_if(.., |(advice, _)| *advice == Advice::Start) {
                lab.machine(number).map(Machine::start).transpose()?;
            }
            // This advice is only for the case that no cluster is left. The empty one from a refused recovery doesn't count.
            let views = lab.judge.lock().views.clone();
            let with_quorum = views.values().filter(|view| view.has_quorum);
            let works = with_quorum
                .filter_map(|view| lab.machine(view.node.machine))
                .any(|machine| enrolled(machine).is_some());
            options.retain(|(advice, _)| *advice != Advice::SetupBackup || !works);
            let count = |option: &(Advice, u8)| tried.iter().filter(|it| *it == option).count();
            let options = options.into_iter().filter(|option| count(option) < 2);
            let Some((advice, number)) = options.min_by_key(|option| (count(option), *option))
            else {
                break;
            };
            // "Switch it off, then try again."
            if let Advice::SwitchOff(_) | Advice::StopOldSigner = advice {
                tried.clear();
            }
            tried.push((advice, number));
            lab.machine(number)
                .map(|machine| self.follow(machine, advice))
                .transpose()?;
            self.safe.keep_backups(u64::MAX)?;
        }
        if !self.is_baking(15) {
            let (asked, last_responses) = (
                lab.balancer.lock().machines(),
                lab.baker.last_responses.lock().clone(),
            );
            let case = format!(
                "after the advice {tried:?}, HAProxy asks {asked:?}; the last answers: {last_responses:?}"
            );
            lab.judge
                .lock()
                .outcome
                .broken
                .insert("the baker gets no signatures".to_owned(), case);
        }
        Ok(())
    }

    /// Returns the advice of all machines, each with its number.
    fn all_advice(&mut self) -> io::Result<Vec<(Advice, u8)>> {
        let machines = &self.lab.machines;
        if !machines.iter().any(|machine| machine.config().exists()) {
            return Ok(vec![(Advice::SetupBackup, 1)]); // docs/recovery.md
        }
        let checked: Vec<_> = thread::scope(|scope| {
            let threads: Vec<_> = machines
                .iter()
                .map(|it| scope.spawn(|| check(it)))
                .collect();
            threads
                .into_iter()
                .filter_map(|it| it.join().ok())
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

    /// Returns whether two new levels are attested in time, after all sides have met.
    fn is_baking(&self, seconds: u64) -> bool {
        let lab = self.lab;
        lab.settle();
        lab.reach_first_levels();
        let level = lab.chain.level();
        lab.wait(seconds, || lab.chain.attestations_since(level) >= 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_is_read_from_json_findings_after_a_progress_line() {
        let json = serde_json::json!({ "reports": [{ "findings": [
            { "code": "old_signer" },
            { "code": "rival", "what": "10.0.0.2 has the key", "next": "Then switch it off." },
            { "code": "not_signed", "what": "Run `quorate key enable`" },
            { "code": "one_node", "next": "Run:", "commands": ["quorate setup"] },
            { "code": "no_key", "next": "Run:", "commands": ["quorate setup"] },
        ]}]});

        assert_eq!(
            advice_in_check(&format!("Checking this node...\n{json}\n")),
            [
                Advice::StopOldSigner,
                Advice::SwitchOff(2),
                Advice::Invite(None),
                Advice::Setup
            ]
        );
        assert_eq!(advice_in_check("Run:\n  quorate node"), [Advice::Start]);
    }

    #[test]
    fn advice_is_found_in_the_order_of_the_text() {
        let text =
            "A Quorate node runs. Run `quorate\n  invite`, or `quorate setup --backup FILE`.";
        assert_eq!(advice_in(text), [Advice::Invite(None), Advice::SetupBackup]);
        let text =
            "10.0.0.2 signs. Run `quorate invite` there, or switch it off.\n\nThen switch it off.";
        assert_eq!(
            advice_in(text),
            [Advice::Invite(Some(2)), Advice::SwitchOff(2)]
        );
    }
}

//! The steps of a run and their text format.
//!
//! A step such as `7 restore 1,2 @3` consists of a label, a verb, a list of machines and,
//! optionally, the label of an earlier step.

use std::fmt;
use std::str::FromStr;

use clap::ValueEnum;

/// All machines must fit into 10.0.0.0/29.
pub(super) const MACHINES_MAX: u8 = 6;

/// An operator action. Unless noted otherwise, it powers on its machines and runs on the first.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(super) enum Verb {
    /// Runs the script of `docs/start/install.md`. The other machines join.
    Script,
    /// Like `Script`, but follows `docs/setups/threshold-signing.md`. The entire run uses a
    /// threshold key.
    Split,
    /// Makes the run use a hardware signer on each machine. The listed ones join as voting-only
    /// nodes.
    Devices,
    /// Runs `setup` in a terminal and confirms every prompt.
    Setup,
    /// Like `Setup`, with the latest backup as of `@`. With a threshold key, erases three machines
    /// and recovers on them.
    SetupBackup,
    /// Runs `cluster recover` with the last backup at `@`.
    Recover,
    /// Starts another signer with the key. It runs until the operator is advised to stop it.
    OldSigner,
    /// Runs `invite`. The other machines join.
    Invite,
    /// Manually replaces a node with the second machine.
    Replace,
    Backup,
    /// Runs `cluster forget` for each old node.
    Forget,
    /// Runs `key apply` with a file that has the first level of the run.
    Apply,
    /// Lowers the first level with `key edit`.
    Edit,
    Disable,
    Enable,
    /// Repeats a random provisioning command from an earlier step.
    Replay,
    /// Follows the first advice of the last error, or of `check`.
    Advice,
    /// Erases the disks, and installs the program under test.
    Reinstall,
    /// Restores the disks, including the installed release, to their state after step `@`.
    Restore,
    /// Deletes `node.toml`.
    LoseConfig,
    /// Installs the previous release on the machines.
    Earlier,
    /// Installs the program under test on one machine after the other.
    Upgrade,
    Off,
    On,
    Unplug,
    /// Lets only the baker through.
    Firewall,
    /// Undoes `unplug` and `firewall`.
    Connect,
    /// Lets the chain reach the first level of each running cluster.
    Wait,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Step {
    pub(super) label: u64,
    pub(super) verb: Verb,
    pub(super) machines: Vec<u8>,
    /// The label after `@`, or 0.
    pub(super) at: u64,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Steps(pub(super) Vec<Step>);

impl Steps {
    pub(super) fn has(&self, verb: Verb) -> bool {
        self.0.iter().any(|step| step.verb == verb)
    }

    /// Returns the number of machines that the steps need.
    pub(super) fn machine_count(&self) -> u8 {
        let named = self.0.iter().flat_map(|step| &step.machines);
        named.copied().fold(3, u8::max)
    }

    /// Minimizes a failing run in at most `runs` attempts, by removing ever smaller chunks of
    /// steps, last to first. The first step is always kept.
    pub(super) fn shrink(&self, mut runs: usize, mut fails: impl FnMut(&Self) -> bool) -> Self {
        let mut shortest = self.clone();
        let mut chunk_size = (self.0.len() / 2).max(1);

        while chunk_size > 0 {
            let mut end = shortest.0.len();
            while end > 1 && runs > 0 {
                let start = end.saturating_sub(chunk_size).max(1);
                let mut candidate = shortest.clone();
                candidate.0.drain(start..end);
                if fails(&candidate) {
                    shortest = candidate;
                }

                end = start;
                runs = runs.saturating_sub(1);
            }
            chunk_size /= 2;
        }
        shortest
    }
}

impl Step {
    fn parse(text: &str) -> Option<Self> {
        let words: Vec<_> = text.split_whitespace().collect();
        let (label, verb, machines, at) = match *words {
            [label, verb, machines] => (label, verb, machines, "@0"),
            [label, verb, machines, at] => (label, verb, machines, at),
            _ => return None,
        };

        let machine = |text: &str| {
            text.parse()
                .ok()
                .filter(|number| (1..=MACHINES_MAX).contains(number))
        };
        Some(Self {
            label: label.parse().ok()?,
            verb: Verb::from_str(verb, false).ok()?,
            machines: machines.split(',').map(machine).collect::<Option<_>>()?,
            at: at.strip_prefix('@')?.parse().ok()?,
        })
    }
}

impl FromStr for Steps {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut steps = Vec::new();
        for part in text.split(';').map(str::trim) {
            let Some(step) = Step::parse(part) else {
                return Err(format!(
                    "{part:?} is not a step; write it like `7 restore 1,2 @3`"
                ));
            };
            steps.push(step);
        }
        Ok(Self(steps))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = self.verb.to_possible_value().ok_or(fmt::Error)?;
        let machines: Vec<_> = self.machines.iter().map(u8::to_string).collect();
        write!(
            f,
            "{} {} {}",
            self.label,
            verb.get_name(),
            machines.join(",")
        )?;

        match self.at {
            0 => Ok(()),
            at => write!(f, " @{at}"),
        }
    }
}

impl fmt::Display for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let steps: Vec<_> = self.0.iter().map(Step::to_string).collect();
        f.write_str(&steps.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "1 script 1,2,3; 2 wait 1; 3 off 1; 4 setup-backup 4 @2; 5 backup 4; 6 on 1";

    #[test]
    fn steps_are_printed_as_they_were_written() {
        assert_eq!(TEXT.parse::<Steps>().unwrap().to_string(), TEXT);

        for wrong in [
            "",
            "1 dance 1",
            "1 off 7",
            "1 off",
            "1 restore 1 2",
            "on 1 1",
        ] {
            assert!(wrong.parse::<Steps>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn shrinking_keeps_only_the_steps_of_the_failure() {
        let steps: Steps = TEXT.parse().unwrap();
        let fails = |steps: &Steps| steps.has(Verb::Off) && steps.has(Verb::On);

        let shortest = steps.shrink(20, fails).to_string();

        assert_eq!(shortest, "1 script 1,2,3; 3 off 1; 6 on 1");
        assert_eq!(steps.shrink(0, fails), steps);
    }
}

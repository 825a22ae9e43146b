//! Lists the running bakers one by one, and works out which of them the cluster can't tell apart.
//!
//! Bakers on one host differ only in their [authorized key](rules::state::Policy::authorized_keys).
//!
//! Two separate questions are asked about a pair of bakers. `is_indistinguishable_from` is about
//! evidence: whether a signature can be credited to one of them. `competes_with` is about harm:
//! whether they bake the same levels, which we assume if a chain is unknown.

use std::time::Duration;

use node::facts::RosterKey;
use tezos::PublicKeyHash;

use super::client::WalletClient;
use super::frontend::Frontend;
use crate::local::octez::Program;
use crate::local::process::Process;

/// One running baker. Several can use the same wallet.
pub(crate) struct BakerInstance<'a> {
    pub(crate) client: &'a WalletClient<'a>,
    pub(crate) program: &'a Program,
    pub(crate) age: Duration,
    /// The keys that it should request from the cluster.
    pub(crate) keys: Vec<&'a RosterKey>,
}

impl<'a> BakerInstance<'a> {
    pub(crate) fn all(
        clients: &'a [WalletClient<'a>],
        frontend: &Frontend,
        cluster_keys: &[&'a RosterKey],
    ) -> Vec<Self> {
        let mut instances = Vec::new();
        for client in clients {
            for BakerProcess { program, process } in baking_processes(client) {
                let Some(age) = process.age() else { continue };
                // A baker that names no keys on its command line uses the whole wallet.
                let named = client.keys_named_by(program);
                let mut keys = client.requested_keys(frontend, cluster_keys);
                keys.retain(|key| named.is_empty() || named.contains(&key.key));
                instances.push(Self {
                    client,
                    program,
                    age,
                    keys,
                });
            }
        }
        instances
    }

    /// Returns whether its wallet has changed since it read its keys at startup.
    pub(crate) fn has_stale_keys(&self) -> bool {
        self.client.has_changed_since_start_of(self.program)
    }

    /// Returns whether another baker requests this key with the same credentials, so that a
    /// signature could have been for either.
    pub(crate) fn shares_credentials_with(&self, other: &Self, key: &RosterKey) -> bool {
        self.program.pid != other.program.pid
            && other.keys.iter().any(|theirs| theirs.key == key.key)
            && self.authorized_key(key) == other.authorized_key(key)
    }

    /// Returns whether another baker keeps a signature from showing that this one is connected.
    pub(crate) fn is_indistinguishable_from(&self, other: &Self, key: &RosterKey) -> bool {
        let loaded_same_wallet = self.client.wallet == other.client.wallet
            && self.has_stale_keys() == other.has_stale_keys();
        self.shares_credentials_with(other, key)
            && !act_as_one(self.program, other.program, loaded_same_wallet)
    }

    /// Returns whether both bakers could sign at the same level of the same chain.
    pub(crate) async fn competes_with(&self, other: &Self) -> bool {
        if self.program.has_other_protocol_than(other.program) {
            return false;
        }

        let ours = self.client.endpoint_of(self.program).chain().await;
        let theirs = other.client.endpoint_of(other.program).chain().await;
        ours.is_none() || theirs.is_none() || ours == theirs
    }

    /// Includes the process ID, because one unit can run several bakers.
    pub(crate) fn name(&self) -> String {
        match (&self.program.service, self.program.pid) {
            (Some(_), Some(pid)) => format!("{} (process {pid})", self.program.name()),
            _ => self.program.name(),
        }
    }

    fn authorized_key(&self, key: &RosterKey) -> Option<PublicKeyHash> {
        self.client.signing_keys().find(|own| key.authorizes(*own))
    }
}

/// Only one of a pair of per-protocol bakers signs at a time, so its signatures count for both.
fn act_as_one(baker: &Program, other: &Program, loaded_same_wallet: bool) -> bool {
    loaded_same_wallet && baker.has_other_protocol_than(other)
}

/// Leaves out a baker's forks and launchers, which repeat its command line.
fn baking_processes<'a>(client: &WalletClient<'a>) -> Vec<BakerProcess<'a>> {
    let mut bakers = Vec::new();
    for program in client.running_bakers() {
        let Some(process) = program.pid.map(Process::new) else {
            continue;
        };
        let Some(parent) = process.parent() else {
            continue;
        };
        let is_fork = parent.argv() == program.argv;
        if !is_fork {
            bakers.push(BakerProcess { program, process });
        }
    }

    bakers
        .iter()
        .filter(|candidate| !bakers.iter().any(|baker| candidate.only_launches(baker)))
        .copied()
        .collect()
}

#[derive(Clone, Copy)]
struct BakerProcess<'a> {
    program: &'a Program,
    process: Process,
}

impl BakerProcess<'_> {
    /// Returns whether this is an ancestor of `baker` that doesn't bake itself.
    fn only_launches(&self, baker: &Self) -> bool {
        if self.program.bakes_alongside(baker.program) {
            return false;
        }
        baker
            .process
            .ancestors()
            .any(|ancestor| ancestor == self.process)
    }
}

#[cfg(test)]
mod tests {
    use nix::unistd::Uid;

    use super::*;

    #[test]
    fn a_baker_that_is_the_parent_of_another_is_not_a_launcher() {
        for (parent, child, bakes) in [
            ("/usr/bin/octez-baker", "octez-baker", true),
            ("octez-baker-PsRiotum", "octez-baker-PtSeouLo", true),
            ("octez-baker", "octez-baker-PsRiotum", false),
            ("sudo octez-baker", "octez-baker", false),
            ("sh start-baker", "sh octez-baker", false),
        ] {
            assert_eq!(
                baker(parent).bakes_alongside(&baker(child)),
                bakes,
                "{parent}"
            );
        }
    }

    #[test]
    fn per_protocol_bakers_share_signatures_if_they_loaded_the_same_wallet() {
        let current = baker("octez-baker-PsRiotum");
        let next = baker("octez-baker-PtSeouLo");

        assert!(act_as_one(&current, &next, true));
        assert!(!act_as_one(&current, &next, false));
        assert!(!act_as_one(&current, &current, true));
        assert!(!act_as_one(&current, &baker("octez-baker"), true));
    }

    fn baker(command: &str) -> Program {
        Program {
            user: Uid::from_raw(1000),
            ..Program::baker(command)
        }
    }
}

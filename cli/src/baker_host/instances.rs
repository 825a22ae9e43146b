//! Lists the running bakers one by one, and works out which of them the cluster can't tell apart.

use std::time::Duration;

use node::facts::RosterKey;
use tezos::PublicKeyHash;

use super::client::Client;
use super::frontend::Frontend;
use crate::local::octez::Program;
use crate::local::process::Process;

/// One running baker. Several can use the same wallet.
pub(crate) struct Instance<'a> {
    pub(crate) client: &'a Client<'a>,
    pub(crate) program: &'a Program,
    pub(crate) age: Duration,
    /// The keys that it should request from the cluster.
    pub(crate) keys: Vec<&'a RosterKey>,
}

impl<'a> Instance<'a> {
    pub(crate) fn all(
        clients: &'a [Client<'a>],
        frontend: &Frontend,
        cluster_keys: &[&'a RosterKey],
    ) -> Vec<Self> {
        let mut instances = Vec::new();
        for client in clients {
            for (program, process) in baking_processes(client) {
                let Some(age) = process.age() else { continue };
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

    pub(crate) fn has_stale_keys(&self) -> bool {
        self.client.has_changed_since_start_of(self.program)
    }

    /// Returns whether another baker requests this key with the same credentials, so that a
    /// signature could have been for either.
    pub(crate) fn is_mistakable_for(&self, other: &Self, key: &RosterKey) -> bool {
        self.program.pid != other.program.pid
            && other.keys.iter().any(|theirs| theirs.key == key.key)
            && self.authorized_key(key) == other.authorized_key(key)
    }

    /// Returns whether both bakers could sign at the same level of the same chain.
    pub(crate) async fn competes_with(&self, other: &Self) -> bool {
        if let (Some(ours), Some(theirs)) = (self.program.protocol(), other.program.protocol())
            && ours != theirs
        {
            return false;
        }

        let ours = self.client.chain_of(self.program).await;
        let theirs = other.client.chain_of(other.program).await;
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

/// Leaves out a baker's forks and launchers, which repeat its command line.
fn baking_processes<'a>(client: &Client<'a>) -> Vec<(&'a Program, Process)> {
    let mut bakers: Vec<_> = client
        .running_bakers()
        .filter_map(|baker| Some((baker, Process(baker.pid?))))
        .filter(|(baker, process)| {
            process
                .parent()
                .is_some_and(|parent| parent.words() != baker.words)
        })
        .collect();

    let launchers: Vec<_> = bakers
        .iter()
        .flat_map(|(_, process)| process.ancestors())
        .collect();
    bakers.retain(|(_, process)| !launchers.contains(process));
    bakers
}

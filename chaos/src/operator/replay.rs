//! Repeats earlier provisioning, as configuration management does, and checks that this never
//! enables a key that has been disabled.

use std::io;

use serde_json::Value;

use super::actions::Operator;
use super::machine::Machine;
use super::view;
use crate::sim::rng::{RngStream, SimRng};

const RECOVER: &str = "cluster recover ";

/// The commands that a playbook would contain.
const PROVISIONING: [&str; 6] = [
    "setup ",
    "key add ",
    "key apply ",
    "key edit ",
    "key enroll ",
    RECOVER,
];

/// An unattended provisioning command that has succeeded.
#[derive(Clone, Debug)]
pub(super) struct Provisioning {
    arguments: String,
    cluster: Option<String>,
}

impl Operator<'_> {
    pub(super) fn remember_if_provisioning(&mut self, machine: &Machine, arguments: &str) {
        if PROVISIONING
            .iter()
            .any(|start| arguments.starts_with(start))
        {
            self.playbook.push(Provisioning {
                arguments: arguments.to_owned(),
                cluster: self.lab.view(machine).map(|view| view.cluster),
            });
        }
    }

    /// Runs one of the remembered commands on `machine`. The step's `label` seeds the choice.
    pub(super) fn replay(&mut self, machine: &Machine, label: u64) -> io::Result<()> {
        let mut rng = SimRng::new(label, RngStream::Plan, 0);
        let Some(earlier) = rng.choose(&self.playbook).cloned() else {
            return Ok(());
        };

        let stopped_cluster = self.cluster_if_key_is(machine, false);
        self.run(machine, &earlier.arguments)?;

        // A backup that is new to this cluster can legitimately hand the key over to it.
        let may_be_handover =
            earlier.arguments.starts_with(RECOVER) && earlier.cluster != stopped_cluster;
        if stopped_cluster.is_some()
            && stopped_cluster == self.cluster_if_key_is(machine, true)
            && !may_be_handover
        {
            self.report_violation(machine, "repeated provisioning enabled a disabled key");
        }
        Ok(())
    }

    /// Returns the ID of the machine's cluster, if that has a quorum and its key is in this state.
    fn cluster_if_key_is(&self, machine: &Machine, enabled: bool) -> Option<String> {
        let view = self.lab.view(machine).filter(|view| view.has_quorum)?;
        let key = view::enrolled(machine)?;
        (key.get("enabled") == Some(&Value::Bool(enabled))).then_some(view.cluster)
    }
}

//! Plans the commands that carry a key over from a lost cluster.
//!
//! `Enroll` always enables a key, and imports watermarks only for the chains in its policy. A key
//! that must stay disabled, or that has watermarks on other chains, is therefore first enrolled as a
//! *placeholder*: with all of its watermarks, but with a policy that allows nothing. It receives its
//! real policy only after it has been disabled.
//!
//! **Invariant:** a placeholder signs nothing and counts as stopped, so the sequence can be
//! interrupted at any point. Planning again yields the remaining commands.

use tezos::{Level, PublicKeyHash};

use super::plan;
use crate::command::{Enrollment, ImportedWatermark, OperatorCommand};
use crate::state::{Chains, EnrolledKey};

/// A key of a lost cluster, as it should be in the new one.
#[derive(Clone, Debug)]
pub struct RecoveredKey {
    /// The key's policy, with its watermarks on the chains that the policy allows.
    pub enrollment: Enrollment,
    /// Its watermarks on the chains that have been removed from the policy.
    pub former_chains: Vec<ImportedWatermark>,
    /// Whether the lost cluster was signing with the key.
    pub enabled: bool,
}

impl RecoveredKey {
    /// Returns the hash of the key.
    pub fn hash(&self) -> PublicKeyHash {
        self.enrollment.public_key.hash()
    }

    /// Returns the commands that remain, given the `current` state of the key in the new cluster.
    #[must_use]
    pub fn commands(&self, current: Option<&EnrolledKey>) -> Vec<OperatorCommand> {
        if let Some(current) = current {
            return self.commands_from(current);
        }
        if self.enabled && self.former_chains.is_empty() {
            return vec![OperatorCommand::Enroll(Box::new(self.enrollment.clone()))];
        }

        let placeholder = self.placeholder();
        let enrolled = EnrolledKey {
            enabled: true,
            generation: 1,
            ..EnrolledKey::new(
                placeholder.public_key.clone(),
                placeholder.policy.clone(),
                0,
            )
        };
        let mut commands = vec![OperatorCommand::Enroll(Box::new(placeholder))];
        commands.extend(self.commands_from(&enrolled));
        commands
    }

    fn commands_from(&self, current: &EnrolledKey) -> Vec<OperatorCommand> {
        let mut policy = self.enrollment.policy.clone();
        policy.chains = policy.chains.no_lower_than(&current.policy.chains);

        if !self.enabled && current.is_placeholder() {
            return plan::commands(current, &policy, self.enabled);
        }
        // Whatever the operator has done in the new cluster is more recent than the backup.
        if !self.enabled || !current.is_stopped() {
            return Vec::new();
        }

        let mut commands = Vec::new();
        let mut generation = current.generation;
        if current.enabled {
            let key = self.hash();
            commands.push(OperatorCommand::Disable { key, generation });
            generation = generation.saturating_add(1);
        }
        commands.push(OperatorCommand::Enroll(Box::new(Enrollment {
            generation,
            policy,
            ..self.enrollment.clone()
        })));
        commands
    }

    fn placeholder(&self) -> Enrollment {
        let mut placeholder = self.enrollment.clone();
        placeholder.policy = placeholder.policy.to_placeholder(&placeholder.public_key);

        for watermark in &self.former_chains {
            if let Chains::Listed(first_levels) = &mut placeholder.policy.chains {
                let first_level = watermark.level.next().unwrap_or(Level::MAX);
                first_levels.insert(watermark.chain, first_level);
            }
            placeholder.imports.push(watermark.clone());
        }
        placeholder
    }
}

//! Plans the commands of `key enable`, which give each disabled key an observation period.

use node::config::Config;
use node::octez_node::OctezNode;
use rules::change::plan;
use rules::command::OperatorCommand;
use rules::state::EnrolledKey;

use super::observation_period::{Notice, ObservationPeriod};
use crate::Result;
use crate::local::AdminClient;

#[derive(Default)]
pub(super) struct Resumption {
    pub(super) commands: Vec<OperatorCommand>,
    /// When each key will sign again.
    pub(super) notices: Vec<Notice>,
}

impl Resumption {
    /// Starts the periods at the current chain head.
    pub(super) async fn plan(
        config: &Config,
        node: &AdminClient,
        head: Option<&OctezNode>,
        keys: &[EnrolledKey],
    ) -> Result<Self> {
        let mut resumption = Self::default();
        if keys.iter().all(|key| key.enabled) {
            resumption.commands.extend(keys.iter().map(enable_command));
            return Ok(resumption);
        }

        let hashes = Vec::from_iter(keys.iter().map(|key| key.public_key.hash()));
        let period = ObservationPeriod::fetch(config, node, head, &hashes).await?;
        for (key, hash) in keys.iter().zip(hashes) {
            if key.enabled {
                resumption.commands.push(enable_command(key));
                continue;
            }

            let mut policy = key.policy.clone();
            let enabled = true;
            let notices = period.adjust(hash, Some(key), &mut policy.chains, enabled)?;
            period.require_head(key)?;
            resumption.notices.extend(notices);
            resumption
                .commands
                .extend(plan::commands(key, &policy, enabled));
        }
        Ok(resumption)
    }

    /// Says which keys would get no period, or one that nobody watches, while the operator can still decline.
    pub(super) fn print_warnings(&self) {
        let is_warning = |notice: &&Notice| matches!(notice, Notice::Warning(_));
        self.notices
            .iter()
            .filter(is_warning)
            .for_each(Notice::print);
    }
}

/// For a key that we believe to be enabled, committing this proves that it really is.
pub(super) fn enable_command(key: &EnrolledKey) -> OperatorCommand {
    OperatorCommand::Enable {
        key: key.public_key.hash(),
        generation: key.generation,
    }
}

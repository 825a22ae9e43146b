//! The manual disaster recovery, into a new cluster that the operator has already created.

use node::admin::KeyReports;
use node::config::Config;
use node::octez_node::OctezNode;
use rules::change::recovery::RecoveredKey;
use rules::change::{Intent, Resume};
use status::phrasing::join_with_and;
use tezos::{ChainId, Level};

use super::restore::{
    check_new_cluster, describe, describe_age, explain_disabled_keys, key_commands, restore,
};
use super::threshold;
use crate::activation::{EntryPoint, Preflight};
use crate::local::AdminClient;
use crate::recovery::{FirstLevels, OldCluster};
use crate::ui::{Progress, Prompt, output};
use crate::{Result, migrate};

pub(crate) struct ManualRecovery {
    pub(crate) old: OldCluster,
    pub(crate) octez_nodes: Vec<OctezNode>,
    /// First levels that the operator has chosen. They can only raise the computed ones.
    pub(crate) given_levels: Vec<(ChainId, Level)>,
    /// The number of levels to skip above the highest known one.
    pub(crate) margin: u32,
    pub(crate) intent: Intent,
    pub(crate) prompt: Prompt,
}

impl ManualRecovery {
    /// Enrolls the old cluster's keys, and returns a line describing the result for each.
    pub(crate) async fn run(&self, config: &Config, node: &AdminClient) -> Result<Vec<String>> {
        check_new_cluster(&node.status().await?, &self.old)?;
        self.old.check_quorum_lost()?;
        threshold::check(config, node, &self.old).await?;

        let reports = node.keys().await?;
        let keys = self.old.keys_to_activate(&reports);
        let mut preflight = Preflight::new(config, EntryPoint::ManualRecovery, self.prompt)?
            .with_intent(Intent {
                resume: self.resume(&reports),
                is_recovery: true,
                ..self.intent
            })
            .with_octez_nodes(&self.octez_nodes)
            .recovering(&self.old);
        preflight.check_other_clusters(&keys).await?;

        let planned = self.old.recovered_keys(self.first_levels().await?)?;
        let commands = key_commands(&planned, &reports);
        let confirm = async || {
            self.show_plan(&planned, &reports);
            self.confirm_old_nodes_stopped()
        };
        let clearance = preflight
            .clear_commands(&reports, &commands, confirm)
            .await?;

        // Read the head again, as the old nodes may have been signing until the operator answered.
        let first_levels = self.first_levels().await?;
        let results = restore(config, node, &self.old, first_levels, &clearance).await?;
        explain_disabled_keys(node, &self.old).await?;
        Ok(results)
    }

    /// A recovery also imports the chain head, which is newer every time. Only the backups can tell
    /// a handover from a repeated command.
    fn resume(&self, reports: &KeyReports) -> Resume {
        let keys = self.old.keys_to_activate(reports);
        let is_repeat = keys
            .into_iter()
            .filter_map(|key| reports.enrolled_key(key))
            .any(|key| !self.old.has_newer_watermark(&key));
        if is_repeat && self.intent.resume == Resume::InHandover {
            return Resume::Never;
        }
        self.intent.resume
    }

    fn show_plan(&self, keys: &[RecoveredKey], reports: &KeyReports) {
        for key in keys {
            if !key
                .commands(reports.enrolled_key(key.hash()).as_ref())
                .is_empty()
            {
                output::line(&describe(key, reports));
            }
        }
        output::print(&describe_age(&self.old));
    }

    fn confirm_old_nodes_stopped(&self) -> Result<()> {
        let nodes = self
            .old
            .voters
            .iter()
            .map(|(id, node)| format!("node {id} at {}", node.address));
        self.prompt.confirm(&format!(
            "If any node of the old cluster ({}) is running, you can be slashed for double \
             signing. Are all of them shut down?",
            join_with_and(nodes)
        ))
    }

    async fn first_levels(&self) -> Result<FirstLevels> {
        let _progress = Progress::start("Querying octez-node");
        let mut heads = Vec::new();
        for octez_node in &self.octez_nodes {
            let head = octez_node
                .head()
                .await
                .map_err(|error| error.with_option("--first-level"))?;
            heads.push(head);
        }

        Ok(FirstLevels {
            // If several octez-nodes follow the same chain, some of them may be lagging.
            heads: migrate::highest(heads),
            given: self.given_levels.clone(),
            margin: self.margin,
        })
    }
}

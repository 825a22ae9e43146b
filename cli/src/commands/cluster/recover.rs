//! `quorate cluster recover`: lets a new cluster sign with the keys of one that lost its majority.

use std::path::{Path, PathBuf};

use node::config::Config;
use node::octez_node::OctezNode;
use status::Status;
use tezos::{ChainId, Level};

use crate::activation::{EntryPoint, Preflight};
use crate::commands::shared::args::chain_and_first_level;
use crate::commands::shared::path;
use crate::local::{AdminClient, with_node};
use crate::operations::backups::read;
use crate::operations::cluster::change::show_connect;
use crate::operations::recover::restore::{check_new, describe, describe_age, restore};
use crate::operations::recover::threshold;
use crate::recovery::{FirstLevels, MARGIN, OldCluster};
use crate::ui::{Prompt, output};
use crate::{Result, migrate};

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct RecoverArgs {
    /// Backups, and exports of the disks that survived
    #[arg(long, required = true, num_args = 1.., value_name = "FILE", value_parser = path::parser())]
    watermarks: Vec<PathBuf>,
    /// RPC address of an octez-node, for the current level. It must be on Mainnet, or on the chain
    /// before the URL. May be repeated. Default: `octez_node` of the configuration
    #[arg(long, value_name = "[CHAIN=]URL")]
    head: Vec<OctezNode>,
    /// The first level to sign on a chain, instead of asking an octez-node. May be repeated
    #[arg(long, value_name = "CHAIN=LEVEL", value_parser = chain_and_first_level)]
    first_level: Vec<(ChainId, Level)>,
    /// The number of levels to leave out above the highest known one
    #[arg(long, value_name = "LEVELS", default_value_t = MARGIN)]
    margin: u32,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl RecoverArgs {
    pub(super) fn run(mut self, file: &Path) -> Result<()> {
        let old = read(&self.watermarks)?;
        let config = Config::load(file)?;
        if self.head.is_empty() && self.first_level.is_empty() {
            self.head.extend(config.octez_node.clone());
        }
        with_node(file, |node| self.recover(&config, node, old))
    }

    async fn recover(self, config: &Config, node: AdminClient, old: OldCluster) -> Result<()> {
        check_new(&node.status().await?, &old)?;
        old.check_quorum_lost()?;
        threshold::check(config, &node, &old).await?;

        let keys = old.keys_to_activate(&node.keys().await?);
        let clearance = Preflight::new(config, EntryPoint::ManualRecovery, Prompt::new(self.yes))?
            .with_octez_nodes(&self.head)
            .recovering(&old)
            .clear_with_prompt(&keys, async || self.confirm(&old).await)
            .await?;

        // Read the head again, because the old nodes may have been signing until the operator answered.
        let first_levels = self.first_levels().await?;
        for result in restore(config, &node, &old, first_levels, &clearance).await? {
            output::line(&result);
        }

        show_old_nodes(&node.status().await?);
        show_connect(config, "to give your baker these nodes");
        Ok(())
    }

    /// Shows what will be enrolled, and asks the operator to confirm it.
    async fn confirm(&self, old: &OldCluster) -> Result<()> {
        for key in old.keys.values().filter(|key| !key.enrolled.enabled) {
            let hash = key.public_key_hash;
            output::note(&format!("{hash} was disabled, and is not enrolled"));
        }
        for enrollment in old.enrollments(self.first_levels().await?)? {
            output::line(&describe(&enrollment));
        }
        output::line(&describe_age(old));
        let nodes: Vec<String> = old
            .voters
            .iter()
            .map(|(id, node)| format!("node {id} at {}", node.address))
            .collect();
        let question = format!(
            "If a node of the old cluster ({}) is running, it signs too, and you get slashed. Are all of \
             them switched off?",
            nodes.join(", ")
        );
        Prompt::new(self.yes).confirm(&question)
    }

    async fn first_levels(&self) -> Result<FirstLevels> {
        let mut heads = Vec::new();
        for node in &self.head {
            heads.push(
                node.head()
                    .await
                    .map_err(|error| error.with_option("--first-level"))?,
            );
        }
        Ok(FirstLevels {
            // Of two octez-nodes, one may be behind.
            heads: migrate::highest(heads),
            given: self.first_level.clone(),
            margin: self.margin,
        })
    }
}

/// Says which old nodes may still sign.
fn show_old_nodes(status: &Status) {
    if !status.old_nodes.is_empty() {
        output::note(
            "this cluster now looks for the old nodes, and `quorate cluster status` shows them:",
        );
    }
    for old_node in &status.old_nodes {
        output::note(&old_node.problem().to_string());
    }
}

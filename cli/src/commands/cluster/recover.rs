//! `quorate cluster recover`: enrolls the keys of a lost cluster in a new one.

use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use node::config::Config;
use node::octez_node::TypedAddress;
use rules::change::Intent;
use status::Status;
use tezos::{ChainId, Level};

use crate::Result;
use crate::commands::shared::args::{AllowFarAhead, OverrideStop, chain_and_first_level};
use crate::commands::shared::path;
use crate::local::with_node;
use crate::operations::cluster::change::show_connect;
use crate::operations::recover::manual::ManualRecovery;
use crate::recovery::MARGIN;
use crate::recovery::backups;
use crate::ui::{Prompt, output};

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct RecoverArgs {
    /// Watermark backups and exports of surviving disks, or directories that contain them
    #[arg(long, required = true, num_args = 1.., value_name = "FILE")]
    #[arg(value_parser = path::parser())]
    watermarks: Vec<PathBuf>,
    /// Read the current level from this octez-node. Can be repeated
    ///
    /// For a testnet, put its chain ID first, unless the keys list only that chain. Defaults to
    /// `octez_node` in node.toml, unless you pass --first-level.
    #[arg(long, value_name = "[CHAIN=]ADDRESS")]
    head: Vec<TypedAddress>,
    /// Sign nothing below this level; use this if no octez-node is available. Can be repeated
    #[arg(long, value_name = "CHAIN=LEVEL", value_parser = chain_and_first_level)]
    first_level: Vec<(ChainId, Level)>,
    /// Number of levels to skip above the highest known one
    #[arg(long, value_name = "LEVELS", default_value_t = MARGIN)]
    margin: u32,
    #[command(flatten)]
    stop: OverrideStop,
    #[command(flatten)]
    far_ahead: AllowFarAhead,
    /// Confirm that all old nodes are shut down
    #[arg(long)]
    yes: bool,
}

impl RecoverArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        // Report a bad file even if there is no node.
        backups::read_each(&self.watermarks)?;
        let config = Config::load(config_file)?;

        with_node(config_file, async |node| {
            let files = backups::without_own(&self.watermarks, &node).await?;
            let old = backups::read(&files)?;

            let keys = old.keys.values();
            let chains = keys
                .flat_map(|key| key.enrolled.expected_chains())
                .collect();
            let mut octez_nodes =
                join_all(self.head.iter().map(|head| head.for_keys_on(&chains))).await;
            if octez_nodes.is_empty() && self.first_level.is_empty() {
                octez_nodes.extend(config.octez_node.clone());
            }

            let recovery = ManualRecovery {
                old,
                octez_nodes,
                given_levels: self.first_level,
                margin: self.margin,
                intent: Intent {
                    resume: self.stop.resume(),
                    ..self.far_ahead.intent()
                },
                prompt: Prompt::new(self.yes),
            };
            for result in recovery.run(&config, &node).await? {
                output::line(&result);
            }

            show_old_nodes(&node.status().await?);
            show_connect(&config, "To connect your baker to the new cluster");
            Ok(())
        })
    }
}

/// Lists the old nodes that could still come back and sign.
fn show_old_nodes(status: &Status) {
    if status.old_nodes.is_empty() {
        return;
    }

    output::paragraph("The cluster is now watching for these old nodes; see `quorate status`:");
    for old_node in &status.old_nodes {
        output::paragraph(&old_node.problem().to_string());
    }
}

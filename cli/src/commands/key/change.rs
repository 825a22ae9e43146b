//! `quorate key disable` and `quorate key enable`.

use std::path::Path;

use node::octez_node::TypedAddress;

use crate::Result;
use crate::commands::shared::key_change::KeyArgs;
use crate::local::with_node;
use crate::operations::key::check;

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct EnableArgs {
    #[command(flatten)]
    args: KeyArgs,
    /// RPC address of the octez-node that reports the current level. Default: `octez_node` in
    /// node.toml
    #[arg(long, value_name = "[CHAIN=]ADDRESS")]
    head: Option<TypedAddress>,
}

impl EnableArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let change = self.args.change()?;
        self.args
            .options
            .print(&change.enable(config_file, self.head.as_ref())?)?;
        if self.args.options.json {
            return Ok(());
        }

        with_node(config_file, async |node| {
            check::report_readiness(&node, change.keys()).await;
            Ok(())
        })
    }
}

pub(super) fn disable(config_file: &Path, args: &KeyArgs) -> Result<()> {
    args.options.print(&args.change()?.disable(config_file)?)
}

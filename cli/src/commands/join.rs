//! `quorate join`: creates the node of this machine, and introduces it to the one that has invited it.

use std::path::Path;

use super::shared::onboarding::HostArgs;
use crate::Result;
use crate::local::machine::Machine;
use crate::operations::join::Join;
use crate::operations::onboarding::device::SignerChoice;
use crate::ui::Prompt;

#[derive(Debug, clap::Args)]
pub(super) struct JoinArgs {
    /// The machine that has printed the line
    #[arg(value_name = "ADDRESS")]
    host: String,
    /// The code in the line
    code: Vec<String>,
    #[command(flatten)]
    place: HostArgs,
    /// If the keys of the cluster are in devices: the address of the signer on this machine, such as
    /// `http://127.0.0.1:20190`. With `none`, this machine only votes
    #[arg(long, value_name = "ADDRESS")]
    signer: Option<SignerChoice>,
    /// Change an existing node.toml, and put the old node of this machine aside, without a question
    #[arg(long)]
    yes: bool,
}

impl JoinArgs {
    pub(super) fn run(self, file: &Path) -> Result<()> {
        let join = Join {
            host: self.host,
            code: self.code,
            place: self.place.into(),
            signer: self.signer,
            prompt: Prompt::new(self.yes),
        };
        Machine::with(file, async |machine| join.run(machine).await)
    }
}

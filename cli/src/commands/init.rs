//! `quorate init`: creates this machine's node.

use std::path::Path;

use node::cluster::MemberSpec;

use crate::Result;
use crate::operations::init::{self, Init};
use crate::ui::{Prompt, output};

#[derive(Debug, clap::Args)]
pub(super) struct InitArgs {
    /// Let this node join the cluster of this member. `quorate status` prints it. May be repeated
    #[arg(long = "join", value_name = "ADDRESS#FINGERPRINT")]
    join: Vec<MemberSpec>,
    /// Create a new node on a machine that had one. Keeps the old data in a directory beside the new data
    #[arg(long)]
    again: bool,
    /// Skip the question of `--again` whether a healthy node may leave its cluster
    #[arg(long)]
    yes: bool,
}

impl InitArgs {
    pub(super) fn run(self, file: &Path) -> Result<()> {
        let options = Init {
            join: self.join.iter().map(MemberSpec::member).collect(),
            again: self.again,
            prompt: Prompt::new(self.yes),
        };
        let member = init::run(file, options)?;

        output::line(&member);
        let start = "next: start this node with `systemctl enable --now quorate` (without systemd: `quorate node`)";
        output::note(&match self.join.is_empty() {
            true => format!(
                "{start}. When all nodes run, run `quorate cluster bootstrap` on each, with these lines of all \
             nodes"
            ),
            false => format!(
                "{start}. Then run on a node of the cluster: `quorate cluster replace ID {member}`, with the id \
             of the node that this one replaces"
            ),
        });
        Ok(())
    }
}

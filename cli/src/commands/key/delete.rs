//! `quorate key delete`: deletes whole keys from this node.

use std::path::Path;

use status::words::and;
use tezos::PublicKeyHash;

use crate::Result;
use crate::operations::key::delete;
use crate::operations::parse::key_hash;
use crate::ui::{Prompt, output};

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct DeleteArgs {
    /// The keys, tz1... to tz4... Each must be disabled, not enrolled, or shared
    #[arg(required = true, value_name = "KEY", value_parser = key_hash)]
    keys: Vec<PublicKeyHash>,
    /// Say yes: you have another copy
    #[arg(long)]
    yes: bool,
}

impl DeleteArgs {
    pub(super) fn run(self, file: &Path) -> Result<()> {
        delete::run(file, &self.keys, Prompt::new(self.yes))?;
        output::line(&format!(
            "done: this node has no whole key of {}",
            and(&self.keys)
        ));
        output::note(
            "SSDs and backups keep deleted files, so treat it as a key that has been online",
        );
        Ok(())
    }
}

//! `quorate key delete`: deletes full keys from this node.

use std::path::Path;

use status::phrasing::join_with_and;
use tezos::PublicKeyHash;

use crate::Result;
use crate::commands::shared::key_change::print_done;
use crate::operations::key::delete;
use crate::operations::key::parse::key_hash;
use crate::ui::{Prompt, output};

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct DeleteArgs {
    /// Public key hashes. Each key must be disabled, not enrolled, or able to sign with its shares
    #[arg(required = true, value_name = "KEY", value_parser = key_hash)]
    keys: Vec<PublicKeyHash>,
    /// Confirm that you have a backup, without prompting
    #[arg(long)]
    yes: bool,
}

impl DeleteArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let remains = delete::run(config_file, &self.keys, Prompt::new(self.yes))?;

        print_done(&format!(
            "this node no longer has the full key of {}",
            join_with_and(&self.keys)
        ));
        if !remains.holders.is_empty() {
            output::paragraph(&format!(
                "There is still a copy on {}. Run this command there too.",
                join_with_and(&remains.holders)
            ));
        }
        if !remains.share_holders.is_empty() {
            output::paragraph(&format!(
                "This command leaves the shares on {} alone. To remove them, delete the key's \
                 `.share` files from each node's keystore, and run `quorate key reload` there.",
                join_with_and(&remains.share_holders)
            ));
        }
        if !remains.silent.is_empty() {
            output::paragraph(&format!(
                "There may still be a copy on {}, which did not respond.",
                join_with_and(&remains.silent)
            ));
        }
        output::paragraph(
            "Deleted files can survive on SSDs and in backups, so continue to treat the key as \
             one that has been online.",
        );
        Ok(())
    }
}

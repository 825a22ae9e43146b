//! `quorate join`: creates this machine's node, and introduces it to the node that invited it.

use std::path::{Path, PathBuf};

use super::shared::onboarding::HostArgs;
use super::shared::{path, secret_file};
use crate::Result;
use crate::local::machine::Machine;
use crate::operations::membership::join::Join;
use crate::operations::onboarding::device::SignerChoice;
use crate::ui::Prompt;

const EXAMPLES: &str = "\
Examples:
  # Paste the command that `quorate setup` or `quorate invite` printed
  quorate join 10.0.0.1 CODE

  # Choose the node's name and address
  quorate join 10.0.0.1 CODE --name paris --address 10.0.0.2

  # Keep the code off the command line
  quorate join --code-file join-command

  # Join as a voting-only node
  quorate join 10.0.0.1 CODE --signer none";

/// Add this machine to a cluster
///
/// Run the join command that `quorate setup` or `quorate invite` printed. It copies the cluster's
/// settings and starts a node. Once you confirm on the inviting node, the new node becomes a member
/// and receives the keys. Both machines must run the same version of Quorate.
///
/// If this machine already has a node, that node is retired permanently and its data is set aside.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct JoinArgs {
    /// Address of the inviting node
    #[arg(value_name = "ADDRESS", required_unless_present = "code_file")]
    inviter: Option<String>,
    /// Invitation code
    code: Vec<String>,
    /// Read the code from this file, or from standard input if it is `-`
    ///
    /// The file can also contain the whole join command, whose address is then used.
    #[arg(long, value_name = "FILE", value_parser = path::parser(), conflicts_with = "code")]
    code_file: Option<PathBuf>,
    #[command(flatten)]
    host: HostArgs,
    /// Address of this machine's hardware signer, such as `http://127.0.0.1:20190`, or `none` for a
    /// voting-only node
    #[arg(long, value_name = "ADDRESS")]
    signer: Option<SignerChoice>,
    /// Update node.toml and retire an existing node without asking
    #[arg(long)]
    yes: bool,
}

impl JoinArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let code = match &self.code_file {
            Some(file) => secret_file::read("--code-file", file)?,
            None => self.code.join(" "),
        };
        let join = Join {
            pasted: format!("{} {code}", self.inviter.unwrap_or_default()),
            host: self.host.into(),
            signer: self.signer,
            prompt: Prompt::new(self.yes),
        };
        Machine::run_hardened(config_file, async |machine| join.run(machine).await)
    }
}

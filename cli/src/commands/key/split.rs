//! `quorate key split`: splits tz4 keys into one share per node. It works offline, without a node.
//!
//! In the *flat* layout, each share is a file directly in `--out`. Otherwise, each node has its own
//! directory there.

use std::path::{Path, PathBuf};

use node::exit::ExitError;
use rules::NodeId;
use status::manual;
use tezos::sanitize::shell_quote;
use tezos::{ChainId, PublicKeyHash};

use crate::Result;
use crate::commands::shared::path;
use crate::operations::key::parse::key_hash;
use crate::operations::key::shares::experimental_notice;
use crate::operations::key::split::{Split, SplitReport};
use crate::operations::key::split_commands;
use crate::ui::{Style, Text, output};

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct SplitArgs {
    /// IDs of all three or five nodes, as shown by `quorate cluster status`
    #[arg(
        long,
        required = true,
        value_delimiter = ',',
        value_name = "ID,ID,ID",
        value_parser = node_id
    )]
    nodes: Vec<NodeId>,
    /// Number of nodes needed to sign. Default: a majority
    #[arg(long, value_name = "N")]
    threshold: Option<usize>,
    /// New or empty directory for the shares
    #[arg(long, default_value = "split", value_name = "DIR", value_parser = path::parser())]
    out: PathBuf,
    /// Save the full key to this new file, encrypted with a generated password
    ///
    /// The file must be outside `--out`. Without this option, a new key is saved as `whole.key`
    /// next to the shares, with a password that you choose.
    #[arg(long, value_name = "FILE", value_parser = path::parser())]
    whole_key: Option<PathBuf>,
    /// Generate a companion key too
    #[arg(long, requires = "whole_key", conflicts_with_all = ["key", "role"])]
    companion: bool,
    /// Key to split: the full key file of an earlier split, or Octez's `secret_keys`. Default: a
    /// new key
    #[arg(long, value_name = "FILE", value_parser = path::parser())]
    key: Option<PathBuf>,
    /// Octez alias of the key, if `secret_keys` contains several
    #[arg(long, value_name = "NAME", requires = "key")]
    name: Option<String>,
    /// File with the password for `--key`, or for a new key without `--whole-key`. Default: a
    /// prompt
    #[arg(long, value_name = "FILE", value_parser = path::parser())]
    password_file: Option<PathBuf>,
    /// Sequence number of this split, if a node asks for one. Default: the next number in the full
    /// key file
    #[arg(long, value_name = "N")]
    number: Option<u32>,
    /// Role to use in the printed registration commands. Default: consensus
    #[arg(long, value_parser = ["consensus", "companion"])]
    role: Option<String>,
    /// Address of the baker that will register the keys
    ///
    /// Without this option, the printed registration commands work only up to protocol 026.
    #[arg(long, value_name = "ADDRESS", value_parser = key_hash)]
    baker: Option<PublicKeyHash>,
    /// Chain of that baker: mainnet or a chain ID
    #[arg(
        long,
        default_value = "mainnet",
        value_name = "CHAIN",
        requires = "baker"
    )]
    chain: ChainId,
    /// Print JSON, including the passwords
    #[arg(long)]
    json: bool,
}

impl SplitArgs {
    pub(super) fn run(self) -> Result<()> {
        let split = Split {
            nodes: self.nodes,
            threshold: self.threshold,
            out: self.out,
            full_key_file: self.whole_key,
            companion: self.companion,
            key_file: self.key,
            name: self.name,
            password_file: self.password_file,
            number: self.number,
            role: self.role,
            baker: self.baker,
            chain: self.chain,
        };
        let report = split.run()?;

        let commands = split_commands::build(&split, &report);
        let commands_file = match &commands {
            Some(commands) => split_commands::save(&split, &report, commands),
            None => None,
        };

        if self.json {
            output::json(&report)?;
        } else {
            print_keys(&report);
            print_passwords(&report);
            if split.key_file.is_some() && split.baker.is_some() {
                output::paragraph(&format!(
                    "\nIf your nodes already have shares of this key, you need only the \
                     `octez-client` commands below. In that case, delete {}, and skip the other \
                     steps.",
                    split.out.display()
                ));
            }
            print_import_instructions(&split, &report);
            print_next_commands(commands.as_deref(), commands_file.as_deref());
            if split.key_file.is_none() && split.role.is_none() && !split.companion {
                output::paragraph(
                    "A tz4 baker also needs a companion key. `--companion` creates both.\n",
                );
            }
        }

        if !output::is_complete() {
            return Err(ExitError::io(
                "the generated passwords were lost, so the files that they protect cannot be \
                 opened; do not register or distribute this split, and repeat it with new paths",
            ));
        }

        if commands.is_some() && split.baker.is_none() {
            output::warning(&format!(
                "without `--baker`, these proofs and commands work only up to protocol 026. For \
                 protocol 027 or later, see {}",
                manual::section("threshold-signing", "Print the registration commands again")
            ));
        }

        // Only a key that wasn't saved with `--whole-key` gets the flat layout. Its password wasn't
        // generated, and a new key's file is in the same directory as the shares.
        if report.is_flat {
            let file = report.whole_key_file.as_ref().or(split.key_file.as_ref());
            output::danger(&format!(
                "keep the full key apart from the shares, and never delete it. To get a separate \
                 file with a generated password, split it again with `--key {} --whole-key \
                 NEW_FILE`",
                file.map_or_default(shell_quote)
            ));
        }
        output::paragraph(&experimental_notice());
        Ok(())
    }
}

fn print_keys(report: &SplitReport) {
    for key in [&report.key].into_iter().chain(&report.companion) {
        output::line(&format!("{}  {}", key.public_key_hash, key.public_key));
        output::line(&key.signers.to_string());
        output::line(&format!("proof of possession: {}", key.proof_of_possession));
        if let Some(proof) = &key.registration_proof {
            output::line(&format!("proof for protocol 027 or later: {proof}"));
        }
    }
}

fn print_passwords(report: &SplitReport) {
    // If a node has its own directory, one password covers all of the shares in it.
    for share in &report.key.shares {
        let path = match share.file.parent() {
            Some(dir) if !report.is_flat => dir,
            Some(_) | None => &share.file,
        };
        output::line(&format!("{}  password: {}", path.display(), share.password));
    }

    if let (Some(path), Some(password)) = (&report.whole_key_file, &report.whole_key_password) {
        output::line(&format!("{}  password: {password}", path.display()));
    }
}

fn print_import_instructions(split: &Split, report: &SplitReport) {
    output::paragraph(
        "\nWrite down these passwords. Keep the full key offline and make a second copy, because \
         you need it to replace a node. Give each node only its own shares and password, and run \
         this there:\n",
    );

    let extension = if report.is_flat { ".share" } else { "" };
    let authorized_key = if split.key_file.is_none() {
        " --authorized-key PUBLIC_KEY"
    } else {
        "    # on a new node, add --authorized-key PUBLIC_KEY"
    };
    output::eprint(&Text::new(
        Style::Command,
        format!("    quorate key import --file node-ID{extension}{authorized_key}\n"),
    ));
}

fn print_next_commands(commands: Option<&str>, file: Option<&Path>) {
    // There are no commands for an existing key that we assume is registered.
    let Some(commands) = commands else {
        output::paragraph(
            "Once all nodes have their shares, run `quorate key check` to delete the old ones.\n",
        );
        return;
    };

    let introduction = match file {
        Some(file) => format!(
            "Then run these commands, which are also in {}:\n",
            file.display()
        ),
        None => "Then run these commands:\n".to_owned(),
    };
    output::paragraph(&introduction);
    output::eprint(&Text::new(Style::Command, commands));
}

fn node_id(text: &str) -> Result<NodeId, &'static str> {
    text.trim().parse().map_err(|_not_a_number| {
        "expected numeric node IDs, as in `--nodes 1,2,3`; see `quorate cluster status`"
    })
}

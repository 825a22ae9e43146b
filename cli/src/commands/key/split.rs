//! `quorate key split`: splits tz4 keys into one share for each node. It needs no node, and no network.

use std::path::PathBuf;

use tezos::printed::shell;

use crate::Result;
use crate::commands::shared::path;
use crate::operations::key::shares::EXPERIMENTAL;
use crate::operations::key::split::{Split, SplitKey, SplitReport};
use crate::ui::output;

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct SplitArgs {
    /// Ids of the three or five nodes, as `quorate cluster status` shows them
    #[arg(long, required = true, value_delimiter = ',', value_name = "ID,ID,ID", value_parser = node_id)]
    nodes: Vec<u64>,
    /// How many nodes must sign. Default: a majority
    #[arg(long, value_name = "N")]
    threshold: Option<usize>,
    /// New or empty directory for the shares. Each node gets a directory in it
    #[arg(long, default_value = "split", value_name = "DIR", value_parser = path::parser())]
    out: PathBuf,
    /// New file for the whole key, outside that directory. Its password is generated. Default for a new key:
    /// `whole.key` next to the shares, with a password that you choose
    #[arg(long, value_name = "FILE", value_parser = path::parser())]
    whole_key: Option<PathBuf>,
    /// Create a companion key too
    #[arg(long, requires = "whole_key", conflicts_with_all = ["key", "role"])]
    companion: bool,
    /// File with the key to split: the whole key of an earlier split, or octez's `secret_keys`. Default: a new key
    #[arg(long, alias = "file", value_name = "FILE", value_parser = path::parser())]
    key: Option<PathBuf>,
    /// Which key of `secret_keys`, by its name in octez
    #[arg(long, value_name = "NAME", requires = "key")]
    name: Option<String>,
    /// File with the password of `--key`, or of a new key without `--whole-key`. Default: a prompt
    #[arg(long, value_name = "FILE", value_parser = path::parser())]
    password_file: Option<PathBuf>,
    /// Number of this split, if a node asks for one. Default: the next one of the whole key
    #[arg(long, value_name = "N")]
    number: Option<u32>,
    /// How your baker will use the key, for the commands that register it. Default for a new key: consensus
    #[arg(long, value_parser = ["consensus", "companion"])]
    role: Option<String>,
    /// Print JSON, with the passwords
    #[arg(long)]
    json: bool,
}

impl SplitArgs {
    pub(super) fn run(self) -> Result<()> {
        let split = Split {
            nodes: self.nodes,
            threshold: self.threshold,
            out: self.out,
            whole_key: self.whole_key,
            companion: self.companion,
            key: self.key,
            name: self.name,
            password_file: self.password_file,
            number: self.number,
            role: self.role,
        };
        let made = split.run()?;

        let commands = split.commands(&made);
        match self.json {
            true => output::json(&made)?,
            false => print(&split, &made, &commands),
        }
        if made.is_flat {
            output::danger(&format!(
                "keep the whole key apart from the shares, and never delete it. For a separate file with a generated \
                 password, split it again with `--key {} --whole-key NEW_FILE`",
                made.whole_key_file
                    .iter()
                    .chain(&split.key)
                    .map(shell)
                    .next()
                    .unwrap_or_default()
            ));
        }
        output::note(EXPERIMENTAL);
        Ok(())
    }
}

fn print(split: &Split, made: &SplitReport, commands: &str) {
    for key in [&made.key].into_iter().chain(&made.companion) {
        let SplitKey {
            public_key_hash: hash,
            public_key,
            proof_of_possession: proof,
            signers,
            ..
        } = key;
        output::line(&format!(
            "{hash}  {public_key}\n{signers}\nproof of possession: {proof}"
        ));
    }
    let shares = made.key.shares.iter().map(|it| {
        (
            it.file
                .parent()
                .filter(|_| !made.is_flat)
                .unwrap_or(&it.file),
            &it.password,
        )
    });
    for (path, password) in shares.chain(
        made.whole_key_file
            .as_deref()
            .zip(made.whole_key_password.as_ref()),
    ) {
        output::line(&format!("{}  password: {password}", path.display()));
    }
    output::note(&format!(
        "\nWrite down these passwords. Keep the whole key offline, with a second copy: you need it to replace a node.\n\
             Give each node only its own shares and password. There, run:\n\n    \
             quorate key import --file node-ID{}{}\n\n{commands}",
        if made.is_flat { ".share" } else { "" },
        if split.key.is_none() {
            " --authorized-key PUBLIC_KEY"
        } else {
            "    # on a new node, add --authorized-key PUBLIC_KEY"
        },
    ));
    if split.key.is_none() && split.role.is_none() && !split.companion {
        output::note("A tz4 baker also needs a companion key. `--companion` creates both.\n");
    }
}

fn node_id(text: &str) -> Result<u64, &'static str> {
    let id = text.trim().parse();
    id.map_err(|_other| "use the numbers of the nodes, as in `--nodes 1,2,3`; see `quorate cluster status`")
}

//! `quorate cluster`: creates a cluster, lists its nodes and changes its membership.

mod recover;

use std::path::Path;

use clap::Subcommand;
use node::admin::AddressRequest;
use node::cluster::MemberSpec;
use node::exit::{Exit, ExitError};
use rules::names::{Address, PEERS_PORT};

use super::shared::args::Json;
use crate::Result;
use crate::local::with_node;
use crate::operations::cluster::{change, forget};
use crate::operations::status::wait_for_settled_status;
use crate::ui::{Prompt, Style, Text, output};

/// Manage cluster membership manually
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Create a cluster from initialized nodes
    ///
    /// Run the same command on every node. It is safe to repeat.
    Bootstrap {
        /// Member string of each node, as printed by `quorate init`
        #[arg(required = true, value_name = "ADDRESS#FINGERPRINT")]
        members: Vec<MemberSpec>,
        /// Create a one-node cluster, which has no fault tolerance. You can add two more nodes
        /// later with `quorate cluster add`
        #[arg(long)]
        single: bool,
    },
    /// Show all nodes, as seen from this one
    Status(Json),
    /// Replace nodes permanently, for example after a disk failure
    ///
    /// For a guided replacement that also sends the keys, use `quorate invite`.
    Replace {
        /// Name, address or ID of the old node, followed by the member string that `quorate init
        /// --join` printed on the new one. Can be repeated
        #[arg(required = true, num_args = 2.., value_names = ["ID", "ADDRESS#FINGERPRINT"])]
        nodes: Vec<String>,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
    /// Add two nodes to increase fault tolerance
    Add {
        /// Member string of each new node, as printed by `quorate init --join`
        #[arg(required = true, value_name = "ADDRESS#FINGERPRINT")]
        members: Vec<MemberSpec>,
    },
    /// Remove two nodes permanently
    Remove {
        /// Nodes to remove, by name, address or ID
        #[arg(required = true, value_name = "ID")]
        nodes: Vec<String>,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
    /// Enroll the keys of a lost cluster in this new one
    ///
    /// Shut down all old nodes first, or you can be slashed for double signing. For a guided
    /// recovery, use `quorate recover`.
    Recover(recover::RecoverArgs),
    /// Confirm that an old node is gone after a recovery
    ///
    /// A recovered cluster reports each old node as a slashing risk, because it could come back and
    /// sign. Run this only after you have destroyed or erased the old node's disk.
    Forget {
        /// Name or last known address of the old node
        #[arg(value_name = "NODE")]
        #[arg(required_unless_present = "all")]
        address: Option<String>,
        /// Forget all old nodes
        #[arg(long, conflicts_with = "address")]
        all: bool,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
    /// Tell this node the new address of a peer
    ///
    /// A node that moves normally announces its new address itself. Use this if it can't, for
    /// example because all addresses have changed at once.
    Address {
        /// Name, old address or ID of the peer
        node: String,
        /// New address of the peer
        #[arg(value_name = "HOST:PORT", value_parser = parse_address)]
        address: Address,
    },
}

impl Command {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        match self {
            Self::Bootstrap { members, single } => bootstrap(config_file, &members, single),
            Self::Status(args) => show_status(config_file, args.json),
            Self::Replace { nodes, yes } => replace(config_file, &nodes, Prompt::new(yes)),
            // No node leaves, and only a removal asks for confirmation.
            Self::Add { members } => change::run(config_file, &members, &[], Prompt::AssumeYes),
            Self::Remove { nodes, yes } => change::run(config_file, &[], &nodes, Prompt::new(yes)),
            Self::Recover(args) => args.run(config_file),
            // clap requires either an address or `--all`, so a missing address means all nodes.
            Self::Forget {
                address,
                yes,
                all: _,
            } => forget_nodes(config_file, address.as_deref(), Prompt::new(yes)),
            Self::Address { node, address } => set_address(config_file, &node, address),
        }
    }
}

fn bootstrap(config_file: &Path, members: &[MemberSpec], single: bool) -> Result<()> {
    let count = members.len();
    if single && count != 1 {
        let message = format!("`--single` takes exactly 1 member, not {count}");
        return Err(ExitError::new(Exit::Config, message));
    }
    if !single && !matches!(count, 3 | 5) {
        let message = format!(
            "a cluster has 3 or 5 members, not {count}; to begin with 1 member, use `--single`"
        );
        return Err(ExitError::new(Exit::Config, message));
    }

    let cluster = with_node(config_file, async |node| node.bootstrap(members).await)?;

    output::line(&format!(
        "this is node {} of cluster {}",
        cluster.me, cluster.cluster_id
    ));
    match cluster.leader {
        Some(leader) => output::print(&Text::new(
            Style::Success,
            format!("node {leader} is the leader: the cluster is ready"),
        )),
        None => output::paragraph("no leader yet; run the same command on the other nodes"),
    }
    Ok(())
}

fn parse_address(text: &str) -> Result<Address, &'static str> {
    let address = Address::parse_user_input(text, PEERS_PORT)?;
    if !address.is_specific() {
        return Err("this is not the address of a machine");
    }
    Ok(address)
}

fn set_address(config_file: &Path, peer: &str, address: Address) -> Result<()> {
    with_node(config_file, async |node| {
        let status = node.status().await?;
        let id = status
            .resolve_node_id(peer)
            .map_err(|error| ExitError::new(Exit::Config, error))?;

        let request = AddressRequest { node: id, address };
        node.set_address(&request).await?;
        output::print(&Text::plain(format!(
            "Using {} for {} until it reports another address.",
            request.address,
            status.node_name(id)
        )));
        Ok(())
    })
}

/// Replaces nodes, given arguments that alternate between an old node and its replacement.
fn replace(config_file: &Path, arguments: &[String], prompt: Prompt) -> Result<()> {
    let mut leave = Vec::new();
    let mut join = Vec::new();
    for pair in arguments.chunks(2) {
        let [old, new] = pair else {
            return Err(ExitError::new(
                Exit::Config,
                "each old node needs a new one; use `quorate cluster replace ID MEMBER`",
            ));
        };
        leave.push(old.clone());
        join.push(new.parse()?);
    }

    change::run(config_file, &join, &leave, prompt)
}

fn show_status(config_file: &Path, json: bool) -> Result<()> {
    let status = with_node(config_file, async |node| {
        wait_for_settled_status(&node).await
    })?;
    if json {
        return output::json(&status);
    }
    output::line(&status.cluster_screen());
    Ok(())
}

fn forget_nodes(config_file: &Path, address: Option<&str>, prompt: Prompt) -> Result<()> {
    let forgotten = with_node(config_file, async |node| {
        forget::forget(&node, address, prompt).await
    })?;
    output::print(&Text::plain(format!("Forgot {forgotten}.")));
    Ok(())
}

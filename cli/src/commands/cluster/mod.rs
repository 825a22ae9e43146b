//! `quorate cluster`: create a cluster, show its nodes, and change them.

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
use crate::operations::status::settled;
use crate::ui::{Prompt, output};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Create a cluster. Run the same command on every node; it is safe to repeat
    #[command(alias = "form")]
    Bootstrap {
        /// What `quorate init` printed on each node
        #[arg(required = true, value_name = "ADDRESS#FINGERPRINT")]
        members: Vec<MemberSpec>,
        /// Create a cluster of one node, which stops signing if this one fails. Add two more later
        /// with `quorate cluster add`
        #[arg(long)]
        single: bool,
    },
    /// Show all nodes, as seen from this one
    Status(Json),
    /// Replace nodes permanently, for example after a disk failed
    Replace {
        /// The name, address or id of the old node, and what `quorate init --join` printed on the new one. May be
        /// repeated
        #[arg(required = true, num_args = 2.., value_names = ["ID", "ADDRESS#FINGERPRINT"])]
        nodes: Vec<String>,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
    /// Add two nodes, so that one more may fail
    Add {
        /// What `quorate init --join` printed on each new node
        #[arg(required = true, value_name = "ADDRESS#FINGERPRINT")]
        members: Vec<MemberSpec>,
    },
    /// Remove two nodes permanently
    Remove {
        /// The names, addresses or ids of the nodes
        #[arg(required = true, value_name = "ID")]
        nodes: Vec<String>,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
    /// Let this new cluster sign with the keys of one that lost its majority. For a guided recovery, use `quorate recover`
    Recover(recover::RecoverArgs),
    /// Stop looking for a node of the lost cluster, because its disk is destroyed or erased
    Forget {
        /// Its last address
        #[arg(value_name = "HOST:PORT", value_parser = address, required_unless_present = "all")]
        address: Option<Address>,
        /// Forget all that are missing
        #[arg(long, conflicts_with = "address")]
        all: bool,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
    /// Set the address of a node that moved, if this node cannot reach it any other way
    Address {
        /// The name, address or id of the node
        node: String,
        /// Its new address
        #[arg(value_name = "HOST:PORT", value_parser = address)]
        address: Address,
    },
}

impl Command {
    pub(super) fn run(self, file: &Path) -> Result<()> {
        match self {
            Self::Bootstrap { members, single } => bootstrap(file, members, single),
            Self::Status(args) => show_status(file, args.json),
            Self::Replace { nodes, yes } => {
                let (join, leave) = parse_pairs(&nodes)?;
                change::run(file, join, &leave, Prompt::new(yes))
            }
            Self::Add { members } => change::run(file, members, &[], Prompt::AssumeYes),
            Self::Remove { nodes, yes } => change::run(file, Vec::new(), &nodes, Prompt::new(yes)),
            Self::Recover(args) => args.run(file),
            Self::Forget {
                address,
                yes,
                all: _,
            } => forget_nodes(file, address.as_ref(), Prompt::new(yes)),
            Self::Address { node, address } => set_address(file, &node, address),
        }
    }
}

fn bootstrap(file: &Path, members: Vec<MemberSpec>, single: bool) -> Result<()> {
    match (members.len(), single) {
        (1, true) | (3 | 5, false) => {}
        (count, _) => {
            let what = format!(
                "a cluster has 3 or 5 members, not {count}; to begin with 1 member, use `--single`"
            );
            return Err(ExitError::new(Exit::Config, what));
        }
    }
    let cluster = with_node(file, async |node| node.bootstrap(&members).await)?;
    let (me, id) = (cluster.me, cluster.cluster_id);
    output::line(&format!("this is node {me} of cluster {id}"));
    match cluster.leader {
        Some(leader) => output::line(&format!(
            "node {leader} is the leader: the cluster is ready"
        )),
        None => output::note("no leader yet; run the same command on the other nodes"),
    }
    Ok(())
}

fn address(text: &str) -> Result<Address, &'static str> {
    Some(Address::typed(text, PEERS_PORT)?)
        .filter(Address::is_specific)
        .ok_or("this is not the address of a machine")
}

fn set_address(file: &Path, node: &str, address: Address) -> Result<()> {
    with_node(file, async |own| {
        let node = own
            .status()
            .await?
            .find(node)
            .map_err(|what| ExitError::new(Exit::Config, what))?;
        let request = AddressRequest { node, address };
        own.set_address(&request).await?;
        let AddressRequest { node, address } = request;
        output::line(&format!(
            "using {address} for node {node} until node {node} reports another address"
        ));
        Ok(())
    })
}

/// Parses pairs of an old node and a new node.
fn parse_pairs(args: &[String]) -> Result<(Vec<MemberSpec>, Vec<String>)> {
    let invalid = |what: String| ExitError::new(Exit::Config, what);
    let (mut join, mut leave) = (Vec::new(), Vec::new());
    for pair in args.chunks(2) {
        let [id, member] = pair else {
            let what = "each old node needs a new one; use `quorate cluster replace ID MEMBER`";
            return Err(invalid(what.to_owned()));
        };
        leave.push(id.clone());
        join.push(member.parse()?);
    }
    Ok((join, leave))
}

fn show_status(file: &Path, json: bool) -> Result<()> {
    let status = with_node(file, async |node| settled(&node).await)?;
    if json {
        return output::json(&status);
    }
    output::line(&status.cluster_screen());
    Ok(())
}

fn forget_nodes(file: &Path, address: Option<&Address>, prompt: Prompt) -> Result<()> {
    let address = with_node(file, async |node| {
        forget::forget(&node, address, prompt).await
    })?;
    output::line(&format!("the node at {address} is no longer looked for"));
    Ok(())
}

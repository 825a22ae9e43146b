//! `quorate init`: the only command that creates a data directory (R9).

use std::path::Path;

use node::cluster::MemberSpec;
use node::config::{Config, KeystoreConfig};
use node::exit::{Exit, ExitError};
use raft_store::data_dir::{DataDir, DataDirError};
use raft_store::disk;
use raft_store::identity::ClusterState;

use super::CONFIG;
use crate::local::{output, user};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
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

/// Creates the data directory, the node's key and the key directories, and prints
/// `address#fingerprint`.
pub(super) fn init(file: &Path, args: &Args) -> Result<(), ExitError> {
    let config = Config::load(file)?;
    config.check_disks()?;
    if file == Path::new(CONFIG) {
        let keys = config
            .keystores
            .iter()
            .filter_map(KeystoreConfig::dir)
            .filter(|dir| !dir.starts_with(&config.data_dir));
        for dir in keys.chain([config.data_dir.as_path()]) {
            user::give_to_service(dir)?;
        }
    }
    user::become_owner(&config)?;
    let cluster = match args.join.is_empty() {
        true => ClusterState::None,
        false => ClusterState::Joining(args.join.iter().map(MemberSpec::member).collect()),
    };
    let created = match args.again {
        true => create_again(&config, cluster, args.yes),
        false => create(&config, cluster),
    };
    // Also if the node already exists: an earlier `init` may have crashed before this point.
    let keystores = config.keystores.iter().filter(|_| config.data_dir.is_dir());
    for dir in keystores.filter_map(KeystoreConfig::dir) {
        disk::create_dir(dir)
            .map_err(|error| ExitError::io(format!("cannot create a key directory: {error}")))?;
    }
    let member = format!("{}#{}", config.peers_address, created?);
    output::line(&member);
    let start = "next: start this node with `systemctl enable --now quorate` (without systemd: `quorate node`)";
    output::note(&match args.join.is_empty() {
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

fn create(config: &Config, cluster: ClusterState) -> Result<String, ExitError> {
    let again = "to create a new node here, run `quorate init --again`, which keeps the old files";
    let guard = config.rollback_guard_file.as_deref();
    if let Some(guard) = guard.filter(|guard| guard.exists())
        && DataDir::owner(&config.data_dir).is_none()
    {
        let guard = guard.display();
        let what = format!("{guard}: this is the rollback guard of an earlier node; {again}");
        return Err(ExitError::new(Exit::Identity, what));
    }
    match DataDir::create_with(&config.data_dir, cluster) {
        Ok(fingerprint) => Ok(fingerprint.to_string()),
        Err(error @ (DataDirError::Exists(_) | DataDirError::NotADataDir { .. })) => {
            Err(ExitError::new(Exit::Identity, format!("{error}\n{again}")))
        }
        Err(error) => Err(error.into()),
    }
}

fn create_again(config: &Config, cluster: ClusterState, yes: bool) -> Result<String, ExitError> {
    let (dir, guard) = (&config.data_dir, config.rollback_guard_file.as_deref());
    if let Some(kept) = DataDir::leave_unused_cluster(dir, guard, &cluster) {
        output::note("this node has never voted, so it keeps its key");
        return Ok(kept.to_string());
    }
    let node = DataDir::open(dir, guard);
    if node.is_ok_and(|node| matches!(node.cluster(), ClusterState::Bound(_))) {
        let question = "This node is healthy, and its cluster needs its vote. It can never return there. \
                        Create a new one?";
        output::confirm(question, yes)?;
    }
    let (created, old) = DataDir::create_again(dir, guard, cluster)?;
    if let Some(old) = old {
        output::note(&format!(
            "the data of the old node is in {}; keep it until the cluster signs",
            old.display()
        ));
    }
    Ok(created.to_string())
}

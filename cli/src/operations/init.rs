//! The only operation that creates a data directory (R9).

use std::path::Path;

use node::config::{CONFIG, Config, KeystoreConfig};
use node::exit::{Exit, ExitError};
use raft_store::data_dir::{DataDir, DataDirError};
use raft_store::disk;
use raft_store::identity::ClusterState;
use rules::member::Member;

use crate::Result;
use crate::local::user;
use crate::ui::{Prompt, output};

pub(crate) struct Init {
    /// The members of the cluster that the node waits for, if any.
    pub(crate) join: Vec<Member>,
    /// Whether to put an earlier node aside.
    pub(crate) again: bool,
    pub(crate) prompt: Prompt,
}

/// Creates the data directory, the node's key and the key directories, and returns
/// `address#fingerprint`. The process permanently becomes the node's user.
pub(crate) fn run(file: &Path, options: Init) -> Result<String> {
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
    let cluster = match options.join.is_empty() {
        true => ClusterState::None,
        false => ClusterState::Joining(options.join),
    };
    let created = match options.again {
        true => create_again(&config, cluster, options.prompt),
        false => create(&config, cluster),
    };
    // Also if the node already exists: an earlier `init` may have crashed before this point.
    let keystores = config.keystores.iter().filter(|_| config.data_dir.is_dir());
    for dir in keystores.filter_map(KeystoreConfig::dir) {
        disk::create_dir(dir)
            .map_err(|error| ExitError::io(format!("cannot create a key directory: {error}")))?;
    }
    Ok(format!("{}#{}", config.peers_address, created?))
}

fn create(config: &Config, cluster: ClusterState) -> Result<String> {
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

fn create_again(config: &Config, cluster: ClusterState, prompt: Prompt) -> Result<String> {
    let (dir, guard) = (&config.data_dir, config.rollback_guard_file.as_deref());
    if let Some(kept) = DataDir::leave_unused_cluster(dir, guard, &cluster) {
        output::note("this node has never voted, so it keeps its key");
        return Ok(kept.to_string());
    }
    let node = DataDir::open(dir, guard);
    if node.is_ok_and(|node| matches!(node.cluster(), ClusterState::Bound(_))) {
        let question = "This node is healthy, and its cluster needs its vote. It can never return there. \
                        Create a new one?";
        prompt.confirm(question)?;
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

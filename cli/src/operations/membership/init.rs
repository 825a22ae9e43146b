//! Creates a node's data directory and identity.
//!
//! No other operation does this (R9). A node that silently recreated a missing directory would
//! have forgotten its votes and watermarks.

use std::path::Path;

use node::config::{Config, DEFAULT_CONFIG_PATH, KeystoreConfig};
use node::exit::{Exit, ExitError};
use raft_store::data_dir::{DataDir, DataDirError};
use raft_store::disk;
use raft_store::identity::ClusterState;
use rules::member::{Fingerprint, Member};

use crate::Result;
use crate::local::user;
use crate::ui::{Prompt, output};

const AGAIN_HINT: &str =
    "to create a new node here, run `quorate init --again`, which keeps the old files";

pub(crate) struct Init {
    /// The members of the existing cluster that will add this node, if any.
    pub(crate) join: Vec<Member>,
    /// Whether to set an earlier node aside.
    pub(crate) recreate: bool,
    pub(crate) prompt: Prompt,
}

/// Creates the data directory, the node's key and the key directories, and returns
/// `address#fingerprint`. The process permanently becomes the node's user.
pub(crate) fn run(file: &Path, options: Init) -> Result<String> {
    let config = Config::load(file)?;
    config.check_disks()?;
    // The packaged service runs with the default configuration. Any other file describes a node
    // that may run as a different user, so its directories keep their owner.
    if file == Path::new(DEFAULT_CONFIG_PATH) {
        give_directories_to_service(&config)?;
    }
    user::become_owner(&config)?;

    let cluster = if options.join.is_empty() {
        ClusterState::None
    } else {
        ClusterState::Joining(options.join)
    };
    let created = if options.recreate {
        create_again(&config, cluster, options.prompt)
    } else {
        create(&config, cluster)
    };

    // Do this even if the node already existed, because an earlier `init` may have crashed here.
    if config.data_dir.is_dir() {
        for dir in config.keystores.iter().filter_map(KeystoreConfig::dir) {
            disk::create_dir(dir).map_err(|error| {
                ExitError::io(format!("cannot create a key directory: {error}"))
            })?;
        }
    }

    let fingerprint = created?;
    Ok(format!("{}#{fingerprint}", config.peers_address))
}

fn give_directories_to_service(config: &Config) -> Result<()> {
    for dir in config.keystores.iter().filter_map(KeystoreConfig::dir) {
        if !dir.starts_with(&config.data_dir) {
            user::chown_to_service_user(dir)?;
        }
    }
    user::chown_to_service_user(&config.data_dir)
}

fn create(config: &Config, cluster: ClusterState) -> Result<Fingerprint> {
    // A guard without a node (`owner` is `None`) means that an earlier node's data is gone,
    // although its guard has survived on another volume.
    if let Some(guard) = &config.rollback_guard_file
        && guard.exists()
        && DataDir::owner(&config.data_dir).is_none()
    {
        let message = format!(
            "{}: this is the rollback guard of an earlier node; {AGAIN_HINT}",
            guard.display()
        );
        return Err(ExitError::new(Exit::Identity, message));
    }

    match DataDir::create_with(&config.data_dir, cluster) {
        Ok(fingerprint) => Ok(fingerprint),
        Err(
            error @ (DataDirError::Exists(_)
            | DataDirError::IdentityMissing(_)
            | DataDirError::NotADataDir { .. }),
        ) => Err(ExitError::new(
            Exit::Identity,
            format!("{error}\n{AGAIN_HINT}"),
        )),
        Err(error) => Err(error.into()),
    }
}

fn create_again(config: &Config, cluster: ClusterState, prompt: Prompt) -> Result<Fingerprint> {
    let dir = &config.data_dir;
    let guard = config.rollback_guard_file.as_deref();
    if let Some(fingerprint) = DataDir::leave_unused_cluster(dir, guard, &cluster) {
        output::paragraph("This node has never voted, so it keeps its key and fingerprint.");
        return Ok(fingerprint);
    }

    let is_healthy_member = DataDir::open(dir, guard)
        .is_ok_and(|node| matches!(node.cluster(), ClusterState::Bound(_)));
    if is_healthy_member {
        prompt.confirm(
            "This node is healthy, and its cluster needs its vote. Once replaced, it can never \
             rejoin. Create a new node anyway?",
        )?;
    }

    let (fingerprint, old_dir) = DataDir::recreate(dir, guard, cluster)?;
    if let Some(old_dir) = old_dir {
        output::paragraph(&format!(
            "Moved the old node's data to {}. Keep it until the cluster is signing.",
            old_dir.display()
        ));
    }
    Ok(fingerprint)
}

//! The admin socket: `<data_dir>/admin.sock`, JSON over HTTP, for the commands of `quorate`.
//!
//! Only the user of the node may open it (mode 0600), so it needs no password. Any node takes a
//! command and forwards it to the leader.

mod advice;
mod checks;
mod clocks;
mod error;
pub(crate) mod half_dead;
mod inviting;
mod key_status;
mod notes;
mod report;
mod sending;
mod serve;
mod sharing;
mod signing;
mod today;
mod types;
mod watermarks;

use std::path::Path;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use raft_store::disk;
use raft_store::state_machine::run_blocking;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use advice::duration;
pub use clocks::leader_clock;
pub(crate) use inviting::complete_invitations;
pub use key_status::{NodeKeyStatus, check_no_token_has, key_set_to_deterministic};
pub(crate) use notes::share_notes;
pub use report::status;
pub use serve::{bind, serve};
pub(crate) use sharing::share_records;
pub use signing::{LEVEL_S, Outlook, Signing};
pub use today::KeyToday;
pub use types::{
    AddressRequest, BootstrapResponse, ErrorBody, KeyPolicyReport, KeyReport, KeyReports, NodeReport, ReloadResponse,
    Status, UnsignedRequest, WatermarkReport,
};
pub(crate) use watermarks::back_up_members;
pub use watermarks::{ExportedKey, FORMAT as EXPORT_FORMAT, WatermarkExport};

use crate::cluster::Cluster;
use crate::config::{Config, Times};
use crate::keys::Keyring;
use crate::keys::delivery::Inbox;
use crate::metrics::Metrics;
use crate::problems::Problems;
use crate::witness::Witness;

/// The parts of a node that the admin socket needs.
#[derive(Debug)]
pub struct Admin {
    /// This node's view of the cluster.
    pub cluster: Cluster,
    /// The secret keys of this node.
    pub keyring: Arc<Keyring>,
    /// Deadlines and intervals.
    pub times: Times,
    /// The address for other nodes.
    pub address: String,
    /// What this node has counted, and its last requests without a signature.
    pub metrics: Arc<Metrics>,
    /// What its parts report.
    pub problems: Problems,
    pub(crate) witness: Witness,
    pub(crate) config: Config,
    pub(crate) notes: Mutex<notes::Notes>,
    invitation: Mutex<inviting::Open>,
    inbox: tokio::sync::Mutex<Inbox>,
}

impl Admin {
    /// Creates it with the names and the invitation that the node has stored.
    pub(crate) fn new(
        config: &Config,
        cluster: Cluster,
        keyring: Arc<Keyring>,
        metrics: Arc<Metrics>,
        problems: Problems,
    ) -> Arc<Self> {
        let admin = Arc::new(Self {
            times: config.times.clone(),
            address: config.peers_address.clone(),
            witness: Witness::default(),
            config: config.clone(),
            notes: Mutex::new(notes::Notes::load(&config.data_dir)),
            invitation: Mutex::new(inviting::Open::load(cluster.data_dir())),
            inbox: tokio::sync::Mutex::default(),
            cluster,
            keyring,
            metrics,
            problems,
        });
        let receiver: Weak<Self> = Arc::downgrade(&admin);
        admin.cluster.set_key_receiver(receiver);
        admin
    }
}

/// Reads a file that decides nothing about signatures. The node works without it.
fn load<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let read = serde_json::from_slice(&std::fs::read(path).ok()?);
    read.inspect_err(|_| tracing::warn!(file = %path.display(), "ignoring a damaged file")).ok()
}

fn store(path: &Path, value: &impl Serialize) -> std::io::Result<()> {
    let bytes = serde_json::to_vec(value)?;
    run_blocking(|| disk::write_atomically(path, &[&bytes]))
}

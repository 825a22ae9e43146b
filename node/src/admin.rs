//! The admin socket, through which the CLI controls a running node.
//!
//! It serves JSON over HTTP at `<data_dir>/admin.sock`. Only the node's user can open the socket
//! (mode 0600), so there is no further authentication. Any node accepts commands and forwards them
//! to the leader.

mod backups;
mod checks;
mod error;
mod invitations;
mod key_delivery;
mod key_reports;
mod key_status;
pub mod objections;
mod proofs;
mod serve;
mod types;
mod watermarks;

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

pub(crate) use backups::back_up_changes;
pub use error::explain_refusal;
pub(crate) use invitations::complete_invitations;
pub use key_status::{NodeKeyStatus, check_deterministic_keystores, key_set_to_deterministic};
pub(crate) use serve::{bind, serve};
pub use types::{
    AddressRequest, BootstrapResponse, CommandContext, ErrorBody, KeyPolicyReport, KeyReport,
    KeyReports, ReloadResponse, WatermarkReport,
};
pub use watermarks::{BackupKind, EXPORT_FORMAT, ExportedKey, WatermarkExport};

use crate::cluster::{Cluster, after};
use crate::config::Config;
use crate::facts::Observer;
use crate::keys::Keyring;
use crate::keys::delivery::Inbox;
use crate::metrics::Metrics;
use crate::records::RecordExchange;

/// The state shared by the socket's handlers and their background tasks.
pub(crate) struct Admin {
    cluster: Cluster,
    keyring: Arc<Keyring>,
    config: Config,
    metrics: Arc<Metrics>,
    observer: Arc<Observer>,
    records: Arc<RecordExchange>,
    invitation: Mutex<invitations::InvitationState>,
    inbox: tokio::sync::Mutex<Inbox>,
}

impl Admin {
    /// Loads any stored invitation, and registers with the cluster to receive keys from peers.
    pub(crate) fn new(
        config: &Config,
        cluster: Cluster,
        keyring: Arc<Keyring>,
        metrics: Arc<Metrics>,
        observer: Arc<Observer>,
        records: Arc<RecordExchange>,
    ) -> Arc<Self> {
        let invitation = invitations::InvitationState::load(cluster.data_dir());
        let admin = Arc::new(Self {
            cluster,
            keyring,
            config: config.clone(),
            metrics,
            invitation: Mutex::new(invitation),
            inbox: tokio::sync::Mutex::default(),
            observer,
            records,
        });

        admin.observer.record_invitation(admin.invitation());

        let receiver: Weak<Self> = Arc::downgrade(&admin);
        admin.cluster.set_key_receiver(receiver);
        admin
    }

    /// Returns the deadline for an operator command that starts now.
    fn deadline(&self) -> Instant {
        after(self.config.times.operator_deadline)
    }

    /// Waits until this node has applied everything committed so far. Returns false if a quorum
    /// doesn't confirm that in time.
    async fn catch_up(&self, timeout: Duration) -> bool {
        self.cluster.catch_up(after(timeout)).await.is_ok()
    }
}

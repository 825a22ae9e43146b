//! The admin socket: `<data_dir>/admin.sock`, JSON over HTTP, for the commands of `quorate`.
//!
//! Only the user of the node may open it (mode 0600), so it needs no password. Any node takes a
//! command and forwards it to the leader.

mod checks;
mod error;
mod invitations;
mod key_delivery;
mod key_reports;
mod key_status;
mod serve;
mod types;
mod watermarks;

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

pub(crate) use invitations::complete_invitations;
pub use key_status::{NodeKeyStatus, check_no_token_has, key_set_to_deterministic};
pub(crate) use serve::{bind, serve};
pub use types::{
    AddressRequest, BootstrapResponse, ErrorBody, KeyPolicyReport, KeyReport, KeyReports,
    ReloadResponse, WatermarkReport,
};
pub(crate) use watermarks::back_up_members;
pub use watermarks::{ExportedKey, FORMAT as EXPORT_FORMAT, WatermarkExport};

use crate::cluster::Cluster;
use crate::config::Config;
use crate::facts::Observer;
use crate::keys::Keyring;
use crate::keys::delivery::Inbox;

/// The parts of a node that the admin socket needs.
pub(crate) struct Admin {
    cluster: Cluster,
    keyring: Arc<Keyring>,
    config: Config,
    observer: Arc<Observer>,
    invitation: Mutex<invitations::InvitationState>,
    inbox: tokio::sync::Mutex<Inbox>,
}

impl Admin {
    /// Creates it with the invitation that the node has stored.
    pub(crate) fn new(observer: Arc<Observer>) -> Arc<Self> {
        let admin = Arc::new(Self {
            cluster: observer.cluster.clone(),
            keyring: Arc::clone(&observer.keyring),
            config: observer.config.clone(),
            invitation: Mutex::new(invitations::InvitationState::load(
                observer.cluster.data_dir(),
            )),
            inbox: tokio::sync::Mutex::default(),
            observer,
        });
        let receiver: Weak<Self> = Arc::downgrade(&admin);
        admin.cluster.set_key_receiver(receiver);
        admin
    }
}

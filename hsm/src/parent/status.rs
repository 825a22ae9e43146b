//! The health of a [token](crate) and its keys, as the supervisor publishes it.

use std::collections::BTreeMap;
use std::time::Duration;

use tezos::{PublicKey, PublicKeyHash};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::{HsmError, KeyName, Token};

/// How long a token that has stopped working is assumed to be restarting. Octez retries a request
/// for about this long.
pub(super) const RESTART_WINDOW: Duration = Duration::from_secs(10);

/// The status of a module, for health checks, leadership and operators.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ModuleStatus {
    /// `None` until the first successful connection.
    pub token: Option<Token>,
    /// The keys that can sign now.
    pub keys: BTreeMap<PublicKeyHash, PublicKey>,
    /// The keys that can't be used, which doesn't affect the others.
    pub rejected: Vec<RejectedKey>,
    /// Why no key can sign now.
    pub error: Option<HsmError>,
    /// When the token last signed a request or passed a health check. After a reconnect, health
    /// checks count only once [`RESTART_WINDOW`] has passed.
    pub(super) worked_at: Option<Instant>,
}

impl ModuleStatus {
    /// Returns whether the token worked a moment ago, so it may be restarting.
    #[must_use]
    pub fn may_be_restarting(&self) -> bool {
        self.worked_at
            .is_some_and(|at| at.elapsed() < RESTART_WINDOW)
    }
}

/// Records that the token is working. This happens for every signature, so it doesn't wake the
/// status subscribers.
pub(super) fn mark_working(status: &watch::Sender<ModuleStatus>) {
    status.send_if_modified(|status| {
        status.worked_at = Some(Instant::now());
        false
    });
}

/// A key that is missing, ambiguous, or failed verification.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RejectedKey {
    pub name: KeyName,
    pub reason: String,
}

//! Reads and checks the small files of a data directory: everything but the database and snapshot.

use std::collections::BTreeMap;
use std::path::Path;

use rules::NodeId;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

use super::DataDirError;
use super::guard_check::read_guards;
use super::guard_file::StoredGuard;
use super::layout::{BOOT, GUARD, IDENTITY, PEERS};
use crate::codec;
use crate::hello::{Boot, PeerRecord};
use crate::identity::{ClusterState, Identity};
use crate::rollback_guard::RollbackGuard;

pub(super) struct StoredNode {
    pub(super) identity: Identity,
    pub(super) guard: RollbackGuard,
    pub(super) peers: BTreeMap<NodeId, PeerRecord>,
    /// The boot counter for the next start.
    pub(super) next_boot: u64,
}

impl StoredNode {
    /// `read` returns the contents of a file in `dir`.
    pub(super) fn read(
        dir: &Path,
        mirror: Option<&Path>,
        read: impl Fn(&'static str) -> Result<Vec<u8>, DataDirError>,
    ) -> Result<Self, DataDirError> {
        let identity = Identity::decode(&Zeroizing::new(read(IDENTITY)?))
            .map_err(|error| DataDirError::undecodable(&dir.join(IDENTITY), &error))?;
        check_not_retired(dir, &identity.cluster)?;

        let StoredGuard { guard, peers } = read_guards(
            &dir.join(GUARD),
            &read(GUARD)?,
            mirror,
            identity.fingerprint(),
        )?;
        let peers = match peers {
            Some(peers) => peers,
            None => decode(&dir.join(PEERS), &read(PEERS)?)?,
        };

        let next_boot = next_boot(&dir.join(BOOT), &read(BOOT)?, &guard)?;
        Ok(Self {
            identity,
            guard,
            peers,
            next_boot,
        })
    }
}

pub(super) fn check_not_retired(dir: &Path, cluster: &ClusterState) -> Result<(), DataDirError> {
    match cluster {
        ClusterState::Removed => Err(DataDirError::RemovedFromCluster(dir.to_owned())),
        ClusterState::Outdated => Err(DataDirError::Outdated(dir.to_owned())),
        ClusterState::None | ClusterState::Joining(_) | ClusterState::Bound(_) => Ok(()),
    }
}

fn next_boot(path: &Path, bytes: &[u8], guard: &RollbackGuard) -> Result<u64, DataDirError> {
    let last: Boot = decode(path, bytes)?;

    // The guard or its mirror can only be ahead if this file was restored from a copy.
    if last.counter < guard.boot {
        let reason = format!(
            "the boot counter is {}, but the rollback guard recorded {}",
            last.counter, guard.boot
        );
        return Err(DataDirError::damaged(path, reason));
    }

    last.counter
        .checked_add(1)
        .ok_or_else(|| DataDirError::damaged(path, "the boot counter has overflowed"))
}

fn decode<T: DeserializeOwned>(path: &Path, bytes: &[u8]) -> Result<T, DataDirError> {
    codec::decode(bytes).map_err(|error| DataDirError::undecodable(path, &error))
}

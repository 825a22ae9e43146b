//! Reads and writes the rollback guard's file, which has two formats.
//!
//! - A running node uses format 2: [`slots`] that hold the guard and the peer records. Overwriting
//!   a slot writes one block, whereas replacing a file writes about 16 on a journaling file system.
//! - A clean shutdown restores format 1: one frame with the guard, and the peer records in their
//!   own file. With no write in flight, any damage is then an error, whereas a damaged slot has to
//!   pass for a torn write.
//!
//! **Invariant:** both formats use the same file name, and one replaces the other atomically. No
//! version can therefore find a stale guard beside a current one that it doesn't know about.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rules::NodeId;

use super::DataDirError;
use super::files::Files;
use super::layout::GUARD;
use super::slots::{self, Slots, Update};
use crate::codec::{self, CodecError, NewerFormat};
use crate::disk;
use crate::hello::PeerRecord;
use crate::rollback_guard::RollbackGuard;

/// The decoded contents of a guard file.
#[derive(Debug)]
pub(super) struct StoredGuard {
    pub(super) guard: RollbackGuard,
    /// Present in format 2, where they supersede the `peers` file.
    pub(super) peers: Option<BTreeMap<NodeId, PeerRecord>>,
}

/// Where a guard file is stored.
#[derive(Debug)]
pub(super) enum Location {
    DataDir(Arc<dyn Files>),
    Mirror(PathBuf),
}

/// The writer of one guard file.
#[derive(Debug)]
pub(super) struct GuardFile {
    location: Location,
    /// What this process has written. It never reuses an earlier process's slots, because after a
    /// failed fsync they could exist only in the page cache.
    slots: Option<Slots>,
}

impl StoredGuard {
    /// Decodes either format. `path` is only used in messages.
    pub(super) fn decode(path: &Path, bytes: &[u8]) -> Result<Self, DataDirError> {
        if bytes.first() != Some(&slots::FORMAT) && !slots::has_intact_slot(bytes) {
            if let Err(CodecError::Format(format)) = codec::verify(bytes) {
                NewerFormat::check(format.into(), slots::FORMAT.into())
                    .map_err(|error| DataDirError::newer_version(path, error))?;
            }
            let guard = codec::decode(bytes).map_err(|error| DataDirError::damaged(path, error))?;
            return Ok(Self { guard, peers: None });
        }

        let newest = slots::read(bytes).map_err(|error| DataDirError::damaged(path, error))?;
        if newest.other_slot_is_damaged {
            tracing::warn!(
                path = %path.display(),
                "one slot of the rollback guard is unreadable, which can happen after a power cut; \
                 using the other slot"
            );
        }
        let (guard, peers) = codec::decode(newest.record)
            .map_err(|error| DataDirError::undecodable(path, &error))?;
        Ok(Self {
            guard,
            peers: Some(peers),
        })
    }
}

impl GuardFile {
    pub(super) const fn new(location: Location) -> Self {
        Self {
            location,
            slots: None,
        }
    }

    /// Durably stores the guard and the [peer records](PeerRecord) in format 2.
    pub(super) fn write(
        &mut self,
        guard: &RollbackGuard,
        peers: &BTreeMap<NodeId, PeerRecord>,
    ) -> io::Result<()> {
        let record = codec::encode(&(guard, peers))?;
        // Take the slots, so that the write after a failed one replaces the whole file.
        if let Some(mut slots) = self.slots.take()
            && let Some(update) = slots.prepare(&record)
        {
            let overwritten = self.location.overwrite(slots.bytes(), &update)?;
            if overwritten {
                slots.apply(update);
                self.slots = Some(slots);
                return Ok(());
            }
        }

        // This is the first write, the record has outgrown its slot, or someone else changed the
        // file.
        let slots = Slots::new(&record)?;
        self.location.replace(slots.bytes())?;
        self.slots = Some(slots);
        Ok(())
    }

    /// Durably stores the guard in format 1, which discards the peer records in the slots.
    pub(super) fn close(self, guard: &RollbackGuard) -> io::Result<()> {
        self.location.replace(&codec::encode(guard)?)
    }
}

impl Location {
    fn replace(&self, content: &[u8]) -> io::Result<()> {
        match self {
            Self::DataDir(files) => files.write(GUARD, content),
            Self::Mirror(path) => Ok(disk::try_write_atomically(path, content)?),
        }
    }

    fn overwrite(&self, expected: &[u8], update: &Update) -> io::Result<bool> {
        match self {
            Self::DataDir(files) => files.overwrite(GUARD, expected, update.offset, &update.slot),
            Self::Mirror(path) => Ok(disk::overwrite(
                path,
                expected,
                update.offset,
                &update.slot,
            )?),
        }
    }
}

#[cfg(test)]
mod tests {
    use rules::member::Fingerprint;

    use super::*;
    use crate::hello::Boot;
    use crate::types::{LogId, Vote};

    #[test]
    fn bytes_of_format_2_never_change_r34() {
        // Each line is a 4,096-byte block without its padding.
        let lines = include_str!("../../tests/store/guard_slots.golden").lines();
        let golden: Vec<u8> = lines
            .flat_map(|line| hex::decode(format!("{line:0<8192}")).unwrap())
            .collect();
        let guard = RollbackGuard {
            fingerprint: Fingerprint([7; 32]),
            boot: 3,
            vote: Some(Vote::new_committed(3, NodeId(1))),
            committed: Some(LogId {
                leader_id: 2_u64.into(),
                index: 300,
            }),
            mirrored: true,
            synced_sequence: Some(70_001),
        };

        let stored = StoredGuard::decode(Path::new(GUARD), &golden).unwrap();
        let peers = stored.peers.unwrap();
        assert_eq!(stored.guard, guard);
        assert_eq!(
            peers[&NodeId(2)].boot,
            Some(Boot {
                counter: 5,
                nonce: [9; 16]
            })
        );
        assert_eq!(peers[&NodeId(2)].address.as_deref(), Some("paris:7101"));

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(GUARD);
        let mut file = GuardFile::new(Location::Mirror(path.clone()));
        file.write(
            &RollbackGuard {
                synced_sequence: Some(70_000),
                ..guard
            },
            &peers,
        )
        .unwrap();
        file.write(&guard, &peers).unwrap();
        assert!(
            std::fs::read(path).unwrap() == golden,
            "the bytes changed, which requires a new format"
        );
    }
}

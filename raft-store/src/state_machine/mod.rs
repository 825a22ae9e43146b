//! The state machine: applies committed entries to the state in memory.
//!
//! The disk has only the last snapshot and the log, so each start applies the entries after the snapshot
//! again. A node that cannot read an entry stops, and never skips it (R36).

mod apply;
pub(crate) mod legacy;
mod rows;
mod snapshot_format;
mod state_hash;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Deref;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use futures_util::{Stream, StreamExt as _};
use openraft::alias::SnapshotOf;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{LogIdOptionExt as _, OptionalSend, RaftSnapshotBuilder};
use rules::state::State;
use tezos::{ChainId, Kind, Level, PublicKeyHash};

pub use self::snapshot_format::write as write_snapshot;
pub use self::state_hash::StateHash;
use crate::audit::Auditor;
use crate::database::Log;
use crate::types::{EntryPayload, LogId, SnapshotMeta, StoredMembership, Types};

/// openraft over the state machine.
pub type Raft = openraft::Raft<Types, StateMachine>;

/// The state machine of a node.
#[derive(Debug)]
pub struct StateMachine {
    log: Log,
    shared: Arc<RwLock<Applied>>,
    auditor: Auditor,
}

/// The applied state. All fields change together, under one lock.
#[derive(Clone, Debug)]
struct Applied {
    state: State,
    hash: StateHash,
    /// The hash after each of the last entries, by index.
    hashes: VecDeque<(u64, StateHash)>,
    last: Option<LogId>,
    membership: StoredMembership,
    grants: BTreeMap<(PublicKeyHash, ChainId, Kind), RecentGrants>,
}

/// The last grants of a high watermark. They are only in memory, and for operators.
#[derive(Clone, Debug, Default)]
struct RecentGrants {
    /// The time of the last one, in seconds since 1970 by the clock of the leader.
    at_s: u64,
    /// Their levels, each once.
    levels: VecDeque<Level>,
}

/// How many granted levels of each high watermark are remembered: 25 minutes on Mainnet.
pub const GRANTED_LEVELS_MAX: u16 = 256;

/// Builds one snapshot from the state at the time of the request.
#[derive(Debug)]
pub struct SnapshotBuilder {
    log: Log,
    meta: SnapshotMeta,
    state: State,
}

/// A view of the applied state. Cheap to clone.
#[derive(Clone, Debug)]
pub struct StateReader(Arc<RwLock<Applied>>);

/// The applied state, locked. Drop it soon: applying and signing wait for it. It is not `Send`, so
/// a spawned task cannot hold it across an `await`.
#[derive(Debug)]
pub struct StateRef<'a>(RwLockReadGuard<'a, Applied>);

impl StateReader {
    /// Locks the applied state. After a panic in `apply` it is still readable, and no longer
    /// changes.
    pub fn state(&self) -> StateRef<'_> {
        StateRef(self.0.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the state after all entries of the log, also those that may not be committed, and the index of
    /// the last one.
    ///
    /// **Invariant:** only this shows what a node may have signed. After a crash, the applied state lacks the
    /// last entries until a leader has confirmed them.
    pub fn with_whole_log(&self, log: &Log) -> io::Result<(State, u64)> {
        let (mut state, mut next) = {
            let applied = self.state();
            (applied.clone(), applied.applied().next_index())
        };
        for entry in log.read(next.., usize::MAX)? {
            if entry.log_id.index != next {
                return Err(rows::damaged(format_args!("entry {next} is missing")));
            }
            next = next.saturating_add(1);
            match &entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(proposal) => drop(rules::apply(&mut state, proposal)),
                EntryPayload::Membership(membership) => apply::membership(&mut state, membership),
            }
        }
        Ok((state, next.saturating_sub(1)))
    }
}

impl StateRef<'_> {
    /// Returns the last applied entry.
    pub fn applied(&self) -> Option<LogId> {
        self.0.last
    }

    /// Returns when the high watermark of a key, chain and kind was last granted, in seconds since
    /// 1970. Returns `None` if that is only in a snapshot.
    #[must_use]
    pub fn granted_at_s(&self, key: PublicKeyHash, chain: ChainId, kind: Kind) -> Option<u64> {
        Some(self.0.grants.get(&(key, chain, kind))?.at_s)
    }

    /// Returns the last levels that were granted, as far as this node has applied them since its start.
    #[must_use]
    pub fn granted_levels(&self, key: PublicKeyHash, chain: ChainId, kind: Kind) -> Vec<Level> {
        let grants = self.0.grants.get(&(key, chain, kind));
        grants.map_or_else(Vec::new, |grants| grants.levels.clone().into())
    }

    /// Returns the hash of the state.
    pub fn hash(&self) -> StateHash {
        self.0.hash
    }

    /// Returns the hash of the state after the entry at `index`, unless that was long ago.
    #[must_use]
    pub fn hash_at(&self, index: u64) -> Option<StateHash> {
        if self.0.last.is_some_and(|last| last.index == index) {
            return Some(self.0.hash);
        }
        let hashes = &self.0.hashes;
        let at = hashes.binary_search_by_key(&index, |(index, _)| *index);
        Some(hashes.get(at.ok()?)?.1)
    }
}

impl Deref for StateRef<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.0.state
    }
}

impl Applied {
    /// Returns what is applied after this snapshot.
    fn at(meta: &SnapshotMeta, (state, hash): (State, StateHash)) -> Self {
        Self {
            state,
            hash,
            hashes: VecDeque::new(),
            last: meta.last_log_id,
            membership: meta.last_membership.clone(),
            grants: BTreeMap::new(),
        }
    }
}

impl StateMachine {
    /// Reads the snapshot, and applies the entries after it that are known to be committed.
    pub fn open(log: Log) -> io::Result<Self> {
        legacy::migrate_rows(&log)?;
        let applied = match log.snapshot()? {
            Some((meta, bytes)) => Applied::at(&meta, snapshot_format::read(&meta, &bytes)?),
            None => {
                let empty = rows::read(&rows::write_all(&State::default())?)?;
                Applied::at(&SnapshotMeta::default(), empty)
            }
        };
        let missing = applied.last.next_index()..log.found().committed.next_index();
        let entries = log.read(missing.clone(), usize::MAX)?;
        if !missing.eq(entries.iter().map(|entry| entry.log_id.index)) {
            return Err(rows::damaged("entries after the snapshot are missing"));
        }
        // No auditor yet: an earlier process has reported these entries.
        let (shared, auditor) = (Arc::new(RwLock::new(applied)), Auditor::default());
        for entry in &entries {
            apply::apply(&shared, &auditor, entry)?;
        }
        // It has counted their levels too, perhaps on another day.
        let mut applied = shared.write().map_err(|_poisoned| apply::poisoned())?;
        applied
            .grants
            .values_mut()
            .for_each(|grants| grants.levels.clear());
        drop(applied);
        Ok(Self {
            log,
            shared,
            auditor,
        })
    }

    /// Sends an event for every changed watermark to `auditor`.
    pub fn with_auditor(self, auditor: Auditor) -> Self {
        Self { auditor, ..self }
    }

    /// Returns a view of the applied state.
    pub fn reader(&self) -> StateReader {
        StateReader(Arc::clone(&self.shared))
    }

    /// Returns up to where the state goes.
    fn meta(&self) -> SnapshotMeta {
        let reader = self.reader();
        let applied = reader.state().0;
        SnapshotMeta {
            last_log_id: applied.last,
            last_membership: applied.membership.clone(),
        }
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let meta = self.meta();
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let outcome = apply::apply(&self.shared, &self.auditor, &entry)?;
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let meta = self.meta();
        SnapshotBuilder {
            log: self.log.clone(),
            meta,
            state: self.reader().state().clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, bytes: Vec<u8>) -> io::Result<()> {
        let before = self.reader().state().clone();
        let after = Applied::at(meta, snapshot_format::read(meta, &bytes)?);
        snapshot_format::check_no_regression(&before, &after.state)?;
        run_blocking(|| self.log.publish_snapshot(meta, &bytes))?;
        if let Some(last) = meta.last_log_id.filter(|_| self.auditor.is_enabled()) {
            let (before, after) = (rows::write_all(&before)?, rows::write_all(&after.state)?);
            apply::emit_changes(&self.auditor, last, &before, &after);
        }
        *self.shared.write().map_err(|_poisoned| apply::poisoned())? = after;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Vec<u8>>>> {
        let found = run_blocking(|| self.log.snapshot())?;
        Ok(found.map(|(meta, snapshot)| SnapshotOf::<Types, Vec<u8>> { meta, snapshot }))
    }
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Vec<u8>>> {
        let meta = self.meta.clone();
        let snapshot = run_blocking(|| {
            let bytes = snapshot_format::write(meta.last_log_id, &self.state)?;
            self.log.publish_snapshot(&meta, &bytes)?;
            Ok::<_, io::Error>(bytes)
        })?;
        Ok(SnapshotOf::<Types, Vec<u8>> { meta, snapshot })
    }
}

/// Runs blocking work without blocking the other tasks of a runtime with several threads. A
/// simulation has one thread, and runs it in place, so that the order is reproducible.
pub fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    use tokio::runtime::{Handle, RuntimeFlavor};
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        Ok(_) | Err(_) => work(),
    }
}

/// Locks a mutex whose holder could be waiting for a hung disk, without blocking the runtime's other tasks.
pub fn lock_blocking<T>(mutex: &parking_lot::Mutex<T>) -> parking_lot::MutexGuard<'_, T> {
    mutex
        .try_lock()
        .unwrap_or_else(|| run_blocking(|| mutex.lock()))
}

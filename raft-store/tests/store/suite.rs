//! Runs openraft's storage test suite against both stores, with the real state machine.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use raft_store::database::Log;
use raft_store::memory::MemoryDisk;
use raft_store::rocks;
use raft_store::state_machine::StateMachine;
use raft_store::types::Types;

struct OnDisk;

impl StoreBuilder<Types, Log, StateMachine, tempfile::TempDir> for OnDisk {
    async fn build(&self) -> Result<(tempfile::TempDir, Log, StateMachine), StorageError<Types>> {
        let dir = tempfile::tempdir().unwrap();
        rocks::create(&dir.path().join("db")).unwrap();
        let log = rocks::open(&dir.path().join("db"), &dir.path().join("snapshot"), None).unwrap();
        Ok((dir, log.clone(), StateMachine::open(log).unwrap()))
    }
}

struct InMemory;

impl StoreBuilder<Types, Log, StateMachine> for InMemory {
    async fn build(&self) -> Result<((), Log, StateMachine), StorageError<Types>> {
        let log = MemoryDisk::new().open_store().unwrap();
        Ok(((), log.clone(), StateMachine::open(log).unwrap()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rocksdb_store_passes_openrafts_suite() {
    Suite::test_all(OnDisk).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_memory_store_passes_openrafts_suite() {
    Suite::test_all(InMemory).await.unwrap();
}

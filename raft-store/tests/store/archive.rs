//! Reads the state from an archived data directory. `chaos/tests/store_power` includes this too.

use std::path::Path;

use raft_store::audit::Auditor;
use raft_store::data_dir::DataDir;
use raft_store::state_machine::StateMachine;
use rules::state::State;

/// Opens a data directory like a node, and returns its state.
pub(crate) fn state(data_dir: &Path) -> State {
    let opened = DataDir::open(data_dir, None).unwrap();
    let log = opened.open_store(&Auditor::default()).unwrap();
    StateMachine::open(log).unwrap().reader().state().clone()
}

//! Reads the watermarks from the database of a node that no longer runs.

use node::admin::WatermarkExport;
use node::exit::ExitError;
use raft_store::audit::Auditor;
use raft_store::data_dir::DataDir;
use raft_store::identity::ClusterState;
use raft_store::state_machine::StateMachine;

use crate::Result;

/// Exports the watermarks from the disk of a permanently stopped node.
///
/// This applies the whole log, including entries that may never have been committed, because a
/// watermark that is too high is safe.
pub fn export_disk(data_dir: &DataDir) -> Result<WatermarkExport> {
    let ClusterState::Bound(binding) = data_dir.cluster() else {
        return Err(ExitError::failed(format!(
            "{}: this node does not belong to a cluster",
            data_dir.path().display()
        )));
    };

    let log = data_dir.open_store(&Auditor::default())?;
    let reader = StateMachine::open(log.clone())
        .map_err(ExitError::from_storage)?
        .reader();
    let (state, applied) = reader
        .state_including_uncommitted(&log)
        .map_err(ExitError::from_storage)?;

    let origin = (binding.cluster_id, binding.me);
    Ok(WatermarkExport {
        from_disk: true,
        ..WatermarkExport::from_state(&state, applied, origin, data_dir.peer_records())
    })
}

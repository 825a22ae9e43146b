//! Writes a backup after each change that a recovery must not undo.
//!
//! This runs beside the commands, so that a slow backup directory can't delay `key disable`.

use std::io;
use std::sync::Arc;

use raft_store::runtime::run_blocking;
use rules::lost_cluster::LostCluster;
use rules::member::Member;
use rules::state::NodeStatus;

use super::{Admin, BackupKind};

/// Only the newest backup matters, but deleting the previous one at once would break a script that
/// copies the directory right after a change. The daily backup clears them out instead.
const KEEP: usize = 30;

/// What makes a backup outdated. Signatures don't, because a recovery starts above the chain head.
#[derive(PartialEq)]
struct Revision {
    /// A recovery looks for the old nodes at these addresses.
    members: Vec<(Member, NodeStatus)>,
    key_generations: Vec<u64>,
    /// An old node that returns can close levels, and name further old nodes.
    lost_clusters: Vec<LostCluster>,
}

/// Keeps a current backup in the backup directory, until aborted. It starts by writing one,
/// because the previous process may have stopped between a change and its backup.
pub(crate) async fn back_up_changes(admin: Arc<Admin>) {
    let times = &admin.config.times;
    let ticker = admin.cluster.ticker();
    let mut backed_up = None;

    loop {
        ticker.next(times.hello_interval).await;
        let current = current_revision(&admin);
        if current == backed_up {
            continue;
        }

        match run_blocking(|| back_up(&admin)) {
            Ok(()) => backed_up = current,
            Err(error) => {
                tracing::warn!(
                    %error,
                    "cannot back up the latest changes; run `quorate watermarks export --out DIR`"
                );
                ticker.next(times.minute()).await;
            }
        }
    }
}

fn current_revision(admin: &Admin) -> Option<Revision> {
    let peers = admin.cluster.data_dir().peer_records();
    let state = admin.cluster.replica()?.state();
    let members = state
        .nodes
        .iter()
        .map(|(id, node)| (peers.with_current_address(*id, &node.member), node.status));

    Some(Revision {
        members: members.collect(),
        lost_clusters: state.lost_clusters.values().cloned().collect(),
        key_generations: state.keys.values().map(|key| key.generation).collect(),
    })
}

/// Writes a backup, unless there is no backup directory or no key to back up.
fn back_up(admin: &Admin) -> io::Result<()> {
    let dir = &admin.config.backup_dir;
    if !dir.try_exists()? {
        return Ok(());
    }

    // This backup doesn't wait for a quorum.
    let confirmed = false;
    let export = admin
        .export(confirmed)
        .ok_or_else(|| io::Error::other("cannot read the log"))?;
    if export.keys.is_empty() {
        return Ok(());
    }

    export.write_into(dir, BackupKind::AfterChange)?;
    export.prune(dir, BackupKind::AfterChange, KEEP)?;
    Ok(())
}

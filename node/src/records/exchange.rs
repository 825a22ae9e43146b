//! Keeps this node's records in step with its peers and its disk.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft_store::identity::ClusterState;
use raft_store::runtime::lock_blocking;
use rules::change::StopRecords;
use rules::command::OperatorCommand;
use rules::state::EnrolledKey;
use tezos::PublicKeyHash;

use super::Records;
use super::files::RecordFiles;
use crate::cluster::{Cluster, StateCheck, View};
use crate::exit::{Cause, ExitError};
use crate::hello::tallies::Tallies;
use crate::hello::{SharedRecords, batch_of};
use crate::log_limiter::LogLimiter;
use crate::peers::peer_table::PeerState;

#[derive(Debug)]
pub(crate) struct RecordExchange {
    cluster: Cluster,
    records: Records,
    files: Mutex<RecordFiles>,
}

impl RecordExchange {
    /// Loads the stored records, and lets the cluster answer its peers' requests for stop records.
    pub(crate) fn open(data_dir: &Path, cluster: Cluster) -> Arc<Self> {
        let files = RecordFiles::load(data_dir);
        let records = Records::default();
        if let ClusterState::Bound(binding) = cluster.data_dir().identity().cluster() {
            records.merge(files.records_of(binding.cluster_id));
        }

        let source = records.clone();
        cluster.set_stop_record_source(Box::new(move |keys| source.stop_records(keys)));

        Arc::new(Self {
            cluster,
            records,
            files: Mutex::new(files),
        })
    }

    pub(crate) fn records(&self) -> Records {
        self.records.clone()
    }

    /// Exchanges and saves the records every `interval`, until aborted.
    pub(crate) async fn run(self: Arc<Self>, interval: Duration) {
        let failure_log = LogLimiter::per_minute(1);
        // A status message carries one batch of records, and this counter rotates through them.
        for round in 0.. {
            let view = self.cluster.view().borrow().clone();
            self.exchange(&view, round);
            if let Err(error) = self.save()
                && failure_log.try_acquire()
            {
                tracing::warn!(%error, "cannot save a file in the data directory; retrying");
            }

            // A proof is saved at once, because it exists nowhere else yet.
            tokio::select! {
                biased;
                () = self.records.wait_for_proof() => {}
                () = self.cluster.ticker().next(interval) => {}
            }
        }
    }

    /// Merges the peers' records into ours and publishes the next batch.
    fn exchange(&self, view: &View, round: usize) {
        let Some(replica) = self.cluster.replica().filter(|_| view.own_id.is_some()) else {
            return;
        };

        let reports = view
            .peers
            .values()
            .filter_map(|peer| peer.trusted_extensions()?.records.as_ref());
        for report in reports {
            self.records.merge(report.records.clone());
        }
        self.records.expire_proofs(&replica.state());

        let all = self.records.all();
        let records = SharedRecords {
            proofs: batch_of(&all.proofs, round),
            stops: batch_of(&all.stops, round),
            assignments: batch_of(&all.assignments, round),
            contradicting_nodes: all.contradicting_nodes,
        };
        let tallies = self.exchange_tallies(view, round);
        // The records share their extension with the state of the chain monitor.
        self.cluster.update_hello_extensions(|extensions| {
            extensions.records.get_or_insert_default().records = records;
            extensions.tallies = Some(tallies);
        });
    }

    /// Merges the peers' tallies into ours, and returns the next batch.
    fn exchange_tallies(&self, view: &View, round: usize) -> Tallies {
        let mut own = self.records.shared.tallies.lock();

        // A leader that sends no tallies doesn't keep ours current either, so they would soon look like
        // an octez-node that has stopped responding.
        let leader = view
            .leader
            .and_then(|id| view.peers.get(&id)?.trusted_extensions());
        if leader.is_some_and(|leader| leader.tallies.is_none()) {
            *own = Tallies::default();
            return Tallies::default();
        }

        for peer in view
            .peers
            .values()
            .filter_map(PeerState::trusted_extensions)
        {
            own.merge(peer.tallies.clone().unwrap_or_default());
        }
        own.batch(round)
    }

    /// Returns what the reachable nodes know about why these keys were disabled.
    ///
    /// Status messages take a second or more to spread a record, and a script's next command can
    /// reach another node sooner than that, so this asks the peers directly.
    pub(crate) async fn gather_stop_records(&self, keys: &[PublicKeyHash]) -> StopRecords {
        for stops in self.cluster.stop_records_of_peers(keys).await {
            self.records.merge(SharedRecords {
                stops,
                ..SharedRecords::default()
            });
        }
        self.records.stop_records(keys)
    }

    /// Updates a key's stop record for an operator's command that has been applied.
    pub(crate) async fn note_command(
        &self,
        before: &EnrolledKey,
        command: &OperatorCommand,
        is_from_keys_file: bool,
    ) {
        // The result depends on the earlier reason. A review gathers that, but a stop has none.
        if before.is_stopped() && !command.needs_review() {
            self.gather_stop_records(&command.affected_keys()).await;
        }
        self.records
            .note_command(before, command, is_from_keys_file);

        // The command has taken effect either way. A failed save is logged when it's retried.
        self.save().ok();
    }

    /// Tells the peers if this node is exiting because their history contradicts its own. They
    /// can't notice what they have forgotten, and would otherwise see only an unreachable node.
    pub(crate) async fn report_if_history_lost(&self, error: &ExitError) {
        let view = self.cluster.view().borrow().clone();
        // If the peers have reused a term, only their state shows the contradiction.
        let has_diverged = matches!(view.state_check, StateCheck::Diverged { .. });
        if error.cause != Cause::HistoryLost && !has_diverged {
            return;
        }

        self.records.merge(SharedRecords {
            contradicting_nodes: view.own_id.into_iter().collect(),
            ..SharedRecords::default()
        });
        self.exchange(&view, 0);
        self.cluster.send_final_hellos().await;
    }

    /// Writes any changes to the records to disk, except for the tallies.
    pub(crate) fn save(&self) -> io::Result<()> {
        let Some(cluster) = self.cluster.view().borrow().cluster_id else {
            return Ok(());
        };

        // Read the records under the lock, so that an older copy can't overwrite a newer one.
        let mut files = lock_blocking(&self.files);
        files.save(cluster, self.records.all())
    }
}

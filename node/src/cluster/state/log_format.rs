//! Activates a log format once a feature [needs](rules::log_format) it and every node can read it.
//!
//! A node shuts down at an entry that it can't read, even one that the rules would refuse, so
//! activating a format rules out a downgrade to any version without it.

use std::collections::BTreeMap;

use raft_store::replica::{CommitError, Committed, Replica};
use rules::NodeId;
use rules::command::{FORMAT, OperatorCommand, Refusal};
use rules::log_format::{INITIAL_FORMAT, needed_by_state, refusal_after_activation};
use status::Facts;
use tokio::time::{Instant, sleep_until};

use crate::cluster::{Cluster, Context, after};

/// Why a log format can't be activated.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FormatUnavailable {
    /// This node has reported that it can't read the format.
    Outdated(NodeId),
    /// This voter has sent no status message since the local node started.
    Unreported(NodeId),
}

impl FormatUnavailable {
    /// Says which node is in the way, and what to do about it.
    pub(crate) fn describe(self, facts: &Facts) -> String {
        match self {
            Self::Outdated(id) => {
                format!("{} runs an older version; upgrade it", facts.node_name(id))
            }
            Self::Unreported(id) => format!(
                "{} is unreachable, so its version is unknown; start or replace it",
                facts.node_name(id)
            ),
        }
    }
}

impl Cluster {
    /// Returns whether `format` is active or could be activated now.
    pub(crate) fn supports_format(&self, format: u16) -> bool {
        self.replica()
            .is_some_and(|replica| check_support(&self.0.context, replica, format).is_ok())
    }

    /// Checks that `format` is active or can be activated. Waits until `deadline` for missing
    /// status messages, which may still be on their way after a bootstrap or restart.
    pub(crate) async fn wait_for_format_support(
        &self,
        replica: &Replica,
        format: u16,
        deadline: Instant,
    ) -> Result<(), FormatUnavailable> {
        let context = &self.0.context;
        loop {
            let support = check_support(context, replica, format);
            if !matches!(support, Err(FormatUnavailable::Unreported(_)))
                || Instant::now() >= deadline
            {
                return support;
            }
            sleep_until(after(context.times.heartbeat).min(deadline)).await;
        }
    }
}

/// Treats format 0, where none has been committed yet, as the initial format, as the rules do.
pub(in crate::cluster) fn is_active(replica: &Replica, format: u16) -> bool {
    format <= replica.state().format.max(INITIAL_FORMAT)
}

/// Returns why the rules would refuse `command` even with its format active.
pub(in crate::cluster) fn predict_refusal(
    context: &Context,
    replica: &Replica,
    command: &OperatorCommand,
) -> Option<Refusal> {
    refusal_after_activation(&replica.state(), command, (context.clock)().as_secs())
}

/// Activates a format that the stored state already needs, once every node can read it. Only for the
/// leader.
pub(in crate::cluster) async fn activate_pending_format(context: &Context, replica: &Replica) {
    let active = replica.state().format;
    let needed = needed_by_state(&replica.state());
    let is_ready =
        |format: &u16| *format > active && check_support(context, replica, *format).is_ok();

    // State converted from a pre-release build has format 0. Move it to the initial format even if
    // the needed one has to wait.
    if let Some(format) = [needed, INITIAL_FORMAT].into_iter().find(is_ready) {
        let result = replica
            .propose(
                OperatorCommand::Format { format },
                after(context.times.deadline),
            )
            .await;
        log_activation(format, &result);
    }
}

pub(in crate::cluster) fn log_activation(format: u16, result: &Result<Committed, CommitError>) {
    match result {
        Ok(committed) => {
            tracing::info!(format, entry = %committed.entry, "activated a new log format")
        }
        Err(error) => tracing::info!(format, %error, "the new log format is not committed yet"),
    }
}

fn check_support(
    context: &Context,
    replica: &Replica,
    format: u16,
) -> Result<(), FormatUnavailable> {
    // Unlike `is_active`, this distinguishes format 0 from the initial format, so that
    // `activate_pending_format` checks every node before committing that one too.
    if replica.state().format >= format {
        return Ok(());
    }

    let view = context.view.borrow();
    // This node doesn't know the membership yet, so it can't tell whose reports are missing.
    if view.voters.is_empty() {
        return Err(FormatUnavailable::Unreported(replica.node_id()));
    }

    let own_formats = Vec::from_iter(INITIAL_FORMAT..=FORMAT);
    let mut reports = BTreeMap::new();
    for id in view.members.keys().chain(&view.voters) {
        let hello = view.peers.get(id).and_then(|peer| peer.hello.as_ref());
        // An unreachable joining node doesn't count, because it can't become a voter without the
        // format.
        if hello.is_some() || view.voters.contains(id) {
            reports.insert(*id, hello.map(|hello| hello.formats.as_slice()));
        }
    }
    reports.insert(replica.node_id(), Some(own_formats.as_slice()));
    check_reports(format, &reports)
}

/// Checks the formats that each node has reported. An outdated node takes precedence over a missing
/// report, because waiting wouldn't help.
fn check_reports(
    format: u16,
    reports: &BTreeMap<NodeId, Option<&[u16]>>,
) -> Result<(), FormatUnavailable> {
    let mut support = Ok(());
    for (id, formats) in reports {
        match formats {
            Some(formats) if formats.contains(&format) => {}
            Some(_) => return Err(FormatUnavailable::Outdated(*id)),
            None => support = Err(FormatUnavailable::Unreported(*id)),
        }
    }
    support
}

#[cfg(test)]
mod tests {
    use super::FormatUnavailable::{Outdated, Unreported};
    use super::*;

    #[test]
    fn a_format_needs_every_voter_r34() {
        let check = |format, voters: [Option<&[u16]>; 3]| {
            check_reports(format, &(1..).map(NodeId).zip(voters).collect())
        };
        assert_eq!(
            check(2, [Some(&[1, 2]), Some(&[1, 2]), Some(&[1, 2])]),
            Ok(())
        );
        assert_eq!(
            check(2, [Some(&[1, 2]), Some(&[1]), Some(&[1, 2])]),
            Err(Outdated(NodeId(2)))
        );
        assert_eq!(
            check(2, [Some(&[1, 2, 3]), Some(&[2]), Some(&[1, 2])]),
            Ok(())
        );
        assert_eq!(
            check(3, [Some(&[1, 2, 3]), Some(&[2]), Some(&[1, 2])]),
            Err(Outdated(NodeId(2)))
        );
        assert_eq!(
            check(2, [Some(&[1, 2]), None, Some(&[1, 2])]),
            Err(Unreported(NodeId(2)))
        );
        assert_eq!(
            check(2, [Some(&[1, 2]), None, Some(&[1])]),
            Err(Outdated(NodeId(3)))
        );
    }
}

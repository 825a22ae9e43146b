//! Tells the operator, before they confirm, that a guided enrollment or a recovery will rule out a
//! downgrade.
//!
//! The first key with `auto` signatures activates a log format that version 0.7.0 can't read. The
//! `key` commands detect this from the commands that they are about to commit. Here we have to
//! predict it, because the cluster may not exist yet.

use node::admin::KeyReports;
use rules::state::SignatureMode;
use status::manual;

use crate::Result;
use crate::local::AdminClient;
use crate::ui::output;

pub(super) const REINSTALL_ADVICE: &str =
    "Reinstall the newer version of Quorate that this node last ran, and keep its data.";

/// Returns the node's key reports as they will be once it is in a cluster.
pub(super) async fn expected_reports(node: &AdminClient) -> Result<KeyReports> {
    let mut reports = node.keys().await?;

    // A node that isn't in a cluster is about to form one alone, with no older peer to wait for.
    if node.status().await?.me.is_none() {
        reports.auto_signatures_available = true;
    }
    Ok(reports)
}

/// Prints a note if keys with these modes will activate the new format in an existing cluster, or
/// in a new one if `cluster` is `None`.
pub(super) fn note_if_irreversible(
    cluster: Option<&KeyReports>,
    mut modes: impl Iterator<Item = SignatureMode>,
) {
    if modes.any(|mode| mode == SignatureMode::Auto) && cluster.is_none_or(can_switch_format) {
        output::paragraph(&format!(
            "\nThis enrolls a key with `auto` signatures, after which no node can be downgraded \
             to 0.7.0. See {}.",
            manual::page("upgrade")
        ));
    }
}

fn can_switch_format(reports: &KeyReports) -> bool {
    let has_switched = reports
        .keys
        .iter()
        .filter_map(|key| key.enrolled.as_ref())
        .any(|key| key.policy.signatures == SignatureMode::Auto);
    reports.auto_signatures_available && !has_switched
}

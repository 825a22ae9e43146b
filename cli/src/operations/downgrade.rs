//! Tells the operator, before they confirm, that a guided enrollment or a recovery will rule out a
//! downgrade, and recognizes a node that was downgraded anyway.
//!
//! The first key with `auto` signatures activates a log format that version 0.7.0 can't read. The
//! `key` commands detect this from the commands that they are about to commit. Here we have to
//! predict it, because the cluster may not exist yet.

use node::admin::KeyReports;
use rules::state::SignatureMode;

use crate::Result;
use crate::local::AdminClient;
use crate::ui::output;

/// A corrupt format number looks like a newer one, hence the second sentence.
pub(super) const REINSTALL_ADVICE: &str = "Reinstall the newer version of Quorate that this node last ran, and keep its data. Only if it \
     never ran a newer version is the data corrupt. In that case, replace the node by running \
     `quorate invite` on a working node, or use `quorate recover --backup FILE` if the whole \
     cluster is permanently lost.";

/// Returns whether a node's exit error says that its data is from a newer version.
///
/// The exit code is the same as for corrupt data, so this has to match the text. That includes the
/// wording of 0.7.0, whose error stays in the log after the newer version is reinstalled.
pub(super) fn is_data_too_new(error: &str) -> bool {
    // No version writes format 0, but 0.7.0 reports it for a zeroed file.
    error.contains("this version reads") && !error.contains("format 0")
}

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
        output::paragraph(
            "\nThis enrolls a key with `auto` signatures, after which no node can be downgraded to \
             0.7.0. See \"Upgrade Quorate\" in operations.md.",
        );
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

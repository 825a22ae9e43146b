//! Asks every node which keys it can sign with.
//!
//! A node reports that it can sign only after its secret key has produced a valid signature.

use std::collections::BTreeSet;
use std::time::Duration;

use node::exit::ExitError;
use status::{Code, Problem};
use tezos::PublicKeyHash;
use tokio::time::sleep;

use super::availability::KeyAvailability;
use super::node_names::NodeNames;
use super::shares::responding_nodes;
use crate::Result;
use crate::local::AdminClient;
use crate::operations::status::wait_for_settled_status;
use crate::ui::{Progress, Style, Text, output};

/// How long it takes for a change on another node to arrive in a peer status message.
const PROPAGATION_DELAY: Duration = Duration::from_millis(1_500);

/// What to do with the shares of earlier splits that no node needs anymore.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum OldShares {
    Keep,
    Delete,
}

/// Whether every node has what it needs to sign with some keys.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Readiness {
    Ready,
    /// A node needs fixing, or the check itself failed.
    NeedsAttention,
}

/// Prints the nodes that cannot sign with these keys yet, and how to fix them.
///
/// This follows a command that has succeeded, so a failure of the check is only a warning.
pub(crate) async fn report_readiness(node: &AdminClient, keys: &[PublicKeyHash]) -> Readiness {
    if keys.is_empty() {
        return Readiness::Ready;
    }

    match availability(node, keys, OldShares::Keep).await {
        Ok(mut keys) => {
            keys.retain(|key| !key.is_complete());
            if keys.is_empty() {
                return Readiness::Ready;
            }

            let headline = if keys.iter().all(KeyAvailability::can_sign) {
                "Some shares still need attention:"
            } else {
                "Some nodes cannot sign yet:"
            };
            output::print(&Text::new(Style::Warning, headline));
            for key in &keys {
                key.print();
            }
        }
        Err(error) => output::warning(&format!("cannot check which nodes can sign: {error}")),
    }

    output::line("Run `quorate key check` until it reports no errors.");
    Readiness::NeedsAttention
}

/// Returns the enabled keys, once a quorum has confirmed that this node's state is current.
pub(crate) async fn enabled_keys(node: &AdminClient) -> Result<Vec<PublicKeyHash>> {
    let _progress = Progress::start("Waiting for a quorum to confirm the enrolled keys");
    let state = node.watermarks().await?;
    if !state.confirmed {
        return Err(ExitError::failed(
            "cannot check the keys: there is no quorum to confirm which ones are enrolled; see \
             `quorate status`",
        ));
    }

    Ok(state
        .keys
        .iter()
        .filter(|key| key.enrolled.enabled)
        .map(|key| key.public_key_hash)
        .collect())
}

/// Asks every node about these keys. When deleting old shares, the result also covers any other key
/// that had some.
pub(crate) async fn availability(
    node: &AdminClient,
    keys: &[PublicKeyHash],
    old_shares: OldShares,
) -> Result<Vec<KeyAvailability>> {
    let _progress = Progress::start("Checking which nodes can sign");

    // A node that has just started may not have connected to its peers yet.
    let status = wait_for_settled_status(node).await?;
    let (mut statuses, shares) = tokio::join!(node.key_status(keys), node.shares());
    let mut shares = responding_nodes(shares?);

    let mut keys = keys.to_vec();
    let keys_with_old_shares: BTreeSet<_> = shares
        .values()
        .flat_map(|node| &node.holdings)
        .filter(|(_, holding)| !holding.old_split_ids().is_empty())
        .map(|(key, _)| *key)
        .collect();
    if old_shares == OldShares::Delete && !keys_with_old_shares.is_empty() {
        // Old shares are a risk even while their key is disabled.
        for key in keys_with_old_shares {
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        shares = responding_nodes(node.delete_old_shares().await?);
        statuses = node.key_status(&keys).await;
    }
    let statuses = statuses?;

    let members = status
        .nodes
        .iter()
        .filter(|node| node.status.is_in_target_membership())
        .map(|node| node.id)
        .collect();
    let mut reports = Vec::new();
    for key in keys {
        let mut report = KeyAvailability::new(key, &statuses, NodeNames::new(&status))
            .with_shares(&shares, &members)
            .with_devices(&status);
        if !status.shared_keys.contains(&key) && !status.is_in_device(&key) {
            report = report.with_copy_advice();
        }
        reports.push(report);
    }
    Ok(reports)
}

/// Returns the problems that weaken a threshold key, such as a leftover full key or retired share.
pub(crate) async fn threshold_key_problems(node: &AdminClient) -> Result<Vec<Problem>> {
    if node.status().await?.shared_keys.is_empty() {
        return Ok(Vec::new());
    }

    sleep(PROPAGATION_DELAY).await;
    let mut problems = node.status().await?.problems();
    problems.retain(|problem| {
        matches!(
            problem.code,
            Code::WholeKey | Code::RequestKey | Code::RetiredShare
        )
    });
    Ok(problems)
}

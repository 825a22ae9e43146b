//! Checks that a baker is *connected*: that it gets its signatures from the cluster.
//!
//! A correct wallet proves nothing, because a baker reads its keys only at startup and may still be
//! signing without Quorate. Only a recent signature that no other baker could have requested shows
//! that it is connected. The check has three steps:
//!
//! 1. Classify each key's signatures by whom they were for (`Signatures`). They are *recent* for
//!    `AGE_S_MAX`, which is ten minutes.
//! 2. `judge` combines them with the state of the process into a `Verdict`. Only `ForThisHost`,
//!    signed since a running baker started, can yield `Connected`. The other classes help to
//!    explain why there is no proof.
//! 3. `explain` turns the verdict into a finding. Doubtful evidence gets `Severity::Nothing`, which
//!    shows a hint without failing the check.
//!
//! A *baker* is an Octez process or its stopped service. An *instance* is a running one, whose keys
//! are *stale* if its wallet has changed since it started. A `WalletClient` is a wallet (an Octez
//! base directory) together with its bakers, running ones first. Its *needed keys* are its
//! delegates' active and pending keys that the cluster holds.
//!
//! A `RosterKey` is a node's description of an enabled key. `attested` lists its recent levels,
//! newest first, and `attested_s` is the age of its last attestation, whoever requested it.

use std::time::Duration;

use node::facts::RosterKey;
use rules::state::KeyRole;
use status::phrasing::duration;
use status::{BLOCK_TIME_S, Severity};

use super::finding::{Finding, LocalCode};
use super::report::Report;
use crate::baker_host::client::WalletClient;
use crate::baker_host::evidence::{AGE_S_MAX, BakerState, Signatures, Verdict, judge};
use crate::baker_host::frontend::Frontend;
use crate::baker_host::instances::BakerInstance;
use crate::baker_host::nodes::HostReports;
use crate::local::octez::Program;
use crate::local::wallets::Alias;

/// A start script can import keys and then `exec` the baker, whose process is then slightly older
/// than its wallet.
const STARTUP: Duration = Duration::from_secs(60);

/// What a connection's bakers are judged by.
pub(super) struct Evidence<'a> {
    pub(super) frontend: &'a Frontend,
    /// Each node's report of how long ago each key signed for this host's IP address (`signed_s`).
    pub(super) nodes: &'a HostReports,
    pub(super) instances: &'a [BakerInstance<'a>],
}

impl Evidence<'_> {
    /// Reports whether each baker of a wallet is connected. The wallet requests `keys`, and may be
    /// unknown.
    pub(super) fn check(
        &self,
        report: &mut Report,
        client: Option<&WalletClient<'_>>,
        keys: &[&RosterKey],
    ) {
        let baker = client.and_then(|client| client.bakers.first().copied());
        if keys.is_empty() {
            report.add(not_connected(
                LocalCode::WalletNotConnected,
                Severity::Now,
                &format!(
                    "{} uses none of the cluster's enabled keys",
                    describe(baker)
                ),
            ));
            return;
        }

        let running: Vec<_> = self
            .instances
            .iter()
            .filter(|instance| client.is_some_and(|client| client.wallet == instance.client.wallet))
            .collect();
        if !running.is_empty() {
            for instance in running {
                self.check_instance(report, instance);
            }
            return;
        }

        // Without a running baker the verdict can't be `Connected`, but it still selects the
        // advice.
        let state = match baker {
            Some(baker) if baker.pid.is_none() => BakerState::Stopped,
            Some(_) | None => BakerState::NotFound,
        };
        let evidence: Vec<_> = keys
            .iter()
            .filter_map(|key| signatures(client, key, self.nodes))
            .collect();
        let mut verdict = judge(state, &evidence);
        // Advice to start a baker would be wrong if one is running, perhaps with another wallet.
        if let Verdict::NotRunning { age_s } = verdict
            && (baker.is_some() || !self.instances.is_empty())
        {
            verdict = Verdict::Unattributed { age_s };
        }
        report.extend(explain(verdict, &describe(baker), severity_if_idle(report)));
    }

    /// Returns whether one of the keys has recently signed for anything on this host.
    pub(super) fn has_signed_for_host(&self, keys: &[&RosterKey]) -> bool {
        keys.iter()
            .filter_map(|key| own_signature_age_s(None, key, self.nodes))
            .any(|age_s| age_s <= AGE_S_MAX)
    }

    fn check_instance(&self, report: &mut Report, instance: &BakerInstance<'_>) {
        let name = describe(Some(instance.program));
        if instance.keys.is_empty() {
            report.note(format!(
                "Not checked: {name}, whose command line names none of the cluster's keys."
            ));
            return;
        }

        let evidence: Vec<_> = instance
            .keys
            .iter()
            .filter_map(|key| self.signatures_for(instance, key))
            .collect();
        let verdict = judge(state_of(instance, self.frontend), &evidence);
        let Verdict::Connected { age_s } = verdict else {
            report.extend(explain(verdict, &name, severity_if_idle(report)));
            return;
        };

        report.note(format!(
            "Connected: the cluster signed for {name} {} ago.",
            duration(age_s)
        ));
        report.extend(unloaded_pending_key(instance));
    }

    /// Narrows the evidence from a wallet to one running baker, by downgrading a signature that
    /// could have been for another baker on this host.
    fn signatures_for(&self, instance: &BakerInstance<'_>, key: &RosterKey) -> Option<Signatures> {
        let signatures = signatures(Some(instance.client), key, self.nodes)?;
        let Signatures::ForThisHost { age_s } = signatures else {
            return Some(signatures);
        };

        let has_twin = self
            .instances
            .iter()
            .any(|other| instance.is_indistinguishable_from(other, key));
        // The signature may also have been for a baker that has exited. The sign of that is a
        // wallet whose watermark keeps rising without the cluster. A connected baker's wallet is
        // briefly ahead too, because Octez stores each level before it asks, so this counts only
        // after two block times without a signature.
        let has_moved_on = instance.has_stale_keys()
            && age_s > 2 * BLOCK_TIME_S
            && instance.client.wallet.highest_requested_level(key.key)
                > key.attested.first().copied();
        if has_twin || has_moved_on {
            return Some(Signatures::ForEitherBaker { age_s });
        }
        Some(signatures)
    }
}

fn describe(baker: Option<&Program>) -> String {
    match baker {
        Some(baker) => format!("your baker ({})", baker.name()),
        None => "your baker".to_owned(),
    }
}

/// A baker that requests nothing fails `quorate check`. At the end of `quorate connect` it is only
/// a hint, because the operator may not have had a chance to start the baker yet.
const fn severity_if_idle(report: &Report) -> Severity {
    report.unless_connecting(Severity::Now)
}

/// `idle_severity` applies if the baker should have requested a signature by now.
fn explain(verdict: Verdict, baker: &str, idle_severity: Severity) -> Option<Finding> {
    let finding = match verdict {
        // The advice for a stopped baker depends on the other bakers, so `baker_process` reports
        // it.
        Verdict::Connected { .. } | Verdict::Stopped => return None,
        Verdict::Unattributed { age_s } => Finding::new(
            LocalCode::BakerUnconfirmed,
            Severity::Nothing,
            format!(
                "Not confirmed: the cluster signed for this host {} ago, but maybe not for {baker}",
                duration(age_s)
            ),
        )
        .with_fix(
            "A signature counts only if exactly one running baker could have requested it. Make \
             sure that your baker is running, and read its log.",
        ),
        Verdict::NotRunning { age_s } => Finding::new(
            LocalCode::BakerUnconfirmed,
            Severity::Nothing,
            format!(
                "Not confirmed: no running baker was found, although the cluster signed for this \
                 host {} ago",
                duration(age_s)
            ),
        )
        .with_fix(
            "If your baker has stopped, start it. If it runs where this command can't see it, \
             read its log instead.",
        ),
        Verdict::CutOff => not_connected(
            LocalCode::BakerCutOff,
            Severity::Now,
            &format!("{baker} can't reach this host's loopback address from its container"),
        )
        .with_command(
            "Choose an address of this host that the container can reach, and run",
            "quorate connect ADDRESS --listen IP:PORT",
        ),
        Verdict::NeedsRestart => not_connected(
            LocalCode::BakerNeedsRestart,
            Severity::Now,
            &format!("{baker} started before its wallet last changed"),
        )
        .with_fix(
            "A baker reads its keys only at startup, so it may still be signing without Quorate. \
             Restart it. If its start script imports the keys from Quorate, wait until each key \
             has attested instead.",
        ),
        Verdict::Unverifiable => Finding::new(
            LocalCode::BakerUnconfirmed,
            Severity::Nothing,
            format!("The cluster can't confirm that it signs for {baker}"),
        )
        .with_fix(
            "Nodes that run version 0.7.0 don't report which host they sign for. Upgrade them.",
        ),
        Verdict::WaitingForActivation => not_connected(
            LocalCode::AwaitingActivation,
            Severity::Nothing,
            "none of the wallet's keys in Quorate is an active consensus key",
        )
        .with_command("Once one is active, run", "quorate check"),
        Verdict::WaitingForBaker => not_connected(
            LocalCode::BakerNotFound,
            idle_severity,
            "no baker was found, and the cluster hasn't signed for this host recently",
        )
        .with_command(
            "Start your baker once its wallet uses Quorate. After its next attestation, run",
            "quorate check",
        ),
        Verdict::BakesElsewhere => not_connected(
            LocalCode::BakerElsewhere,
            Severity::Nothing,
            "no baker was found here, and the cluster signs for another host",
        )
        .with_fix("That is normal if this host only votes or pays rewards."),
        Verdict::Overdue => not_connected(
            LocalCode::BakerOverdue,
            idle_severity,
            &format!(
                "the cluster hasn't signed for {baker} in over {}",
                duration(AGE_S_MAX)
            ),
        )
        .with_fix("Read the baker's log, and check its octez-node."),
        Verdict::WaitingForRequest => not_connected(
            LocalCode::AwaitingRequest,
            Severity::Nothing,
            &format!("the cluster hasn't signed for {baker} recently"),
        )
        .with_command(
            "That is normal until the key's first level and the baker's next attestation. If it \
             persists, read the baker's log. To check again, run",
            "quorate check",
        ),
    };
    Some(finding)
}

fn not_connected(code: LocalCode, severity: Severity, reason: &str) -> Finding {
    Finding::new(code, severity, format!("Not connected yet: {reason}"))
}

fn state_of(instance: &BakerInstance<'_>, frontend: &Frontend) -> BakerState {
    let is_host_only = |alias: &Alias| frontend.serves(alias) && frontend.is_host_only(alias);
    BakerState::Running {
        age_s: instance.age.as_secs(),
        has_stale_keys: instance.has_stale_keys(),
        is_cut_off: instance.program.has_own_network()
            && instance.client.aliases.iter().any(is_host_only),
    }
}

/// Classifies a key's recent signatures by whom they were for. Returns `None` to leave out a key
/// that says nothing about the baker: one that has been replaced, or one that is silent but isn't
/// expected to attest. A single key can decide the verdict, so such a key could distort it.
fn signatures(
    client: Option<&WalletClient<'_>>,
    key: &RosterKey,
    nodes: &HostReports,
) -> Option<Signatures> {
    if let Some(age_s) = own_signature_age_s(client, key, nodes)
        && age_s <= AGE_S_MAX
    {
        return is_registered(client, key).then_some(Signatures::ForThisHost { age_s });
    }

    if !is_due(client, key) {
        return None;
    }
    // Nothing recent was for us, so the question is whether the key attests for anyone.
    Some(match key.attested_s {
        None => Signatures::None,
        Some(age_s) if age_s > AGE_S_MAX => Signatures::Lapsed,
        // A node that runs version 0.7.0 doesn't report hosts, so it may have signed for this one.
        Some(_) if nodes.has_old_nodes => Signatures::ForSomeHost,
        Some(_) => Signatures::Elsewhere,
    })
}

/// Returns whether a key is active or pending, as far as we know. The last signature of a replaced
/// key says nothing about its successor.
fn is_registered(client: Option<&WalletClient<'_>>, key: &RosterKey) -> bool {
    let registered = match (client, &key.delegate) {
        (Some(client), _) if !client.needed_keys.is_empty() => &client.needed_keys,
        (_, Some(delegate)) if !delegate.keys.is_empty() => &delegate.keys,
        _ => return true,
    };
    registered.iter().any(|known| known.hash == key.key)
}

/// Returns whether a key is expected to attest.
pub(super) fn is_due(client: Option<&WalletClient<'_>>, key: &RosterKey) -> bool {
    // A companion key signs only when there is DAL content.
    if key.never_attests || key.role == KeyRole::Companion {
        return false;
    }

    let mut needed = client.into_iter().flat_map(|client| &client.needed_keys);
    match needed.find(|needed| needed.hash == key.key) {
        Some(needed) => needed.pending.is_none(),
        None => key
            .delegate
            .as_ref()
            .is_none_or(|delegate| delegate.signs_with(key.key)),
    }
}

/// Returns how many seconds ago a key last signed for this wallet, or for this host.
///
/// There are two sources. The nodes remember when they signed for this host's IP address, which is
/// all we have without a wallet or authentication. Otherwise, the level signed for the wallet's
/// authorized key refines that: a missing or old level shows that the signatures were for someone
/// else, and a current one can stand in for an address that the nodes have forgotten.
fn own_signature_age_s(
    client: Option<&WalletClient<'_>>,
    key: &RosterKey,
    nodes: &HostReports,
) -> Option<u64> {
    let to_this_address = nodes
        .reports
        .iter()
        .filter_map(|report| report.signed_s.get(&key.key))
        .min()
        .copied();
    let levels_by_authorized_key = &key.bakers;
    let Some(client) = client.filter(|_| !levels_by_authorized_key.is_empty()) else {
        return to_this_address;
    };

    // Two bakers can share an IP address, but not an authorized key.
    let level = levels_by_authorized_key
        .iter()
        .filter(|(authorized_key, _)| client.can_sign_with(**authorized_key))
        .map(|(_, level)| *level)
        .max()?;
    if key.attested.last().is_some_and(|oldest| level < *oldest) {
        return None;
    }

    // Nodes forget addresses when they restart. Octez stores each level before it asks, which rules
    // out a copied wallet.
    let has_asked =
        key.is_latest(level) && client.wallet.highest_requested_level(key.key) >= Some(level);
    to_this_address
        .into_iter()
        .chain(key.attested_s.filter(|_| has_asked))
        .min()
}

/// Signatures with the current key don't show that a running baker has loaded the next one.
fn unloaded_pending_key(instance: &BakerInstance<'_>) -> Option<Finding> {
    let client = instance.client;
    let key = client
        .needed_keys
        .iter()
        .find(|key| key.pending.is_some() && client.can_sign_with(key.hash))?;
    let changed_after = instance.age.checked_sub(client.wallet.keys_age()?)?;

    let severity = if changed_after > STARTUP {
        Severity::Soon
    } else {
        Severity::Nothing
    };
    let diagnosis = format!(
        "Your baker started before its wallet last changed, so it may not have loaded {}",
        key.hash
    );
    Some(
        Finding::new(LocalCode::BakerNeedsRestart, severity, diagnosis)
            .with_fix("Restart it before that key becomes active."),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recent_signature_does_not_hide_that_no_baker_is_running() {
        let verdict = judge(
            BakerState::NotFound,
            &[Signatures::ForThisHost { age_s: 39 }],
        );
        let finding = explain(verdict, "your baker", Severity::Now).unwrap();

        assert!(finding.problem.what.contains("no running baker"));
        assert!(finding.problem.next.contains("start it"));
        assert_eq!(finding.to_json()["code"], "baker_unconfirmed");
        assert!(!finding.fails_check());
    }
}

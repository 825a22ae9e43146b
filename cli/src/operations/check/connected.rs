//! Checks that a baker is *connected*: that it gets its signatures from the cluster.
//!
//! A correct wallet proves nothing, because a baker reads its keys only at startup and may still be
//! signing without Quorate. Only a recent signature that no other baker could have requested shows
//! that it is connected. The check has three steps:
//!
//! 1. `attribution` works out whom each key has recently signed for.
//! 2. `judge` combines that with the state of the process into a `Verdict`. One key that has signed
//!    for the baker since it started is enough, because the others may have had no rights. But if
//!    the wallet has changed since then, a key without that proof may never have been loaded, so
//!    `NeedsRestart` overrides `Connected`.
//! 3. `explain` turns the verdict into a finding. Doubtful evidence gets `Severity::Nothing`, which
//!    shows a hint without failing the check.
//!
//! A *baker* is an Octez process or its stopped service.

use std::time::Duration;

use node::facts::HostReport;
use node::facts::{Roster, RosterKey};
use status::Severity;
use status::phrasing::duration;

use super::attribution;
use super::finding::{Finding, LocalCode};
use super::report::Report;
use crate::baker_host::client::WalletClient;
use crate::baker_host::connection::Connection;
use crate::baker_host::evidence::{AGE_S_MAX, BakerState, Verdict, judge};
use crate::baker_host::frontend::Frontend;
use crate::baker_host::instances::BakerInstance;
use crate::baker_host::nodes;
use crate::local::octez::Program;
use crate::local::wallets::{Alias, Wallet};

/// A start script can import keys and then `exec` the baker, whose process is then slightly older
/// than its wallet.
const STARTUP: Duration = Duration::from_mins(1);

/// What a connection's bakers are judged by.
pub(super) struct Evidence<'a> {
    pub(super) frontend: &'a Frontend,
    /// Each node's report of how long ago each key signed for this host's IP address.
    pub(super) nodes: &'a [HostReport],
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
        if running.is_empty() {
            self.check_without_instance(report, client, baker, keys);
            return;
        }
        for instance in running {
            self.check_instance(report, instance);
        }
    }

    /// Without a running baker the verdict can't be `Connected`, but it still selects the advice.
    fn check_without_instance(
        &self,
        report: &mut Report,
        client: Option<&WalletClient<'_>>,
        baker: Option<&Program>,
        keys: &[&RosterKey],
    ) {
        let state = match baker {
            Some(baker) if baker.pid.is_none() => BakerState::Stopped,
            // A process has no instance if it is only a launcher or a fork, or if we couldn't read
            // its parent or age. It isn't known to be stopped, but can't be credited either.
            Some(_) | None => BakerState::NotFound,
        };
        let evidence: Vec<_> = keys
            .iter()
            .filter_map(|key| attribution::for_wallet(client, key, self.nodes))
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
            .filter_map(|key| attribution::host_signature_age_s(key, self.nodes))
            .any(|age_s| age_s <= AGE_S_MAX)
    }

    /// Returns whether a running baker of this wallet is connected.
    pub(super) fn is_connected(&self, client: &WalletClient<'_>) -> bool {
        self.instances
            .iter()
            .filter(|instance| instance.client.wallet == client.wallet)
            .any(|instance| matches!(self.verdict_on(instance), Verdict::Connected { .. }))
    }

    fn verdict_on(&self, instance: &BakerInstance<'_>) -> Verdict {
        let evidence: Vec<_> = instance
            .keys
            .iter()
            .filter_map(|key| attribution::for_instance(instance, self.instances, key, self.nodes))
            .collect();
        judge(state_of(instance, self.frontend), &evidence)
    }

    fn check_instance(&self, report: &mut Report, instance: &BakerInstance<'_>) {
        let name = describe(Some(instance.program));
        if instance.keys.is_empty() {
            report.note(format!(
                "Not checked: {name}, whose command line names none of the cluster's keys."
            ));
            return;
        }

        let verdict = self.verdict_on(instance);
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
}

/// Returns the wallets that would fail this check until their baker restarts.
pub(crate) async fn wallets_awaiting_restart(
    clients: &[WalletClient<'_>],
    connection: &Connection,
    roster: &Roster,
) -> Vec<Wallet> {
    let frontend = connection.frontend();
    let instances = BakerInstance::all(clients, &frontend, &Vec::from_iter(&roster.keys));
    let evidence = Evidence {
        frontend: &frontend,
        nodes: &nodes::host_reports(&connection.servers()).await,
        instances: &instances,
    };

    instances
        .iter()
        .filter(|instance| !instance.keys.is_empty())
        .filter(|instance| evidence.verdict_on(instance) == Verdict::NeedsRestart)
        .map(|instance| instance.client.wallet.clone())
        .collect()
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
        Verdict::WaitingForActivation => Finding::new(
            LocalCode::AwaitingActivation,
            Severity::Nothing,
            "The wallet uses Quorate, but none of its keys there is an active consensus key yet",
        )
        .with_command(
            "Keep your current signer running until one is, and then run",
            "quorate check",
        ),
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
            "That is normal until the key's first level and the baker's next attestation, and in \
             a cycle without rights. Otherwise, read the baker's log. To check again, run",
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

/// Signatures with the current key don't show that a running baker has loaded the next one.
fn unloaded_pending_key(instance: &BakerInstance<'_>) -> Option<Finding> {
    let client = instance.client;
    let key = client
        .needed_keys
        .iter()
        .find(|key| key.pending.is_some() && client.can_sign_with(key.hash))?;
    let Some(wallet_age) = client.wallet.keys_age() else {
        // Without a modification time, nothing suggests that the baker has missed a change.
        return None;
    };
    let started_after_change = instance.age < wallet_age;
    if started_after_change {
        return None;
    }

    let changed_after = instance.age.saturating_sub(wallet_age);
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
    use crate::baker_host::evidence::Signatures;

    #[test]
    fn a_recent_signature_does_not_hide_that_no_baker_is_running() {
        let verdict = judge(
            BakerState::NotFound,
            &[Signatures::ForThisHost { age_s: 39 }],
        );
        let finding = explain(verdict, "your baker", Severity::Now).unwrap();

        assert!(finding.problem.diagnosis.contains("no running baker"));
        assert!(finding.problem.fix.contains("start it"));
        assert_eq!(finding.to_json()["code"], "baker_unconfirmed");
        assert!(!finding.fails_check());
    }
}

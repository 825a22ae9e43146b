//! Checks the cluster from one of its nodes.
//!
//! The node supplies its own problem list. We add what needs root, such as searching for other
//! signers, or fresher data from the chain than the node has.
//!
//! More serious severities compare as smaller.

use std::collections::BTreeSet;

use node::admin::KeyReports;
use node::config::Config;
use node::keys::device::listeners::diagnose_exposure;
use node::octez_node::OctezNode;
use rules::state::KeyRole;
use status::phrasing::{duration, join_with_and};
use status::{
    Code, DelegateKey, Problem, Severity, Status, diagnose_registered_keys,
    diagnose_unused_companion, manual,
};
use tezos::{ChainId, Level, PublicKeyHash};

use super::finding::{Finding, LocalCode};
use super::report::Report;
use super::{permissions, signers};
use crate::Result;
use crate::local::AdminClient;
use crate::local::machine::Machine;
use crate::local::octez::Survey;
use crate::local::old_signer::{self, DetectedSigner, LocalNode, Scan};
use crate::ui::Progress;

pub(crate) async fn check(report: &mut Report, machine: &Machine, status: &Status) -> Result<()> {
    let _progress = Progress::start("Checking the chain and searching for other signers");
    let config = machine.config()?;
    let node = machine.admin_client()?;
    report.set_headline(status.signing.clone());

    // Without current state, further checks would only report side effects. And if the cluster has
    // deferred to another signer, their advice would bring it back into conflict.
    let mut problems = status.problems();
    if status.is_from_supported_version()
        && has_current_state(status)
        && !status.has_deferred_to_other_signer()
    {
        let keys = node.keys().await?;
        let cluster = Cluster {
            machine,
            config,
            node,
            status,
            keys,
        };
        permissions::check(report, &cluster.keys);
        cluster.check_chain(report, &mut problems).await;
        cluster.check_local_signers(report).await;
        check_drills(report, status);
    }

    let (serious, hints): (Vec<_>, Vec<_>) = problems
        .into_iter()
        .map(Finding::from)
        .partition(Finding::fails_check);
    report.record("the cluster reports no problems", serious);
    report.extend(hints);
    Ok(())
}

/// Returns whether there is a leader, and no known problem keeps this node behind it.
fn has_current_state(status: &Status) -> bool {
    let applied = |id| {
        status
            .nodes
            .iter()
            .find(|node| Some(node.id) == id)?
            .applied
    };
    let is_behind_leader = applied(status.me) < applied(status.leader);
    let blocks_replication = |problem: &Problem| {
        matches!(
            problem.code,
            Code::NewAddress | Code::LinkCut | Code::DiskHangs | Code::NodeBehind
        )
    };
    let is_cut_off = is_behind_leader && status.problems().iter().any(blocks_replication);
    status.leader.is_some() && !is_cut_off
}

struct Cluster<'a> {
    machine: &'a Machine,
    config: Config,
    node: AdminClient,
    status: &'a Status,
    keys: KeyReports,
}

impl Cluster<'_> {
    async fn check_chain(&self, report: &mut Report, problems: &mut Vec<Problem>) {
        let Some(octez_node) = &self.config.octez_node else {
            return;
        };
        if self.keys.enabled().is_empty() {
            return;
        }

        match self.compare_with_chain(report, octez_node, problems).await {
            Ok(()) => report.record("octez-node is reachable and synced", None),
            // The node has probably reported the same failure.
            Err(_) if problems.iter().any(|problem| problem.code == Code::Setting) => {}
            Err(error) => {
                let diagnosis = format!("Cannot check your keys against the chain: {error}");
                report.add(Finding::new(
                    LocalCode::ChainUnavailable,
                    Severity::Later,
                    diagnosis,
                ));
            }
        }
    }

    async fn compare_with_chain(
        &self,
        report: &mut Report,
        octez_node: &OctezNode,
        problems: &mut Vec<Problem>,
    ) -> Result<()> {
        let (chain, _) = octez_node.head().await?;

        if let Some(baker) = self.config.baker {
            // The node fetches the delegate's keys only every few minutes.
            let registered = octez_node.delegate_keys(baker).await?;
            self.compare_with_registration(baker, &registered, chain, problems);
        }
        self.check_attestations(report, octez_node, chain).await
    }

    fn compare_with_registration(
        &self,
        baker: PublicKeyHash,
        registered: &[DelegateKey],
        chain: ChainId,
        problems: &mut Vec<Problem>,
    ) {
        let phase = self.keys.phase(baker, registered);
        let enrolled = |hash| {
            self.keys
                .enrolled(hash)
                .map(|key| (key.enabled, &key.policy))
        };
        let mut needed = diagnose_registered_keys(
            baker,
            registered,
            phase,
            chain,
            enrolled,
            &self.status.rivals,
        );
        needed.extend(self.unregistered_companions(baker, registered, chain));
        problems.retain(|problem| {
            let is_registered = registered.iter().any(|key| Some(key.hash) == problem.key);
            !(problem.code == Code::CompanionUnregistered && is_registered)
        });

        // Skip the keys for which the node already reports a serious problem.
        needed.retain(|new| {
            !problems
                .iter()
                .any(|known| known.key == new.key && known.severity <= Severity::Soon)
        });
        problems.extend(needed);
    }

    fn unregistered_companions(
        &self,
        baker: PublicKeyHash,
        registered: &[DelegateKey],
        chain: ChainId,
    ) -> Vec<Problem> {
        let is_unused_companion = |hash: &&PublicKeyHash| {
            self.keys.enrolled(**hash).is_some_and(|key| {
                key.policy.role == KeyRole::Companion
                    && key.policy.chains.first_level(chain).is_some()
                    && key.watermarks.iter().all(|watermark| watermark.closed)
            })
        };

        let enabled = BTreeSet::from_iter(self.keys.enabled());
        enabled
            .iter()
            .filter(is_unused_companion)
            .filter_map(|hash| diagnose_unused_companion(*hash, baker, registered, &enabled))
            .collect()
    }

    /// Looks for an attestation above the watermarks, which only another signer can make (R24).
    async fn check_attestations(
        &self,
        report: &mut Report,
        octez_node: &OctezNode,
        chain: ChainId,
    ) -> Result<()> {
        let (view, search) = octez_node.view(&self.keys.enabled()).await;

        // Fetch the watermarks after reading the chain, so that they cover all that we had signed.
        let export = self.node.watermarks().await?;
        // Unconfirmed watermarks may lag, which would make our own attestation look foreign.
        if !export.confirmed {
            return Ok(search?);
        }

        let foreign = export.keys.iter().filter_map(|key| {
            let level = view.attested.get(&key.public_key_hash)?.level;
            let mut watermarks = key.enrolled.watermarks.iter();
            let is_ours =
                watermarks.any(|watermark| watermark.chain == chain && watermark.level >= level);
            (!is_ours).then(|| foreign_attestation(key.public_key_hash, level))
        });
        report_attestations(report, foreign.collect(), search.map_err(Into::into))
    }

    async fn check_local_signers(&self, report: &mut Report) {
        // An exposed upstream signer is already listed, and the search would only find it again.
        if self
            .keys
            .signers
            .iter()
            .any(|signer| diagnose_exposure(signer).is_some())
        {
            return;
        }

        // Only a packaged node also considers containers that hide both their wallet and ports.
        let Survey {
            mut programs,
            unidentified_signers,
            gaps,
            unlisted,
            ..
        } = Survey::run(self.machine.is_service());
        programs.retain(|program| !program.is_one_of(&self.machine.upstream_signers()));
        let local_node = LocalNode::running(&self.config, &self.keys);
        // Unlike key activation, a check takes no old signer addresses from the operator.
        let named_signers = &[];
        let mut detected_signers =
            old_signer::search(&programs, named_signers, &self.keys.enabled(), &local_node).await;
        // The baker needs its previous signer for now, so advice to stop it needs evidence.
        if self.status.is_migrating() {
            detected_signers.retain(|signer| {
                matches!(
                    signer,
                    DetectedSigner::ServesKey(..) | DetectedSigner::HasKeyInWallet(..)
                )
            });
        }

        let scan = Scan::from_detected(&detected_signers, named_signers);
        for doubt in scan.dormant_signers.iter().chain(&scan.possible_signers) {
            report.note(format!("Note: {doubt}."));
        }
        let finding = match scan.conflicting_signers.first() {
            Some(danger) => Some(Finding::new(LocalCode::OldSigner, Severity::Stake, danger)),
            None => self.most_serious_signer(&detected_signers),
        };
        report.record_search(
            "no other signer with your keys was found on this host",
            finding
                .map(|finding| self.with_device_advice(finding))
                .into_iter()
                .chain(unidentified_signers.iter().map(signers::unidentified))
                .chain(unlisted.iter().map(Finding::unlisted)),
            &gaps,
        );
    }

    fn most_serious_signer(&self, detected_signers: &[DetectedSigner<'_>]) -> Option<Finding> {
        let findings = detected_signers.iter().filter_map(|detected| {
            let mut finding = signers::finding(detected)?;
            // A packaged node has its machine to itself, so a running signer fails the check there,
            // even if its keys are unknown.
            let is_running = detected
                .program()
                .is_some_and(|signer| signer.pid.is_some());
            if is_running && self.machine.is_service() {
                finding.problem.severity = finding.problem.severity.min(Severity::Later);
            }
            Some(finding)
        });
        findings.min_by_key(|finding| finding.problem.severity)
    }

    /// If this node lacks a key that its peers keep in devices, the signer may be meant for its
    /// own.
    fn with_device_advice(&self, finding: Finding) -> Finding {
        let lacks_device = self
            .keys
            .keys
            .iter()
            .any(|key| !key.loaded && self.status.is_in_device(&key.public_key_hash));
        if !lacks_device {
            return finding;
        }

        let step = match self.keys.signers.first() {
            Some(address) => format!("configure it to listen only at {address}"),
            None => format!(
                "move it as described in {}, and run `quorate setup --signer ADDRESS`",
                manual::page("hardware-signers")
            ),
        };
        let mut fix = format!("If that signer serves this node's device, keep it: {step}.");
        if !finding.problem.fix.is_empty() {
            fix = format!("{fix} Otherwise:\n{}", finding.problem.fix);
        }
        finding.with_fix(fix)
    }
}

/// A search that failed halfway is no pass, but what it found still counts.
fn report_attestations(
    report: &mut Report,
    foreign: Vec<Finding>,
    search: Result<()>,
) -> Result<()> {
    if search.is_ok() {
        report.record(
            "the last minute of the chain shows no other signer",
            foreign,
        );
    } else {
        report.extend(foreign);
    }
    search
}

fn foreign_attestation(key: PublicKeyHash, level: Level) -> Finding {
    let diagnosis = format!("Another signer has attested level {level} with {key}");
    Finding::cluster(Code::OtherSigner, Severity::Stake, diagnosis).with_command(
        "You could be slashed for double signing. Unless you have just stopped that signer, run \
         this now",
        format!("quorate key disable {key}"),
    )
}

fn check_drills(report: &mut Report, status: &Status) {
    // A drill tests failover, which a single node doesn't have.
    if status.nodes.len() < 2 {
        return;
    }

    let history = status.nodes.iter().map(|node| match node.drill_age_s {
        Some(age_s) => format!("{} {} ago", node.name, duration(age_s)),
        None => format!("{} never", node.name),
    });
    report.note(format!(
        "Last successful `quorate drill`: {}.",
        join_with_and(history)
    ));

    for node in status.nodes.iter().filter(|node| node.drill_failed) {
        let name = &node.name;
        let diagnosis =
            format!("The last drill on {name} failed, so baking may stop if that node goes down");
        report.add(
            Finding::new(LocalCode::DrillFailed, Severity::Later, diagnosis).with_command(
                format!(
                    "Run `quorate check` on the baker host. Once it passes, run this on {name}"
                ),
                "quorate drill",
            ),
        );
    }
}

#[cfg(test)]
mod tests {
    use node::exit::ExitError;

    use super::*;

    #[test]
    fn a_failed_search_never_passes_but_reports_what_it_found() {
        let key = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx".parse().unwrap();
        let finding = foreign_attestation(key, Level::new(7).unwrap());

        for (foreign, has_finding) in [(vec![finding], true), (Vec::new(), false)] {
            let mut report = Report::default();
            let search = Err(ExitError::failed("timed out"));
            report_attestations(&mut report, foreign, search).unwrap_err();

            assert_eq!(report.outcome().is_err(), has_finding);
            assert_eq!(report.to_json()["passed"], serde_json::json!([]));
        }
    }
}

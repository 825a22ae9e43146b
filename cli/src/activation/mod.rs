//! The preflight check that runs before any key is enrolled, enabled or recovered.
//!
//! A cluster's watermarks can't protect against a second signer with the same key. So every command
//! that activates a key first looks for [hazards](Hazard), and `policy.rs` decides whether to
//! refuse, ask or warn.
//!
//! **Invariant:** only a [`Clearance`] can enroll or enable a key, and only [`Preflight::clear`]
//! creates one.
//!
//! A command creates a `Preflight`, and calls `clear` or `clear_with_prompt` as late as it can,
//! because a `Clearance` never expires by itself. The `check_*` methods and `signature_to_wait_for`
//! run only a part of the check, and grant nothing. Even a clearance doesn't prove that there is no
//! other signer: one on another machine usually shows only through its attestations.

mod hazard;
mod policy;
mod probes;

use std::time::Duration;

use node::config::Config;
use node::exit::ExitError;
use node::octez_node::OctezNode;
use raft_store::replica::Committed;
use rules::command::OperatorCommand;
use tezos::PublicKeyHash;
use tokio::time::timeout;

pub(crate) use self::hazard::Hazard;
pub(crate) use self::policy::EntryPoint;
use self::policy::{Operator, Response};
use crate::Result;
use crate::local::old_signer::{self, LocalNode, OldSigner};
use crate::local::{AdminClient, activated_key};
use crate::recovery::OldCluster;
use crate::ui::{Progress, Prompt, output};

/// How long a key command waits for the chain. The result can only be a warning, and during a
/// gapless migration the baker has no signer while we wait.
const ADVISORY_CHAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The preflight check of one command. It remembers what the operator has accepted, so it can
/// safely run repeatedly.
pub(crate) struct Preflight {
    node: AdminClient,
    config: Config,
    entry_point: EntryPoint,
    operator: Operator,
    octez_nodes: Vec<OctezNode>,
    named_signers: Vec<OldSigner>,
    old_cluster: Option<OldCluster>,
    acknowledged: Vec<Hazard>,
}

impl Preflight {
    /// Prepares the check for the node with this configuration.
    pub(crate) fn new(config: &Config, entry_point: EntryPoint, prompt: Prompt) -> Result<Self> {
        Ok(Self {
            node: AdminClient::new(&config.admin_socket(), config.times.operator_deadline)?,
            config: config.clone(),
            entry_point,
            operator: if prompt.is_attended() {
                Operator::Present
            } else {
                Operator::Absent
            },
            octez_nodes: config.octez_node.iter().cloned().collect(),
            named_signers: Vec::new(),
            old_cluster: None,
            acknowledged: Vec::new(),
        })
    }

    /// Reads the chain through these octez-nodes, if there are any, instead of the configured one.
    pub(crate) fn with_octez_nodes(mut self, octez_nodes: &[OctezNode]) -> Self {
        if !octez_nodes.is_empty() {
            self.octez_nodes = octez_nodes.to_vec();
        }
        self
    }

    /// Also requires these signers to be off, wherever they run.
    pub(crate) fn with_old_signers(mut self, signers: &[OldSigner]) -> Self {
        self.named_signers = signers.to_vec();
        self
    }

    /// Also requires the nodes of this cluster to be off.
    pub(crate) fn recovering(mut self, old_cluster: &OldCluster) -> Self {
        self.old_cluster = Some(old_cluster.clone());
        self
    }

    /// Looks for every hazard, and returns permission to activate the keys unless one of them
    /// forbids it.
    pub(crate) async fn clear(&mut self, keys: &[PublicKeyHash]) -> Result<Clearance> {
        loop {
            let hazards = self.collect_hazards(keys).await?;
            let has_asked = self.resolve(hazards)?;

            // A question can stay open for hours, so the findings from before it are stale.
            if !has_asked {
                return Ok(Clearance {
                    keys: keys.to_vec(),
                });
            }
        }
    }

    /// Runs the check around a command's confirmation prompt: before it, so that the operator sees
    /// the warnings, and again after it, in case a signer was started in the meantime.
    pub(crate) async fn clear_with_prompt(
        &mut self,
        keys: &[PublicKeyHash],
        confirm: impl AsyncFnOnce() -> Result<()>,
    ) -> Result<Clearance> {
        let clearance = self.clear(keys).await?;
        confirm().await?;

        match self.operator {
            Operator::Present => self.clear(keys).await,
            Operator::Absent => Ok(clearance),
        }
    }

    /// Checks only for other clusters, so that a guided command can stop before it asks for a
    /// secret key.
    pub(crate) async fn check_other_clusters(&mut self, keys: &[PublicKeyHash]) -> Result<()> {
        let hazards = self.cluster_hazards(keys).await?;
        self.resolve(hazards)?;
        Ok(())
    }

    /// Checks only for old signers, before a command starts a stopped node. Starting the node can
    /// restore the quorum, and with it the signing. Signatures on the chain mean nothing here, as
    /// they may be the cluster's own.
    pub(crate) async fn check_before_start(&mut self) -> Result<()> {
        let node = LocalNode::stopped(&self.config);
        let hazards = self.signer_hazards(&node.keys, &node).await;
        self.resolve(hazards)?;
        Ok(())
    }

    /// Checks only for old signers, before reconnecting the peers restores the quorum.
    pub(crate) async fn check_before_reconnect(&mut self) -> Result<()> {
        let reports = self.node.keys().await?;
        let node = LocalNode::running(&self.config, &reports);
        let hazards = self.signer_hazards(&reports.enabled(), &node).await;
        self.resolve(hazards)?;
        Ok(())
    }

    /// Checks only the chain, for a guided command that can wait for the old signer to stop. If an
    /// operator is there to stop it, a recent signature is returned rather than refused.
    pub(crate) async fn signature_to_wait_for(
        &mut self,
        keys: &[PublicKeyHash],
    ) -> Result<Option<Hazard>> {
        let hazards = self.chain_hazards(keys).await;
        let signature = hazards
            .iter()
            .find(|hazard| matches!(hazard, Hazard::RecentSignature { .. }));
        if signature.is_some() && self.operator == Operator::Present {
            return Ok(signature.cloned());
        }

        self.resolve(hazards)?;
        Ok(None)
    }

    /// Returns all hazards. The chain comes last, because the other findings can name the signer
    /// behind a signature.
    async fn collect_hazards(&self, keys: &[PublicKeyHash]) -> Result<Vec<Hazard>> {
        let _progress = Progress::start("Checking for other signers");
        let mut hazards = self.cluster_hazards(keys).await?;
        if keys.is_empty() {
            return Ok(hazards);
        }

        let node = LocalNode::running(&self.config, &self.node.keys().await?);
        hazards.extend(self.signer_hazards(keys, &node).await);
        hazards.extend(self.chain_hazards(keys).await);
        Ok(hazards)
    }

    async fn signer_hazards(&self, keys: &[PublicKeyHash], node: &LocalNode) -> Vec<Hazard> {
        let _progress = Progress::start("Checking for other signers");
        let scan = old_signer::scan(&self.named_signers, keys, node).await;
        let doubts = scan
            .possible_signers
            .into_iter()
            .map(Hazard::UnknownListener);
        scan.conflicting_signers
            .into_iter()
            .map(Hazard::OldSigner)
            .chain(doubts)
            .collect()
    }

    async fn cluster_hazards(&self, keys: &[PublicKeyHash]) -> Result<Vec<Hazard>> {
        let _progress = Progress::start("Checking for other clusters");
        let status = self.node.status().await?;

        let mut hazards = Vec::new();
        if let Some(old_cluster) = &self.old_cluster {
            hazards.extend(probes::old_nodes(old_cluster, &status).await);
        }
        hazards.extend(probes::announcements(&status, keys));
        Ok(hazards)
    }

    async fn chain_hazards(&self, keys: &[PublicKeyHash]) -> Vec<Hazard> {
        // Running without an octez-node is a valid choice, but during a recovery the operator
        // should know what it costs.
        if self.octez_nodes.is_empty() && self.old_cluster.is_some() {
            return vec![Hazard::OctezNodeUnavailable(
                "no octez-node is configured".to_owned(),
            )];
        }

        let _progress = Progress::start("Checking the chain for recent signatures");
        let mut hazards = Vec::new();
        for octez_node in &self.octez_nodes {
            let probe = probes::chain(octez_node, keys);
            let hazard = match self.entry_point {
                EntryPoint::KeyCommand => timeout(ADVISORY_CHAIN_TIMEOUT, probe)
                    .await
                    .unwrap_or_else(|_elapsed| {
                        Some(Hazard::BlocksUnreadable(format!(
                            "{} did not respond in time",
                            octez_node.name()
                        )))
                    }),
                EntryPoint::ManualRecovery | EntryPoint::Guided | EntryPoint::Restart => {
                    probe.await
                }
            };
            hazards.extend(hazard);
        }
        hazards
    }

    /// Refuses, asks or warns as the policy says. Returns whether it asked the operator a question.
    ///
    /// All hazards are tested for a refusal first, so that the operator isn't asked a question
    /// whose answer can't help. Skipping the acknowledged ones is what ends the loop in `clear`.
    fn resolve(&mut self, hazards: Vec<Hazard>) -> Result<bool> {
        if let Some(hazard) = hazards
            .iter()
            .find(|hazard| self.response_to(hazard) == Response::Refuse)
        {
            return Err(ExitError::failed(hazard.refusal()));
        }

        let mut has_asked = false;
        for hazard in hazards {
            if self.acknowledged.iter().any(|known| hazard.repeats(known)) {
                continue;
            }

            output::danger(&hazard.warning());
            if self.response_to(&hazard) == Response::Confirm {
                self.confirm(&hazard)?;
                has_asked = true;
            }
            self.acknowledged.push(hazard);
        }
        Ok(has_asked)
    }

    fn confirm(&self, hazard: &Hazard) -> Result<()> {
        let declined = if self.entry_point == EntryPoint::Restart {
            "the node was not started. Resolve the warning above, and run this command again.\n\
             Answer yes only if this cluster has no enrolled key yet (`setup` enrolls one for \
             you).\n\
             If you are not sure, stop the other signer first."
                .to_owned()
        } else {
            format!("no key was enrolled, because {hazard}.")
        };
        Prompt::interactive_only().require(
            "Running two signers with the same key can get you slashed. Continue anyway?",
            &declined,
        )
    }

    const fn response_to(&self, hazard: &Hazard) -> Response {
        policy::respond(hazard, self.entry_point, self.operator)
    }
}

/// Permission to activate certain keys, which have just passed the preflight check.
#[derive(Debug)]
pub(crate) struct Clearance {
    keys: Vec<PublicKeyHash>,
}

impl Clearance {
    /// Commits a command, which may enroll or enable one of the cleared keys.
    #[expect(
        clippy::disallowed_methods,
        reason = "this is the one place that activates keys"
    )]
    pub(crate) async fn propose(
        &self,
        node: &AdminClient,
        command: OperatorCommand,
    ) -> Result<Committed> {
        match activated_key(&command) {
            Some(key) if self.keys.contains(&key) => node.propose_unchecked(command).await,
            // `propose` rejects every activation, so a key that wasn't cleared fails here.
            Some(_) | None => node.propose(command).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use tezos::{Curve, SecretKey};

    use super::*;

    #[tokio::test]
    async fn only_a_cleared_key_is_sent_to_the_node_for_activation_r42() {
        let dir = tempfile::tempdir().unwrap();
        let node =
            AdminClient::new(&dir.path().join("admin.sock"), Duration::from_secs(1)).unwrap();
        let [cleared, other] = [(); 2].map(|()| {
            SecretKey::generate(Curve::Ed25519)
                .unwrap()
                .public_key()
                .hash()
        });
        let clearance = Clearance {
            keys: vec![cleared],
        };
        let enable = |key| OperatorCommand::Enable { key, generation: 1 };

        let without_clearance = node.propose(enable(cleared)).await.unwrap_err();
        assert!(
            without_clearance.message.contains("preflight"),
            "{without_clearance}"
        );

        let wrong_key = clearance.propose(&node, enable(other)).await.unwrap_err();
        assert!(wrong_key.message.contains("preflight"), "{wrong_key}");

        let sent = clearance.propose(&node, enable(cleared)).await.unwrap_err();
        assert!(sent.message.contains("the node is not running"), "{sent}");
    }
}

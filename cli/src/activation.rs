//! The preflight check, which runs before a command lets a key sign anything that it couldn't
//! sign before.
//!
//! A cluster's watermarks can't protect against a second signer with the same key. So every such
//! command first looks for [hazards](Hazard), and `policy.rs` decides whether to refuse, ask or
//! warn. The resulting [`Clearance`] then reviews the command's effect with `rules::change`.
//!
//! **Invariant:** apart from disabling it, a key can be changed only through a `Clearance`, and
//! only [`Preflight::clear`] creates one.
//!
//! A command creates a `Preflight`, and calls one of the `clear*` methods as late as it can,
//! because a `Clearance` never expires by itself. The `check_*` methods and `signature_to_wait_for`
//! run only a part of the check, and grant nothing. Even a clearance doesn't prove that there is no
//! other signer: one on another machine usually shows only through its attestations.

mod clearance;
mod hazard;
mod policy;
mod preview;
mod probes;

use std::time::Duration;

use node::admin::KeyReports;
use node::config::Config;
use node::exit::ExitError;
use node::octez_node::OctezNode;
use rules::change::{self, ChainViews, Effect, Evidence, Intent, Objection, Resume};
use rules::command::OperatorCommand;
use rules::state::State;
use tezos::{ChainId, PublicKeyHash};
use tokio::time::{Instant, sleep};

pub(crate) use self::clearance::Clearance;
use self::clearance::refuse_if_any;
pub(crate) use self::hazard::Hazard;
pub(crate) use self::policy::EntryPoint;
use self::policy::{Operator, Response};
use crate::Result;
use crate::key_policy::plan::to_state;
use crate::local::AdminClient;
use crate::local::old_signer::{self, LocalNode, OldSigner};
use crate::recovery::{OldCluster, unfinished};
use crate::ui::{Progress, Prompt, output};

/// How long a command waits for the chain to show whether the other signer has stopped. That
/// takes a little over a minute on Mainnet.
const OTHER_SIGNER_TIMEOUT: Duration = Duration::from_secs(90);

const CHAIN_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The preflight check of one command. It remembers what the operator has accepted, so it can
/// safely run repeatedly.
pub(crate) struct Preflight {
    node: AdminClient,
    config: Config,
    entry_point: EntryPoint,
    operator: Operator,
    intent: Intent,
    octez_nodes: Vec<OctezNode>,
    named_signers: Vec<OldSigner>,
    old_cluster: Option<OldCluster>,
    acknowledged: Vec<Hazard>,
    /// Whether the baker still needs a signer for other keys.
    expects_other_signer: bool,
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
            intent: Intent::default(),
            octez_nodes: config.octez_node.iter().cloned().collect(),
            named_signers: Vec::new(),
            old_cluster: None,
            acknowledged: Vec::new(),
            expects_other_signer: false,
        })
    }

    /// Sets what the operator has allowed the command to do.
    pub(crate) const fn with_intent(mut self, intent: Intent) -> Self {
        self.intent = intent;
        self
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

    /// Reports another signer only if it is known to have one of the keys. Advice to stop any other
    /// would stop the baker, which needs its current keys until the new ones are active.
    pub(crate) const fn beside_current_signer(mut self) -> Self {
        self.expects_other_signer = true;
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
        if !self.intent.is_recovery && !keys.is_empty() {
            unfinished::check_can_enroll(&self.config, &self.node.keys().await?, keys)?;
        }

        loop {
            let (hazards, chains) = self.collect_hazards(keys).await?;
            let has_asked = self.resolve(hazards)?;

            // A question can stay open for hours, so the findings from before it are stale.
            if !has_asked {
                return Ok(Clearance {
                    keys: keys.iter().copied().collect(),
                    chains,
                    monitored_chain: self.monitored_chain(keys).await,
                    intent: self.intent,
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

    /// Like [`Self::clear_with_prompt`], for commands that are known in advance. Their effect
    /// determines which keys to check, and whether there is any point in asking.
    ///
    /// An operator at the terminal is warned about a safety stop, and lifts it by confirming.
    pub(crate) async fn clear_commands(
        &mut self,
        reports: &KeyReports,
        commands: &[OperatorCommand],
        confirm: impl AsyncFnOnce() -> Result<()>,
    ) -> Result<Clearance> {
        let without_overrides = Intent {
            resume: self.intent.resume.min(Resume::InHandover),
            allows_far_ahead: false,
            ..self.intent
        };
        if self.operator == Operator::Present {
            self.intent.resume = Resume::OnPurpose;
        }

        let state = to_state(reports);
        let mut clearance = self
            .clear_effects(&rehearse(&state, commands), &state)
            .await?;
        let (effects, evidence) = self.review(&mut clearance, commands).await?;

        preview::warn_about_overrides(&clearance.objections(
            &effects,
            without_overrides,
            &evidence,
        ));
        for effect in &effects {
            preview::warn_if_handover_is_unverifiable(effect, &evidence);
            preview::show_first_levels(effect);
        }
        confirm().await?;

        match self.operator {
            Operator::Present => self.clear_effects(&effects, &state).await,
            Operator::Absent => Ok(clearance),
        }
    }

    /// Refuses commands to which there is an objection. Otherwise, returns their effects, and the
    /// evidence for which they have passed.
    ///
    /// Right after a signer's last attestation, the chain looks the same whether or not that signer
    /// has stopped. If that is the only objection, this waits for the next blocks to tell.
    pub(crate) async fn review(
        &self,
        clearance: &mut Clearance,
        commands: &[OperatorCommand],
    ) -> Result<(Vec<Effect>, Evidence)> {
        let _progress = Progress::countdown(
            "Waiting to see whether the other signer has stopped",
            OTHER_SIGNER_TIMEOUT,
        );
        let start = Instant::now();

        loop {
            // Read the keys after the chain, so that their watermarks cover our own attestations.
            let state = to_state(&self.node.keys().await?);
            let effects = rehearse(&state, commands);
            let evidence = clearance.evidence(&self.node, &effects).await?;

            let objections = clearance.objections(&effects, self.intent, &evidence);
            let is_undecided = !objections.is_empty()
                && objections
                    .iter()
                    .all(|(_, objection)| matches!(objection, Objection::StillAttesting { .. }));
            if !is_undecided || start.elapsed() >= OTHER_SIGNER_TIMEOUT {
                refuse_if_any(&objections)?;
                return Ok((effects, evidence));
            }

            sleep(CHAIN_POLL_INTERVAL).await;
            self.update_views(clearance, &effects, &state).await;
        }
    }

    async fn update_views(&self, clearance: &mut Clearance, effects: &[Effect], state: &State) {
        let keys: Vec<_> = clearance.keys.iter().copied().collect();
        for octez_node in &self.octez_nodes {
            // Blocks that we fail to read must not pass for blocks without an attestation.
            if let (mut view, Ok(())) = octez_node.view(&keys).await
                && octez_node
                    .search_handovers(effects, state, &mut view)
                    .await
                    .is_ok()
            {
                let known = clearance.chains.entry(octez_node.chain()).or_default();
                known.merge(view);
            }
        }
    }

    /// Returns the chain on which the nodes would watch an observation period of these keys.
    async fn monitored_chain(&self, keys: &[PublicKeyHash]) -> Option<ChainId> {
        let chain = self.config.monitored_chain().filter(|_| !keys.is_empty())?;
        why_unmonitored(&self.config, chain)
            .await
            .is_none()
            .then_some(chain)
    }

    async fn clear_effects(&mut self, effects: &[Effect], state: &State) -> Result<Clearance> {
        let opened: Vec<_> = effects
            .iter()
            .filter(|effect| effect.opens_anything())
            .map(|effect| effect.key)
            .collect();
        let mut clearance = self.clear(&opened).await?;

        let _progress = Progress::start("Comparing the new levels with the chain");
        for octez_node in &self.octez_nodes {
            let chain = octez_node.chain();
            if !effects.iter().any(|effect| effect.depends_on(chain)) {
                continue;
            }

            let result = match clearance.chains.get_mut(&chain) {
                Some(view) => {
                    let opened = octez_node.search_opened_levels(effects, view).await;
                    opened.and(octez_node.search_handovers(effects, state, view).await)
                }
                // There was no need to look for other signers, but the levels must fit the head.
                None => {
                    let (view, result) = octez_node.view(&[]).await;
                    clearance.chains.insert(chain, view);
                    result
                }
            };
            if let Err(error) = result {
                output::danger(&format!(
                    "cannot confirm these levels on the chain: {}",
                    error.message
                ));
            }
        }
        Ok(clearance)
    }

    /// Checks only for other clusters, so that a guided command can stop before it asks for a
    /// secret key.
    pub(crate) async fn check_other_clusters(&mut self, keys: &[PublicKeyHash]) -> Result<()> {
        let hazards = self.cluster_hazards(keys).await?;
        self.resolve(hazards)?;
        Ok(())
    }

    /// Checks only for signers that will start again, before the operator vouches that none will.
    pub(crate) async fn check_dormant_signers(&mut self, keys: &[PublicKeyHash]) -> Result<()> {
        let node = LocalNode::running(&self.config, &self.node.keys().await?);
        let mut hazards = self.signer_hazards(keys, &node).await;
        hazards.retain(|hazard| matches!(hazard, Hazard::DormantSigner(_)));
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
        let (hazards, _) = self.read_chains(keys).await?;
        let signature = hazards
            .iter()
            .find(|hazard| matches!(hazard, Hazard::RecentSignature { .. }));
        if signature.is_some() && self.operator == Operator::Present {
            return Ok(signature.cloned());
        }

        self.resolve(hazards)?;
        Ok(None)
    }

    /// Returns all hazards, and what was seen of the chains. Those come last, because the other
    /// findings can name the signer behind a signature.
    async fn collect_hazards(&self, keys: &[PublicKeyHash]) -> Result<(Vec<Hazard>, ChainViews)> {
        let _progress = Progress::start("Checking for other signers");
        let mut hazards = self.cluster_hazards(keys).await?;
        if keys.is_empty() {
            return Ok((hazards, ChainViews::new()));
        }

        let node = LocalNode::running(&self.config, &self.node.keys().await?);
        hazards.extend(self.signer_hazards(keys, &node).await);
        let (chain_hazards, chains) = self.read_chains(keys).await?;
        hazards.extend(chain_hazards);
        Ok((hazards, chains))
    }

    async fn signer_hazards(&self, keys: &[PublicKeyHash], node: &LocalNode) -> Vec<Hazard> {
        let _progress = Progress::start("Checking for other signers");
        let scan = old_signer::scan(&self.named_signers, keys, node).await;

        let mut hazards =
            Vec::from_iter(scan.conflicting_signers.into_iter().map(Hazard::OldSigner));
        hazards.extend(scan.dormant_signers.into_iter().map(Hazard::DormantSigner));
        if !self.expects_other_signer {
            hazards.extend(
                scan.possible_signers
                    .into_iter()
                    .map(Hazard::UnknownListener),
            );
        }
        hazards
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

    async fn read_chains(&self, keys: &[PublicKeyHash]) -> Result<(Vec<Hazard>, ChainViews)> {
        let mut hazards = Vec::new();
        // Running without an octez-node is a valid choice, but during a recovery the operator
        // should know what it costs.
        if self.octez_nodes.is_empty() && self.old_cluster.is_some() {
            hazards.push(Hazard::OctezNodeUnavailable(
                "no octez-node is configured".to_owned(),
            ));
        }

        let _progress = Progress::start("Checking the chain for recent signatures");
        let mut chains = ChainViews::new();
        for octez_node in &self.octez_nodes {
            let (view, result) = octez_node.view(keys).await;
            // Read the keys after the chain, so that their watermarks cover our own attestations. Only a
            // key command may ignore those: to a recovery, they show that the old cluster is alive.
            let state = if self.entry_point == EntryPoint::KeyCommand {
                to_state(&self.node.keys().await?)
            } else {
                State::default()
            };

            let chain = octez_node.chain();
            hazards.extend(probes::chain(chain, &view, result.err(), &state));
            chains.entry(chain).or_default().merge(view);
        }
        Ok((hazards, chains))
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

/// Returns why the chain monitor wouldn't watch an observation period on `chain`, if it wouldn't. It
/// always uses the octez-node in `node.toml`, whichever one a command is given.
pub(crate) async fn why_unmonitored(config: &Config, chain: ChainId) -> Option<String> {
    let Some(octez_node) = config
        .octez_node
        .as_ref()
        .filter(|node| node.chain() == chain)
    else {
        return Some(format!("there is no `octez_node` for {chain} in node.toml"));
    };

    let _progress = Progress::start("Checking the nodes' octez-node");
    octez_node.head().await.err().map(|error| error.message)
}

/// Commands that the rules refuse have no effect. Committing them reports the refusal.
fn rehearse(state: &State, commands: &[OperatorCommand]) -> Vec<Effect> {
    change::rehearse(state, commands).unwrap_or_default()
}

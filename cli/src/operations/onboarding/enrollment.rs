//! Takes a baker's keys over from its old signer, for `quorate setup`, `key add` and `key rotate`.
//!
//! Enrolling a key commits its signing policy to the cluster, and lets it sign from a
//! [first level](Chains) above the chain head. Callers store the secrets and choose the authorized
//! keys first, so that the baker's downtime begins only when the old signer has to stop.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::slice;
use std::time::Duration;

use node::admin::KeyReports;
use node::octez_node::OctezNode;
use rules::command::{Edit, OperatorCommand};
use rules::state::{Chains, KeyRole, Policy, SignatureMode};
use status::{DelegateKey, manual};
use tezos::{Curve, Kind, OperationName, PublicKey, PublicKeyHash};
use tokio::time::sleep;

use super::authorized_keys;
use super::baker::Baker;
use super::secrets::{BackupKeys, KeySources};
use crate::activation::{EntryPoint, Hazard, Preflight};
use crate::local::machine::Machine;
use crate::local::octez::Survey;
use crate::local::old_signer::{self, DetectedSigner, LocalNode, stored_keys};
use crate::local::stopping::stop_instruction;
use crate::operations::key::observation_period::{first_level, require_monitor};
use crate::operations::key::parse::KeyRef;
use crate::operations::next_steps;
use crate::ui::{Progress, Prompt, Style, Text, output, terminal};
use crate::{Result, key_policy};

const CHAIN_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Roughly how long the preflight check considers a signature recent. Only the countdown uses this.
const QUIET_PERIOD: Duration = Duration::from_mins(1);

/// Keys that are being prepared for enrollment. The old signer can keep baking in the meantime.
///
/// Nothing enforces the order of the steps, which is:
///
/// 1. `store_keys` or `with_new_keys` settles which baking keys the later steps apply to.
/// 2. `choose_authorized_keys`. Skipping it would leave authentication off.
/// 3. `ask_if_old_signer_has_stopped` and, if it hasn't, `wait_for_old_signer`. A rotation skips
///    both, because its keys have no old signer.
/// 4. `enroll`, which runs the full preflight check regardless of the earlier answers.
pub(crate) struct PendingEnrollment<'a> {
    machine: &'a Machine,
    octez_node: OctezNode,
    /// The baker, with only the keys to enroll.
    baker: Baker,
    /// Whether the keys have yet to be registered, and so won't sign for days.
    has_new_keys: bool,
    /// All of the baker's keys on the chain. Consensus keys come before companion keys, and active
    /// ones before pending ones.
    registered: Vec<DelegateKey>,
    authorized_keys: Vec<PublicKey>,
    preflight: Preflight,
    prompt: Prompt,
}

impl<'a> PendingEnrollment<'a> {
    /// Starts with those of the baker's keys that aren't enrolled yet.
    pub(super) async fn new(
        machine: &'a Machine,
        octez_node: OctezNode,
        mut baker: Baker,
        prompt: Prompt,
    ) -> Result<Self> {
        let reports = machine.admin_client()?.keys().await?;
        let registered = baker.keys.clone();
        baker
            .keys
            .retain(|key| reports.enrolled(key.hash).is_none());

        let preflight = Preflight::new(&machine.config()?, EntryPoint::Guided, prompt)?
            .with_octez_nodes(slice::from_ref(&octez_node));
        Ok(Self {
            machine,
            octez_node,
            baker,
            has_new_keys: false,
            registered,
            authorized_keys: Vec::new(),
            preflight,
            prompt,
        })
    }

    /// Switches to keys that the chain doesn't list yet. The caller must store them.
    pub(super) fn with_new_keys(mut self, keys: Vec<DelegateKey>) -> Self {
        self.baker.keys = keys;
        self.has_new_keys = true;
        self.preflight = self.preflight.beside_current_signer();
        self
    }

    pub(super) fn hashes(&self) -> Vec<PublicKeyHash> {
        self.baker.hashes()
    }

    /// Obtains the secret keys, after checking that they can be enrolled.
    pub(super) async fn store_keys(&mut self, sources: &KeySources) -> Result<()> {
        self.preflight.check_other_clusters(&self.hashes()).await?;
        if !self.baker.keys.is_empty() {
            require_monitor(&self.machine.config()?, self.octez_node.chain()).await?;
        }
        if sources.signer.is_none() {
            self.warn_about_manager_key().await?;
        }

        sources
            .store(
                self.machine,
                &mut self.baker,
                &BackupKeys::default(),
                self.prompt,
            )
            .await
    }

    /// Returns the baker's keys that are already enabled, which the new keys inherit from.
    fn predecessors<'r>(
        &self,
        reports: &'r KeyReports,
    ) -> impl Iterator<Item = (PublicKeyHash, &'r Policy)> {
        self.registered.iter().filter_map(|key| {
            let enrolled = reports.enrolled(key.hash).filter(|key| key.enabled)?;
            Some((key.hash, &enrolled.policy))
        })
    }

    async fn warn_about_manager_key(&self) -> Result<()> {
        let manager = self.baker.address;
        let reports = self.machine.admin_client()?.keys().await?;
        if self.hashes().contains(&manager) && !reports.is_loaded(manager) {
            output::danger(&format!(
                "{manager} is your manager key, which controls all your funds, and a rotation \
                 can't revoke it. If you import it, anyone who steals or breaks into a node can \
                 take them. To keep it off the nodes, bake with new keys instead (see {}).",
                manual::page("key-rotation")
            ));
        }
        Ok(())
    }

    /// `given` has the values of `--authorized-key`. An explicit `none` is a `None` entry, which
    /// turns authentication off, whereas an empty slice leaves the choice to us.
    pub(super) async fn choose_authorized_keys(
        &mut self,
        given: &[Option<PublicKey>],
        secret_key_files: &[PathBuf],
    ) -> Result<()> {
        let reports = self.machine.admin_client()?.keys().await?;
        let named: Vec<_> = given.iter().flatten().cloned().collect();
        let threshold_key = self
            .hashes()
            .into_iter()
            .find(|key| reports.has_share(*key));

        self.authorized_keys = match threshold_key {
            // One such key decides for all of them, because they must accept the same authorized key.
            Some(key) if named.is_empty() => reports.share_authorized_keys(key).to_vec(),
            None if given.is_empty() => {
                let predecessors =
                    Vec::from_iter(self.predecessors(&reports).map(|(hash, _)| hash));
                authorized_keys::infer(
                    self.machine,
                    &reports,
                    &self.baker,
                    &predecessors,
                    secret_key_files,
                    self.prompt,
                )
                .await?
            }
            Some(_) | None => named,
        };
        authorized_keys::show(&self.authorized_keys);
        Ok(())
    }

    /// Returns whether both the chain and the operator say that the old signer has stopped.
    pub(crate) async fn ask_if_old_signer_has_stopped(&mut self) -> Result<bool> {
        let Some(signature) = self.preflight.signature_to_wait_for(&self.hashes()).await? else {
            self.preflight.check_dormant_signers(&self.hashes()).await?;
            return self.prompt.ask_yes_no(self.question());
        };

        output::paragraph(&format!(
            "\n{signature}\n\
             If that is your old signer, leave it running for now. If it is Quorate on another \
             machine, press Ctrl-C, and use the command that `quorate setup` prints there instead."
        ));
        Ok(false)
    }

    /// Tells the operator to stop the old signer, and waits until its signatures stop appearing on
    /// the chain.
    pub(crate) async fn wait_for_old_signer(&mut self) -> Result<()> {
        let commands = self.stop_commands().await?;
        output::paragraph("\nNow stop your baker, and then permanently disable the old signer.");
        if commands.is_empty() {
            output::command(
                "For instructions, run this on their host:",
                "quorate connect --show",
            );
        } else {
            output::eprint(&Text::new(Style::Command, commands));
        }

        output::paragraph("\nWaiting until the chain shows no signature for a minute.");
        self.wait_for_quiet_period().await?;

        // Whatever was typed during the wait is not an answer to the next question.
        if self.prompt.is_attended() {
            terminal::discard_input();
        }
        self.preflight.check_dormant_signers(&self.hashes()).await?;
        self.prompt.require(
            self.question(),
            "the key was not enrolled. Once the old signer is disabled, run this command again.",
        )
    }

    async fn wait_for_quiet_period(&mut self) -> Result<()> {
        let message = "Watching the chain";
        let progress = Progress::start(message);

        while let Some(signature) = self.preflight.signature_to_wait_for(&self.hashes()).await? {
            if let Hazard::RecentSignature { age_s, .. } = signature {
                progress.update(
                    message,
                    QUIET_PERIOD.checked_sub(Duration::from_secs(age_s)),
                );
            }
            sleep(CHAIN_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Enrolls all keys with the same first level.
    pub(crate) async fn enroll(mut self) -> Result<()> {
        let hashes = self.hashes();
        let clearance = self.preflight.clear(&hashes).await?;

        let _progress = Progress::start("Enrolling the keys");
        let chains = Chains::Listed([first_level(&self.octez_node).await?].into());
        // During `setup`, the cluster is created only now that every check has passed.
        self.machine.bootstrap_single().await?;
        let node = self.machine.admin_client()?;
        let reports = node.keys().await?;

        // Companion keys go first, because a resumed `setup` takes an enrolled consensus key to
        // mean that this step is done.
        self.baker
            .keys
            .sort_by_key(|key| key.role != KeyRole::Companion);
        let mut commands = Vec::new();
        for key in &self.baker.keys {
            let public_key = KeyRef::Hash(key.hash).find(&reports)?;
            let enrollment =
                key_policy::enrollment(public_key, chains.clone(), self.policy(key, &reports));
            commands.push(OperatorCommand::Enroll(Box::new(enrollment)));
        }

        // In a rotation, the nodes find the baker through its current key.
        let is_moving_in = self.predecessors(&reports).next().is_none();
        if is_moving_in && let Err(error) = node.name_baker(self.baker.address, &hashes).await {
            output::warning(&format!(
                "Quorate may be unable to watch your baker until these keys have attested: {error}"
            ));
        }

        clearance.commit(&node, commands).await?;
        let starting_soon: &[_] = if self.has_new_keys { &[] } else { &hashes };
        next_steps::finish_enrollment(self.machine, &self.octez_node, starting_soon).await
    }

    /// Builds a new key's policy from the defaults for its role, the settings that it inherits from
    /// a predecessor, and the chosen authorized keys.
    fn policy(&self, key: &DelegateKey, reports: &KeyReports) -> Edit {
        let mut policy = Edit {
            role: Some(key.role),
            ..Edit::default()
        };

        let can_sign_operations = match key.role {
            KeyRole::Baker => true,
            // A share means that this is a threshold key. Nodes never give a partial signature for
            // an operation, so that a compromised node can't move funds.
            KeyRole::Consensus => !reports.has_share(key.hash),
            KeyRole::Companion => false,
        };
        if can_sign_operations {
            // This allows `octez-client sign message`, which `quorate connect` uses as a test.
            policy.operations = Some([OperationName::FailingNoop].into());
        }

        // The roles must match, so that a manager key's right to move funds never passes to a
        // consensus key.
        let predecessor = self
            .predecessors(reports)
            .find(|(_, predecessor)| predecessor.role == key.role);
        if let Some((hash, predecessor)) = predecessor {
            let mut kinds = predecessor.kinds.clone();
            // Version 0.13.0 kept tz3 keys from baking, but their successors must not lose blocks too.
            if hash.curve() == Curve::P256 {
                kinds.insert(Kind::Block);
            }
            policy.kinds = Some(kinds);

            // `deterministic` isn't inherited, because it is safe only for some keystores. A
            // threshold key has no use for `recorded`, because its signatures never vary.
            if predecessor.signatures == SignatureMode::Recorded && !reports.has_share(key.hash) {
                policy.signatures = Some(SignatureMode::Recorded);
            }
            if can_sign_operations {
                // This replaces the default above, so the new key allows `failing_noop` only if its
                // predecessor does.
                policy.operations = Some(predecessor.operations.clone());
                policy.ballots = Some(predecessor.ballots.clone());
            }
        }

        policy.authorized_keys = Some(self.authorized_keys.clone());
        key_policy::add_defaults(&mut policy, key.hash, reports);
        policy
    }

    fn question(&self) -> &'static str {
        if self.machine.upstream_signers().is_empty() {
            "\nIf another signer uses this key, you can be slashed for double signing.\n\
             Is the old signer stopped, and will it stay off after a reboot?"
        } else {
            "\nYou can be slashed for double signing if a baker bypasses Quorate by using a copy \
             of this key, its device or another signer.\n\
             Have you ruled that out, even after a reboot?"
        }
    }

    /// Lists the commands that stop the local programs that use these keys, bakers first.
    async fn stop_commands(&self) -> Result<String> {
        let _progress = Progress::start("Looking for other signers");
        let keys = self.hashes();
        let programs = Survey::visible().programs;
        let node = LocalNode::running(
            &self.machine.config()?,
            &self.machine.admin_client()?.keys().await?,
        );

        // Guided commands have no signer addresses from the operator, hence the empty list.
        let detected_signers = old_signer::search(&programs, &[], &keys, &node).await;
        // A signer whose keys we can't read may serve only unrelated ones, such as a payout key, so
        // we don't tell the operator to stop it. The preflight check still reports it.
        let signers = detected_signers
            .iter()
            .filter(|detected| !matches!(detected, DetectedSigner::KeysUnreadable(_)))
            .filter_map(DetectedSigner::program);
        let bakers = programs
            .iter()
            .filter(|program| program.is_baker && (program.pid.is_some() || program.is_enabled))
            .filter(|baker| {
                stored_keys(baker)
                    .iter()
                    .flatten()
                    .any(|key| keys.contains(key))
            });

        // The set removes duplicates, and `false` sorts first.
        let commands: BTreeSet<_> = bakers
            .chain(signers)
            .map(|program| (!program.is_baker, stop_instruction(program)))
            .collect();
        Ok(commands.into_iter().map(|(_, command)| command).collect())
    }
}

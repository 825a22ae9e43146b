//! A cluster that reaches its SoftHSM tokens through a PKCS#11 shim, so that tests can inject
//! faults.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use cli::dev::config::Plan;
use cli::dev::process::NodeProcess;
use shim_faults::{FAULTS, FaultRule, FaultRules, MODULE, softhsm};
use tempfile::TempDir;
use test_kit::wait_for;
use tezos::{Curve, PublicKey};

use crate::support::world::{Outcome, PATIENCE, World, attestation, directory, plan};

/// The curves that PKCS#11 supports.
pub(crate) const CURVES: [Curve; 3] = [Curve::Ed25519, Curve::Secp256k1, Curve::P256];

/// A request that a fault rule affected.
pub(crate) struct AffectedRequest {
    /// The node with the rule.
    pub(crate) leader: u64,
    pub(crate) message: Vec<u8>,
    pub(crate) outcome: Outcome,
    pub(crate) took: Duration,
}

pub(crate) struct Shimmed {
    pub(crate) world: World,
    base: TempDir,
}

impl Shimmed {
    /// Starts a cluster. The nodes in `with_tokens` have the keys in tokens, and the others in
    /// files.
    pub(crate) async fn with(
        with_tokens: &[u64],
        curves: &[Curve],
        signatures: &'static str,
        settings: &'static str,
    ) -> Self {
        let base = directory();
        for id in with_tokens {
            // The directory must exist before the first call of the module.
            drop(FaultRules::new(faults(base.path(), *id)));
        }

        let use_shim = |node: &NodeProcess| {
            let softhsm = softhsm().unwrap();
            let faults = faults(base.path(), node.id());
            let variables =
                format!("{MODULE} = {softhsm:?}, {FAULTS} = {faults:?}, SOFTHSM2_CONF =");
            let shim = format!("module = {:?}", test_kit::shim());

            let text = fs::read_to_string(node.config()).unwrap();
            let text = text.replace(&format!("module = {softhsm:?}"), &shim);
            fs::write(node.config(), text.replace("SOFTHSM2_CONF =", &variables)).unwrap();
        };

        let plan = Plan {
            signatures: Some(signatures),
            settings,
            tokens: with_tokens.to_vec(),
            ..plan(curves)
        };
        let world = World::create(plan, use_shim).await;
        let shimmed = Self { world, base };

        // A token does not sign with a key that is set to `deterministic` signatures.
        if signatures != "deterministic" {
            shimmed.wait_for_hellos().await;
        }
        shimmed
    }

    /// Waits until every node knows that all nodes can sign with all keys. Before that, a leader
    /// without its token does not transfer leadership.
    pub(crate) async fn wait_for_hellos(&self) {
        let cluster = &self.world.cluster;
        for id in 1..=3 {
            let poll = || async {
                let status = cluster.status(id).await;
                let nodes = status.map_err(|error| error.to_string())?.facts.nodes;
                let signers: Vec<_> = nodes
                    .iter()
                    .filter(|node| {
                        let mut hashes = cluster.keys().iter().map(PublicKey::hash);
                        hashes.all(|hash| node.can_sign.get(&hash) == Some(&true))
                    })
                    .map(|node| node.id)
                    .collect();

                if signers.len() != 3 {
                    return Err(format!("node {id} reports that only {signers:?} can sign"));
                }
                Ok(())
            };
            wait_for("every node's key status", PATIENCE, poll)
                .await
                .unwrap();
        }
    }

    /// Starts a cluster with tokens on all nodes.
    pub(crate) async fn everywhere(curves: &[Curve]) -> Self {
        Self::with(&[1, 2, 3], curves, "auto", "").await
    }

    /// Adds a rule to the leader's module, and sends a request for a new level to the node that
    /// `through` selects. Tries again if the leader has changed meanwhile.
    pub(crate) async fn sign_with_fault(
        &mut self,
        name: &str,
        rule: &FaultRule,
        key: &PublicKey,
        through: fn(u64) -> u64,
    ) -> AffectedRequest {
        for _ in 0..5 {
            let leader = self.world.leader().await;
            let level_round = self.world.next_level_round();
            let faults = self.faults(leader);
            faults.add(name, rule);

            let message = attestation(key, level_round, 0);
            let started = Instant::now();
            let outcome = self.world.try_sign(&[through(leader)], key, &message).await;
            if faults.used(name) > 0 {
                return AffectedRequest {
                    leader,
                    message,
                    outcome,
                    took: started.elapsed(),
                };
            }

            faults.remove(name);
        }
        panic!("the rule {name} was never used");
    }

    /// Returns the fault rules for the module of a node.
    pub(crate) fn faults(&self, id: u64) -> FaultRules {
        FaultRules::new(faults(self.base.path(), id))
    }

    /// Checks that the shim had no errors.
    pub(crate) fn check_rules(&self) {
        for id in 1..=3 {
            let path = faults(self.base.path(), id);
            if path.exists() {
                assert_eq!(FaultRules::new(path).errors(), Vec::<String>::new());
            }
        }
    }
}

fn faults(base: &Path, id: u64) -> std::path::PathBuf {
    base.join(format!("faults-{id}"))
}

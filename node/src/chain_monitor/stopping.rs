//! Stops a key that another signer is using: first disables it, and then closes the level at which
//! that signer was seen.
//!
//! The level belongs in the log, where it has a quorum and a checksum, and reaches the backups.

use raft_store::audit::AuditEvent;
use raft_store::replica::Replica;
use rules::command::{ApplyOutcome, OperatorCommand, Refusal};
use rules::mutant::{self, Mutant};
use rules::names::Address;
use rules::state::EnrolledKey;
use status::OtherSignerProof;
use tezos::message::SignableMessage;
use tezos::{Kind, LevelRound, PublicKeyHash, Round};
use tokio::time::Instant;

use super::ChainMonitor;
use crate::cluster::{Cluster, after};
use crate::config::Times;
use crate::octez_node::mempool::MempoolPreattestation;

impl ChainMonitor {
    /// Disables a key if `find_proof` returns a message that only another signer can have signed.
    /// `shown_by` is the node that announced the message, or `None` if it came from the mempool.
    ///
    /// Returns `Some` if the proof was confirmed, whether or not the command then committed.
    pub(super) async fn disable_if_proven(
        &self,
        hash: PublicKeyHash,
        shown_by: Option<Address>,
        find_proof: impl Fn(&EnrolledKey) -> Option<MempoolPreattestation>,
        cluster: &Cluster,
        times: &Times,
    ) -> Option<()> {
        let replica = cluster.replica()?;
        let evaluate = || {
            let key = replica.state().keys.get(&hash).cloned()?;
            Some((find_proof(&key)?, key.generation))
        };

        // A deposed or newly elected leader may not know the latest grants, and could mistake the
        // cluster's own signature for proof. The first evaluation only saves a round trip in the
        // common case. The one that counts follows a quorum's confirmation of our state.
        evaluate()?;
        confirm_state(replica, after(cluster.request_timeout())).await?;
        let (MempoolPreattestation { message, signature }, generation) = evaluate()?;

        let LevelRound { level, round } = message.level_round();
        let proof = OtherSignerProof {
            chain: message.chain(),
            level,
            round,
            bytes: hex::encode(message.bytes()),
            signature: signature.clone(),
            at_s: cluster.now().as_secs(),
            // The generation that the key will have once it has been disabled.
            generation: generation.saturating_add(1),
            shown_by,
        };
        replica.auditor().emit(|| AuditEvent::OtherSigner {
            key: hash,
            bytes: message.bytes(),
            signature: &signature,
        });
        tracing::error!(
            key = %hash,
            %level,
            %round,
            bytes = proof.bytes,
            %signature,
            shown_by = proof.shown_by.as_deref(),
            "disabling this key because another signer is using it; run `quorate status` for \
             next steps"
        );

        self.disable_key(hash, proof.clone(), cluster, times).await;
        self.close_level(hash, &proof, cluster, times).await;
        Some(())
    }

    /// Records a confirmed proof and disables its key.
    ///
    /// An operator's command can commit first and take the generation. Its author didn't know about
    /// the proof, so the stop carries over to the next generation.
    async fn disable_key(
        &self,
        hash: PublicKeyHash,
        mut proof: OtherSignerProof,
        cluster: &Cluster,
        times: &Times,
    ) {
        let deadline = after(times.operator_deadline);
        loop {
            // Record the proof first, because the command can commit even if we never get a reply.
            self.records.add_proof(hash, proof.clone());
            let disable = OperatorCommand::Disable {
                key: hash,
                generation: proof.generation.saturating_sub(1),
            };

            let committed = cluster.propose(disable, deadline).await;
            match committed.map(|committed| committed.outcome) {
                Ok(ApplyOutcome::Applied { .. }) => return,
                Ok(ApplyOutcome::Refused(Refusal::Generation { actual, .. })) => {
                    if enrolled_key(hash, cluster).is_some_and(|key| !key.enabled) {
                        return;
                    }
                    proof.generation = actual.saturating_add(1);
                }
                outcome => {
                    tracing::error!(key = %hash, ?outcome, "the key may not be disabled yet");
                    return;
                }
            }
        }
    }

    /// Completes the stops whose level is still open, because their leader failed. Runs until aborted.
    pub(crate) async fn complete_stops(self, cluster: Cluster, times: Times) {
        let mut ticks = cluster.ticker().interval(times.witness_interval);
        loop {
            ticks.tick().await;
            if !cluster.view().borrow().is_leader {
                continue;
            }

            for (hash, proof) in self.records.proofs() {
                self.close_level(hash, &proof, &cluster, &times).await;
            }
        }
    }

    /// Closes the level of a proof, if its key is disabled.
    async fn close_level(
        &self,
        hash: PublicKeyHash,
        proof: &OtherSignerProof,
        cluster: &Cluster,
        times: &Times,
    ) {
        let deadline = after(times.operator_deadline);
        while let Some(key) = enrolled_key(hash, cluster)
            && let Some(command) = command_to_close(&key, proof)
        {
            let committed = cluster.propose(command, deadline).await;
            match committed.map(|committed| committed.outcome) {
                Ok(ApplyOutcome::Applied { .. }) => return,
                Ok(ApplyOutcome::Refused(Refusal::Generation { .. })) => {}
                outcome => {
                    tracing::warn!(key = %hash, ?outcome, "cannot close the other signer's level");
                    return;
                }
            }
        }
    }
}

fn enrolled_key(hash: PublicKeyHash, cluster: &Cluster) -> Option<EnrolledKey> {
    cluster.replica()?.state().keys.get(&hash).cloned()
}

/// Returns the command that closes the level of `proof` for a disabled key, unless it's closed.
///
/// **Invariant:** the level comes from bytes whose signature has just been verified. The proof may
/// be from a damaged file, and a watermark can never be lowered.
fn command_to_close(key: &EnrolledKey, proof: &OtherSignerProof) -> Option<OperatorCommand> {
    let bytes = hex::decode(&proof.bytes).ok()?;
    let SignableMessage::Consensus(message) =
        SignableMessage::decode(key.public_key.curve(), bytes).ok()?
    else {
        return None;
    };

    let chain = message.chain();
    let level = message.level_round().level;
    let is_closed = Kind::ALL
        .iter()
        .all(|kind| key.watermark(chain, *kind) >= Some(LevelRound::new(level, Round::MAX)));
    if key.enabled || is_closed || key.policy.chains.first_level(chain).is_none() {
        return None;
    }

    let signature = proof.signature.clone().normalized();
    key.public_key.verify(message.bytes(), &signature).ok()?;
    Some(OperatorCommand::RaiseWatermark {
        key: key.public_key.hash(),
        generation: key.generation,
        chain,
        kind: None,
        level,
    })
}

/// Waits until a quorum has confirmed that this node's state is current.
async fn confirm_state(replica: &Replica, deadline: Instant) -> Option<()> {
    if mutant::active(Mutant::OwnSignatureAccused) {
        return Some(());
    }
    replica.read_barrier(deadline).await.ok()
}

#[cfg(test)]
mod tests;

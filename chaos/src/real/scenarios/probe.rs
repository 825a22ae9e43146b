//! A baker that sends individual messages whose outcome a scenario can predict.

use std::sync::Arc;

use cli::dev::message::consensus;
use tezos::{Kind, Level, LevelRound, PublicKey, Round};

use crate::real::baker::{Baker, Decision};
use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::machine::NODES;
use crate::real::test_keys::{CHAIN, FIRST_LEVEL};

/// The probe's client number in the history. The load uses 1 and 2.
const PROBE_BAKER: u64 = 3;

/// Sends messages with a key that the load doesn't use, so nothing else advances its watermark.
pub(super) struct Probe {
    key: PublicKey,
    baker: Baker,
    round: u32,
}

impl Probe {
    /// Creates a cluster on new machines, with a load that uses every key except the probe's.
    pub(super) async fn create_cluster(
        context: &mut ScenarioContext,
    ) -> Result<Self, ScenarioError> {
        let keys = context.test_keys();
        let (probe_key, load_keys) = keys
            .split_last()
            .ok_or_else(|| ScenarioError::step("there is no key"))?;

        context.world_mut()?.form_cluster(1, &keys).await?;

        context.record_run_start(&keys);
        context.start_bakers(load_keys)?;
        context.wait_for_signatures(3).await?;

        Ok(Self {
            key: probe_key.public_key.clone(),
            baker: Baker::new(PROBE_BAKER, context.world()?, Arc::clone(&context.journal))?,
            round: 0,
        })
    }

    pub(super) const fn next_round(&mut self) {
        self.round = self.round.saturating_add(1);
    }

    /// Requests one of the current round's conflicting messages, first from `node`.
    pub(super) async fn expect_decision(
        &self,
        variant: u64,
        node: u64,
        expected: Decision,
    ) -> Result<(), ScenarioError> {
        let message = self.message(variant)?;
        let first = NODES.iter().position(|id| *id == node).unwrap_or_default();
        let decision = self
            .baker
            .request_until_decided(first, &self.key, &message)
            .await;
        if decision == expected {
            return Ok(());
        }
        Err(ScenarioError::step(format!(
            "probe message {variant} was {decision:?}, not {expected:?}"
        )))
    }

    /// Sends a single request to `node`, and returns whether it was signed.
    pub(super) async fn is_signed_by(
        &self,
        variant: u64,
        node: u64,
    ) -> Result<bool, ScenarioError> {
        let message = self.message(variant)?;
        Ok(self.baker.request_once(node, &self.key, &message).await)
    }

    fn message(&self, variant: u64) -> Result<Vec<u8>, ScenarioError> {
        let (level, round) = Level::new(FIRST_LEVEL)
            .zip(Round::new(self.round))
            .ok_or_else(|| ScenarioError::step("the probe's level or round is invalid"))?;
        let at = LevelRound::new(level, round);
        Ok(consensus(self.key.curve(), Kind::Block, CHAIN, at, variant))
    }
}

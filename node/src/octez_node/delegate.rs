//! RPCs for a delegate's rights and participation.
//!
//! Octez's default access list allows all of them except baking rights.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use status::{AttestationSlots, Cycle, DalSlots};
use tezos::{Level, PublicKeyHash};

use super::attestations::{lacks_metadata, signed_by};
use super::{HEAD, OctezError, OctezNode, deserialize_int64};

/// The head, and its place in the cycle.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct CyclePosition {
    pub(crate) level: Level,
    pub(crate) cycle: u32,
    /// The number of levels in this cycle before the head.
    pub(crate) cycle_position: u32,
}

impl CyclePosition {
    /// Returns the first level of the cycle.
    pub(crate) fn cycle_start(self) -> u32 {
        self.level.get().saturating_sub(self.cycle_position)
    }

    pub(crate) fn cycle(self) -> Cycle {
        Cycle {
            number: self.cycle,
            first_level: self.cycle_start(),
            length: None,
        }
    }

    /// Returns the block with the previous cycle's totals, which its last block has already reset.
    pub(crate) fn previous_totals_block(self) -> Option<Level> {
        Level::new(self.cycle_start().checked_sub(2)?)
    }

    /// Returns whether the head is the last block of its cycle.
    pub(crate) const fn ends_cycle(self, cycle_length: u32) -> bool {
        self.cycle_position.saturating_add(1) == cycle_length
    }
}

#[derive(Deserialize)]
struct Constants {
    blocks_per_cycle: u32,
}

#[derive(Deserialize)]
struct Mutez(#[serde(deserialize_with = "deserialize_int64")] u64);

#[derive(Deserialize)]
struct StakeConstants {
    minimal_stake: Mutez,
}

/// A delegate's attestations in the current cycle.
#[derive(Deserialize)]
pub(crate) struct AttestationCounts {
    pub(crate) missed_levels: u32,
    // A later protocol may change these, which must not keep us from counting the missed levels.
    #[serde(default)]
    expected_cycle_activity: Value,
    #[serde(default)]
    minimal_cycle_activity: Value,
    #[serde(default)]
    missed_slots: Value,
}

impl AttestationCounts {
    /// Returns `None` if a figure is missing.
    pub(crate) fn slots(&self) -> Option<AttestationSlots> {
        let number = |value: &Value| u32::try_from(value.as_u64()?).ok();

        let expected = number(&self.expected_cycle_activity)?;
        Some(AttestationSlots {
            expected,
            allowed: expected.checked_sub(number(&self.minimal_cycle_activity)?)?,
            missed: number(&self.missed_slots)?,
        })
    }
}

#[derive(Deserialize)]
struct DalCounts {
    delegate_attested_dal_slots: u32,
    delegate_attestable_dal_slots: u32,
    #[serde(default)]
    denounced: Value,
}

#[derive(Deserialize)]
struct Right {
    level: Level,
}

#[derive(Deserialize)]
struct Metadata {
    /// The key that signed the block. After round 0, another baker may have proposed the payload.
    /// This stays text, because other bakers can use types of keys that we don't know.
    baker_consensus_key: String,
}

impl OctezNode {
    /// Returns whether the chain has deactivated a delegate for inactivity.
    pub(crate) async fn is_deactivated(&self, delegate: PublicKeyHash) -> Result<bool, OctezError> {
        self.get(&format!("{HEAD}/context/delegates/{delegate}/deactivated"))
            .await
    }

    pub(crate) async fn cycle_position(&self) -> Result<CyclePosition, OctezError> {
        self.get(&format!("{HEAD}/helpers/current_level")).await
    }

    pub(crate) async fn cycle_length(&self) -> Result<u32, OctezError> {
        let constants: Constants = self.get(&format!("{HEAD}/context/constants")).await?;
        Ok(constants.blocks_per_cycle)
    }

    /// Returns the baking power in mutez that a delegate needs for rights.
    pub(crate) async fn minimal_baking_power(&self) -> Result<u64, OctezError> {
        let constants: StakeConstants = self.get(&format!("{HEAD}/context/constants")).await?;
        Ok(constants.minimal_stake.0)
    }

    /// Returns the baking power in mutez that a delegate would have if the cycle ended now.
    pub(crate) async fn baking_power(&self, delegate: PublicKeyHash) -> Result<u64, OctezError> {
        let path = format!("{HEAD}/context/delegates/{delegate}/baking_power");
        Ok(self.get::<Mutez>(&path).await?.0)
    }

    pub(crate) async fn attestation_counts(
        &self,
        delegate: PublicKeyHash,
    ) -> Result<AttestationCounts, OctezError> {
        self.get(&format!(
            "{HEAD}/context/delegates/{delegate}/participation"
        ))
        .await
    }

    /// Returns a delegate's attestations in its cycle when `block` was the head.
    pub(crate) async fn attestation_counts_at(
        &self,
        delegate: PublicKeyHash,
        block: Level,
    ) -> Result<AttestationCounts, OctezError> {
        self.get(&format!(
            "/chains/main/blocks/{block}/context/delegates/{delegate}/participation"
        ))
        .await
    }

    pub(crate) async fn missed_levels_at(
        &self,
        delegate: PublicKeyHash,
        block: Level,
    ) -> Result<u32, OctezError> {
        Ok(self
            .attestation_counts_at(delegate, block)
            .await?
            .missed_levels)
    }

    /// Returns a delegate's DAL slots as of `block`, which must belong to `cycle`.
    pub(crate) async fn dal_slots(
        &self,
        delegate: PublicKeyHash,
        block: Level,
        cycle: u32,
    ) -> Result<DalSlots, OctezError> {
        let path =
            format!("/chains/main/blocks/{block}/context/delegates/{delegate}/dal_participation");
        let counts: DalCounts = self.get(&path).await?;
        Ok(DalSlots {
            cycle,
            attested: counts.delegate_attested_dal_slots,
            attestable: counts.delegate_attestable_dal_slots,
            is_denounced: counts.denounced == true,
        })
    }

    /// Returns the number of denunciations for which a delegate will be slashed.
    pub(crate) async fn denunciations(&self, delegate: PublicKeyHash) -> Result<u32, OctezError> {
        let path = format!("{HEAD}/context/delegates/{delegate}/denunciations");
        let denunciations: Vec<IgnoredAny> = self.get(&path).await?;
        Ok(u32::try_from(denunciations.len()).unwrap_or(u32::MAX))
    }

    /// Returns the levels of a cycle at which a key has the round 0 baking right.
    pub(crate) async fn baking_rights(
        &self,
        key: PublicKeyHash,
        cycle: u32,
    ) -> Result<BTreeSet<Level>, OctezError> {
        let query = format!("consensus_key={key}&cycle={cycle}&max_round=0");
        let path = format!("{HEAD}/helpers/baking_rights?{query}");
        let rights: Vec<Right> = self.get(&path).await?;
        Ok(rights.iter().map(|right| right.level).collect())
    }

    /// Returns whether a key has signed the block at a level.
    pub(crate) async fn has_baked(
        &self,
        key: PublicKeyHash,
        level: Level,
    ) -> Result<bool, OctezError> {
        let path = format!("/chains/main/blocks/{level}/metadata");
        Ok(self.get::<Metadata>(&path).await?.baker_consensus_key == key.to_string())
    }

    /// Returns `None` if octez-node has pruned the block or its metadata.
    pub(crate) async fn attesters(&self, block: Level) -> Result<Option<Attesters>, OctezError> {
        // Validation pass 0 contains a block's consensus operations.
        let path = format!("/chains/main/blocks/{block}/operations/0");
        match self.get::<Vec<Value>>(&path).await {
            Ok(operations) if lacks_metadata(&operations) => Ok(None),
            Ok(operations) => Ok(Some(Attesters(operations.into()))),
            Err(error) if error.status == Some(404) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// The consensus operations of one block.
pub(crate) struct Attesters(Value);

impl Attesters {
    /// Returns the delegate of a consensus key, if the block contains one of its attestations.
    pub(crate) fn delegate_of(&self, key: PublicKeyHash) -> Option<PublicKeyHash> {
        let signer = signed_by(&self.0, &[key.to_string().into()])?;
        signer.get("delegate")?.as_str()?.parse().ok()
    }
}

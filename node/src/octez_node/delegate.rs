//! What was due and missed. By default, an octez-node tells other machines all of this except the rights.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use tezos::{Level, PublicKeyHash};

use super::OctezError;
use super::OctezNode;
use super::baker::signed_by;

const HEAD: &str = "/chains/main/blocks/head";

/// The head, and its place in the cycle.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct Position {
    pub(crate) level: Level,
    pub(crate) cycle: u32,
    /// The number of levels in this cycle before the head.
    pub(crate) cycle_position: u32,
}

#[derive(Deserialize)]
struct Participation {
    missed_levels: u32,
}

#[derive(Deserialize)]
struct Right {
    level: Level,
}

#[derive(Deserialize)]
struct Metadata {
    /// The key that signed the block. After round 0, the payload may be of another baker.
    baker_consensus_key: PublicKeyHash,
}

#[derive(Deserialize)]
struct Period {
    voting_period: PeriodKind,
    /// The number of its levels after the head.
    remaining: u32,
}

#[derive(Deserialize)]
struct PeriodKind {
    kind: String,
}

impl OctezNode {
    /// Returns the protocol that the chain is adopting, and its first level.
    pub(crate) async fn adoption(
        &self,
        head: Level,
    ) -> Result<Option<(String, Level)>, OctezError> {
        let period: Period = self.get(&format!("{HEAD}/votes/current_period")).await?;
        if period.voting_period.kind != "adoption" {
            return Ok(None);
        }
        let hash: Option<String> = self.get(&format!("{HEAD}/votes/current_proposal")).await?;
        let hash = hash.filter(|hash| {
            hash.len() <= 51 && hash.bytes().all(|byte| byte.is_ascii_alphanumeric())
        });
        Ok(hash.zip(Level::new(head.get().saturating_add(period.remaining)).and_then(Level::next)))
    }

    /// Returns whether a delegate has lost its rights, because it was off for too long.
    pub(crate) async fn is_deactivated(&self, delegate: PublicKeyHash) -> Result<bool, OctezError> {
        self.get(&format!("{HEAD}/context/delegates/{delegate}/deactivated"))
            .await
    }

    /// Returns the position of the head.
    pub(crate) async fn position(&self) -> Result<Position, OctezError> {
        self.get(&format!("{HEAD}/helpers/current_level")).await
    }

    /// Returns at how many levels of this cycle a delegate has missed its attestation.
    pub(crate) async fn missed_levels(&self, delegate: PublicKeyHash) -> Result<u32, OctezError> {
        let path = format!("{HEAD}/context/delegates/{delegate}/participation");
        Ok(self.get::<Participation>(&path).await?.missed_levels)
    }

    /// Returns the number of denunciations for which a delegate will be slashed.
    pub(crate) async fn denunciations(&self, delegate: PublicKeyHash) -> Result<u32, OctezError> {
        let path = format!("{HEAD}/context/delegates/{delegate}/denunciations");
        let all: Vec<IgnoredAny> = self.get(&path).await?;
        Ok(u32::try_from(all.len()).unwrap_or(u32::MAX))
    }

    /// Returns the levels of a cycle at which a key is the first to make the block.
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

    /// Returns the key that has signed the block at a level.
    pub(crate) async fn baker_of(&self, level: Level) -> Result<PublicKeyHash, OctezError> {
        let path = format!("/chains/main/blocks/{level}/metadata");
        Ok(self.get::<Metadata>(&path).await?.baker_consensus_key)
    }

    /// Returns the delegate of a consensus key, if this block has an attestation of it.
    pub(crate) async fn delegate_of(
        &self,
        key: PublicKeyHash,
        block: Level,
    ) -> Result<Option<PublicKeyHash>, OctezError> {
        let path = format!("/chains/main/blocks/{block}/operations/0");
        let operations: Value = self.get(&path).await?;
        let signer = signed_by(&operations, &[key.to_string().into()]);
        Ok(signer.and_then(|signer| signer.get("delegate")?.as_str()?.parse().ok()))
    }
}

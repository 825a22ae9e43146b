//! RPCs for the current protocol and upcoming changes. Octez's default access list allows them.

use std::collections::BTreeMap;

use serde::Deserialize;
use tezos::Level;

use super::{HEAD, OctezError, OctezNode};

const PROTOCOL_HASH_LEN: usize = 51;

#[derive(Deserialize)]
struct CurrentPeriod {
    voting_period: VotingPeriod,
    /// The number of levels in the period after the head.
    remaining: u32,
}

#[derive(Deserialize)]
struct VotingPeriod {
    kind: String,
}

#[derive(Deserialize)]
struct UserActivatedUpgrade {
    /// The last level of the outgoing protocol.
    level: Level,
    replacement_protocol: String,
}

#[derive(Deserialize)]
struct ProtocolOverride {
    replaced_protocol: String,
    replacement_protocol: String,
}

impl OctezNode {
    /// Returns the hash of the head's protocol, provided that the head is current.
    pub async fn protocol(&self) -> Result<String, OctezError> {
        let head = self.synced_header().await?;
        self.check_age(&head)?;

        head.protocol.ok_or_else(|| {
            OctezError::new(
                &format!(
                    "the octez-node at {} did not report its protocol",
                    self.name()
                ),
                "use one whose responses aren't changed by a proxy",
            )
        })
    }

    /// Returns the hash and first level of the protocol that is in its adoption period.
    pub(crate) async fn upcoming_protocol(
        &self,
        head: Level,
    ) -> Result<Option<(String, Level)>, OctezError> {
        let period: CurrentPeriod = self.get(&format!("{HEAD}/votes/current_period")).await?;
        if period.voting_period.kind != "adoption" {
            return Ok(None);
        }

        let hash: Option<String> = self.get(&format!("{HEAD}/votes/current_proposal")).await?;
        let first_level =
            Level::new(head.get().saturating_add(period.remaining)).and_then(Level::next);
        Ok(hash.filter(|hash| is_plausible_hash(hash)).zip(first_level))
    }

    /// Returns the hash and first level of each protocol that octez-node activates without a vote.
    /// The list includes past upgrades.
    pub(crate) async fn user_activated_upgrades(&self) -> Result<Vec<(String, Level)>, OctezError> {
        let upgrades: Vec<UserActivatedUpgrade> =
            self.get("/config/network/user_activated_upgrades").await?;

        Ok(upgrades
            .into_iter()
            .filter(|upgrade| is_plausible_hash(&upgrade.replacement_protocol))
            .filter_map(|upgrade| Some((upgrade.replacement_protocol, upgrade.level.next()?)))
            .collect())
    }

    /// Maps protocols to the ones that octez-node activates in their place. This is how a bug is
    /// fixed in a protocol that has already been voted for.
    pub(crate) async fn protocol_overrides(&self) -> Result<BTreeMap<String, String>, OctezError> {
        let overrides: Vec<ProtocolOverride> = self
            .get("/config/network/user_activated_protocol_overrides")
            .await?;

        Ok(overrides
            .into_iter()
            .filter(|entry| is_plausible_hash(&entry.replacement_protocol))
            .map(|entry| (entry.replaced_protocol, entry.replacement_protocol))
            .collect())
    }
}

/// The hash is shown to the operator, so octez-node must not be able to put arbitrary text in it.
fn is_plausible_hash(hash: &str) -> bool {
    hash.len() <= PROTOCOL_HASH_LEN && hash.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

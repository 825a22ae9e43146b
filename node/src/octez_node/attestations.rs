//! Searches blocks for attestations. Octez's default access list allows these RPCs.

use std::collections::{BTreeMap, BTreeSet};

use rules::change::{ChainView, Effect, Head, RECENT_LEVELS};
use serde::Deserialize as _;
use serde_json::Value;
use tezos::{Kind, Level, LevelRound, PublicKeyHash, Round};

use super::{OctezError, OctezNode};

impl OctezNode {
    /// Reads the head, and each key's last attestation in the past minute. Finding none doesn't
    /// prove that the baker is stopped, because a small delegate may have had no rights.
    ///
    /// After an error, the view still contains whatever was read before it.
    pub async fn view(&self, keys: &[PublicKeyHash]) -> (ChainView, Result<(), OctezError>) {
        let mut view = ChainView::default();
        let header = match self.synced_header().await {
            Ok(header) => header,
            Err(error) => return (view, Err(error)),
        };

        let age = self.check_age(&header);
        view.head = match age {
            Ok(_) => Head::Current(header.level),
            Err(_) => Head::Unconfirmed(header.level),
        };
        let search = self
            .find_attestations(header.level, RECENT_LEVELS, keys, &mut view)
            .await;
        let result = age.and(search);
        view.has_recent_blocks = result.is_ok();
        (view, result)
    }

    /// Extends a view with the first minute of the past levels that these changes open. That is
    /// where outdated watermarks show, even if their signer has been quiet lately.
    pub async fn search_opened_levels(
        &self,
        effects: &[Effect],
        view: &mut ChainView,
    ) -> Result<(), OctezError> {
        let mut keys_by_last_block = BTreeMap::<Level, Vec<_>>::new();
        for effect in effects {
            let Some(opened) = effect.opens_from(self.chain) else {
                continue;
            };

            let watermark = effect.after.watermark(self.chain, Kind::Attestation);
            let start = opened.max(watermark.unwrap_or_default().level);
            if let Some(last_block) = Level::new(start.get().saturating_add(RECENT_LEVELS))
                && Some(last_block) < view.head.level()
            {
                keys_by_last_block
                    .entry(last_block)
                    .or_default()
                    .push(effect.key);
            }
        }

        // The newest go first, because octez-node may have pruned the oldest blocks.
        for (last_block, keys) in keys_by_last_block.into_iter().rev() {
            self.find_attestations(last_block, RECENT_LEVELS, &keys, view)
                .await?;
        }
        Ok(())
    }

    /// Searches backward from `last_block`, for the keys that `view` has no attestation for yet.
    pub(super) async fn find_attestations(
        &self,
        last_block: Level,
        block_count: u32,
        keys: &[PublicKeyHash],
        view: &mut ChainView,
    ) -> Result<(), OctezError> {
        for block in (0..block_count).filter_map(|back| last_block.get().checked_sub(back)) {
            if keys.iter().all(|key| view.attested.contains_key(key)) {
                break;
            }

            // Validation pass 0 contains the attestations for the previous level.
            let level = Level::new(block.saturating_sub(1)).unwrap_or(last_block);
            let operations = self
                .get(&format!("/chains/main/blocks/{block}/operations/0"))
                .await?;
            for key in keys {
                if let Some(round) = attested_round(&operations, *key) {
                    let position = LevelRound::new(level, round);
                    view.attested.entry(*key).or_insert(position);
                }
            }
        }
        Ok(())
    }

    /// Returns the keys whose attestations are in `block`, or `None` if octez-node lacks that block
    /// or its metadata.
    pub(crate) async fn attesting_keys_in(
        &self,
        block: u32,
    ) -> Result<Option<BTreeSet<PublicKeyHash>>, OctezError> {
        let path = format!("/chains/main/blocks/{block}/operations/0");
        match self.get::<Vec<Value>>(&path).await {
            Ok(operations) => Ok(attesting_keys(&operations)),
            Err(error) if error.status == Some(404) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Returns `None` if the attestations name no signer, as in a block whose metadata was pruned.
fn attesting_keys(operations: &[Value]) -> Option<BTreeSet<PublicKeyHash>> {
    let attestations: Vec<_> = attestations(operations).collect();
    let mut signers = Vec::new();
    for attestation in &attestations {
        collect_signers(attestation, &mut signers);
    }
    if signers.is_empty() && !attestations.is_empty() {
        return None;
    }

    // Other bakers can use types of keys that we don't know.
    Some(
        signers
            .iter()
            .filter_map(|signer| signer.parse().ok())
            .collect(),
    )
}

pub(super) fn lacks_metadata(operations: &[Value]) -> bool {
    attesting_keys(operations).is_none()
}

fn collect_signers<'a>(value: &'a Value, signers: &mut Vec<&'a str>) {
    signers.extend(signer_fields(value).filter_map(Value::as_str));
    for child in children(value) {
        collect_signers(child, signers);
    }
}

/// Returns the round that `key` has attested, if it appears among a block's consensus operations.
///
/// A later protocol might move the round elsewhere. That must not hide the signer, so the round
/// then counts as 0, which is a lower bound.
fn attested_round(operations: &Value, key: PublicKeyHash) -> Option<Round> {
    let keys = [key.to_string().into()];
    signed_by(operations, &keys)?;

    let round = attestations(children(operations))
        .filter(|content| signed_by(content, &keys).is_some())
        .find_map(|content| {
            let fields = content.get("consensus_content").unwrap_or(content);
            Round::deserialize(fields.get("round")?).ok()
        });
    Some(round.unwrap_or(Round::ZERO))
}

fn attestations<'a>(
    operations: impl IntoIterator<Item = &'a Value>,
) -> impl Iterator<Item = &'a Value> {
    operations
        .into_iter()
        .filter_map(|operation| operation.pointer("/contents/0"))
        .filter(|content| is_attestation(content))
}

/// A block can also contain preattestations, whose round belongs to the block's own level.
fn is_attestation(content: &Value) -> bool {
    let kind = content.get("kind").and_then(Value::as_str);
    kind.is_some_and(|kind| kind.starts_with("attestation"))
}

/// Searches operations for the object that names one of these keys as its signer. That is either a
/// single attestation's metadata, or a committee member of an aggregate.
pub(super) fn signed_by<'a>(value: &'a Value, keys: &[Value]) -> Option<&'a Value> {
    if signer_fields(value).any(|signer| keys.contains(signer)) {
        return Some(value);
    }
    children(value).find_map(|child| signed_by(child, keys))
}

fn signer_fields(value: &Value) -> impl Iterator<Item = &Value> {
    ["consensus_key", "consensus_pkh"]
        .into_iter()
        .filter_map(|name| value.get(name))
}

fn children(value: &Value) -> impl Iterator<Item = &Value> {
    let fields = value
        .as_object()
        .into_iter()
        .flat_map(|fields| fields.values());
    fields.chain(value.as_array().into_iter().flatten())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const KEY: &str = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";

    #[test]
    fn only_an_attestations_own_signer_counts_and_missing_metadata_is_an_error() {
        let keys_in = |kind: &str, metadata: Value| {
            let operation = json!({ "contents": [{ "kind": kind, "metadata": metadata }] });
            attesting_keys(&[operation]).map(|keys| keys.len())
        };
        let committee =
            json!({ "committee": [{ "consensus_pkh": "tz9" }, { "consensus_pkh": KEY }] });
        let other_key = json!({ "delegate": KEY, "consensus_key": "tz9" });

        assert_eq!(
            keys_in("attestations_aggregate", committee.clone()),
            Some(1)
        );
        assert_eq!(keys_in("preattestations_aggregate", committee), Some(0));
        assert_eq!(keys_in("attestation", other_key), Some(0));
        assert_eq!(keys_in("attestation", Value::Null), None);
    }

    #[test]
    fn the_round_comes_from_the_keys_own_attestation() {
        let signer = json!({ "consensus_key": KEY });
        let aggregate = json!({
            "kind": "attestations_aggregate",
            "consensus_content": { "round": 3 },
            "metadata": { "committee": [{ "consensus_pkh": KEY }] },
        });

        for (content, expected) in [
            (
                json!({ "kind": "attestation_with_dal", "round": 2, "metadata": signer }),
                Some(2),
            ),
            (aggregate, Some(3)),
            (
                json!({ "kind": "preattestation", "round": 4, "metadata": signer }),
                Some(0),
            ),
            (json!({ "metadata": signer }), Some(0)),
            (json!({ "kind": "attestation", "round": 5 }), None),
        ] {
            let round = attested_round(&json!([{ "contents": [content] }]), KEY.parse().unwrap());
            assert_eq!(round.map(Round::get), expected, "{content}");
        }
    }
}

//! Parses and generates octez-signer's `*_high_watermarks` files.
//!
//! Each file covers one message type, and maps a chain and a key to a `level`, an optional `round`,
//! a `hash` and an optional `signature`. In tezos/tezos-mirror, the format is defined by the
//! `High_watermark` module of `src/bin_signer/handler.ml`, and
//! `src/lib_client_base_unix/client_context_unix.ml` adds the final `s` to the file name.
//!
//! Octez v23 renamed the `preendorsement` and `endorsement` files and no longer reads them
//! (!18481). See commit `02d6524349ccc2356cbb66662da0c5fe728e3fe1` for the old names.

use std::collections::{BTreeMap, BTreeSet};

use node::admin::{ExportedKey, WatermarkReport};
use rules::state::Chains;
use serde_json::{Value, json};
use tezos::{ChainId, Digest, Kind, Level, LevelRound, PublicKeyHash, Round};

use super::nested_json;
use super::watermark::{
    ForeignWatermark, LevelAndRound, SourceSigner, collect_all_errors, invalid_file,
};

/// The file names and their message types. The last two predate Octez v23.
pub const FILES: [(&str, Kind); 5] = [
    ("block_high_watermarks", Kind::Block),
    ("preattestation_high_watermarks", Kind::Preattestation),
    ("attestation_high_watermarks", Kind::Attestation),
    ("preendorsement_high_watermarks", Kind::Preattestation),
    ("endorsement_high_watermarks", Kind::Attestation),
];

/// Returns the message type for a file name, if it's one of [`FILES`].
#[must_use]
pub fn kind_of(name: &str) -> Option<Kind> {
    FILES
        .iter()
        .find(|(file, _)| *file == name)
        .map(|(_, kind)| *kind)
}

/// Parses the watermarks in one file.
pub fn watermarks(file: &str, kind: Kind, text: &str) -> Result<Vec<ForeignWatermark>, String> {
    let signer = SourceSigner::Octez;
    let entries = nested_json::entries(text).map_err(|error| invalid_file(file, signer, error))?;

    let mut watermarks = Vec::new();
    for (chain, key, LevelAndRound { level, round }) in entries {
        watermarks.push(ForeignWatermark {
            file: file.to_owned(),
            signer,
            key,
            chain,
            kind: Ok(kind),
            level,
            round,
        });
    }
    Ok(watermarks)
}

/// Merges the watermarks of `keys` into the `existing` files, which are given by name. Returns the
/// name and new text of each file that changes. Other keys' watermarks are preserved.
///
/// The result includes the old file names too, because a signer older than Octez v23 would
/// otherwise find no watermark and assume that nothing was signed.
pub fn files(
    keys: &[ExportedKey],
    existing: &BTreeMap<&'static str, String>,
) -> Result<Vec<(&'static str, String)>, String> {
    let updates = collect_all_errors(FILES.into_iter().map(|(name, kind)| {
        let original = WatermarkFile::parse(name, existing.get(name).map_or("{}", String::as_str))?;
        let mut merged = original.clone();
        merged.merge(keys, kind)?;

        if merged == original {
            return Ok(None);
        }
        Ok(Some((name, format!("{:#}\n", json!(merged.chains)))))
    }))?;
    Ok(updates.into_iter().flatten().collect())
}

#[derive(Clone, PartialEq)]
struct WatermarkFile {
    name: &'static str,
    /// Watermarks by chain and key. They stay untyped so that we preserve unknown fields.
    chains: BTreeMap<String, BTreeMap<String, Value>>,
}

impl WatermarkFile {
    fn parse(name: &'static str, text: &str) -> Result<Self, String> {
        let entries = nested_json::entries(text)
            .map_err(|error| invalid_file(name, SourceSigner::Octez, error))?;

        let mut chains: BTreeMap<String, BTreeMap<String, Value>> = BTreeMap::new();
        for (chain, key, watermark) in entries {
            let keys = chains.entry(chain.clone()).or_default();
            if keys.contains_key(&key) {
                let reason = format!("{key} has two watermarks on {chain}");
                return Err(invalid_file(name, SourceSigner::Octez, reason));
            }
            keys.insert(key, watermark);
        }
        Ok(Self { name, chains })
    }

    /// Raises all watermarks of `keys`, and reports every conflict rather than only the first.
    fn merge(&mut self, keys: &[ExportedKey], kind: Kind) -> Result<(), String> {
        let mut results = Vec::new();
        for key in keys {
            for watermark in watermarks_to_export(key, kind) {
                results.push(self.raise(key.public_key_hash, &watermark));
            }
        }
        collect_all_errors(results).map(drop)
    }

    fn raise(&mut self, key: PublicKeyHash, watermark: &WatermarkReport) -> Result<(), String> {
        let file = self.name;
        let WatermarkReport {
            chain,
            level,
            round,
            ..
        } = watermark;
        let keys = self.chains.entry(chain.to_string()).or_default();

        if let Some(stored) = keys.get(&key.to_string()) {
            let Some(stored_level) = stored.get("level").and_then(Value::as_i64) else {
                let reason = format!("the watermark for {key} on {chain} has no level");
                return Err(invalid_file(file, SourceSigner::Octez, reason));
            };
            // Without a round, octez-signer treats the whole level as signed.
            let stored_round = stored
                .get("round")
                .and_then(Value::as_i64)
                .unwrap_or_else(|| Round::MAX.get().into());

            let theirs = (stored_level, stored_round);
            let ours = (i64::from(level.get()), i64::from(round.get()));
            // Overwriting would lower a watermark. Silently keeping it would hide either a second
            // signer or a misread level, which could keep octez-signer from signing.
            if theirs > ours {
                return Err(format!(
                    "{file}: the watermark for {key} on {chain} (level {stored_level}) is ahead \
                     of Quorate's (level {level}), so nothing was written. If that signer is \
                     still running, stop it. Otherwise, it has misread the level of a tz4 key (a \
                     bug before July 2025), and you should export to an empty directory"
                ));
            }
            if theirs == ours {
                // The stored entry may include a signature that octez-signer can return on a retry.
                return Ok(());
            }
        }

        keys.insert(key.to_string(), to_json(watermark));
        Ok(())
    }
}

/// Returns a key's effective watermark on each chain, for one message type.
fn watermarks_to_export(key: &ExportedKey, kind: Kind) -> Vec<WatermarkReport> {
    let allowed_chains = &key.enrolled.policy.chains;
    let watermarks = &key.enrolled.watermarks;

    let mut chains: BTreeSet<ChainId> =
        watermarks.iter().map(|watermark| watermark.chain).collect();
    if let Chains::Listed(listed) = allowed_chains {
        chains.extend(listed.keys());
    }

    let mut exported = Vec::new();
    for chain in chains {
        let floor = first_level_as_watermark(allowed_chains, chain, kind);
        let current = watermarks
            .iter()
            .find(|watermark| watermark.chain == chain && watermark.kind == kind)
            .cloned();

        // In a tie, `max_by_key` picks the last candidate, which may carry a signature.
        let highest = floor
            .into_iter()
            .chain(current)
            .max_by_key(|watermark| LevelRound::new(watermark.level, watermark.round));
        exported.extend(highest);
    }
    exported
}

/// octez-signer has no notion of a first level, so we express it by closing the level below.
fn first_level_as_watermark(
    chains: &Chains,
    chain: ChainId,
    kind: Kind,
) -> Option<WatermarkReport> {
    let first_level = chains.first_level(chain)?;
    Some(WatermarkReport {
        chain,
        kind,
        level: Level::new(first_level.get().checked_sub(1)?)?,
        round: Round::MAX,
        closed: true,
        digest: None,
        signature: None,
        signature_remembered: false,
    })
}

fn to_json(watermark: &WatermarkReport) -> Value {
    let mut value = json!({
        "level": watermark.level,
        "round": watermark.round,
        "hash": watermark.digest.unwrap_or(PLACEHOLDER_HASH),
    });
    if let Some(signature) = &watermark.signature
        && let Some(fields) = value.as_object_mut()
    {
        fields.insert("signature".to_owned(), json!(signature));
    }
    value
}

/// octez-signer requires a hash even if we have no message. Such a watermark has no signature, so
/// octez-signer refuses every request at its level and round (`check_mark` in `handler.ml`).
const PLACEHOLDER_HASH: Digest = Digest([0; 32]);

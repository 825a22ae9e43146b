//! Reads and writes octez-signer's `*_high_watermarks`.
//!
//! Source of the format: tezos/tezos-mirror, `src/bin_signer/handler.ml` (module `High_watermark`:
//! chain, key, then `level`, optional `round`, `hash`, optional `signature`; commit
//! `02d6524349ccc2356cbb66662da0c5fe728e3fe1` for the older names) and
//! `src/lib_client_base_unix/client_context_unix.ml` (the file is the name with an `s`). Octez v23
//! renamed `preendorsement` and `endorsement` (its CHANGES, !18481) and does not read the old files.

use std::collections::{BTreeMap, BTreeSet};

use node::admin::{ExportedKey, WatermarkReport};
use rules::state::Chains;
use serde_json::{Value, json};
use tezos::{ChainId, Digest, Kind, Level, LevelRound, PublicKeyHash, Round};

use super::{ForeignWatermark, LevelAndRound, SourceSigner, all, entries, not_understood};

/// The names of the files, each with the kind of its watermarks. The last two are from before Octez v23.
pub const FILES: [(&str, Kind); 5] = [
    ("block_high_watermarks", Kind::Block),
    ("preattestation_high_watermarks", Kind::Preattestation),
    ("attestation_high_watermarks", Kind::Attestation),
    ("preendorsement_high_watermarks", Kind::Preattestation),
    ("endorsement_high_watermarks", Kind::Attestation),
];

/// Returns the kind of the watermarks in a file of octez-signer.
#[must_use]
pub fn kind_of(name: &str) -> Option<Kind> {
    FILES
        .iter()
        .find(|(file, _)| *file == name)
        .map(|(_, kind)| *kind)
}

/// Reads the watermarks of one file.
pub fn watermarks(file: &str, kind: Kind, text: &str) -> Result<Vec<ForeignWatermark>, String> {
    let signer = SourceSigner::Octez;
    let entries = entries::<LevelAndRound>(file, signer, text)?.into_iter();
    let watermarks = entries.map(
        |(chain, key, LevelAndRound { level, round })| ForeignWatermark {
            file: file.to_owned(),
            signer,
            key,
            chain,
            kind: Ok(kind),
            level,
            round,
        },
    );
    Ok(watermarks.collect())
}

/// The `hash` of a closed level and round. octez-signer needs one in every watermark, and refuses every
/// message there because the watermark has no signature (`check_mark` in `handler.ml`).
const NO_MESSAGE: Digest = Digest([0; 32]);

/// Watermarks by chain and key.
type Tree = BTreeMap<String, BTreeMap<String, Value>>;

/// Merges the watermarks of `keys` into the existing files, by name in `present`. Returns the names
/// and the new texts of the files that change.
///
/// It also writes the file names from before Octez v23. Such a signer would not find the new ones, and
/// assume that nothing was signed.
///
/// Watermarks of other keys stay. A lower watermark of one of `keys` is replaced; an equal one stays,
/// because octez-signer may repeat its signature.
pub fn files(
    keys: &[ExportedKey],
    present: &BTreeMap<&'static str, String>,
) -> Result<Vec<(&'static str, String)>, String> {
    let files = all(FILES.into_iter().map(|(name, kind)| {
        let before = present
            .get(name)
            .map(|text| tree(name, text))
            .transpose()?
            .unwrap_or_default();
        let mut after = before.clone();
        all(keys.iter().map(|key| {
            let watermarks = watermarks_of(key, kind);
            let put = |watermark| put(&mut after, name, key.public_key_hash, watermark);
            all(watermarks.iter().map(put))
        }))?;
        Ok((after != before).then(|| (name, format!("{:#}\n", json!(after)))))
    }))?;
    Ok(files.into_iter().flatten().collect())
}

/// Returns the watermarks of one kind. octez-signer has no first level, so the level below it becomes a
/// watermark.
fn watermarks_of(key: &ExportedKey, kind: Kind) -> Vec<WatermarkReport> {
    let (chains, watermarks) = (&key.enrolled.policy.chains, &key.enrolled.watermarks);
    let on_chain = |chain: ChainId| {
        let is_own = |own: &&WatermarkReport| (own.chain, own.kind) == (chain, kind);
        let own = watermarks.iter().find(is_own).cloned();
        let below = chains
            .first_level(chain)
            .and_then(|first| Level::new(first.get().checked_sub(1)?));
        let closed = below.map(|level| WatermarkReport {
            chain,
            kind,
            level,
            round: Round::MAX,
            closed: true,
            digest: None,
            signature: None,
        });
        // If both are equal, this returns the last one, which may have a signature.
        let both = closed.into_iter().chain(own);
        both.max_by_key(|watermark| LevelRound::new(watermark.level, watermark.round))
    };
    let mut all_chains: BTreeSet<ChainId> = watermarks.iter().map(|own| own.chain).collect();
    if let Chains::Listed(listed) = chains {
        all_chains.extend(listed.keys());
    }
    all_chains.into_iter().filter_map(on_chain).collect()
}

fn put(
    tree: &mut Tree,
    file: &str,
    key: PublicKeyHash,
    watermark: &WatermarkReport,
) -> Result<(), String> {
    let ours = (
        i64::from(watermark.level.get()),
        i64::from(watermark.round.get()),
    );
    let (chain, key) = (watermark.chain.to_string(), key.to_string());
    let keys = tree.entry(chain.clone()).or_default();
    if let Some(there) = keys.get(&key) {
        let number = |name: &str| there.get(name).and_then(Value::as_i64);
        let level = number("level").ok_or_else(|| {
            let what = format!("the watermark of {key} on {chain} has no level");
            not_understood(file, SourceSigner::Octez, what)
        })?;
        // Without a round, octez-signer counts the whole level as signed.
        let theirs = (
            level,
            number("round").unwrap_or_else(|| Round::MAX.get().into()),
        );
        if theirs > ours {
            let ours = watermark.level;
            return Err(format!(
                "{file}: {chain} {key} has level {level} there, but only level {ours} here; nothing was written. If that \
                 signer still runs, stop it. If it does not, it has misread the level of a tz4 key (a bug before July \
                 2025): export to an empty directory"
            ));
        }
        if theirs == ours {
            return Ok(());
        }
    }
    keys.insert(key, value(watermark));
    Ok(())
}

fn value(watermark: &WatermarkReport) -> Value {
    let mut value = json!({
        "level": watermark.level,
        "round": watermark.round,
        "hash": watermark.digest.unwrap_or(NO_MESSAGE),
    });
    if let (Some(signature), Some(fields)) = (&watermark.signature, value.as_object_mut()) {
        fields.insert("signature".to_owned(), json!(signature));
    }
    value
}

fn tree(file: &str, text: &str) -> Result<Tree, String> {
    let mut tree = Tree::new();
    for (chain, key, watermark) in entries(file, SourceSigner::Octez, text)? {
        let there = tree.entry(chain.clone()).or_default();
        if there.insert(key.clone(), watermark).is_some() {
            let what = format!("{key} has two watermarks on {chain}");
            return Err(not_understood(file, SourceSigner::Octez, what));
        }
    }
    Ok(tree)
}

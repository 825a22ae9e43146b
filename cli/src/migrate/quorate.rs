//! Imports watermarks from Quorate's own backups, including those of the pre-release builds 5d0fd31
//! and 27e3e53, which contain no signing policies.

use std::collections::BTreeSet;

use node::admin::EXPORT_FORMAT;
use rules::state::Chains;
use serde::Deserialize;
use tezos::{ChainId, Kind, Level, PublicKeyHash, Round};

use super::watermark::{ForeignWatermark, SourceSigner, invalid_file};

/// The fields that every version's backups have in common.
#[derive(Debug, Deserialize)]
pub struct Backup {
    format: u16,
    /// Whether a quorum confirmed that the state was current when it was exported.
    confirmed: bool,
    keys: Vec<Key>,
}

#[derive(Debug, Deserialize)]
struct Key {
    public_key_hash: PublicKeyHash,
    enabled: bool,
    chains: Chains,
    #[serde(alias = "marks")]
    watermarks: Vec<Watermark>,
}

#[derive(Clone, Debug, Deserialize)]
struct Watermark {
    chain: ChainId,
    kind: Kind,
    level: Level,
    /// `None` if the whole level is closed.
    round: Option<Round>,
}

impl Backup {
    pub fn parse(file: &str, text: &str) -> Result<Self, String> {
        let signer = SourceSigner::Quorate;
        let backup: Self =
            serde_json::from_str(text).map_err(|error| invalid_file(file, signer, error))?;

        if backup.format != EXPORT_FORMAT {
            let reason = format!("expected format {EXPORT_FORMAT}, found {}", backup.format);
            return Err(invalid_file(file, signer, reason));
        }
        Ok(backup)
    }
}

impl Key {
    /// Returns the stored watermarks, plus ones that close everything below each first level, where
    /// a previous signer may have signed.
    fn effective_watermarks(&self) -> Vec<Watermark> {
        let mut watermarks = self.watermarks.clone();
        let Chains::Listed(first_levels) = &self.chains else {
            return watermarks;
        };

        for (&chain, first_level) in first_levels {
            let Some(level) = first_level.get().checked_sub(1).and_then(Level::new) else {
                continue;
            };
            for &kind in Kind::ALL {
                watermarks.push(Watermark {
                    chain,
                    kind,
                    level,
                    round: None,
                });
            }
        }
        watermarks
    }
}

/// Parses the watermarks of every key in a backup.
///
/// If one of `keys` may have signed since the backup was taken, `chains` must provide a first level
/// above each of that key's watermarks.
pub fn watermarks(
    file: &str,
    text: &str,
    keys: &[PublicKeyHash],
    chains: Option<&Chains>,
) -> Result<Vec<ForeignWatermark>, String> {
    let backup = Backup::parse(file, text)?;

    let mut imported = Vec::new();
    for key in &backup.keys {
        let watermarks = key.effective_watermarks();
        // Both are needed: an enabled key keeps signing, and a node without a quorum may have
        // missed that the key was enabled again. Otherwise, the file can't tell us how far the key
        // got, so we rely on the operator's first level, and reject only one that is clearly too
        // low.
        let is_final = backup.confirmed && !key.enabled;
        let is_safe = is_final || chains.is_some_and(|chains| starts_above(chains, &watermarks));
        if keys.contains(&key.public_key_hash) && !is_safe {
            return Err(stale_backup_error(file, key.public_key_hash, &watermarks));
        }

        imported.extend(watermarks.into_iter().map(|watermark| ForeignWatermark {
            file: file.to_owned(),
            signer: SourceSigner::Quorate,
            key: key.public_key_hash.to_string(),
            chain: watermark.chain.to_string(),
            kind: Ok(watermark.kind),
            level: watermark.level.get().into(),
            round: watermark.round.map(|round| round.get().into()),
        }));
    }
    Ok(imported)
}

fn starts_above(chains: &Chains, watermarks: &[Watermark]) -> bool {
    watermarks.iter().all(|watermark| {
        chains
            .first_level(watermark.chain)
            .is_some_and(|first_level| first_level > watermark.level)
    })
}

fn stale_backup_error(file: &str, key: PublicKeyHash, watermarks: &[Watermark]) -> String {
    let mut chains: BTreeSet<String> = watermarks
        .iter()
        .map(|watermark| watermark.chain.to_string())
        .collect();
    if chains.is_empty() {
        chains.insert("CHAIN".to_owned());
    }
    let options: Vec<String> = chains
        .iter()
        .map(|chain| format!("--chain {chain}=LEVEL"))
        .collect();

    format!(
        "{file}: {key} may have signed more since this backup was written; add `{}` with a level \
         that the key has not reached. If it signs on only one chain, use \
         `--head http://127.0.0.1:8732` to get that level from your octez-node",
        options.join(" ")
    )
}

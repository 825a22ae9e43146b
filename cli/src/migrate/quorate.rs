//! Reads backups of Quorate, also those of 5d0fd31 and 27e3e53, which have no policies.

use std::collections::BTreeSet;

use node::admin::EXPORT_FORMAT;
use rules::state::Chains;
use serde::Deserialize;
use tezos::{ChainId, Kind, Level, PublicKeyHash, Round};

use super::{ForeignWatermark, SourceSigner, not_understood};

/// What all versions write of a backup.
#[derive(Debug, Deserialize)]
pub struct Backup {
    format: u16,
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
    /// The whole level is closed if there is none.
    round: Option<Round>,
}

impl Backup {
    /// Reads a backup.
    pub fn parse(file: &str, text: &str) -> Result<Self, String> {
        let signer = SourceSigner::Quorate;
        let backup: Self =
            serde_json::from_str(text).map_err(|error| not_understood(file, signer, error))?;
        match backup.format {
            EXPORT_FORMAT => Ok(backup),
            other => {
                let what = format_args!("it has format {other}, not {EXPORT_FORMAT}");
                Err(not_understood(file, signer, what))
            }
        }
    }
}

impl Key {
    /// Returns the watermarks, and one below each first level, because another signer may have signed there.
    fn closed(&self) -> Vec<Watermark> {
        let mut closed = self.watermarks.clone();
        if let Chains::Listed(first_levels) = &self.chains {
            for (chain, first_level) in first_levels {
                let below = first_level.get().checked_sub(1).and_then(Level::new);
                closed.extend(below.into_iter().flat_map(|level| {
                    Kind::ALL.iter().map(move |kind| Watermark {
                        chain: *chain,
                        kind: *kind,
                        level,
                        round: None,
                    })
                }));
            }
        }
        closed
    }
}

/// Reads the watermarks of all keys. `chains` are those to sign on, if given.
///
/// # Errors
/// Returns an error if this is no backup, or if one of `keys` may have signed more since. Then a first level above
/// the backup must be given for each chain.
pub fn watermarks(
    file: &str,
    text: &str,
    keys: &[PublicKeyHash],
    chains: Option<&Chains>,
) -> Result<Vec<ForeignWatermark>, String> {
    let backup = Backup::parse(file, text)?;
    let mut watermarks = Vec::new();
    for found in &backup.keys {
        let closed = found.closed();
        let is_above = |closed: &Watermark| {
            let first_level = chains.and_then(|chains| chains.first_level(closed.chain));
            first_level.is_some_and(|first_level| first_level > closed.level)
        };
        let is_last = backup.confirmed && !found.enabled;
        let is_safe = is_last || chains.is_some() && closed.iter().all(is_above);
        let key = found.public_key_hash;
        if keys.contains(&key) && !is_safe {
            let chains = closed.iter().map(|closed| closed.chain.to_string());
            let mut chains: BTreeSet<_> = chains.collect();
            if chains.is_empty() {
                chains.insert("CHAIN".to_owned());
            }
            let chains = chains.iter().map(|chain| format!("--chain {chain}=LEVEL"));
            return Err(format!(
                "{file}: {key} may have signed more since this backup was written; add `{}` with a level that it \
                 has not reached. If it signs on one chain only, `--head [CHAIN=]http://127.0.0.1:8732` asks your \
                 octez-node for that level",
                Vec::from_iter(chains).join(" ")
            ));
        }
        watermarks.extend(closed.into_iter().map(|closed| ForeignWatermark {
            file: file.to_owned(),
            signer: SourceSigner::Quorate,
            key: found.public_key_hash.to_string(),
            chain: closed.chain.to_string(),
            kind: Ok(closed.kind),
            level: closed.level.get().into(),
            round: closed.round.map(|round| round.get().into()),
        }));
    }
    Ok(watermarks)
}

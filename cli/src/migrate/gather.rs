//! Validates the high watermarks from all sources and merges them for one enrollment.
//!
//! A watermark without a round [closes](rules::state::WatermarkState::Closed) its whole level. Some
//! signers *misread* the level of tz4 attestations, so we compare those watermarks with a *trusted*
//! level, which that bug can't have affected.
//!
//! A watermark that is too low allows double signing, and one that is too high can never be
//! lowered. We therefore neither skip nor import an implausible one: it is an error until the
//! operator enters a replacement. A manual watermark never displaces a plausible one. Both are
//! imported, and the higher one applies.

use std::collections::{BTreeMap, BTreeSet};

use rules::command::ImportedWatermark;
use rules::state::Chains;
use tezos::{ChainId, Kind, Level, LevelRound, PublicKeyHash, Round};

use super::misread;
use super::watermark::ForeignWatermark;

/// The watermarks to import, with an account of where they came from.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct GatheredWatermarks {
    /// The manually entered watermarks, followed by those derived from the files.
    pub imports: Vec<ImportedWatermark>,
    /// A line for the operator about each watermark that was found, ignored or filled in.
    pub lines: Vec<String>,
    /// Reasons to doubt that the files are the signer's current ones.
    pub warnings: Vec<String>,
    /// The keys that appear in none of the files. Empty if no files were given.
    pub not_found: Vec<PublicKeyHash>,
}

/// Selects the highest watermark for each chain and message type.
///
/// Each source is the name of one `--watermarks` option and the watermarks that it yielded.
/// `chains` lists the chains to sign on, if the operator specified them. All `keys` receive the
/// same watermarks, because a consensus key and its companion key sign the same levels.
pub fn gather(
    sources: &[(String, Vec<ForeignWatermark>)],
    keys: &[PublicKeyHash],
    manual: &[ImportedWatermark],
    chains: Option<&Chains>,
) -> Result<GatheredWatermarks, String> {
    let trusted_levels = trusted_levels(sources, manual);
    let key_names: Vec<String> = keys.iter().map(ToString::to_string).collect();

    let mut lines = Vec::new();
    let mut errors = Vec::new();
    let mut accepted = Vec::new();
    for (source, entries) in sources {
        let (matching, others): (Vec<_>, Vec<_>) = entries
            .iter()
            .partition(|entry| key_names.contains(&entry.key));
        if matching.is_empty() {
            errors.push(missing_key_error(source, &key_names.join(" or "), &others));
        }

        for entry in matching {
            match validate(entry, &trusted_levels, manual) {
                Ok(Verdict::Accepted(watermark)) => {
                    lines.push(format!("found {entry}"));
                    accepted.push(watermark);
                }
                Ok(Verdict::Overridden { reason }) => lines.push(format!(
                    "ignored {entry}: {reason}; using the watermark that you entered"
                )),
                Err(error) => errors.push(error),
            }
        }
    }

    let mut gathered = GatheredWatermarks {
        imports: manual.to_vec(),
        lines,
        warnings: Vec::new(),
        not_found: keys_without_watermarks(sources, keys),
    };
    gathered.add_highest(&accepted);
    gathered.add_missing_kinds(&accepted, manual);

    if let Some(chains) = chains {
        errors.extend(unlisted_chain_errors(&gathered.imports, chains));
    }
    if !errors.is_empty() {
        return Err(errors.join("\n"));
    }
    Ok(gathered)
}

impl GatheredWatermarks {
    fn add_highest(&mut self, accepted: &[ValidWatermark<'_>]) {
        let positions = accepted
            .iter()
            .map(|watermark| ((watermark.chain, watermark.kind), watermark.position));

        for ((chain, kind), LevelRound { level, round }) in highest(positions) {
            self.imports.push(ImportedWatermark {
                chain,
                kind: Some(kind),
                level,
                round: (round != Round::MAX).then_some(round),
            });
        }
    }

    /// Closes a chain's highest level for each message type that some key has no watermark for. The
    /// operator may have left out a file, so a gap doesn't prove that nothing was signed.
    fn add_missing_kinds(&mut self, accepted: &[ValidWatermark<'_>], manual: &[ImportedWatermark]) {
        let levels = accepted
            .iter()
            .map(|watermark| (watermark.chain, watermark.position.level));

        for (chain, level) in highest(levels) {
            let mut kinds_by_key: BTreeMap<&str, BTreeSet<Kind>> = BTreeMap::new();
            for watermark in accepted.iter().filter(|watermark| watermark.chain == chain) {
                kinds_by_key
                    .entry(watermark.key)
                    .or_default()
                    .insert(watermark.kind);
            }

            for &kind in Kind::ALL {
                let every_key_has_kind = kinds_by_key.values().all(|kinds| kinds.contains(&kind));
                if every_key_has_kind || covers(manual, chain, kind) {
                    continue;
                }

                self.lines.push(format!(
                    "found no {kind} watermark on {chain}; using level {level}, the highest of \
                     the other message types"
                ));
                self.imports.push(ImportedWatermark {
                    chain,
                    kind: Some(kind),
                    level,
                    round: None,
                });
            }
        }
    }
}

/// Derives the first level that can be signed on each imported chain: the highest imported level,
/// or the next one if all of its rounds are closed.
///
/// If message types tie at that level, one with open rounds wins (`true` sorts last). That is safe
/// because each type's own watermark still applies, and it lets the baker finish the level.
pub fn first_levels(imports: &[ImportedWatermark]) -> Result<Chains, String> {
    let imported = imports
        .iter()
        .map(|import| (import.chain, (import.level, import.round.is_some())));

    let mut first_levels = BTreeMap::new();
    for (chain, (level, has_open_rounds)) in highest(imported) {
        let first_level = if has_open_rounds {
            Some(level)
        } else {
            level.next()
        };
        let Some(first_level) = first_level else {
            return Err(format!(
                "{chain}: level {level} is the highest possible level, so the key could never \
                 sign again"
            ));
        };
        first_levels.insert(chain, first_level);
    }
    Ok(Chains::Listed(first_levels))
}

/// Collects pairs into a map, keeping the highest value for each key.
pub fn highest<K: Ord, V: Copy + Ord>(values: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, V> {
    let mut highest = BTreeMap::new();
    for (key, value) in values {
        let maximum = highest.entry(key).or_insert(value);
        *maximum = value.max(*maximum);
    }
    highest
}

enum Verdict<'a> {
    Accepted(ValidWatermark<'a>),
    /// The watermark is implausible, but the operator has entered a replacement.
    Overridden {
        reason: String,
    },
}

struct ValidWatermark<'a> {
    key: &'a str,
    chain: ChainId,
    kind: Kind,
    /// Uses `Round::MAX` if the whole level counts as signed.
    position: LevelRound,
}

fn validate<'a>(
    entry: &'a ForeignWatermark,
    trusted_levels: &BTreeMap<ChainId, i64>,
    manual: &[ImportedWatermark],
) -> Result<Verdict<'a>, String> {
    let chain: ChainId = entry
        .chain
        .parse()
        .map_err(|error| format!("{entry}: {:?} is not a chain ID: {error}", entry.chain))?;
    let kind = entry.kind.clone().map_err(|name| {
        format!("{entry}: unknown message type {name:?}; install a newer version of Quorate")
    })?;

    match plausible_position(entry, trusted_levels.get(&chain).copied()) {
        Ok(position) => Ok(Verdict::Accepted(ValidWatermark {
            key: &entry.key,
            chain,
            kind,
            position,
        })),
        Err(reason) if covers(manual, chain, kind) => Ok(Verdict::Overridden { reason }),
        Err(reason) => Err(format!(
            "{entry}: {reason}. octez-signer before July 2025 and tacoinfra's remote-signer \
             misread the level of tz4 attestations. Enter the watermark manually with \
             `--watermarks {kind}:{chain}=LEVEL`, where LEVEL is at least the chain's level when \
             that signer stopped"
        )),
    }
}

/// Returns the entry's level and round, or the reason not to trust them.
fn plausible_position(
    entry: &ForeignWatermark,
    trusted_level: Option<i64>,
) -> Result<LevelRound, String> {
    if let Some(reason) = misread::suspicion(entry, trusted_level) {
        return Err(reason);
    }

    let level = u32::try_from(entry.level)
        .ok()
        .and_then(Level::new)
        .ok_or("the level is out of range")?;
    let round = match entry.round {
        Some(round) => u32::try_from(round)
            .ok()
            .and_then(Round::new)
            .ok_or("the round is out of range")?,
        None => Round::MAX,
    };
    Ok(LevelRound::new(level, round))
}

/// Returns whether one of the imports applies to this chain and message type.
fn covers(imports: &[ImportedWatermark], chain: ChainId, kind: Kind) -> bool {
    imports
        .iter()
        .any(|import| import.chain == chain && import.kind.is_none_or(|covered| covered == kind))
}

/// Returns the highest level on each chain that can't have been misread.
///
/// Other keys' watermarks count too, because we only need to know roughly where the chain was.
fn trusted_levels(
    sources: &[(String, Vec<ForeignWatermark>)],
    manual: &[ImportedWatermark],
) -> BTreeMap<ChainId, i64> {
    let from_files = sources
        .iter()
        .flat_map(|(_, entries)| entries)
        .filter(|entry| !misread::is_possible(entry))
        .filter_map(|entry| Some((entry.chain.parse().ok()?, entry.level)));
    let from_operator = manual
        .iter()
        .map(|import| (import.chain, i64::from(import.level.get())));

    highest(from_files.chain(from_operator))
}

fn keys_without_watermarks(
    sources: &[(String, Vec<ForeignWatermark>)],
    keys: &[PublicKeyHash],
) -> Vec<PublicKeyHash> {
    if sources.is_empty() {
        return Vec::new();
    }

    let found: BTreeSet<&String> = sources
        .iter()
        .flat_map(|(_, entries)| entries)
        .map(|entry| &entry.key)
        .collect();
    keys.iter()
        .filter(|key| !found.contains(&key.to_string()))
        .copied()
        .collect()
}

fn unlisted_chain_errors(imports: &[ImportedWatermark], chains: &Chains) -> Vec<String> {
    let unlisted: BTreeSet<ChainId> = imports
        .iter()
        .map(|import| import.chain)
        .filter(|chain| chains.first_level(*chain).is_none())
        .collect();

    unlisted
        .into_iter()
        .map(|chain| {
            format!(
                "the high watermarks are for {chain}, which is not listed in `--chain` or \
             `--head`; add `--chain {chain}=LEVEL`, or omit both options to use every chain \
             in the files"
            )
        })
        .collect()
}

fn missing_key_error(source: &str, key: &str, others: &[&ForeignWatermark]) -> String {
    let other_keys: BTreeSet<&str> = others.iter().map(|entry| entry.key.as_str()).collect();
    let detail = if other_keys.is_empty() {
        "or any other key".to_owned()
    } else {
        format!("(only for {})", Vec::from_iter(other_keys).join(", "))
    };

    format!(
        "{source}: no high watermark for {key} {detail}; use the files from the signer that holds \
         this key. If the key has never signed, use `--chain CHAIN=LEVEL` instead of these files"
    )
}

//! Turns the high watermarks of all sources into the imports of one enrollment.
//!
//! **Misread levels.** An attestation of a tz4 key has no committee slot before its level. octez-signer
//! before July 2025 (tezos-mirror `554a85e7ac`) and tacoinfra's remote-signer (`tezos_signer/sigreq.py`)
//! skip one anyway, and read the level two bytes too late: they get the lower half of the level and the
//! upper half of the round. Level 106 round 0 becomes 6,946,816. The true level cannot be restored, and
//! the misread one may be lower, so such a watermark is never used.

use std::collections::{BTreeMap, BTreeSet};

use rules::command::ImportedWatermark;
use rules::state::Chains;
use tezos::{ChainId, Curve, Kind, Level, LevelRound, PublicKeyHash, Round};

use super::{ForeignWatermark, SourceSigner};

/// The watermarks to import, and notes for the operator.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Gathered {
    /// The watermarks entered by hand, then one for each chain and kind of the files.
    pub imports: Vec<ImportedWatermark>,
    /// One line for each watermark of the key in the files.
    pub lines: Vec<String>,
    /// The keys without a watermark in the files, if there are files.
    pub not_found: Vec<PublicKeyHash>,
}

/// Whether to use a watermark.
enum Checked {
    Used(ChainId, Kind, Level, Option<Round>),
    /// It cannot be right, for this reason, but a watermark entered by hand replaces it.
    Replaced(String),
}

/// Takes the highest watermark of all sources for each chain and kind. Each source is one
/// `--watermarks` option with its watermarks. `chains` are those to sign on, if given.
///
/// Several keys get the highest watermarks of all of them, because a consensus key and its companion key sign the
/// same levels.
///
/// If a chain has no watermark for one kind, it gets the highest level of the other kinds, because a
/// missing file does not mean "nothing signed yet".
pub fn gather(
    sources: &[(String, Vec<ForeignWatermark>)],
    keys: &[PublicKeyHash],
    by_hand: &[ImportedWatermark],
    chains: Option<&Chains>,
) -> Result<Gathered, String> {
    let mut errors = Vec::new();
    let is_missing = |key: &&PublicKeyHash| {
        let name = key.to_string();
        let mut entries = sources.iter().flat_map(|(_, entries)| entries);
        !sources.is_empty() && !entries.any(|entry| entry.key == name)
    };
    let mut gathered = Gathered {
        not_found: keys.iter().filter(is_missing).copied().collect(),
        imports: by_hand.to_vec(),
        lines: Vec::new(),
    };
    let certain = highest_levels(sources, by_hand);
    let names: Vec<String> = keys.iter().map(ToString::to_string).collect();
    let mut used = Vec::new();
    let mut kinds: BTreeMap<_, BTreeSet<Kind>> = BTreeMap::new();
    for (source, entries) in sources {
        let is_own = |entry: &&ForeignWatermark| names.contains(&entry.key);
        let (own, others): (Vec<_>, Vec<_>) = entries.iter().partition(is_own);
        if own.is_empty() {
            errors.push(other_key(source, &names.join(" or "), &others));
        }
        for entry in own {
            match check(entry, &certain, by_hand) {
                Ok(Checked::Used(chain, kind, level, round)) => {
                    gathered.lines.push(format!("found {entry}"));
                    let at = LevelRound::new(level, round.unwrap_or(Round::MAX));
                    used.push(((chain, kind), at));
                    kinds.entry((chain, &entry.key)).or_default().insert(kind);
                }
                Ok(Checked::Replaced(why)) => gathered.lines.push(format!(
                    "ignored {entry}: {why}; using the one entered by hand"
                )),
                Err(error) => errors.push(error),
            }
        }
    }
    let mut levels = Vec::new();
    for ((chain, kind), LevelRound { level, round }) in highest(used) {
        levels.push((chain, level));
        gathered.imports.push(ImportedWatermark {
            chain,
            kind: Some(kind),
            level,
            round: (round != Round::MAX).then_some(round),
        });
    }
    gathered.add_missing_kinds(&highest(levels), |chain, kind| {
        let mut of_chain = kinds.iter().filter(|((other, _), _)| *other == chain);
        covers(by_hand, chain, kind) || of_chain.all(|(_, found)| found.contains(&kind))
    });
    errors.extend(unlisted_chains(&gathered.imports, chains));
    match errors.is_empty() {
        true => Ok(gathered),
        false => Err(errors.join("\n")),
    }
}

/// Returns the chains of the imports. The first level of each is the highest imported one, or the next if
/// no round is left on it.
pub fn first_levels(imports: &[ImportedWatermark]) -> Result<Chains, String> {
    let imported = imports
        .iter()
        .map(|import| (import.chain, (import.level, import.round.is_some())));
    let first_levels = highest(imported).into_iter().map(|(chain, (level, rounds_left))| {
        let first_level = if rounds_left { Some(level) } else { level.next() };
        first_level.map(|first_level| (chain, first_level)).ok_or_else(|| {
            format!("{chain}: level {level} is the highest possible level, so the key could never sign again")
        })
    });
    first_levels.collect::<Result<_, _>>().map(Chains::Listed)
}

/// Returns the highest value of each key.
pub fn highest<K: Ord, V: Copy + Ord>(values: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, V> {
    let mut highest = BTreeMap::new();
    for (key, value) in values {
        let at = highest.entry(key).or_insert(value);
        *at = value.max(*at);
    }
    highest
}

fn check(
    entry: &ForeignWatermark,
    highest: &BTreeMap<ChainId, i64>,
    by_hand: &[ImportedWatermark],
) -> Result<Checked, String> {
    let invalid = |what: String| format!("{entry}: {what}");
    let chain: ChainId = entry
        .chain
        .parse()
        .map_err(|error| invalid(format!("{:?} is not a chain: {error}", entry.chain)))?;
    let kind = entry.kind.clone().map_err(|unknown| {
        invalid(format!(
            "{unknown:?} is an unknown kind of message; install a newer version of Quorate"
        ))
    })?;
    let number = |number: i64| u32::try_from(number).ok();
    let level = number(entry.level).and_then(Level::new);
    let round = entry
        .round
        .map(|round| number(round).and_then(Round::new).ok_or(()))
        .transpose();
    let doubt = match may_be_misread(entry) {
        true => doubt(entry.level, highest.get(&chain).copied()),
        false => None,
    };
    match (level, round, doubt) {
        (Some(level), Ok(round), None) => Ok(Checked::Used(chain, kind, level, round)),
        (level, _, doubt) => {
            let why = doubt.unwrap_or_else(|| match level {
                None => "no block has that level".to_owned(),
                Some(_) => "no block has that round".to_owned(),
            });
            if covers(by_hand, chain, kind) {
                return Ok(Checked::Replaced(why));
            }
            Err(invalid(format!(
                "{why}. octez-signer before July 2025 and tacoinfra's remote-signer misread the level of tz4 \
                 attestations. Enter the watermark by hand: `--watermarks {kind}:{chain}=LEVEL`, with the level of \
                 the chain when that signer was stopped, or a later one"
            )))
        }
    }
}

fn covers(imports: &[ImportedWatermark], chain: ChainId, kind: Kind) -> bool {
    let mut imports = imports.iter();
    imports.any(|import| import.chain == chain && import.kind.is_none_or(|one| one == kind))
}

/// Returns the highest level of each chain that was certainly not misread.
fn highest_levels(
    sources: &[(String, Vec<ForeignWatermark>)],
    by_hand: &[ImportedWatermark],
) -> BTreeMap<ChainId, i64> {
    let entries = sources.iter().flat_map(|(_, entries)| entries);
    let from_files = entries
        .filter(|entry| !may_be_misread(entry))
        .filter_map(|entry| Some((entry.chain.parse().ok()?, entry.level)));
    let by_hand = by_hand
        .iter()
        .map(|import| (import.chain, i64::from(import.level.get())));
    highest(from_files.chain(by_hand))
}

impl Gathered {
    /// Adds a watermark for each kind that a key has none for on a chain. `levels` has the highest
    /// level of each chain.
    fn add_missing_kinds(
        &mut self,
        levels: &BTreeMap<ChainId, Level>,
        has: impl Fn(ChainId, Kind) -> bool,
    ) {
        for (chain, level) in levels {
            for kind in Kind::ALL {
                if has(*chain, *kind) {
                    continue;
                }
                self.lines.push(format!(
                    "found no {kind} watermark on {chain}; using level {level}, the highest of the other kinds"
                ));
                self.imports.push(ImportedWatermark {
                    chain: *chain,
                    kind: Some(*kind),
                    level: *level,
                    round: None,
                });
            }
        }
    }
}

fn unlisted_chains(imports: &[ImportedWatermark], chains: Option<&Chains>) -> Vec<String> {
    let is_unlisted =
        |chain: &ChainId| chains.is_some_and(|chains| chains.first_level(*chain).is_none());
    let unlisted = imports
        .iter()
        .map(|import| import.chain)
        .filter(is_unlisted);
    let unlisted: BTreeSet<ChainId> = unlisted.collect();
    let errors = unlisted.into_iter().map(|chain| {
        format!(
            "the high watermarks are for {chain}, which `--chain` or `--head` does not name; add `--chain \
             {chain}=LEVEL`, or leave out both to use all chains of the files"
        )
    });
    errors.collect()
}

fn other_key(source: &str, key: &str, others: &[&ForeignWatermark]) -> String {
    let has: BTreeSet<&str> = others.iter().map(|entry| entry.key.as_str()).collect();
    let has = match has.is_empty() {
        true => " or any other key".to_owned(),
        false => format!(" (only of {})", Vec::from_iter(has).join(", ")),
    };
    format!(
        "{source}: no high watermark of {key}{has}; use the files of the signer that has this key. If it never signed \
         with it, use `--chain CHAIN=LEVEL` instead of these files"
    )
}

/// How far a tz4 attestation may be from the highest other level of the chain: about two months of
/// 6-second blocks.
const LEVELS_APART_MAX: i64 = 1_000_000;

/// The lowest 16 bits of a misread level are the highest 16 of a round, which are zero.
const LOWER_HALF: i64 = 0xffff;

/// Returns whether the signer may have misread this level.
fn may_be_misread(entry: &ForeignWatermark) -> bool {
    let attests = matches!(
        entry.kind,
        Ok(Kind::Preattestation | Kind::Attestation) | Err(_)
    );
    let misreads = match entry.signer {
        SourceSigner::Octez | SourceSigner::Tacoinfra => true,
        SourceSigner::OctezBaker | SourceSigner::Signatory | SourceSigner::Quorate => false,
    };
    let tz4 = entry
        .key
        .parse::<PublicKeyHash>()
        .is_ok_and(|key| key.curve() == Curve::Bls12_381);
    attests && misreads && tz4
}

/// Returns why a level was probably misread. `highest` is the highest level of the chain that was
/// certainly not misread.
fn doubt(level: i64, highest: Option<i64>) -> Option<String> {
    let Some(highest) = highest else {
        return Some("no other watermark on this chain confirms it".to_owned());
    };
    if level.saturating_sub(highest).saturating_abs() > LEVELS_APART_MAX {
        return Some(format!(
            "it is far from the other watermarks, whose highest level is {highest}"
        ));
    }
    (level & LOWER_HALF == 0)
        .then(|| "its lower half is zero, like that of a misread level".to_owned())
}

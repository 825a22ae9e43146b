//! Reads the high watermarks of octez-baker. It writes them before each request to a signer, without any
//! option, so every baker has them.
//!
//! Source of the format: tezos/tezos-mirror, `src/proto_alpha/lib_delegate/baking_highwatermarks.ml` (one
//! list for each kind, with `delegate` and `highwatermark`; commit `50425569cc1ba9f1cc4bca27f131d57603403e85`)
//! and `baking_files.ml` (the name starts with 13 letters of the chain id). The `delegate` is the hash of the
//! consensus key. Older protocols say `endorsements`.

use serde::Deserialize;
use tezos::{ChainId, Kind};

use super::{ForeignWatermark, LevelAndRound, SourceSigner, not_understood};

#[derive(Deserialize)]
struct File {
    blocks: Vec<Entry>,
    #[serde(alias = "preendorsements")]
    preattestations: Vec<Entry>,
    #[serde(alias = "endorsements")]
    attestations: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    delegate: String,
    highwatermark: LevelAndRound,
}

/// The end of each file name.
const ENDING: &str = "_highwatermarks";

/// The characters of base58.
const BASE58: &str = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz";

/// Returns the chain of a file, whose name lacks the last two letters of the chain id. Its checksum says which
/// they are.
#[must_use]
pub fn chain_of(name: &str) -> Option<ChainId> {
    // A second copy, such as `..._highwatermarks (1)`, may be the newer one. A temporary file may be incomplete.
    let (start, _) = name.split_once(ENDING).filter(|_| !name.ends_with("tmp"))?;
    let pairs = BASE58
        .chars()
        .flat_map(|first| BASE58.chars().map(move |second| (first, second)));
    pairs
        .filter_map(|(first, second)| format!("{start}{first}{second}").parse().ok())
        .next()
}

/// Reads the watermarks of one chain.
pub fn watermarks(file: &str, chain: ChainId, text: &str) -> Result<Vec<ForeignWatermark>, String> {
    let signer = SourceSigner::OctezBaker;
    let found: File =
        serde_json::from_str(text).map_err(|error| not_understood(file, signer, error))?;
    let lists = [
        (Kind::Block, found.blocks),
        (Kind::Preattestation, found.preattestations),
        (Kind::Attestation, found.attestations),
    ];
    let watermarks = lists.into_iter().flat_map(|(kind, entries)| {
        entries.into_iter().map(move |entry| ForeignWatermark {
            file: file.to_owned(),
            signer,
            key: entry.delegate,
            chain: chain.to_string(),
            kind: Ok(kind),
            level: entry.highwatermark.level,
            round: entry.highwatermark.round,
        })
    });
    Ok(watermarks.collect())
}

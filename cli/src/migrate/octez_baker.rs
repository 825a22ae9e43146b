//! Parses octez-baker's own high watermarks. The baker always updates them before it sends a
//! request to a signer, so they exist whichever signer it used.
//!
//! The format is defined in tezos/tezos-mirror at commit
//! `50425569cc1ba9f1cc4bca27f131d57603403e85`: see `baking_highwatermarks.ml` and `baking_files.ml`
//! in `src/proto_alpha/lib_delegate`.

use serde::Deserialize;
use tezos::{ChainId, Kind};

use super::watermark::{ForeignWatermark, LevelAndRound, SourceSigner, invalid_file};

#[derive(Deserialize)]
struct WatermarkFile {
    blocks: Vec<Entry>,
    #[serde(alias = "preendorsements")]
    preattestations: Vec<Entry>,
    #[serde(alias = "endorsements")]
    attestations: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    /// Despite its name, this is the hash of the consensus key.
    delegate: String,
    highwatermark: LevelAndRound,
}

const FILE_SUFFIX: &str = "_highwatermarks";

const BASE58_ALPHABET: &str = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz";

/// Returns the chain that a file name refers to, or `None` if it doesn't name a watermark file.
#[must_use]
pub fn chain_of(name: &str) -> Option<ChainId> {
    // A temporary file may be incomplete. Other endings are accepted, because a copy such as
    // `..._highwatermarks (1)` may be newer than the original.
    if name.ends_with("tmp") {
        return None;
    }
    let (prefix, _) = name.split_once(FILE_SUFFIX)?;

    // The name omits the chain ID's last two characters, so look for a pair with a valid checksum.
    for first in BASE58_ALPHABET.chars() {
        for second in BASE58_ALPHABET.chars() {
            if let Ok(chain) = format!("{prefix}{first}{second}").parse() {
                return Some(chain);
            }
        }
    }
    None
}

/// Parses the watermarks for one chain.
pub fn watermarks(file: &str, chain: ChainId, text: &str) -> Result<Vec<ForeignWatermark>, String> {
    let signer = SourceSigner::OctezBaker;
    let parsed: WatermarkFile =
        serde_json::from_str(text).map_err(|error| invalid_file(file, signer, error))?;
    let lists = [
        (Kind::Block, parsed.blocks),
        (Kind::Preattestation, parsed.preattestations),
        (Kind::Attestation, parsed.attestations),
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

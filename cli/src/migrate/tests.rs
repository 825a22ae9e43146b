//! Tests importing and exporting the files of other signers.

use rules::command::ImportedWatermark;
use tezos::{ChainId, Kind, Level, PublicKeyHash, Round};

use super::*;

mod octez_baker_import;
mod octez_export;
mod octez_import;
mod quorate_import;
mod signatory_import;
mod tacoinfra_import;

const MAINNET: &str = "NetXdQprcVkpaWU";
const GHOSTNET: &str = "NetXnHfVqm9iesp";
const TZ1: &str = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";
const TZ1_OTHER: &str = "tz1MJXSoMQUEYfwgsEqift9FGDJB3M7MkYWx";
const TZ4: &str = "tz4QHqq9jZmqfDSfeoycRJq3DhHPbQop8Jtp";

fn hash(key: &str) -> PublicKeyHash {
    key.parse().unwrap()
}

fn import(kind: Kind, level: u32, round: Option<u32>) -> ImportedWatermark {
    ImportedWatermark {
        chain: ChainId::MAINNET,
        kind: Some(kind),
        level: Level::new(level).unwrap(),
        round: round.map(|round| Round::new(round).unwrap()),
    }
}

/// Builds an octez-signer file for Mainnet from `(key, level, round)` entries.
fn octez_file(watermarks: &[(&str, i64, i64)]) -> String {
    let entries: Vec<String> = watermarks
        .iter()
        .map(|(key, level, round)| {
            let hash = "c308b96602e15981d42f0a5fe904472e4ddab9234d86f32f2de8e2f487fca94d";
            format!(r#""{key}": {{ "level": {level}, "round": {round}, "hash": "{hash}" }}"#)
        })
        .collect();
    format!(r#"{{ "{MAINNET}": {{ {} }} }}"#, entries.join(", "))
}

/// Parses three octez-signer files that each contain one watermark for `key`, at the given levels.
fn octez_directory(
    key: &str,
    block: i64,
    preattestation: i64,
    attestation: i64,
) -> Vec<ForeignWatermark> {
    let levels = [block, preattestation, attestation];
    octez::FILES
        .iter()
        .zip(levels)
        .flat_map(|((name, kind), level)| {
            octez::watermarks(name, *kind, &octez_file(&[(key, level, 0)])).unwrap()
        })
        .collect()
}

fn imports_for(
    key: &str,
    entries: Vec<ForeignWatermark>,
) -> Result<Vec<ImportedWatermark>, String> {
    imports_with_manual(key, entries, &[])
}

fn imports_with_manual(
    key: &str,
    entries: Vec<ForeignWatermark>,
    manual: &[ImportedWatermark],
) -> Result<Vec<ImportedWatermark>, String> {
    let sources = [("the directory".to_owned(), entries)];
    gather(&sources, &[hash(key)], manual, None).map(|gathered| gathered.imports)
}

/// Returns the level that a signer reads if it starts two bytes too late.
fn misread(level: i64) -> i64 {
    let read = u32::try_from((level & 0xffff) << 16).unwrap();
    i64::from(i32::from_be_bytes(read.to_be_bytes()))
}

//! Reads the `keys.json` of tacoinfra's remote-signer to find the table that holds its watermarks.
//!
//! The format is defined in `tezos_signer/config.py` of tacoinfra/remote-signer, at commit
//! `d957f5b8ef73be06e1798ebf8e8c75be65a3e21e`.
//!
//! **Invariant:** the file can contain secret keys, so messages quote nothing from it except the
//! table and region. We parse it as untyped JSON because a typed parser's errors quote the input.

use serde_json::{Map, Value};
use tezos::sanitize::shell_quote;
use tezos::{PublicKey, PublicKeyHash};

use super::dynamodb;
use super::watermark::{ForeignWatermark, SourceSigner, invalid_file};

/// What the operator's file turned out to be.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Content {
    /// The watermarks themselves.
    Rows(Vec<ForeignWatermark>),
    /// A `keys.json`, which only points to a DynamoDB table.
    Table {
        /// The command that exports the table.
        export: String,
    },
}

/// Reads `keys.json` or an exported table.
pub fn content(file: &str, text: &str, keys: &[PublicKeyHash]) -> Result<Content, String> {
    let config = match serde_json::from_str(text) {
        Ok(Value::Object(config)) if config.contains_key("keys") => config,
        _ => return dynamodb::watermarks(file, text).map(Content::Rows),
    };

    if !keys.iter().any(|key| may_contain(&config, *key)) {
        let keys: Vec<String> = keys.iter().map(ToString::to_string).collect();
        return Err(format!(
            "{file}: {} is not in this file; use the configuration of the signer that holds this \
             key",
            keys.join(" or ")
        ));
    }

    match config.get("chain_ratchet").and_then(Value::as_str) {
        Some("dynamodb") => Ok(Content::Table {
            export: export_command(&config),
        }),
        Some("mockery") => Err(format!(
            "{file}: this signer kept its high watermarks in memory only (chain_ratchet \
             \"mockery\"); use `--watermarks CHAIN=LEVEL` instead of this file, where LEVEL is \
             the chain's level when that signer stopped"
        )),
        _ => {
            let reason = "chain_ratchet is neither dynamodb nor mockery";
            Err(invalid_file(file, SourceSigner::Tacoinfra, reason))
        }
    }
}

/// Returns whether the file might list `key`. We don't decode secret keys, so any of them could
/// be a match.
fn may_contain(config: &Map<String, Value>, key: PublicKeyHash) -> bool {
    let names: Vec<&str> = match config.get("keys") {
        Some(Value::Object(keys)) => keys.keys().map(String::as_str).collect(),
        Some(Value::Array(keys)) => keys.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    };

    names.iter().any(|name| {
        let name = name.split(':').next().unwrap_or_default();
        if let Ok(hash) = name.parse::<PublicKeyHash>() {
            hash == key
        } else if let Ok(public_key) = name.parse::<PublicKey>() {
            public_key.hash() == key
        } else {
            // This is a secret key, or a key on an unsupported curve.
            true
        }
    })
}

fn export_command(config: &Map<String, Value>) -> String {
    let quoted_setting = |name: &str| config.get(name).and_then(Value::as_str).map(shell_quote);
    let table = quoted_setting("ddb_table").unwrap_or_else(|| "TABLE".to_owned());
    let region = match quoted_setting("aws_region") {
        Some(region) => format!(" --region {region}"),
        None => String::new(),
    };

    // Name the file after the table, so that one export doesn't overwrite another.
    let mut stem = "watermarks".to_owned();
    for name in ["ddb_table", "aws_region"] {
        if let Some(value) = config.get(name).and_then(Value::as_str) {
            stem.push('-');
            stem.extend(
                value
                    .chars()
                    .filter(|c| c.is_ascii_alphanumeric() || "_-.".contains(*c)),
            );
        }
    }

    format!(
        "aws dynamodb scan --table-name {table}{region} --consistent-read --output json \
         > {stem}.json"
    )
}

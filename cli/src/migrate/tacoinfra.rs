//! Reads tacoinfra's `keys.json`, which says in which table the watermarks are.
//!
//! Source of the format: tacoinfra/remote-signer, commit `d957f5b8ef73be06e1798ebf8e8c75be65a3e21e`,
//! `tezos_signer/config.py`.
//!
//! **Invariant:** the file may contain secret keys, so no message repeats any of its content, except the
//! names of the table and the region. That is why it is parsed as plain JSON: errors of a typed parser quote
//! the input.

use serde_json::{Map, Value};
use tezos::printed::shell;
use tezos::{PublicKey, PublicKeyHash};

use super::{ForeignWatermark, SourceSigner, not_understood};

/// The content of a file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Content {
    /// Watermarks.
    Rows(Vec<ForeignWatermark>),
    /// `keys.json`: the watermarks are in a DynamoDB table.
    Table {
        /// The command that exports the table.
        export: String,
    },
}

/// Reads `keys.json` or an exported table.
pub fn content(file: &str, text: &str, keys: &[PublicKeyHash]) -> Result<Content, String> {
    let config = match serde_json::from_str(text) {
        Ok(Value::Object(config)) if config.contains_key("keys") => config,
        _ => return super::dynamodb::rows(file, text).map(Content::Rows),
    };
    if !keys.iter().any(|key| may_have(&config, *key)) {
        let keys: Vec<String> = keys.iter().map(ToString::to_string).collect();
        return Err(format!(
            "{file}: {} is not in this file; use the configuration of the signer that has this key",
            keys.join(" or ")
        ));
    }
    match config.get("chain_ratchet").and_then(Value::as_str) {
        Some("dynamodb") => Ok(Content::Table {
            export: export(&config),
        }),
        Some("mockery") => Err(format!(
            "{file}: this signer kept its high watermarks in memory only (chain_ratchet \"mockery\"); use `--watermarks \
             CHAIN=LEVEL` instead of this file, with the level of the chain when that signer was stopped"
        )),
        _ => {
            let what = "chain_ratchet is neither dynamodb nor mockery";
            Err(not_understood(file, SourceSigner::Tacoinfra, what))
        }
    }
}

/// Returns whether the file may list the key. It does not read secret keys, so any of them may be the one.
fn may_have(config: &Map<String, Value>, key: PublicKeyHash) -> bool {
    let names: Vec<&str> = match config.get("keys") {
        Some(Value::Object(keys)) => keys.keys().map(String::as_str).collect(),
        Some(Value::Array(keys)) => keys.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    };
    names.iter().any(|name| {
        let name = name.split(':').next().unwrap_or_default();
        match (name.parse::<PublicKeyHash>(), name.parse::<PublicKey>()) {
            (Ok(hash), _) => hash == key,
            (_, Ok(public_key)) => public_key.hash() == key,
            // A secret key, or a key of another curve.
            (Err(_), Err(_)) => true,
        }
    })
}

fn export(config: &Map<String, Value>) -> String {
    let word = |name: &str| config.get(name).and_then(Value::as_str).map(shell);
    let region =
        word("aws_region").map_or_else(String::new, |region| format!(" --region {region}"));
    let table = word("ddb_table").unwrap_or_else(|| "TABLE".to_owned());
    format!(
        "aws dynamodb scan --table-name {table}{region} --consistent-read --output json > watermarks.json"
    )
}

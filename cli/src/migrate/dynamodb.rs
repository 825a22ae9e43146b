//! Parses watermarks from a DynamoDB table, given either the output of
//! `aws dynamodb scan --output json` or the lines of an export to S3.
//!
//! Two signers use DynamoDB, each with its own attributes:
//!
//! - tacoinfra/remote-signer stores `sig_type`
//!   (`<Baking|Preendorsement|Endorsement>_<chain>_<key>`), `lastblock` and `lastround`. See
//!   `tezos_signer/ddbchainratchet.py` and `validatesigner.py` at commit
//!   `d957f5b8ef73be06e1798ebf8e8c75be65a3e21e`.
//! - ecadlabs/signatory stores `idx` (`<chain>/<key>`), `request`, `lvl` and `round`. See
//!   `pkg/signatory/watermark/aws.go` at commit `1199064c48a6a38238d81213fc96f5da5c50f014`.

use serde_json::{Map, Value};
use tezos::Kind;

use super::signatory;
use super::watermark::{ForeignWatermark, SourceSigner, invalid_file};

pub(super) fn watermarks(file: &str, text: &str) -> Result<Vec<ForeignWatermark>, String> {
    let rows = rows(text).map_err(|reason| invalid_file(file, "DynamoDB", reason))?;

    let mut watermarks = Vec::new();
    for (number, row) in (1_usize..).zip(&rows) {
        let (signer, parsed) = if row.get("idx").is_some() {
            (SourceSigner::Signatory, parse_signatory_row(file, row))
        } else {
            (SourceSigner::Tacoinfra, parse_tacoinfra_row(file, row))
        };
        let invalid =
            |reason: String| invalid_file(file, signer, format!("row {number}: {reason}"));
        watermarks.push(parsed.map_err(invalid)?);
    }
    Ok(watermarks)
}

/// Extracts the rows from a scan, an S3 export or a plain array.
fn rows(text: &str) -> Result<Vec<Value>, String> {
    let documents = serde_json::Deserializer::from_str(text)
        .into_iter::<Value>()
        .collect::<Result<Vec<Value>, _>>()
        .map_err(|error| error.to_string())?;

    let mut rows = Vec::new();
    for document in documents {
        match document {
            Value::Array(array) => rows.extend(array),
            Value::Object(scan) if scan.contains_key("Items") => rows.extend(scan_rows(scan)?),
            Value::Object(mut line) if line.contains_key("Item") => {
                rows.extend(line.remove("Item"));
            }
            Value::Null
            | Value::Bool(_)
            | Value::Number(_)
            | Value::String(_)
            | Value::Object(_) => {
                return Err("expected a scan with `Items`, or one `Item` per line".to_owned());
            }
        }
    }
    Ok(rows)
}

fn scan_rows(mut scan: Map<String, Value>) -> Result<Vec<Value>, String> {
    // A later page could contain a watermark that we must not miss.
    for cursor in ["LastEvaluatedKey", "NextToken"] {
        if scan.get(cursor).is_some_and(|value| !value.is_null()) {
            return Err(format!(
                "it contains only one page of the table ({cursor}); export the whole table"
            ));
        }
    }

    let Some(Value::Array(rows)) = scan.remove("Items") else {
        return Err("`Items` is not a list".to_owned());
    };
    Ok(rows)
}

fn parse_tacoinfra_row(file: &str, row: &Value) -> Result<ForeignWatermark, String> {
    // Versions before 2024 call this attribute `type`.
    let sig_type = string(row, "sig_type").or_else(|_absent| string(row, "type"))?;
    let parts: Vec<&str> = sig_type.splitn(3, '_').collect();
    let &[kind, chain, key] = parts.as_slice() else {
        return Err(format!(
            "sig_type {sig_type:?} is not in the form KIND_CHAIN_KEY"
        ));
    };

    let kind = match kind {
        "Baking" => Ok(Kind::Block),
        "Preendorsement" => Ok(Kind::Preattestation),
        "Endorsement" => Ok(Kind::Attestation),
        unknown => Err(unknown.to_owned()),
    };
    let level = number(row, "lastblock")?;
    // Without a round, the whole level counts as signed.
    let round = match row.get("lastround") {
        Some(_) => Some(number(row, "lastround")?),
        None => None,
    };

    Ok(ForeignWatermark {
        file: file.to_owned(),
        signer: SourceSigner::Tacoinfra,
        key: key.to_owned(),
        chain: chain.to_owned(),
        kind,
        level,
        round,
    })
}

fn parse_signatory_row(file: &str, row: &Value) -> Result<ForeignWatermark, String> {
    let idx = string(row, "idx")?;
    let (chain, key) = idx
        .split_once('/')
        .ok_or_else(|| format!("idx {idx:?} is not in the form CHAIN/KEY"))?;

    let request = string(row, "request")?;
    let kind = signatory::parse_kind(&request);
    // For a block, Signatory stores the payload's round, which can be below the one it signed.
    let round = signatory::signed_round(kind, Some(number(row, "round")?));

    Ok(ForeignWatermark {
        file: file.to_owned(),
        signer: SourceSigner::Signatory,
        key: key.to_owned(),
        chain: chain.to_owned(),
        kind: kind.ok_or(request),
        level: number(row, "lvl")?,
        round,
    })
}

fn string(row: &Value, name: &str) -> Result<String, String> {
    attribute(row, name, "S")?
        .as_str()
        .map(str::to_owned)
        .ok_or_else(|| format!("{name} is not a string"))
}

fn number(row: &Value, name: &str) -> Result<i64, String> {
    let value = attribute(row, name, "N")?;
    value
        .as_i64()
        .or_else(|| value.as_str()?.parse().ok())
        .ok_or_else(|| format!("{name} is not a whole number"))
}

/// Returns an attribute, unwrapping DynamoDB's type tag if there is one, as in `{"N": "123"}`.
fn attribute<'a>(row: &'a Value, name: &str, type_tag: &str) -> Result<&'a Value, String> {
    let value = row.get(name).ok_or_else(|| format!("{name} is missing"))?;
    Ok(value.get(type_tag).unwrap_or(value))
}

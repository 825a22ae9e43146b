//! Reads an exported DynamoDB table: the output of `aws dynamodb scan --output json`, or the lines of an
//! export to S3.
//!
//! Source of tacoinfra's rows: tacoinfra/remote-signer, commit `d957f5b8ef73be06e1798ebf8e8c75be65a3e21e`,
//! `tezos_signer/ddbchainratchet.py` (`sig_type`, `lastblock`, `lastround`) and `validatesigner.py`
//! (`<Baking|Preendorsement|Endorsement>_<chain>_<key>`). Source of Signatory's: ecadlabs/signatory,
//! commit `1199064c48a6a38238d81213fc96f5da5c50f014`, `pkg/signatory/watermark/aws.go` (`idx` is
//! `<chain>/<key>`, `request`, `lvl`, `round`).

use serde_json::Value;
use tezos::Kind;

use super::signatory;
use super::{ForeignWatermark, SourceSigner, not_understood};

/// Reads the watermarks of an export.
pub(super) fn rows(file: &str, text: &str) -> Result<Vec<ForeignWatermark>, String> {
    let not = |what: String| not_understood(file, SourceSigner::Tacoinfra, what);
    let found = items(text).map_err(not)?;
    let entries = found.into_iter().enumerate().map(|(at, row)| {
        let number = at.saturating_add(1);
        entry(file, &row).map_err(|what| not(format!("row {number}: {what}")))
    });
    entries.collect()
}

/// Returns the rows of either format.
fn items(text: &str) -> Result<Vec<Value>, String> {
    let values = serde_json::Deserializer::from_str(text)
        .into_iter::<Value>()
        .collect::<Result<Vec<Value>, _>>()
        .map_err(|error| error.to_string())?;
    let mut found = Vec::new();
    for value in values {
        match value {
            Value::Array(rows) => found.extend(rows),
            Value::Object(mut scan) if scan.contains_key("Items") => {
                let cut_off = ["LastEvaluatedKey", "NextToken"]
                    .iter()
                    .find(|name| scan.get(**name).is_some_and(|value| !value.is_null()));
                if let Some(name) = cut_off {
                    return Err(format!(
                        "it is only one page of the table ({name}); export the whole table"
                    ));
                }
                match scan.remove("Items") {
                    Some(Value::Array(rows)) => found.extend(rows),
                    Some(_) | None => return Err("Items is not a list".to_owned()),
                }
            }
            Value::Object(mut line) if line.contains_key("Item") => {
                found.extend(line.remove("Item"))
            }
            Value::Null
            | Value::Bool(_)
            | Value::Number(_)
            | Value::String(_)
            | Value::Object(_) => {
                return Err(
                    "expected Items of a scan, or a line with an Item for each row".to_owned(),
                );
            }
        }
    }
    Ok(found)
}

fn entry(file: &str, row: &Value) -> Result<ForeignWatermark, String> {
    if row.get("idx").is_some() {
        return of_signatory(file, row);
    }
    // Versions before 2024 call it `type`.
    let name = text(row, "sig_type").or_else(|_absent| text(row, "type"))?;
    let mut parts = name.splitn(3, '_');
    let (Some(kind), Some(chain), Some(key)) = (parts.next(), parts.next(), parts.next()) else {
        return Err(format!("sig_type {name:?} is not KIND_CHAIN_KEY"));
    };
    Ok(ForeignWatermark {
        file: file.to_owned(),
        signer: SourceSigner::Tacoinfra,
        key: key.to_owned(),
        chain: chain.to_owned(),
        kind: match kind {
            "Baking" => Ok(Kind::Block),
            "Preendorsement" => Ok(Kind::Preattestation),
            "Endorsement" => Ok(Kind::Attestation),
            other => Err(other.to_owned()),
        },
        level: number(row, "lastblock")?,
        round: row
            .get("lastround")
            .map(|_| number(row, "lastround"))
            .transpose()?,
    })
}

fn of_signatory(file: &str, row: &Value) -> Result<ForeignWatermark, String> {
    let idx = text(row, "idx")?;
    let (chain, key) = idx
        .split_once('/')
        .ok_or_else(|| format!("idx {idx:?} is not CHAIN/KEY"))?;
    let request = text(row, "request")?;
    let kind = signatory::kind_of(&request).ok_or(request);
    Ok(ForeignWatermark {
        file: file.to_owned(),
        signer: SourceSigner::Signatory,
        key: key.to_owned(),
        chain: chain.to_owned(),
        round: signatory::round_of(kind.as_ref().ok().copied(), Some(number(row, "round")?)),
        kind,
        level: number(row, "lvl")?,
    })
}

/// Reads a string, also in the form of AWS: `{"S": "..."}`.
fn text(row: &Value, name: &str) -> Result<String, String> {
    let value = row.get(name).ok_or_else(|| format!("no {name}"))?;
    let text = value.get("S").unwrap_or(value).as_str();
    text.map(str::to_owned)
        .ok_or_else(|| format!("{name} is not a string"))
}

/// Reads a number, also in the form of AWS: `{"N": "123"}`.
fn number(row: &Value, name: &str) -> Result<i64, String> {
    let value = row.get(name).ok_or_else(|| format!("no {name}"))?;
    let value = value.get("N").unwrap_or(value);
    let number = value
        .as_i64()
        .or_else(|| value.as_str().and_then(|text| text.parse().ok()));
    number.ok_or_else(|| format!("{name} is not a whole number"))
}

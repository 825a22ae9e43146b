//! Tests importing the configuration of tacoinfra/remote-signer, and the rows of its table.

use super::*;

fn row(kind: &str, level: i64, round: i64) -> String {
    format!(
        "{{\"sig_type\": {{\"S\": \"{kind}_{MAINNET}_{TZ1}\"}}, \
         \"lastblock\": {{\"N\": \"{level}\"}}, \"lastround\": {{\"N\": \"{round}\"}}}}"
    )
}

fn scan() -> String {
    let items = [
        row("Baking", 8_012_300, 2),
        row("Preendorsement", 8_012_347, 0),
        row("Endorsement", 8_012_346, 1),
    ];
    format!(
        r#"{{"Items": [{}], "Count": 3, "ScannedCount": 3, "ConsumedCapacity": null}}"#,
        items.join(", ")
    )
}

fn expected() -> [ImportedWatermark; 3] {
    [
        import(Kind::Block, 8_012_300, Some(2)),
        import(Kind::Preattestation, 8_012_347, Some(0)),
        import(Kind::Attestation, 8_012_346, Some(1)),
    ]
}

#[test]
fn a_table_scan_is_imported() {
    let imports = imports_for(
        TZ1,
        dynamodb::watermarks("watermarks.json", &scan()).unwrap(),
    );
    assert_eq!(imports.unwrap(), expected());
}

#[test]
fn an_s3_export_and_untyped_values_are_imported() {
    let lines = [
        row("Baking", 8_012_300, 2),
        row("Preendorsement", 8_012_347, 0),
        row("Endorsement", 8_012_346, 1),
    ]
    .map(|row| format!("{{\"Item\": {row}}}\n"))
    .concat();
    let imports = imports_for(
        TZ1,
        dynamodb::watermarks("watermarks.json", &lines).unwrap(),
    );
    assert_eq!(imports.unwrap(), expected());

    let untyped =
        format!(r#"[{{"type": "Baking_{MAINNET}_{TZ1}", "lastblock": 7, "lastround": 1}}]"#);
    let imports = imports_for(
        TZ1,
        dynamodb::watermarks("watermarks.json", &untyped).unwrap(),
    )
    .unwrap();
    assert!(imports.contains(&import(Kind::Block, 7, Some(1))));
}

#[test]
fn a_signatory_table_is_imported() {
    let text = format!(
        r#"{{"Items": [{{"idx": {{"S": "{MAINNET}/{TZ1}"}}, "request": {{"S": "block"}},
            "lvl": {{"N": "9"}}, "round": {{"N": "1"}}}}]}}"#
    );
    let imports =
        imports_for(TZ1, dynamodb::watermarks("watermarks.json", &text).unwrap()).unwrap();
    assert!(imports.contains(&import(Kind::Block, 9, None)));
}

/// Missing a watermark on another page could allow double signing.
#[test]
fn one_page_of_a_table_is_refused() {
    let page = scan().replace("\"Count\"", r#""NextToken": "eyJ", "Count""#);
    let error = dynamodb::watermarks("watermarks.json", &page).unwrap_err();
    assert!(
        error.contains("one page of the table (NextToken)"),
        "{error}"
    );
}

#[test]
fn an_invalid_row_is_reported_with_its_number() {
    let invalid = scan().replace(r#"{"N": "8012347"}"#, r#"{"N": "many"}"#);
    let error = dynamodb::watermarks("watermarks.json", &invalid).unwrap_err();
    assert!(
        error.contains("row 2: lastblock is not a whole number"),
        "{error}"
    );

    let invalid = scan().replace(&format!("Endorsement_{MAINNET}_{TZ1}"), "Endorsement");
    let error = dynamodb::watermarks("watermarks.json", &invalid).unwrap_err();
    assert!(error.contains("row 3: sig_type \"Endorsement\""), "{error}");
}

/// tacoinfra/remote-signer read a tz4 attestation for level 106 as level 6946816 and round 13789.
#[test]
fn a_misread_tz4_attestation_level_is_refused() {
    let text = [row("Baking", 105, 0), row("Endorsement", 6_946_816, 13_789)]
        .map(|row| format!("{{\"Item\": {row}}}\n"))
        .concat()
        .replace(TZ1, TZ4);
    let error =
        imports_for(TZ4, dynamodb::watermarks("watermarks.json", &text).unwrap()).unwrap_err();
    assert!(error.contains("far from the other"), "{error}");
    assert!(error.contains("6946816"), "{error}");
}

const PUBLIC: &str = "edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav";
const SECRET: &str = "edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh";

fn keys_json(ratchet: &str, keys: &str) -> String {
    format!(
        r#"{{"chain_ratchet": "{ratchet}", "ddb_table": "watermarks", "aws_region": "eu-west-1",
            "keys": {keys}, "policy": {{"baking": 1}}}}"#
    )
}

#[test]
fn keys_json_yields_the_command_that_exports_the_table() {
    for keys in [
        format!(r#"["{PUBLIC}:pkcs11_hsm:baking"]"#),
        format!(r#"{{"{TZ1}": {{"private_handle": 7}}}}"#),
        // A secret key isn't decoded. The table's rows will show whether it's the right one.
        format!(r#"["{SECRET}"]"#),
    ] {
        let found = content("keys.json", &keys_json("dynamodb", &keys), &[hash(TZ1)]).unwrap();
        let Content::Table { export } = found else {
            panic!("{found:?}")
        };
        assert!(
            export.contains("--table-name watermarks --region eu-west-1"),
            "{export}"
        );
    }
}

#[test]
fn keys_json_for_another_key_is_refused_r42() {
    let keys = format!(r#"{{"{TZ1_OTHER}": {{}}}}"#);
    let error = content("keys.json", &keys_json("dynamodb", &keys), &[hash(TZ1)]).unwrap_err();
    assert!(error.contains("is not in this file"), "{error}");
}

#[test]
fn a_signer_with_in_memory_watermarks_is_refused() {
    let keys = format!(r#"["{PUBLIC}"]"#);
    let error = content("keys.json", &keys_json("mockery", &keys), &[hash(TZ1)]).unwrap_err();
    assert!(error.contains("--watermarks CHAIN=LEVEL"), "{error}");
}

/// R32. The configuration may contain secret keys, and errors are printed and logged.
#[test]
fn errors_about_keys_json_never_quote_a_secret_key() {
    let keys = format!(r#"["{SECRET}"]"#);
    for text in [
        keys_json("mockery", &keys),
        keys_json("sqlite", &keys),
        keys_json("dynamodb", &format!(r#""{SECRET}""#)),
        keys_json("dynamodb", &keys).replace("\"chain_ratchet\"", "\"x\""),
        format!(r#"{{"Items": ["{SECRET}"]}}"#),
        format!("[\"{SECRET}\""),
    ] {
        let error = content("keys.json", &text, &[hash(TZ1)]).unwrap_err();
        assert!(!error.contains(&SECRET[..12]), "{error}");
        assert!(error.starts_with("keys.json: "), "{error}");
    }
}

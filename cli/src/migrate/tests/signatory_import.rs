//! Tests importing Signatory's files.

use super::*;

fn parse_entries(kinds: &str) -> Vec<ForeignWatermark> {
    let text = format!(r#"{{ "{TZ1}": {{ {kinds} }} }}"#);
    signatory::watermarks("NetXdQprcVkpaWU.json", MAINNET, &text).unwrap()
}

/// A file as Signatory writes it, with each hash encoded as a block payload hash.
const SAMPLE: &str = r#"{
    "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx": {
        "attestation": {
            "level": 8012346,
            "round": 1,
            "hash": "vh2EZv2ssg3PdGjasozDzFFusBmTUG9EqFi42mE4Rk5uaX87VUe8"
        },
        "attestation_with_dal": {
            "level": 8012347,
            "round": 0,
            "hash": "vh2EZv2ssg3PdGjasozDzFFusBmTUG9EqFi42mE4Rk5uaX87VUe8"
        },
        "block": {
            "level": 8012300,
            "round": 2,
            "hash": null
        },
        "preattestation": {
            "level": 8012347,
            "round": 0,
            "hash": "vh2EZv2ssg3PdGjasozDzFFusBmTUG9EqFi42mE4Rk5uaX87VUe8"
        }
    }
}"#;

/// Signatory stores the payload round of a block. The block itself may have a later round.
#[test]
fn a_block_watermark_closes_its_whole_level() {
    let entries = signatory::watermarks("NetXdQprcVkpaWU.json", MAINNET, SAMPLE).unwrap();
    let imports = imports_for(TZ1, entries).unwrap();
    assert!(imports.contains(&import(Kind::Block, 8_012_300, None)));
    assert!(imports.contains(&import(Kind::Preattestation, 8_012_347, Some(0))));
}

#[test]
fn the_higher_watermark_with_or_without_dal_counts() {
    let entries = signatory::watermarks("NetXdQprcVkpaWU.json", MAINNET, SAMPLE).unwrap();
    let imports = imports_for(TZ1, entries).unwrap();
    assert!(imports.contains(&import(Kind::Attestation, 8_012_347, Some(0))));
    assert_eq!(imports.len(), 3);

    let entries = parse_entries(
        r#""attestation": {"level": 9, "round": 4},
           "attestation_with_dal": {"level": 9, "round": 3}"#,
    );
    let imports = imports_for(TZ1, entries).unwrap();
    assert!(imports.contains(&import(Kind::Attestation, 9, Some(4))));
}

#[test]
fn legacy_message_type_names_are_accepted() {
    let entries = parse_entries(
        r#""endorsement": {"level": 9, "round": 1}, "preendorsement": {"level": 8, "round": 2}"#,
    );
    let imports = imports_for(TZ1, entries).unwrap();
    assert!(imports.contains(&import(Kind::Attestation, 9, Some(1))));
    assert!(imports.contains(&import(Kind::Preattestation, 8, Some(2))));
}

#[test]
fn an_unknown_message_type_is_refused_rather_than_skipped() {
    let error = imports_for(
        TZ1,
        parse_entries(r#""attestation_with_zk": {"level": 9, "round": 1}"#),
    )
    .unwrap_err();
    assert!(error.contains("attestation_with_zk"), "{error}");
}

/// Signatory reads the level of tz4 attestations correctly.
#[test]
fn a_tz4_attestation_level_is_trusted() {
    let text = SAMPLE.replace(TZ1, TZ4);
    let entries = signatory::watermarks("NetXdQprcVkpaWU.json", MAINNET, &text).unwrap();
    let imports = imports_for(TZ4, entries).unwrap();
    assert!(imports.contains(&import(Kind::Attestation, 8_012_347, Some(0))));
}

#[test]
fn a_version_1_file_is_refused_and_named_in_the_error() {
    let version_1 = format!(r#"{{ "block": {{ "{TZ1}": 7 }} }}"#);
    let read = signatory::watermarks("/s/NetXdQprcVkpaWU.json", MAINNET, &version_1);
    let error = read.unwrap_err();
    assert!(
        error.starts_with("/s/NetXdQprcVkpaWU.json: not a valid watermark file"),
        "{error}"
    );
}

//! Tests reading octez-baker's own high watermarks.

use serde_json::json;

use super::*;

#[test]
fn the_watermarks_of_octez_baker_are_read() {
    assert_eq!(
        octez_baker::chain_of("NetXdQprcVkpa_highwatermarks"),
        Some(ChainId::MAINNET)
    );
    let ghostnet = octez_baker::chain_of("NetXnHfVqm9ie_highwatermarks").unwrap();
    assert_eq!(ghostnet.to_string(), GHOSTNET);
    for other in [
        "NetXdQprcVkpa_nonces",
        "_highwatermarks",
        "block_high_watermarks",
    ] {
        assert_eq!(octez_baker::chain_of(other), None);
    }

    let entry = |level: u32, round: u32| {
        format!(r#"[{{"delegate":"{TZ4}","highwatermark":{{"round":{round},"level":{level}}}}}]"#)
    };
    for (preattestations, attestations) in [
        ("preattestations", "attestations"),
        ("preendorsements", "endorsements"),
    ] {
        let text = format!(
            r#"{{ "blocks": [], "{preattestations}": {}, "{attestations}": {} }}"#,
            entry(106, 0),
            entry(105, 2)
        );
        let found = octez_baker::watermarks("f", ChainId::MAINNET, &text).unwrap();

        // This baker has never produced a block, so that watermark is filled in.
        let expected = [
            import(Kind::Preattestation, 106, Some(0)),
            import(Kind::Attestation, 105, Some(2)),
            import(Kind::Block, 106, None),
        ];
        let mut imports = imports_for(TZ4, found).unwrap();
        imports.sort_by_key(|import| expected.iter().position(|candidate| candidate == import));
        assert_eq!(imports, expected);
    }

    let error = octez_baker::watermarks("f", ChainId::MAINNET, "{}").unwrap_err();
    assert!(error.contains("octez-baker"), "{error}");
}

/// The baker has no watermarks for the companion key, which signs the same attestations.
#[test]
fn keys_that_migrate_together_share_the_highest_watermarks() {
    let found = octez_directory(TZ1, 9, 9, 8);
    let both = [hash(TZ1), hash(TZ1_OTHER)];
    let gathered = gather(&[("f".to_owned(), found.clone())], &both, &[], None).unwrap();
    let alone = gather(&[("f".to_owned(), found)], &both[..1], &[], None).unwrap();
    assert_eq!(gathered.imports, alone.imports);
}

#[test]
fn a_block_watermark_does_not_cover_a_key_that_has_none_r42() {
    let keys = [
        "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx",
        "tz1Ke2h7sDdakHJQh8WX4Z372du1KChsksyU",
    ];
    let entry =
        |key, level| json!({ "delegate": key, "highwatermark": { "level": level, "round": 0 } });
    let votes = keys.map(|key| entry(key, 9));
    let text = json!({
        "blocks": [entry(keys[0], 3)],
        "preattestations": votes,
        "attestations": votes,
    });

    let found = octez_baker::watermarks("a", ChainId::MAINNET, &text.to_string()).unwrap();
    let keys = keys.map(|key| key.parse().unwrap());
    let imports = gather(&[("a".to_owned(), found)], &keys, &[], None)
        .unwrap()
        .imports;

    let blocks = imports
        .iter()
        .filter(|import| import.kind == Some(Kind::Block));
    assert_eq!(blocks.map(|import| import.level.get()).max(), Some(9));
}

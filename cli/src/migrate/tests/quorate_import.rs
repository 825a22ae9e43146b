//! Tests importing the backups that each released version has written.

use rules::state::Chains;
use test_kit::releases::{releases, unpack};

use super::*;

const CHAIN: ChainId = ChainId(*b"test");

/// Returns the backup of each released version.
fn backups() -> impl Iterator<Item = String> {
    releases().into_iter().map(|release| {
        let dir = tempfile::tempdir().unwrap();
        unpack(&release, dir.path());
        let mut files = std::fs::read_dir(dir.path().join("backup")).unwrap();
        std::fs::read_to_string(files.next().unwrap().unwrap().path()).unwrap()
    })
}

/// Returns a backup with one key, which another signer used below level 50.
fn backup(enabled: bool, confirmed: bool) -> String {
    format!(
        r#"{{ "format": 1, "confirmed": {confirmed}, "keys": [{{
            "public_key_hash": "{TZ1}",
            "enabled": {enabled},
            "chains": {{ "listed": {{ "{MAINNET}": 50 }} }},
            "marks": [
                {{ "chain": "{MAINNET}", "kind": "block", "level": 70, "round": 2, "burnt": false }}
            ]
        }}] }}"#
    )
}

#[test]
fn the_backups_of_all_released_versions_are_read_r34() {
    for text in backups() {
        let json: serde_json::Value = serde_json::from_str(&text).unwrap();
        let keys = json["keys"].as_array().unwrap();
        assert!(keys.len() >= 4, "{text}");

        for key in keys {
            let key = hash(key["public_key_hash"].as_str().unwrap());
            // The keys were still enabled when these backups were taken.
            let error = quorate::watermarks("b.json", &text, &[key], None).unwrap_err();
            assert!(
                error.contains("may have signed more") && error.contains("--head"),
                "{error}"
            );

            let first_level = Level::new(1_000_000).unwrap();
            let chains = Chains::Any { first_level };
            let found = quorate::watermarks("b.json", &text, &[key], Some(&chains)).unwrap();
            let levels: Vec<i64> = found
                .iter()
                .filter(|watermark| watermark.key == key.to_string())
                .filter(|watermark| watermark.chain == CHAIN.to_string())
                .map(|watermark| watermark.level)
                .collect();
            assert!(levels.iter().any(|level| *level >= 15), "{levels:?}");
        }
    }
}

#[test]
fn a_backup_also_closes_the_levels_below_the_first_level() {
    let found = quorate::watermarks("b.json", &backup(false, true), &[hash(TZ1)], None).unwrap();
    let imports = imports_for(TZ1, found).unwrap();
    assert_eq!(imports.len(), 3, "{imports:?}");
    assert!(imports.contains(&import(Kind::Block, 70, Some(2))));
    assert!(imports.contains(&import(Kind::Attestation, 49, None)));
}

#[test]
fn a_possibly_stale_backup_requires_a_higher_first_level() {
    for (enabled, confirmed) in [(true, true), (false, false)] {
        let read = |first_level: u32| {
            let first_level = Level::new(first_level).unwrap();
            let chains = Chains::Listed([(ChainId::MAINNET, first_level)].into());
            quorate::watermarks(
                "b.json",
                &backup(enabled, confirmed),
                &[hash(TZ1)],
                Some(&chains),
            )
        };

        read(70).unwrap_err();
        read(71).unwrap();
    }
}

#[test]
fn a_file_that_is_not_a_backup_is_refused() {
    let future_format = backup(false, true).replace("\"format\": 1", "\"format\": 2");
    for text in ["", "{}", "[]", &future_format] {
        let error = quorate::watermarks("b.json", text, &[hash(TZ1)], None).unwrap_err();
        assert!(
            error.contains("b.json: not a valid watermark file from Quorate"),
            "{error}"
        );
    }
}

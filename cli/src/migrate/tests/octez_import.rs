//! Tests importing octez-signer's files, and the merging rules that apply to every source (R42).

use super::*;

#[test]
fn old_and_new_file_names_of_octez_signer_are_read() {
    let imports = imports_for(TZ1, octez_directory(TZ1, 8_000_001, 8_000_003, 8_000_002)).unwrap();
    assert_eq!(
        imports,
        [
            import(Kind::Block, 8_000_001, Some(0)),
            import(Kind::Preattestation, 8_000_003, Some(0)),
            import(Kind::Attestation, 8_000_002, Some(0)),
        ]
    );
    assert_eq!(
        octez::kind_of("preendorsement_high_watermarks"),
        Some(Kind::Preattestation)
    );
    assert_eq!(
        octez::kind_of("endorsement_high_watermarks"),
        Some(Kind::Attestation)
    );
    assert_eq!(octez::kind_of("secret_keys"), None);
}

/// Octez v23 renamed the files, so an upgraded signer has both sets.
#[test]
fn the_higher_watermark_of_the_old_and_new_files_wins_r42() {
    let mut entries = octez_directory(TZ1, 100, 100, 100);
    let older = octez_file(&[(TZ1, 150, 2)]);
    entries.extend(
        octez::watermarks("endorsement_high_watermarks", Kind::Attestation, &older).unwrap(),
    );
    let imports = imports_for(TZ1, entries).unwrap();
    assert!(imports.contains(&import(Kind::Attestation, 150, Some(2))));
    assert_eq!(imports.len(), 3);
}

#[test]
fn passing_the_same_files_twice_changes_nothing_r42() {
    let once = octez_directory(TZ1, 100, 101, 102);
    let twice = [once.clone(), once.clone()].concat();
    assert_eq!(imports_for(TZ1, twice), imports_for(TZ1, once));
}

/// Old versions of octez-signer stored no round and refused the whole level (`check_mark`).
#[test]
fn a_watermark_without_a_round_closes_the_whole_level() {
    let text = format!(r#"{{ "{MAINNET}": {{ "{TZ1}": {{ "level": 7, "hash": "00" }} }} }}"#);
    let entries = octez::watermarks("block_high_watermarks", Kind::Block, &text).unwrap();
    let last_round = octez_file(&[(TZ1, 7, 2_147_483_647)]);
    let closed = octez::watermarks("block_high_watermarks", Kind::Block, &last_round).unwrap();

    for entries in [entries, closed] {
        let imports = imports_for(TZ1, entries).unwrap();
        assert!(imports.contains(&import(Kind::Block, 7, None)));
    }
}

/// A JSON map would keep only the last one, which may be lower.
#[test]
fn a_duplicate_key_keeps_its_higher_watermark() {
    for levels in [[9, 8], [8, 9]] {
        let watermarks = levels.map(|level| (TZ1, level, 0));
        let entries = octez::watermarks(
            "block_high_watermarks",
            Kind::Block,
            &octez_file(&watermarks),
        );
        let imports = imports_for(TZ1, entries.unwrap()).unwrap();
        assert!(imports.contains(&import(Kind::Block, 9, Some(0))));
    }
}

#[test]
fn a_tz4_level_far_from_the_others_is_refused() {
    let entries = octez_directory(TZ4, 8_012_345, misread(8_012_346), 8_012_346);
    let error = imports_for(TZ4, entries).unwrap_err();
    assert!(error.contains("preattestation_high_watermarks"), "{error}");
    assert!(
        error.contains("far from the other watermarks, whose highest level is 8012345"),
        "{error}"
    );
    assert!(
        error.contains("--watermarks preattestation:NetXdQprcVkpaWU=LEVEL"),
        "{error}"
    );
}

/// One in 500 levels is misread as a lower one, which would allow a second signature.
#[test]
fn a_tz4_level_misread_as_lower_is_refused() {
    let level = 0x7a_0005;
    assert_eq!(misread(level), 327_680);
    let entries = octez_directory(TZ4, level - 1, level, misread(level));
    assert!(imports_for(TZ4, entries).unwrap_err().contains("far from"));
}

#[test]
fn a_tz4_level_misread_as_negative_is_refused() {
    let level = 0x7a_9000;
    assert!(misread(level) < 0);
    let entries = octez_directory(TZ4, level - 1, level, misread(level));
    assert!(
        imports_for(TZ4, entries)
            .unwrap_err()
            .contains("attestation")
    );
}

#[test]
fn a_misread_tz4_level_near_the_others_is_refused() {
    let level = 8_060_928;
    assert_eq!(level % 65_536, 0);
    let entries = octez_directory(TZ4, level - 400_000, level, level + 1);
    let error = imports_for(TZ4, entries).unwrap_err();
    assert!(error.contains("a multiple of 65536"), "{error}");
    assert_eq!(
        error.lines().count(),
        1,
        "the attestation level is valid: {error}"
    );
}

#[test]
fn a_correct_tz4_level_is_used() {
    let entries = octez_directory(TZ4, 8_012_000, 8_012_345, 8_012_346);
    let imports = imports_for(TZ4, entries).unwrap();
    assert!(imports.contains(&import(Kind::Attestation, 8_012_346, Some(0))));
}

#[test]
fn an_unconfirmed_tz4_level_requires_a_manual_watermark() {
    let file = octez_file(&[(TZ4, 8_012_346, 0)]);
    let entries =
        octez::watermarks("attestation_high_watermarks", Kind::Attestation, &file).unwrap();
    let error = imports_for(TZ4, entries.clone()).unwrap_err();
    assert!(
        error.contains("no other watermark on this chain"),
        "{error}"
    );

    let entered = ImportedWatermark {
        kind: None,
        ..import(Kind::Attestation, 8_012_400, None)
    };
    let imports = imports_with_manual(TZ4, entries, std::slice::from_ref(&entered)).unwrap();
    assert!(imports.contains(&entered));
    assert!(imports.contains(&import(Kind::Attestation, 8_012_346, Some(0))));
}

#[test]
fn a_manual_watermark_replaces_a_misread_one() {
    let entries = octez_directory(TZ4, 8_012_345, misread(8_012_346), 8_012_346);
    let entered = import(Kind::Preattestation, 8_012_400, None);
    let manual = std::slice::from_ref(&entered);
    let gathered = gather(&[("f".to_owned(), entries)], &[hash(TZ4)], manual, None).unwrap();

    let imports_of_kind = |kind| {
        gathered
            .imports
            .iter()
            .filter(move |import| import.kind == Some(kind))
    };
    assert_eq!(
        imports_of_kind(Kind::Preattestation).collect::<Vec<_>>(),
        [&entered]
    );
    assert!(
        gathered
            .lines
            .iter()
            .any(|line| line.starts_with("ignored "))
    );
    assert!(
        gathered
            .lines
            .iter()
            .any(|line| line.starts_with("found attestation_high"))
    );
}

/// The last block of a small baker may be months old, but its attestations are not.
#[test]
fn an_old_block_watermark_does_not_affect_a_tz1() {
    let entries = octez_directory(TZ1, 3_000_000, 8_012_346, 8_012_346);
    let imports = imports_for(TZ1, entries).unwrap();
    assert!(imports.contains(&import(Kind::Attestation, 8_012_346, Some(0))));
}

#[test]
fn an_impossible_level_is_refused() {
    for level in [-1, i64::from(i32::MAX) + 1] {
        let error = imports_for(TZ1, octez_directory(TZ1, level, 5, 5)).unwrap_err();
        assert!(error.contains("the level is out of range"), "{error}");
    }
}

/// The operator may have left out or renamed the file for that message type.
#[test]
fn a_missing_kind_gets_the_highest_level_of_the_others() {
    let mut entries = octez_directory(TZ1, 100, 120, 110);
    entries.retain(|entry| entry.kind != Ok(Kind::Block));
    let imports = imports_for(TZ1, entries).unwrap();
    assert!(imports.contains(&import(Kind::Block, 120, None)));
}

#[test]
fn files_of_another_key_are_refused_r42() {
    let error = imports_for(TZ1, octez_directory(TZ1_OTHER, 1, 2, 3)).unwrap_err();
    assert!(
        error.contains(&format!("no high watermark for {TZ1}")),
        "{error}"
    );
    assert!(
        error.contains(&format!("(only for {TZ1_OTHER})")),
        "{error}"
    );
}

#[test]
fn watermarks_of_an_unlisted_chain_are_refused_r42() {
    let text = octez_file(&[(TZ1, 7, 0)]).replace(MAINNET, GHOSTNET);
    let entries = octez::watermarks("block_high_watermarks", Kind::Block, &text).unwrap();
    let chains = first_levels(&[import(Kind::Block, 1, None)]).unwrap();
    let sources = [("f".to_owned(), entries)];

    let error = gather(&sources, &[hash(TZ1)], &[], Some(&chains)).unwrap_err();
    assert_eq!(
        error.lines().count(),
        1,
        "expected one error per chain: {error}"
    );
    assert!(error.contains(GHOSTNET), "{error}");
}

#[test]
fn all_errors_of_all_sources_are_listed() {
    let mut entries = octez_directory(TZ4, -5, misread(8_012_346), 8_012_346);
    entries[2].chain = "mainnet".to_owned();
    let sources = [
        ("a".to_owned(), entries),
        ("b".to_owned(), octez_directory(TZ1, 1, 1, 1)),
    ];

    let errors = gather(&sources, &[hash(TZ4)], &[], None).unwrap_err();
    assert_eq!(errors.lines().count(), 4, "{errors}");
}

#[test]
fn an_invalid_file_is_refused_by_name() {
    let whole = octez_file(&[(TZ1, 7, 0)]);
    let truncated = &whole[..whole.len() - 3];

    for text in [truncated, "", "[]", r#"{"NetX": {"tz1": {"round": 1}}}"#] {
        let read = octez::watermarks("/b/block_high_watermarks", Kind::Block, text);
        let error = read.unwrap_err();
        assert!(
            error.starts_with("/b/block_high_watermarks: not a valid watermark file"),
            "{error}"
        );
        assert!(error.contains("line 1"), "{error}");
    }
}

#[test]
fn first_levels_follow_from_the_watermarks() {
    let first_level = |imports: &[ImportedWatermark]| {
        first_levels(imports).unwrap().first_level(ChainId::MAINNET)
    };
    let level_round = import(Kind::Attestation, 100, Some(2));
    let level = import(Kind::Block, 100, None);

    // Round 3 of the same level is still open.
    assert_eq!(
        first_level(std::slice::from_ref(&level_round)),
        Level::new(100)
    );
    assert_eq!(first_level(std::slice::from_ref(&level)), Level::new(101));
    assert_eq!(first_level(&[level_round, level]), Level::new(100));

    let last = import(Kind::Block, 2_147_483_647, None);
    assert!(first_levels(&[last]).is_err());
}

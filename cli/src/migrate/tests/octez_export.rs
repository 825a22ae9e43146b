//! Tests exporting files for octez-signer.

use std::collections::BTreeMap;

use node::admin::{ExportedKey, WatermarkExport};
use raft_store::data_dir::PeerRecords;
use rules::command::{
    Action, Advance, ApplyOutcome, Enrollment, OperatorCommand, Proposal, Record,
};
use rules::state::{Chains, KeyRole, Policy, SignatureMode, State};
use rules::{ClusterId, NodeId};
use tezos::{Curve, Digest, LevelRound, PublicKey, Signature};

use super::*;

const PUBLIC: &str = "edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav";
const NOW: u64 = 1_700_000_000;

fn apply(state: &mut State, action: Action) -> ApplyOutcome {
    rules::apply(state, &Proposal { at_s: NOW, action })
}

fn enroll(imports: Vec<ImportedWatermark>, chains: Chains) -> State {
    let public_key: PublicKey = PUBLIC.parse().unwrap();
    let enrollment = Enrollment {
        generation: 0,
        public_key,
        policy: Policy {
            role: KeyRole::Baker,
            signatures: SignatureMode::Recorded,
            kinds: Kind::ALL.iter().copied().collect(),
            operations: std::collections::BTreeSet::default(),
            ballots: std::collections::BTreeSet::default(),
            chains,
            authorized_keys: Vec::new(),
        },
        imports,
    };

    let mut state = State::default();
    let action = Action::Command(OperatorCommand::Enroll(Box::new(enrollment)));
    assert_eq!(
        apply(&mut state, action),
        ApplyOutcome::Applied { generation: 1 }
    );
    state
}

fn level_round(level: u32, round: u32) -> LevelRound {
    LevelRound::new(Level::new(level).unwrap(), Round::new(round).unwrap())
}

/// Returns a key with a signed block, a granted preattestation and a closed attestation.
fn key() -> ExportedKey {
    let imports: Vec<_> = Kind::ALL
        .iter()
        .map(|kind| import(*kind, 100, Some(2)))
        .collect();
    let chains = first_levels(&imports).unwrap();
    let mut state = enroll(imports, chains);
    let advance = |kind, level_round| Advance {
        key: hash(TZ1),
        chain: ChainId::MAINNET,
        kind,
        level_round,
        digest: Digest([7; 32]),
    };

    let block = advance(Kind::Block, level_round(101, 0));
    apply(&mut state, Action::Advance(block.clone()));
    let signature = Signature::from_raw(Curve::Ed25519, &[9; 64]).unwrap();
    let record = Record {
        advance: block,
        signature,
    };
    apply(&mut state, Action::Record(record));
    apply(
        &mut state,
        Action::Advance(advance(Kind::Preattestation, level_round(102, 1))),
    );

    only_key(&state)
}

fn only_key(state: &State) -> ExportedKey {
    let watermarks = WatermarkExport::from_state(
        state,
        7,
        (ClusterId([7; 16]), NodeId(1)),
        &PeerRecords::default(),
    );
    watermarks.keys.into_iter().next().unwrap()
}

fn export(
    key: &ExportedKey,
    existing: &[(&'static str, String)],
) -> BTreeMap<&'static str, String> {
    let existing = existing.iter().cloned().collect();
    let files = octez::files(std::slice::from_ref(key), &existing).unwrap();
    files.into_iter().collect()
}

fn watermark_in(text: &str, key: &str) -> serde_json::Value {
    let file: serde_json::Value = serde_json::from_str(text).unwrap();
    file[MAINNET][key].clone()
}

/// Models how octez-signer checks a request against a watermark (`check_mark` in its `handler.ml`).
/// Returns `None` if it signs.
fn octez_signer(
    watermark: &serde_json::Value,
    requested: (i64, i64),
    hash: &str,
) -> Option<&'static str> {
    let stored = (
        watermark["level"].as_i64().unwrap(),
        watermark["round"].as_i64().unwrap(),
    );
    // octez-signer cannot read a file if one of its watermarks has no hash.
    assert_eq!(watermark["hash"].as_str().unwrap().len(), 64);

    match (requested.cmp(&stored), watermark.get("signature")) {
        (std::cmp::Ordering::Greater, _) => None,
        (std::cmp::Ordering::Equal, Some(_)) if watermark["hash"] == hash => Some("replayed"),
        _ => Some("refused"),
    }
}

/// R42. After an export and an import, the levels and rounds are the same, and all are closed.
#[test]
fn an_export_is_imported_with_the_same_watermarks_r42() {
    let key = key();
    let files = export(&key, &[]);
    assert_eq!(files.len(), 5, "expected the old names too: {files:?}");

    let entries = files.iter().flat_map(|(name, text)| {
        octez::watermarks(name, octez::kind_of(name).unwrap(), text).unwrap()
    });
    let imports = imports_for(TZ1, entries.collect()).unwrap();
    assert_eq!(
        imports,
        [
            import(Kind::Block, 101, Some(0)),
            import(Kind::Preattestation, 102, Some(1)),
            import(Kind::Attestation, 100, Some(2)),
        ]
    );

    let reimported = enroll(imports.clone(), first_levels(&imports).unwrap());
    let level_rounds = |key: &ExportedKey| {
        key.enrolled
            .watermarks
            .iter()
            .map(|watermark| (watermark.kind, watermark.level, watermark.round))
            .collect::<Vec<_>>()
    };
    assert_eq!(level_rounds(&only_key(&reimported)), level_rounds(&key));
    assert!(
        only_key(&reimported)
            .enrolled
            .watermarks
            .iter()
            .all(|watermark| watermark.closed)
    );
}

#[test]
fn octez_signer_refuses_a_closed_round_and_signs_the_next() {
    let files = export(&key(), &[]);
    let closed = watermark_in(&files["attestation_high_watermarks"], TZ1);
    for requested in ["00".repeat(32), "07".repeat(32)] {
        assert_eq!(octez_signer(&closed, (100, 2), &requested), Some("refused"));
        assert_eq!(octez_signer(&closed, (100, 3), &requested), None);
    }
}

#[test]
fn octez_signer_repeats_recorded_signatures_only() {
    let files = export(&key(), &[]);
    let same = "07".repeat(32);
    let other = "08".repeat(32);

    let signed = watermark_in(&files["block_high_watermarks"], TZ1);
    assert_eq!(octez_signer(&signed, (101, 0), &same), Some("replayed"));
    assert_eq!(octez_signer(&signed, (101, 0), &other), Some("refused"));
    assert!(signed["signature"].as_str().unwrap().starts_with("edsig"));

    // The signature may have been released, and signing again could give another one.
    let granted = watermark_in(&files["preattestation_high_watermarks"], TZ1);
    assert_eq!(octez_signer(&granted, (102, 1), &same), Some("refused"));
}

#[test]
fn a_first_level_is_exported_as_a_watermark_below_it() {
    let chains = first_levels(&[import(Kind::Block, 499, None)]).unwrap();
    let state = enroll(vec![import(Kind::Block, 700, Some(0))], chains);
    let files = export(&only_key(&state), &[]);

    let vote = watermark_in(&files["attestation_high_watermarks"], TZ1);
    assert_eq!(
        octez_signer(&vote, (499, i64::from(i32::MAX)), ""),
        Some("refused")
    );
    assert_eq!(octez_signer(&vote, (500, 0), ""), None);

    let block = watermark_in(&files["block_high_watermarks"], TZ1);
    assert_eq!(block["level"], 700);
}

#[test]
fn an_export_replaces_lower_watermarks_of_its_keys_only() {
    let existing = octez_file(&[(TZ1, 99, 5), (TZ1_OTHER, 4_000, 1)]);
    let files = export(&key(), &[("block_high_watermarks", existing)]);
    let text = &files["block_high_watermarks"];
    assert_eq!(watermark_in(text, TZ1)["level"], 101);
    assert_eq!(watermark_in(text, TZ1_OTHER)["level"], 4_000);
}

/// The old signer's entry lets it answer a retry, which our closed watermark would prevent.
#[test]
fn an_equal_watermark_is_not_rewritten() {
    let first = export(&key(), &[]);
    let mut existing: Vec<_> = first.into_iter().collect();
    assert_eq!(export(&key(), &existing), BTreeMap::new());

    let theirs = octez_file(&[(TZ1, 100, 2)]);
    for (name, text) in &mut existing {
        if octez::kind_of(name) == Some(Kind::Attestation) {
            text.clone_from(&theirs);
        }
    }
    assert_eq!(export(&key(), &existing), BTreeMap::new());
}

/// A higher watermark comes from a signer that was still running, or from a misread level. An
/// operator must check it.
#[test]
fn higher_watermarks_and_invalid_files_are_refused() {
    let higher = octez_file(&[(TZ1, 101, 1)]);
    let broken = "{".to_owned();
    let existing = BTreeMap::from([
        ("block_high_watermarks", higher),
        ("attestation_high_watermarks", broken),
    ]);

    let errors = octez::files(&[key()], &existing).unwrap_err();
    assert_eq!(errors.lines().count(), 2, "{errors}");
    assert!(errors.contains("level 101"), "{errors}");
}

//! Tests the watermarks that are imported from another signer.

use super::*;

#[test]
fn nothing_is_signed_at_an_imported_watermark() {
    let imports = vec![import(10, Some(3))];
    let mut agreed = Agreed::with(Enrollment {
        imports,
        ..enrollment()
    });
    let (requested, watermark) = (level_round(10, 2), level_round(10, 3));
    assert_eq!(
        agreed.ask((10, 3), 1),
        refused(Refusal::Closed {
            level_round: watermark
        })
    );
    assert_eq!(
        agreed.record((10, 3), 1, 7),
        refused(Refusal::Closed {
            level_round: watermark
        })
    );
    assert_eq!(
        agreed.ask((10, 2), 1),
        refused(Refusal::BelowWatermark {
            requested,
            watermark
        })
    );
    assert_eq!(agreed.ask((10, 4), 1), granted(1));
}

#[test]
fn an_import_without_a_round_closes_the_whole_level() {
    let mut agreed = Agreed::with(Enrollment {
        imports: vec![import(10, None)],
        ..enrollment()
    });
    let (requested, watermark) = (level_round(10, 9), level_round(10, MOST));
    assert_eq!(
        agreed.ask((10, 9), 1),
        refused(Refusal::BelowWatermark {
            requested,
            watermark
        })
    );
    assert_eq!(
        agreed.ask((10, MOST), 1),
        refused(Refusal::Closed {
            level_round: watermark
        })
    );
    assert_eq!(agreed.ask((11, 0), 1), granted(1));
}

#[test]
fn an_import_closes_a_granted_level_and_round() {
    let mut agreed = Agreed::with(enrollment());
    agreed.ask((10, 0), 1);
    agreed.record((10, 0), 1, 7);
    agreed.disable();
    let lower = Enrollment {
        imports: vec![import(9, None)],
        ..enrollment()
    };
    agreed.enroll_again(lower);
    assert_eq!(agreed.ask((10, 0), 1), crate::requests::replayed(1, 7));
    agreed.disable();
    let equal = Enrollment {
        imports: vec![import(10, Some(0))],
        ..enrollment()
    };
    agreed.enroll_again(equal);
    assert_eq!(
        agreed.ask((10, 0), 1),
        refused(Refusal::Closed {
            level_round: level_round(10, 0)
        })
    );
}

#[test]
fn a_repeated_import_changes_nothing_r42() {
    let importing = Enrollment {
        imports: vec![import(10, Some(3)), import(12, None)],
        ..enrollment()
    };
    let mut agreed = Agreed::with(importing.clone());
    let watermarks = agreed.state.keys[&hash()].watermarks.clone();
    agreed.now += 100;
    agreed.disable();
    agreed.enroll_again(importing);
    assert_eq!(agreed.state.keys[&hash()].watermarks, watermarks);
}

#[test]
fn an_import_for_another_chain_is_refused_r42() {
    let foreign = ImportedWatermark {
        chain: OTHER_CHAIN,
        ..import(10, None)
    };
    let importing = Enrollment {
        imports: vec![import(10, None), foreign],
        ..enrollment()
    };
    let mut agreed = Agreed::empty();
    let answer = agreed.command(OperatorCommand::Enroll(Box::new(importing)));
    assert_eq!(
        answer,
        refused(Refusal::ChainNotAllowed { chain: OTHER_CHAIN })
    );
    assert!(agreed.state.keys.is_empty());
}

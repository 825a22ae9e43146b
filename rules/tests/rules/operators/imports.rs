//! Tests the watermarks that are imported from another signer.

use super::*;

#[test]
fn nothing_is_signed_at_an_imported_watermark() {
    let imports = vec![import(10, Some(3))];
    let mut cluster = Cluster::with_key(Enrollment {
        imports,
        ..enrollment()
    });

    let requested = level_round(10, 2);
    let watermark = level_round(10, 3);
    assert_eq!(
        cluster.request_block((10, 3), 1),
        refused(Refusal::Closed {
            level_round: watermark
        })
    );
    assert_eq!(
        cluster.record((10, 3), 1, 7),
        refused(Refusal::Closed {
            level_round: watermark
        })
    );
    assert_eq!(
        cluster.request_block((10, 2), 1),
        refused(Refusal::BelowWatermark {
            requested,
            watermark
        })
    );
    assert_eq!(cluster.request_block((10, 4), 1), granted(1));
}

#[test]
fn an_import_without_a_round_closes_the_whole_level() {
    let mut cluster = Cluster::with_key(Enrollment {
        imports: vec![import(10, None)],
        ..enrollment()
    });

    let requested = level_round(10, 9);
    let watermark = level_round(10, I32_MAX);
    assert_eq!(
        cluster.request_block((10, 9), 1),
        refused(Refusal::BelowWatermark {
            requested,
            watermark
        })
    );
    assert_eq!(
        cluster.request_block((10, I32_MAX), 1),
        refused(Refusal::Closed {
            level_round: watermark
        })
    );
    assert_eq!(cluster.request_block((11, 0), 1), granted(1));
}

#[test]
fn an_import_closes_a_granted_level_and_round() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.request_block((10, 0), 1);
    cluster.record((10, 0), 1, 7);

    cluster.disable();
    let lower = Enrollment {
        imports: vec![import(9, None)],
        ..enrollment()
    };
    cluster.enroll_again(lower);
    assert_eq!(
        cluster.request_block((10, 0), 1),
        crate::requests::replayed(1, 7)
    );

    cluster.disable();
    let equal = Enrollment {
        imports: vec![import(10, Some(0))],
        ..enrollment()
    };
    cluster.enroll_again(equal);
    assert_eq!(
        cluster.request_block((10, 0), 1),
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
    let mut cluster = Cluster::with_key(importing.clone());
    let watermarks = cluster.state.keys[&hash()].watermarks.clone();

    cluster.now += 100;
    cluster.disable();
    cluster.enroll_again(importing);
    assert_eq!(cluster.state.keys[&hash()].watermarks, watermarks);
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

    let mut cluster = Cluster::empty();
    let outcome = cluster.command(OperatorCommand::Enroll(Box::new(importing)));
    assert_eq!(
        outcome,
        refused(Refusal::ChainNotAllowed { chain: OTHER_CHAIN })
    );
    assert!(cluster.state.keys.is_empty());
}

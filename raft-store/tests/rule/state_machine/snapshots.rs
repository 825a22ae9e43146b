//! Tests that a node rejects snapshots that are corrupt or would roll its state back.

use super::*;

#[test]
fn a_damaged_snapshot_is_refused_r8() {
    let mut machine = machine_with(vec![enroll(Enrollment {
        imports: vec![import(7, None)],
        ..enrollment()
    })]);
    let (meta, bytes) = snapshot(&mut machine);
    let fresh = || StateMachine::open(MemoryDisk::new().open_store().unwrap()).unwrap();
    install(&mut fresh(), &meta, &bytes).unwrap();

    for offset in 0..bytes.len() {
        let mut flipped = bytes.clone();
        flipped[offset] ^= 1;
        assert!(
            install(&mut fresh(), &meta, &flipped).is_err(),
            "byte {offset} flipped"
        );
        assert!(
            install(&mut fresh(), &meta, &bytes[..offset]).is_err(),
            "cut at {offset}"
        );
    }

    let announced = SnapshotMeta {
        last_log_id: Some(log_id(2)),
        ..meta
    };
    let error = install(&mut fresh(), &announced, &bytes)
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("its last entry does not match its metadata"),
        "{error}"
    );
}

#[test]
fn a_snapshot_that_lowers_a_watermark_is_refused_r2() {
    let advance_to =
        |level, payload| Action::Advance(block(level_round(level, 0), message(payload)));
    let record = |payload, signer| {
        let advance = block(level_round(9, 0), message(payload));
        Action::Record(rules::command::Record {
            advance,
            signature: signature(signer),
        })
    };

    let cases: [(&str, Vec<Action>, Vec<Action>, &str); 5] = [
        (
            "a lower level",
            vec![advance_to(9, 1)],
            vec![advance_to(8, 1)],
            "from level 9 round 0 to level 8 round 0",
        ),
        (
            "no watermark",
            vec![advance_to(9, 1)],
            vec![],
            "from level 9 round 0 to nothing",
        ),
        (
            "another message",
            vec![advance_to(9, 1)],
            vec![advance_to(9, 2)],
            "lowers or changes the watermark",
        ),
        (
            "no signature",
            vec![advance_to(9, 1), record(1, 5)],
            vec![advance_to(9, 1)],
            "lowers or changes the watermark",
        ),
        (
            "another signature",
            vec![advance_to(9, 1), record(1, 5)],
            vec![advance_to(9, 1), record(1, 6)],
            "lowers or changes the watermark",
        ),
    ];

    for (name, ours, theirs, text) in cases {
        let mut sender = machine_with([vec![enroll(enrollment())], theirs].concat());
        let (meta, bytes) = snapshot(&mut sender);
        let disk = MemoryDisk::new();
        let mut receiver = machine_on(&disk, [vec![enroll(enrollment())], ours].concat());
        snapshot(&mut receiver);
        let before = receiver.reader().state().clone();

        let error = install(&mut receiver, &meta, &bytes)
            .unwrap_err()
            .to_string();
        assert!(error.contains(text), "{name}: {error}");
        for named in [hash().to_string(), CHAIN.to_string(), "block".to_owned()] {
            assert!(error.contains(&named), "{name}: {error}");
        }

        assert_eq!(*receiver.reader().state(), before, "{name}");
        let kept = StateMachine::open(disk.open_store().unwrap()).unwrap();
        assert_eq!(*kept.reader().state(), before, "{name}");
    }
}

#[test]
fn a_snapshot_without_a_key_or_generation_is_refused_r2() {
    let mut empty = machine_with(vec![]);
    let (meta, bytes) = snapshot(&mut empty);
    let mut receiver = machine_with(vec![enroll(enrollment())]);
    let error = install(&mut receiver, &meta, &bytes)
        .unwrap_err()
        .to_string();
    assert!(error.contains(&format!("lacks key {}", hash())), "{error}");

    let disable = Action::Command(OperatorCommand::Disable {
        key: hash(),
        generation: 1,
    });
    let mut receiver = machine_with(vec![enroll(enrollment()), disable]);
    let mut sender = machine_with(vec![enroll(enrollment())]);
    let (meta, bytes) = snapshot(&mut sender);
    let error = install(&mut receiver, &meta, &bytes)
        .unwrap_err()
        .to_string();
    let text = format!("moves key {} from generation 2 back to 1", hash());
    assert!(error.contains(&text), "{error}");
}

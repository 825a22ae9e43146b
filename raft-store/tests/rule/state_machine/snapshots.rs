//! Tests which snapshots are refused.

use super::*;

#[test]
fn a_damaged_snapshot_is_refused_r8() {
    let (_, mut machine) = machine_with(vec![enroll(Enrollment {
        imports: vec![import(7, None)],
        ..enrollment()
    })]);
    let (meta, bytes) = snapshot(&mut machine);
    let fresh = || StateMachine::open(MemoryDisk::new().open_store().unwrap()).unwrap();
    install(&mut fresh(), &meta, &bytes).unwrap();
    for place in 0..bytes.len() {
        let mut flipped = bytes.clone();
        flipped[place] ^= 1;
        assert!(
            install(&mut fresh(), &meta, &flipped).is_err(),
            "byte {place} flipped"
        );
        assert!(
            install(&mut fresh(), &meta, &bytes[..place]).is_err(),
            "cut at {place}"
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
        error.contains("its last entry is not that of its metadata"),
        "{error}"
    );
}

#[test]
fn a_snapshot_that_lowers_a_watermark_is_refused_r2() {
    let ask = |level, of| Action::Advance(block(level_round(level, 0), message(of)));
    let record = |of, by| {
        let advance = block(level_round(9, 0), message(of));
        Action::Record(rules::command::Record {
            advance,
            signature: signature(by),
        })
    };
    let cases: [(&str, Vec<Action>, Vec<Action>, &str); 5] = [
        (
            "a lower level",
            vec![ask(9, 1)],
            vec![ask(8, 1)],
            "from level 9 round 0 to level 8 round 0",
        ),
        (
            "no watermark",
            vec![ask(9, 1)],
            vec![],
            "from level 9 round 0 to nothing",
        ),
        (
            "another message",
            vec![ask(9, 1)],
            vec![ask(9, 2)],
            "lowers or changes the watermark",
        ),
        (
            "no signature",
            vec![ask(9, 1), record(1, 5)],
            vec![ask(9, 1)],
            "lowers or changes the watermark",
        ),
        (
            "another signature",
            vec![ask(9, 1), record(1, 5)],
            vec![ask(9, 1), record(1, 6)],
            "lowers or changes the watermark",
        ),
    ];
    for (name, ours, theirs, text) in cases {
        let began =
            |actions: Vec<Action>| machine_with([vec![enroll(enrollment())], actions].concat());
        let (_, mut sender) = began(theirs);
        let (meta, bytes) = snapshot(&mut sender);
        let (disk, mut receiver) = began(ours);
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
    let (_, mut empty) = machine_with(vec![]);
    let (meta, bytes) = snapshot(&mut empty);
    let (_, mut receiver) = machine_with(vec![enroll(enrollment())]);
    let error = install(&mut receiver, &meta, &bytes)
        .unwrap_err()
        .to_string();
    assert!(error.contains(&format!("has no key {}", hash())), "{error}");
    let disable = Action::Command(OperatorCommand::Disable {
        key: hash(),
        generation: 1,
    });
    let (_, mut receiver) = machine_with(vec![enroll(enrollment()), disable]);
    let (_, mut sender) = machine_with(vec![enroll(enrollment())]);
    let (meta, bytes) = snapshot(&mut sender);
    let error = install(&mut receiver, &meta, &bytes)
        .unwrap_err()
        .to_string();
    let text = format!("moves key {} from generation 2 back to 1", hash());
    assert!(error.contains(&text), "{error}");
}

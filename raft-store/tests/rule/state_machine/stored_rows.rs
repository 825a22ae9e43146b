//! Tests the rows of the state: in a snapshot, and in the database of versions up to 0.4.0.

use raft_store::rocks;
use raft_store::types::Vote;
use rocksdb::{DB, Options};
use rules::NodeId;

use super::*;

/// Builds a legacy database with these rows, migrates it, and returns the state after a restart.
fn open_legacy(rows: Vec<Row>) -> Result<State, String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let snapshot = dir.path().join("snapshot");
    rocks::create(&path).unwrap();

    let raw = || DB::open_cf(&Options::default(), &path, ["meta", "log", "state"]).unwrap();
    let db = raw();
    let put = |family, key: &[u8], value: Vec<u8>| {
        db.put_cf(db.cf_handle(family).unwrap(), key, value)
            .unwrap();
    };
    put(
        "meta",
        b"vote",
        codec::encode_form(&Vote::new(1, NodeId(1))).unwrap(),
    );
    put("meta", b"purged", codec::encode_form(&log_id(2)).unwrap());
    put("state", b"applied", codec::encode_form(&log_id(2)).unwrap());
    for (name, value) in rows {
        put("state", &[b"row/", name.as_slice()].concat(), value);
    }
    drop(db);

    let open = || StateMachine::open(rocks::open(&path, &snapshot, None).unwrap());
    open().map_err(|error| error.to_string())?;

    // The migration must have deleted the legacy rows.
    let db = raw();
    let state = db.cf_handle("state").unwrap();
    assert_eq!(
        db.iterator_cf(state, rocksdb::IteratorMode::Start).count(),
        0
    );
    drop(db);

    Ok(open().unwrap().reader().state().clone())
}

#[test]
fn a_missing_or_damaged_row_is_refused_r8() {
    let actions = vec![
        enroll(enrollment()),
        Action::Advance(block(level_round(5, 0), message(1))),
    ];
    let mut machine = machine_with(actions);
    let rows = rows(&mut machine);
    let [cluster, hash, key, watermark] = rows.as_slice() else {
        panic!("{rows:?}")
    };
    assert_eq!(
        open_legacy(rows.clone()).unwrap(),
        *machine.reader().state()
    );

    let flipped = |(name, value): &Row| {
        let mut value = value.clone();
        *value.last_mut().unwrap() ^= 1;
        (name.clone(), value)
    };
    let renamed = |(name, value): &Row, last_byte: u8| {
        let mut name = name.clone();
        *name.last_mut().unwrap() = last_byte;
        (name, value.clone())
    };

    for (case, rows, text) in [
        ("nothing", vec![], "all rows are missing"),
        (
            "no cluster",
            vec![hash.clone(), key.clone(), watermark.clone()],
            "do not match their hash",
        ),
        (
            "no hash",
            vec![cluster.clone(), key.clone(), watermark.clone()],
            "do not match their hash",
        ),
        (
            "no watermark",
            vec![cluster.clone(), hash.clone(), key.clone()],
            "do not match their hash",
        ),
        (
            "no key",
            vec![cluster.clone(), watermark.clone()],
            "the row for key",
        ),
        (
            "key damaged",
            vec![cluster.clone(), flipped(key), watermark.clone()],
            "checksum mismatch",
        ),
        (
            "watermark damaged",
            vec![cluster.clone(), key.clone(), flipped(watermark)],
            "checksum mismatch",
        ),
        (
            "another key",
            vec![cluster.clone(), renamed(key, 0)],
            "contains a different key",
        ),
        (
            "no such kind",
            vec![cluster.clone(), key.clone(), renamed(watermark, 9)],
            "is unknown",
        ),
        (
            "unknown",
            vec![cluster.clone(), (b"zebra".to_vec(), vec![])],
            "is unknown",
        ),
    ] {
        let error = open_legacy(rows).expect_err(case);
        assert!(error.contains(text), "{case}: {error}");
    }
}

/// R34: rows that another version wrote are read with their original meaning.
#[test]
fn the_bytes_of_a_row_never_change_r34() {
    let with_signature = Action::Record(rules::command::Record {
        advance: block(level_round(5, 0), message(1)),
        signature: signature(5),
    });
    let mut machine = machine_with(vec![
        enroll(Enrollment {
            imports: vec![import(2, Some(1))],
            ..enrollment()
        }),
        Action::Advance(block(level_round(5, 0), message(1))),
        with_signature,
    ]);

    let node = Member {
        address: "n1:7101".parse().unwrap(),
        fingerprint: Fingerprint([1; 32]),
    };
    let nodes = std::collections::BTreeMap::from([(NodeId(1), node)]);
    let membership = Membership::new(vec![BTreeSet::from([NodeId(1)])], nodes).unwrap();
    let first_node = Entry {
        log_id: log_id(4),
        payload: EntryPayload::Membership(membership),
    };
    apply(&mut machine, &[first_node]).unwrap();

    assert_eq!(
        hex_dump(&rows(&mut machine)),
        include_str!("../golden_rows.txt")
    );
}

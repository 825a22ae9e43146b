//! Checks the figures against small histories with known results.

use checker::history::{Event, Line};

use super::*;

fn line(ms: u64, event: Event) -> Line {
    Line {
        // The clock of a machine does not start at zero.
        at_us: ms.saturating_mul(1_000).saturating_add(7_000_000),
        event,
    }
}

fn asked(ms: u64, request: u64, client: u64, bytes: &str) -> Line {
    line(
        ms,
        Event::Asked {
            request,
            client,
            node: 1,
            key: "tz1".into(),
            bytes: bytes.into(),
        },
    )
}

fn answered(ms: u64, request: u64, status: u16) -> Line {
    line(
        ms,
        Event::Answered {
            request,
            status,
            signature: (status == 200).then(|| "sig".into()),
            text: String::new(),
        },
    )
}

fn fault(ms: u64, fault: u64, name: &str) -> Line {
    line(
        ms,
        Event::Fault {
            fault,
            name: name.into(),
            nodes: vec![1],
            proof: "gone".into(),
        },
    )
}

fn healed(ms: u64) -> Line {
    line(
        ms,
        Event::Healed {
            bound_us: 1,
            nodes: vec![],
        },
    )
}

/// Node 1 leads until it is killed at 100 ms. Node 2 leads from 700 ms on. There are two bakers.
fn history() -> Vec<Line> {
    vec![
        line(0, Event::BecameLeader { node: 1, term: 1 }),
        asked(10, 1, 1, "aa"),
        answered(20, 1, 200),
        asked(30, 2, 2, "ab"), // the other baker's message for the same level and round
        answered(40, 2, 409),
        asked(90, 3, 1, "bb"),
        fault(100, 1, KILL_LEADER),
        line(
            100,
            Event::Ended {
                node: 1,
                code: None,
            },
        ),
        answered(110, 3, 0),
        asked(120, 4, 1, "bb"),
        line(700, Event::BecameLeader { node: 2, term: 2 }),
        answered(710, 4, 200),
        asked(720, 5, 2, "bc"),
        answered(1_800, 5, 502), // this baker gives up
        line(1_900, Event::FaultEnded { fault: 1 }),
        healed(2_000),
        asked(2_010, 6, 1, "bb"), // a repeated message is not new
        answered(2_020, 6, 200),
        asked(2_030, 7, 1, "cc"),
        answered(2_130, 7, 200),
        asked(2_140, 8, 1, "dd"), // no answer
    ]
}

#[test]
fn each_request_is_counted_once() {
    let figures = Figures::of(&history());

    assert_eq!(figures.requests, 8);
    assert_eq!(figures.signed, 4);
    assert_eq!(figures.refused, 1);
    assert_eq!(figures.failed, 3);
    assert_eq!(figures.duration_ms, 2_140);
}

#[test]
fn a_message_without_a_decision_is_lost() {
    // "bc" and "dd". "bb" was signed after a failure, and "ab" was refused.
    assert_eq!(Figures::of(&history()).lost, 2);
}

#[test]
fn a_gap_ends_with_the_next_signature() {
    let figures = Figures::of(&history());
    // From the second baker's request at 720 to the signature at 2020.
    assert_eq!(
        figures.worst_gap,
        Some(Gap {
            from_ms: 720,
            to_ms: 2_020
        })
    );
    assert_eq!(figures.worst_gap_ms(), 1_300);
}

#[test]
fn a_refusal_ends_a_gap() {
    let history = [
        asked(0, 1, 1, "aa"),
        answered(10, 1, 409),
        asked(5_000, 2, 1, "bb"),
        answered(5_020, 2, 200),
    ];

    assert_eq!(Figures::of(&history).worst_gap_ms(), 20);
}

#[test]
fn a_failure_at_the_end_counts_as_a_gap() {
    let history = [
        asked(0, 1, 1, "aa"),
        answered(10, 1, 200),
        asked(20, 2, 1, "bb"),
        answered(900, 2, 502),
    ];

    assert_eq!(Figures::of(&history).worst_gap_ms(), 880);
}

#[test]
fn gap_is_attributed_to_a_killed_leader() {
    let history: Vec<Line> = history()
        .into_iter()
        .filter(|line| line.at_us < 7_715_000)
        .collect();

    // "bb" was requested at 90 ms and signed at 710 ms.
    let gaps = Figures::of(&history).gaps;
    assert_eq!(gaps.len(), 1);
    assert_eq!((gaps[0].fault.as_str(), gaps[0].ms), (KILL_LEADER, 620));
}

#[test]
fn recovery_ends_with_the_first_new_signature() {
    assert_eq!(Figures::of(&history()).recovery_ms, Some(130));

    let without: Vec<Line> = history()
        .into_iter()
        .filter(|line| !matches!(line.event, Event::Healed { .. }))
        .collect();
    assert_eq!(Figures::of(&without).recovery_ms, None);
}

#[test]
fn a_fault_lasts_until_its_end() {
    let figures = Figures::of(&history());
    assert_eq!(
        (figures.faults[0].from_ms, figures.faults[0].to_ms),
        (100, 1_900)
    );

    let open = Figures::of(&[fault(0, 1, "x"), healed(50)]);
    assert_eq!((open.faults[0].from_ms, open.faults[0].to_ms), (0, 50));
}

#[test]
fn an_empty_history_has_no_figures() {
    let figures = Figures::of(&[]);
    assert_eq!(figures.requests, 0);
    assert_eq!(figures.worst_gap, None);
}

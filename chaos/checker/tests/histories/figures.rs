//! Tests for the request counts, gaps and recovery times that are computed from a history.

use checker::history::Event;
use checker::{AvailabilityStats, Gap};

use crate::baker::Message;
use crate::builder::HistoryBuilder;

#[test]
fn requests_are_counted_by_result() {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(5, 1));
    for status in [409, 400, 502, 0, 500] {
        let request = history.request(&Message::attestation(5, 2));
        history.answered(request, status, None);
    }
    history.request(&Message::attestation(6, 1));

    let stats = AvailabilityStats::from_history(&history.lines);
    let counts = [
        stats.asked,
        stats.signed,
        stats.refused,
        stats.failed,
        stats.unanswered,
    ];

    assert_eq!(counts, [7, 1, 2, 3, 1]);
}

#[test]
fn a_gap_starts_with_a_request() {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(5, 1));
    history.wait_us(9_000_000);

    let failed = history.request(&Message::attestation(6, 1));
    let from_us = history.last_event_us();
    history.wait_us(300_000);
    history.answered(failed, 502, None);
    history.wait_us(200_000);
    history.sign(&Message::attestation(6, 1));
    let to_us = history.last_event_us();
    history.sign(&Message::attestation(7, 1));

    let gap = AvailabilityStats::from_history(&history.lines).longest_gap;
    assert_eq!(gap, Gap { from_us, to_us });
    assert_eq!(gap.duration_us(), to_us - from_us);
}

#[test]
fn an_unfinished_gap_lasts_until_the_last_line() {
    let mut history = HistoryBuilder::new();
    let pending = history.request(&Message::attestation(6, 1));
    history.sign(&Message::attestation(5, 1));
    let from_us = history.last_event_us();

    history.wait_us(700_000);
    history.answered(pending, 502, None);
    let to_us = history.last_event_us();

    assert_eq!(
        AvailabilityStats::from_history(&history.lines).longest_gap,
        Gap { from_us, to_us }
    );
}

#[test]
fn a_fault_has_an_impact_until_a_new_request_is_signed() {
    let mut history = HistoryBuilder::new();
    let before = Message::attestation(5, 1);
    let request = history.request(&before);
    history.push(Event::Fault {
        fault: 1,
        name: "kill".to_owned(),
        nodes: vec![1],
        proof: "signal 9".to_owned(),
    });
    let from_us = history.last_event_us();

    // Sent before the fault, so it does not count.
    history.serve(request, &before);
    history.wait_us(400_000);
    history.sign(&Message::attestation(6, 1));
    let signed_us = history.last_event_us();

    history.push(Event::FaultEnded { fault: 1 });
    let to_us = history.last_event_us();
    let impact = AvailabilityStats::from_history(&history.lines)
        .faults
        .remove(0);

    assert_eq!(impact.until_signed_us, Some(signed_us - from_us));
    assert_eq!((impact.to_us, impact.after_end_us), (Some(to_us), None));

    history.sign(&Message::attestation(7, 1));
    let after_us = history.last_event_us();
    let impact = AvailabilityStats::from_history(&history.lines)
        .faults
        .remove(0);

    assert_eq!(impact.until_signed_us, Some(signed_us - from_us));
    assert_eq!(impact.after_end_us, Some(after_us - to_us));
    assert_eq!((impact.name.as_str(), impact.nodes), ("kill", vec![1]));
}

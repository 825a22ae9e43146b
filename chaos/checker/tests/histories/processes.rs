//! Tests for the checks on process starts and exits.

use checker::Invariant;
use checker::history::Event;

use crate::baker::Message;
use crate::builder::{HistoryBuilder, assert_no_violation, assert_violation, assert_violation_at};

fn kill(history: &mut HistoryBuilder, node: u64) -> usize {
    history.push(Event::Ended { node, code: None })
}

#[test]
fn a_stopped_node_must_not_act_until_it_restarts() {
    let mut history = HistoryBuilder::new();
    let exit_line = kill(&mut history, 2);
    let vote = history.vote(2, 2, 3);

    let text = "node 2 votes after its process exited";
    assert_violation_at(
        &history.heal_and_check(),
        Invariant::Evidence,
        text,
        &[exit_line, vote],
    );

    let mut history = HistoryBuilder::new();
    kill(&mut history, 2);
    history.boot(2, 2);
    history.vote(2, 2, 3);

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn a_process_may_exit_before_it_reports_its_boot() {
    let mut history = HistoryBuilder::new();
    for _start in 0..3 {
        kill(&mut history, 2);
    }
    history.boot(2, 5);
    history.elect(2);
    history.sign(&Message::attestation(5, 1));

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn a_copied_node_may_have_two_processes() {
    let mut history = HistoryBuilder::new();
    history.push(Event::Fault {
        fault: 1,
        name: "clone beside".to_owned(),
        nodes: vec![1],
        proof: "two processes have one key".to_owned(),
    });
    history.boot(1, 2);
    history.boot(1, 2);
    kill(&mut history, 1);
    kill(&mut history, 1);
    kill(&mut history, 1);
    history.sign(&Message::attestation(5, 1));

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn the_boot_counter_must_increase_on_the_same_disk_r11() {
    for counter in [1, 0] {
        let mut history = HistoryBuilder::new();
        kill(&mut history, 2);
        history.boot(2, counter);

        assert_violation(&history.heal_and_check(), Invariant::I6, "after boot 1");
    }

    let mut history = HistoryBuilder::new();
    kill(&mut history, 2);
    history.push(Event::OtherDisk { node: 2 });
    history.boot(2, 1);

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn nodes_must_report_starts_and_watermarks() {
    let without = |is_left_out: fn(&Event) -> bool| {
        let mut history = HistoryBuilder::new();
        history.heal();
        history.lines.retain(|line| !is_left_out(&line.event));
        history.check()
    };

    let result = without(|event| matches!(event, Event::Boot { node: 2, .. }));
    assert_violation(&result, Invariant::Evidence, "node 2 is active");
    let result = without(|event| matches!(event, Event::Applied { .. }));
    assert_violation(&result, Invariant::Evidence, "applied a watermark");
}

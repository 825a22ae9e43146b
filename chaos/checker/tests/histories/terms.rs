//! Tests for I6: votes and leaders.

use checker::Invariant;
use checker::history::{Event, Line};

use crate::builder::{HistoryBuilder, assert_no_violation, assert_violation, assert_violation_at};

#[test]
fn two_votes_in_one_term_are_a_violation() {
    let mut history = HistoryBuilder::new();
    let first = history.vote(3, 2, 1);
    let second = history.vote(3, 2, 2);

    assert_violation_at(
        &history.heal_and_check(),
        Invariant::I6,
        "node 3 votes for node 2",
        &[first, second],
    );
}

#[test]
fn a_restart_allows_no_second_vote() {
    let mut history = HistoryBuilder::new();
    history.vote(3, 2, 1);
    history.boot(3, 2);
    history.vote(3, 2, 2);

    assert_violation(
        &history.heal_and_check(),
        Invariant::I6,
        "but voted for node 1",
    );
}

#[test]
fn the_same_vote_may_be_repeated() {
    let mut history = HistoryBuilder::new();
    for (term, candidate) in [(2, 1), (2, 1), (3, 2)] {
        history.vote(3, term, candidate);
    }

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn two_leaders_of_one_term_are_a_violation() {
    let mut history = HistoryBuilder::new();
    let first = history.lines.len();
    let second = history.became_leader(2, 1);

    assert_violation_at(
        &history.heal_and_check(),
        Invariant::I6,
        "both lead term 1",
        &[first, second],
    );
}

#[test]
fn a_restarted_leader_needs_a_new_term() {
    let mut history = HistoryBuilder::new();
    history.became_leader(1, 1);
    history.boot(1, 2);
    history.became_leader(1, 1);

    assert_violation(
        &history.heal_and_check(),
        Invariant::I6,
        "without an election",
    );
}

#[test]
fn a_leader_needs_a_majority_of_votes() {
    let mut history = HistoryBuilder::new();
    history.vote(2, 2, 2);
    history.became_leader(2, 2);

    assert_violation(
        &history.heal_and_check(),
        Invariant::I6,
        "with the votes of only 1 of 3",
    );
}

#[test]
fn a_vote_must_be_durable_before_it_is_sent() {
    let mut history = HistoryBuilder::new();
    for node in [1, 2] {
        let event = Event::VoteDurable {
            node,
            term: 1,
            candidate: 1,
        };
        let at_us = history.lines[3].at_us;
        history.lines.insert(4, Line { at_us, event });
    }

    let mut valid = HistoryBuilder::new();
    valid.lines.clone_from(&history.lines);
    assert_no_violation(&valid.heal_and_check());

    let early = history.vote(3, 2, 2);
    history.push(Event::VoteDurable {
        node: 3,
        term: 2,
        candidate: 2,
    });

    assert_violation_at(
        &history.heal_and_check(),
        Invariant::I6,
        "before the vote is durable",
        &[early],
    );
}

#[test]
fn a_vote_in_an_older_term_is_a_violation() {
    // A node reports votes for itself in order.
    let mut history = HistoryBuilder::new();
    let higher = history.vote(2, 7, 3);
    let lower = history.vote(2, 6, 2);

    let text = "votes in term 6 after it voted in term 7";
    assert_violation_at(
        &history.heal_and_check(),
        Invariant::I6,
        text,
        &[higher, lower],
    );

    // A vote for another node can be reported late, but only by a few seconds.
    for (delay_us, is_valid) in [(1_000, true), (6_000_000, false)] {
        let mut history = HistoryBuilder::new();
        let higher = history.vote(2, 7, 2);
        history.wait_us(delay_us);
        let lower = history.vote(2, 6, 3);
        if is_valid {
            assert_no_violation(&history.heal_and_check());
        } else {
            assert_violation_at(
                &history.heal_and_check(),
                Invariant::I6,
                text,
                &[higher, lower],
            );
        }
    }

    let mut history = HistoryBuilder::new();
    history.vote(2, 7, 2);
    history.push(Event::OtherDisk { node: 2 });
    history.vote(2, 6, 2);

    assert_no_violation(&history.heal_and_check());
}

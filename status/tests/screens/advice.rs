//! Checks that messages point the operator at the right component.

use rules::cost::{Cost, Permission};
use rules::state::KeyRole;
use status::{Status, numbered_list, page, voting_command};
use tezos::OperationName;

use crate::cluster::{hash, key};
use crate::facts;

fn first_problem(situation: &str) -> String {
    Status::new(facts(situation)).problems()[0].to_string()
}

#[test]
fn the_baker_is_not_blamed_for_requests_that_quorate_failed() {
    let text = first_problem("quorum has just returned");
    assert!(
        text.contains("Quorate failed") && !text.contains("log"),
        "{text}"
    );
}

#[test]
fn an_octez_node_outage_warns_that_the_baker_may_be_affected() {
    let text = first_problem("octez-node off");
    assert!(
        text.contains("your baker") && !text.contains("Correct it"),
        "{text}"
    );
}

#[test]
fn advice_lines_up_with_a_two_digit_number() {
    let problem = Status::new(facts("dead node")).problems()[0].clone();
    let list = numbered_list(&vec![problem; 10]);

    let (_, last) = list.split_once("\n10. ").unwrap();
    assert!(last.lines().nth(1).unwrap().starts_with("    "), "{last}");
}

#[test]
fn voting_requires_a_ballot_and_the_command_only_adds_permissions() {
    let mut policy = key(0).policy;
    policy.role = KeyRole::Baker;
    policy.operations.insert(OperationName::Ballot);

    let command = voting_command(hash(0), &policy).unwrap();
    assert!(command.contains(" --add-operation "), "{command}");
    assert!(command.ends_with(" --add-ballot yay,nay,pass"), "{command}");

    policy.ballots.insert("pass".parse().unwrap());
    assert_eq!(voting_command(hash(0), &policy), None);
}

#[test]
fn the_permissions_that_we_recommend_keeping_cost_nothing_r52() {
    let problems = Status::new(facts("cannot vote")).problems();
    let words = problems[0].commands[0].split([' ', ',']);
    let costs: Vec<_> = words
        .filter_map(|word| word.parse().ok())
        .map(|name| Permission::Operation(name).risk().cost)
        .collect();
    assert_eq!(costs, [Cost::Nothing; 2]);
}

#[test]
fn the_node_without_a_quorum_is_named() {
    let summary = Status::new(facts("two dead nodes")).fault_tolerance_summary();
    assert!(summary.contains("paris"), "{summary}");
}

#[test]
fn the_page_capitalizes_key_summaries() {
    assert!(page(&Status::new(facts("healthy")), "noon").contains("Today 9812"));
}

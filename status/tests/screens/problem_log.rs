//! R56: the log records each change to the problem list, within a bounded volume.

use status::{Facts, ProblemChange, ProblemLog, Status};

use crate::cluster::{add_baker, hash, healthy};
use crate::facts;

/// Returns what a node would log if it saw these facts at intervals of five seconds.
fn lines(steps: impl IntoIterator<Item = Facts>) -> Vec<String> {
    let mut log = ProblemLog::default();
    (0..)
        .zip(steps)
        .flat_map(|(step, facts)| log.update(&Status::new(facts), step * 5000))
        .map(|change| match change {
            ProblemChange::Appeared(problem) => format!("+{}", problem.code.name()),
            ProblemChange::Changed(problem) => format!("~{}", problem.code.name()),
            ProblemChange::Cleared(problem) => format!("-{}", problem.code.name()),
        })
        .collect()
}

#[test]
fn a_problem_is_logged_when_it_appears_worsens_and_clears_r56() {
    let steps = [
        "healthy",
        "baker off for three levels",
        "baker off for a moment",
        "baker off",
        "healthy",
    ];
    assert_eq!(
        lines(steps.map(facts)),
        ["+baker_silent", "~baker_silent", "-baker_silent"]
    );
}

#[test]
fn a_lost_quorum_does_not_clear_the_problems_that_it_hides_r56() {
    let steps = ["dead node", "two dead nodes", "dead node"];
    assert_eq!(
        lines(steps.map(facts)),
        ["+node_silent", "+no_majority", "-no_majority"]
    );
}

#[test]
fn a_node_that_is_stopping_or_behind_clears_nothing_r56() {
    let steps = ["baker off", "this node is behind", "shutting down"];
    assert_eq!(
        lines(steps.map(facts)),
        ["+baker_silent", "+node_behind", "+stopping"]
    );
}

#[test]
fn a_flapping_problem_neither_floods_the_log_nor_hides_another_r56() {
    let mut steps = ["slow disk", "healthy"].repeat(50);
    steps.extend(["slow disk fills up"; 30]);

    let mut expected = ["+disk_slow", "-disk_slow"].repeat(6);
    expected.extend(["+disk_full", "+disk_slow"]);
    assert_eq!(lines(steps.into_iter().map(facts)), expected);
}

#[test]
fn a_problem_of_1000_keys_takes_a_few_lines_r56() {
    let mut large = healthy(3);
    for number in 1..1000 {
        add_baker(&mut large, number).misses.streak.count = 20;
    }
    assert_eq!(lines([large]), ["+missed"; 4]);
}

#[test]
fn a_problem_that_drops_off_a_long_list_has_not_cleared_r56() {
    let mut numbers = Vec::from_iter(1..=5);
    numbers.sort_by_key(|number| hash(*number));
    let missing_from = |first: usize| {
        let mut facts = healthy(3);
        for number in numbers.iter().skip(first) {
            add_baker(&mut facts, *number).misses.streak.count = 20;
        }
        facts
    };

    let mut expected = vec!["+missed"; 5];
    assert_eq!(lines([1, 0].map(missing_from)), expected);
    expected.push("-missed");
    assert_eq!(lines([1, 0, 1].map(missing_from)), expected);
}

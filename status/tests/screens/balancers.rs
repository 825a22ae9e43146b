//! Tests how load balancers are recognized from the sources of their health checks.

use status::{Code, Status};

use crate::cluster::healthy;

/// Returns the diagnoses for three nodes, each of which sees checks from these hosts of 10.0.0.0/24.
fn diagnoses(sources: [&[u8]; 3]) -> Vec<String> {
    let mut facts = healthy(3);
    for (node, hosts) in facts.nodes.iter_mut().zip(sources) {
        let checks = hosts.iter().map(|host| ([10, 0, 0, *host].into(), 500));
        node.facts.diagnostics.health_checks = checks.collect();
    }

    let problems = Status::new(facts).problems().into_iter();
    problems
        .filter(|problem| problem.code == Code::Balancer)
        .map(|problem| problem.diagnosis)
        .collect()
}

#[test]
fn address_translation_does_not_split_a_load_balancer() {
    assert!(diagnoses([&[10], &[10], &[23]]).is_empty());
    assert!(diagnoses([&[10], &[22], &[23]]).is_empty());
    assert!(diagnoses([&[10, 11], &[10, 11], &[23]]).is_empty());
}

#[test]
fn a_stale_load_balancer_and_an_unchecked_node_are_reported() {
    let expected = "The load balancer on 10.0.0.10 is not using ohio";
    assert_eq!(diagnoses([&[10, 11], &[10, 11], &[11]]), [expected]);
    assert_eq!(diagnoses([&[10], &[22], &[]])[0], expected);
}

//! Tests what a cluster remembers of one that it has replaced (R39).

use proptest::prelude::*;
use rules::command::{ApplyOutcome, OperatorCommand, Refusal};
use rules::lost_cluster::{LostCluster, ORDERS_MAX, StopOrder};
use rules::policy::{PolicyDecision, StopRequest, allow_stop_order};
use tezos::{Curve, SecretKey};

use crate::requests::lost_clusters::{ID, knows, lost_cluster, remember};
use crate::requests::{Agreed, CHAIN, OTHER_CHAIN, enrollment, granted, hash, level};

#[test]
fn a_lost_cluster_needs_format_2_r36() {
    let mut agreed = Agreed::empty();
    let refused = Refusal::FormatNotAgreed {
        format: 2,
        agreed: 1,
    };
    assert_eq!(
        agreed.command(remember(lost_cluster())),
        ApplyOutcome::Refused(refused)
    );
    agreed.command(OperatorCommand::Format { format: 2 });
    agreed.command(remember(lost_cluster()));
    assert_eq!(agreed.state.lost_clusters[&ID], lost_cluster());
}

proptest! {
    /// Nodes learn at any time that an old node has stopped, and propose it again after a timeout.
    #[test]
    fn a_node_that_has_stopped_is_never_looked_for_again(
        reports in prop::collection::vec((1_u64..4, any::<bool>()), 1..12),
    ) {
        let mut agreed = Agreed::empty();
        agreed.command(OperatorCommand::Format { format: 2 });
        for (node, stopped) in &reports {
            agreed.command(remember(knows(*node, *stopped, 6)));
        }
        let lost = &agreed.state.lost_clusters[&ID];
        let missing: Vec<_> = lost.missing().map(|(id, _)| id).collect();
        for (node, _) in &reports {
            let has_stopped = reports.contains(&(*node, true));
            prop_assert_eq!(missing.contains(node), !has_stopped);
        }
    }
}

#[test]
fn only_a_key_of_the_old_cluster_can_stop_it() {
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    let mut enrollment = enrollment();
    enrollment.public_key = secret.public_key().clone();
    let key = enrollment.public_key.hash();
    let old = Agreed::with(enrollment);
    let order = StopOrder::new(ID);
    let signed = |secret: &SecretKey| [(key, secret.sign(order.bytes()))].into();
    assert!(order.is_signed(&old.state, &signed(&secret)));
    let other = StopOrder::new([8; 16]);
    assert!(!other.is_signed(&old.state, &signed(&secret)));
    let stranger = SecretKey::generate(Curve::Ed25519).unwrap();
    assert!(!order.is_signed(&old.state, &signed(&stranger)));
    assert!(!order.is_signed(&Agreed::empty().state, &signed(&secret)));
}

#[test]
fn an_order_is_signed_only_for_a_cluster_that_was_replaced() {
    let mut agreed = Agreed::with(enrollment());
    let request = StopRequest {
        key: hash(),
        cluster: ID,
    };
    let allowed = |agreed: &Agreed| {
        let decision = allow_stop_order(&agreed.state, &request);
        matches!(decision, PolicyDecision::Other(_))
    };
    assert!(!allowed(&agreed));
    agreed.command(OperatorCommand::Format { format: 2 });
    agreed.command(remember(lost_cluster()));
    assert!(allowed(&agreed));
}

#[test]
fn levels_that_an_old_node_has_signed_are_closed() {
    let mut agreed = Agreed::with(enrollment());
    agreed.command(OperatorCommand::Format { format: 2 });
    agreed.ask((10, 0), 1);
    let stopped = |level_: u32| OperatorCommand::LostCluster {
        id: ID,
        add: Box::new(knows(1, true, 6)),
        signed: vec![
            (hash(), CHAIN, level(level_)),
            (hash(), OTHER_CHAIN, level(99)),
        ],
    };
    agreed.command(stopped(12));
    assert_ne!(agreed.ask((12, 3), 2), granted(2));
    assert_eq!(agreed.ask((13, 0), 2), granted(2));
    // A late report changes nothing.
    let before = agreed.state.keys.clone();
    agreed.command(stopped(11));
    assert_eq!(agreed.state.keys, before);
}

#[test]
fn a_lost_cluster_has_few_orders() {
    let mut known = LostCluster::default();
    for _ in 0..=ORDERS_MAX {
        let secret = SecretKey::generate(Curve::Ed25519).unwrap();
        let key = secret.public_key().hash();
        known.orders.insert(key, secret.sign(b"order"));
    }
    let mut agreed = Agreed::empty();
    agreed.command(OperatorCommand::Format { format: 2 });
    agreed.command(remember(known));
    assert_eq!(agreed.state.lost_clusters[&ID].orders.len(), ORDERS_MAX);
}

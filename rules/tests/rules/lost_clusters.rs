//! Tests how a recovered cluster tracks and fences the cluster that it replaced (R39).

use proptest::prelude::*;
use rules::command::{ApplyOutcome, OperatorCommand, Refusal};
use rules::fencing::FencingOrder;
use rules::lost_cluster::{FENCING_SIGNATURES_MAX, LostCluster};
use rules::policy::{FencingRequest, PolicyDecision, allow_fencing_order};
use rules::{ClusterId, NodeId};
use tezos::{Curve, SecretKey};

use crate::requests::lost_clusters::{ID, knows, lost_cluster, remember};
use crate::requests::{CHAIN, Cluster, OTHER_CHAIN, enrollment, granted, hash, level};

#[test]
fn a_lost_cluster_needs_format_2_r36() {
    let mut cluster = Cluster::empty();
    let refused = Refusal::FormatNotAgreed {
        format: 2,
        agreed: 1,
    };
    assert_eq!(
        cluster.command(remember(lost_cluster())),
        ApplyOutcome::Refused(refused)
    );

    cluster.command(OperatorCommand::Format { format: 2 });
    cluster.command(remember(lost_cluster()));
    assert_eq!(cluster.state.lost_clusters[&ID], lost_cluster());
}

proptest! {
    /// Reports about old nodes can be committed in any order, and are repeated after a timeout.
    #[test]
    fn a_fenced_node_is_never_reported_missing_again(
        reports in prop::collection::vec((1_u64..4, any::<bool>()), 1..12),
    ) {
        let mut cluster = Cluster::empty();
        cluster.command(OperatorCommand::Format { format: 2 });
        for (node, stopped) in &reports {
            cluster.command(remember(knows(*node, *stopped, 6)));
        }

        let lost = &cluster.state.lost_clusters[&ID];
        let missing: Vec<_> = lost.unfenced_nodes().map(|(id, _)| id).collect();
        for (node, _) in &reports {
            let has_stopped = reports.contains(&(*node, true));
            prop_assert_eq!(missing.contains(&NodeId(*node)), !has_stopped);
        }
    }
}

#[test]
fn only_a_key_of_the_old_cluster_can_stop_it() {
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    let mut enrollment = enrollment();
    enrollment.public_key = secret.public_key().clone();
    let key = enrollment.public_key.hash();
    let old = Cluster::with_key(enrollment);

    let order = FencingOrder::new(ID);
    let signed = |secret: &SecretKey| [(key, secret.sign(order.bytes()))].into();
    assert!(order.has_valid_signature(&old.state, &signed(&secret)));

    let other = FencingOrder::new(ClusterId([8; 16]));
    assert!(!other.has_valid_signature(&old.state, &signed(&secret)));

    let stranger = SecretKey::generate(Curve::Ed25519).unwrap();
    assert!(!order.has_valid_signature(&old.state, &signed(&stranger)));
    assert!(!order.has_valid_signature(&Cluster::empty().state, &signed(&secret)));
}

#[test]
fn a_fencing_order_is_signed_only_for_a_replaced_cluster() {
    let mut cluster = Cluster::with_key(enrollment());
    let request = FencingRequest {
        key: hash(),
        cluster: ID,
    };
    let allowed = |cluster: &Cluster| {
        let decision = allow_fencing_order(&cluster.state, &request);
        matches!(decision, PolicyDecision::NonConsensus(_))
    };
    assert!(!allowed(&cluster));

    cluster.command(OperatorCommand::Format { format: 2 });
    cluster.command(remember(lost_cluster()));
    assert!(allowed(&cluster));
}

#[test]
fn levels_that_an_old_node_has_signed_are_closed() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.command(OperatorCommand::Format { format: 2 });
    cluster.request_block((10, 0), 1);
    let stopped = |signed_level: u32| OperatorCommand::LostCluster {
        id: ID,
        add: Box::new(knows(1, true, 6)),
        signed: vec![
            (hash(), CHAIN, level(signed_level)),
            (hash(), OTHER_CHAIN, level(99)),
        ],
    };

    cluster.command(stopped(12));
    assert_ne!(cluster.request_block((12, 3), 2), granted(2));
    assert_eq!(cluster.request_block((13, 0), 2), granted(2));

    // A late report changes nothing.
    let before = cluster.state.keys.clone();
    cluster.command(stopped(11));
    assert_eq!(cluster.state.keys, before);
}

#[test]
fn the_number_of_fencing_signatures_is_limited() {
    let mut known = LostCluster::default();
    for _ in 0..=FENCING_SIGNATURES_MAX {
        let secret = SecretKey::generate(Curve::Ed25519).unwrap();
        let key = secret.public_key().hash();
        known.orders.insert(key, secret.sign(b"order"));
    }

    let mut cluster = Cluster::empty();
    cluster.command(OperatorCommand::Format { format: 2 });
    cluster.command(remember(known));
    assert_eq!(
        cluster.state.lost_clusters[&ID].orders.len(),
        FENCING_SIGNATURES_MAX
    );
}

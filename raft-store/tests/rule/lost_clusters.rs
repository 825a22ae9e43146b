//! Tests what a cluster remembers of one that it has replaced (R39).

use proptest::prelude::*;
use rules::command::{Action, ApplyOutcome, OperatorCommand, Refusal};
use rules::lost_cluster::{LostCluster, LostNode, ORDERS_MAX, StopOrder};
use rules::policy::{PolicyDecision, StopRequest, allow_stop_order};
use tezos::{Curve, SecretKey};

use crate::agreed::{install, snapshot, with};
use crate::requests::{Agreed, CHAIN, OTHER_CHAIN, enrollment, granted, hash, level, lost_cluster, signature};

const ID: [u8; 16] = [7; 16];

fn remember(add: LostCluster) -> OperatorCommand {
    let add = Box::new(add);
    let signed = Vec::new();
    OperatorCommand::LostCluster { id: ID, add, signed }
}

/// Returns what one of several nodes knows.
fn knows(node: u64, stopped: bool, order: u8) -> LostCluster {
    let mut known = lost_cluster();
    let (_, LostNode { member, .. }) = known.nodes.pop_first().unwrap();
    known.nodes.insert(node, LostNode { member, stopped });
    known.orders.insert(hash(), signature(order));
    known
}

#[test]
fn a_lost_cluster_needs_format_2_r36() {
    let mut agreed = Agreed::empty();
    let refused = Refusal::FormatNotAgreed { format: 2, agreed: 1 };
    assert_eq!(agreed.command(remember(lost_cluster())), ApplyOutcome::Refused(refused));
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
    let request = StopRequest { key: hash(), cluster: ID };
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
        signed: vec![(hash(), CHAIN, level(level_)), (hash(), OTHER_CHAIN, level(99))],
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

/// R34: the row of a lost cluster keeps its bytes, and a snapshot has it.
#[test]
fn a_snapshot_keeps_what_is_known_of_a_lost_cluster() {
    let actions = |lost| {
        let format = Action::Command(OperatorCommand::Format { format: 2 });
        vec![format, Action::Command(remember(lost))]
    };
    let (_, mut machine) = with(actions(lost_cluster()));
    let (meta, bytes) = snapshot(&mut machine);
    let rows = crate::agreed::rows(&mut machine);
    let name = [b"l".as_slice(), &ID].concat();
    let (_, row) = rows.into_iter().find(|(key, _)| *key == name).unwrap();
    assert_eq!(hex::encode(row), ROW);

    let (_, mut ahead) = with(actions(knows(1, true, 6)));
    let refused = install(&mut ahead, &meta, &bytes).unwrap_err().to_string();
    assert!(refused.contains("has forgotten"), "{refused}");
    let (_, mut behind) = with(vec![]);
    install(&mut behind, &meta, &bytes).unwrap();
    let state = behind.reader().state().clone();
    assert_eq!(state.lost_clusters[&ID], lost_cluster());
}

/// The checksum, one node with its address and key, and one order with its key and signature.
const ROW: &str = concat!(
    "01bae2a6ce",
    "0101076e313a37313031010101010101010101010101010101010101010101010101010101010101010100",
    "01150002298c03ed7d454a101eb7022bc95f7e5f41ac78",
    "410006060606060606060606060606060606060606060606060606060606060606060606060606060606060606060606060606060606060606060606060606060606"
);

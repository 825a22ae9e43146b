//! The text and serialized forms of node and cluster IDs.

use std::collections::BTreeMap;

use rules::{ClusterId, NodeId};

#[test]
fn ids_serialize_and_debug_print_like_their_bare_values() {
    let typed = BTreeMap::from([(NodeId(300), ClusterId([7; 16]))]);
    let bare = BTreeMap::from([(300_u64, [7_u8; 16])]);
    assert_eq!(format!("{typed:?}"), format!("{bare:?}"));

    let json = serde_json::to_string(&bare).unwrap();
    assert_eq!(serde_json::to_string(&typed).unwrap(), json);
    let decoded: BTreeMap<NodeId, ClusterId> = serde_json::from_str(&json).unwrap();
    assert_eq!(decoded, typed);

    let config = bincode::config::standard();
    assert_eq!(
        bincode::serde::encode_to_vec(&typed, config).unwrap(),
        bincode::serde::encode_to_vec(&bare, config).unwrap()
    );
}

#[test]
fn a_node_id_is_written_as_a_decimal_number() {
    assert_eq!(NodeId::from(12).to_string(), "12");
    assert_eq!("12".parse(), Ok(NodeId(12)));
    assert!("paris".parse::<NodeId>().is_err());
}

#[test]
fn a_cluster_id_is_written_as_32_hexadecimal_digits() {
    let id = ClusterId([0x0a; 16]);
    let text = "0a".repeat(16);
    assert_eq!(id.to_string(), text);
    assert_eq!(text.parse(), Ok(id));
    assert!("0a".parse::<ClusterId>().is_err());
}

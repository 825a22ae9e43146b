//! Tests what a node's reported health says about it.

use rules::health::ChainAccess;

#[test]
fn a_node_can_read_the_chain_unless_its_octez_node_is_unset_or_failing() {
    assert!(!ChainAccess::Unset.can_read());
    assert!(!ChainAccess::Failing.can_read());
    assert!(ChainAccess::Working.can_read());
    assert!(ChainAccess::Confirmed.can_read());
}

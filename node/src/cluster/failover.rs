//! Detects that a node has failed, and starts an election if it was the leader.

pub(super) mod leader_watch;
pub(super) mod peer_watch;

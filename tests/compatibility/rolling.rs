//! Helpers for switching nodes between builds while the cluster is signing.

use std::path::Path;

use cli::dev::config::Plan;
use tezos::Curve;

use crate::support::world::{World, plan};

/// Starts a cluster with one Ed25519 key, in which every node runs `program`.
pub(crate) async fn cluster_of(program: &Path) -> World {
    let plan = Plan {
        program: program.to_owned(),
        ..plan(&[Curve::Ed25519])
    };
    World::create(plan, |_node| {}).await
}

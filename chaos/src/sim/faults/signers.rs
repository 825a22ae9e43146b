//! Misbehaving signers.

use std::sync::Arc;

use super::{end_fault_after, start_fault};
use crate::sim::network::Machine;
use crate::sim::rng::SimRng;
use crate::sim::signer::SignerBehavior;
use crate::sim::world::World;

/// Makes a machine's signers fail, hang, slow down or return wrong signatures.
pub fn misbehave(world: &Arc<World>, machine: Machine, rng: &mut SimRng) {
    let behaviors = [
        (3, (SignerBehavior::Fail, "signer fails")),
        (3, (SignerBehavior::FailAfterSigning, "signer fails")),
        (3, (SignerBehavior::Hang, "signer hangs")),
        (2, (SignerBehavior::WrongSignature, "wrong signature")),
        (4, (SignerBehavior::Slow, "signer slow")),
    ];
    let (behavior, name) = *rng
        .choose_weighted(&behaviors)
        .unwrap_or(&(SignerBehavior::Fail, "signer fails"));
    let Some(host) = world.host(machine) else {
        return;
    };

    host.signers.set_behavior(behavior);
    let fault = start_fault(world, name, &[machine], "its behavior was set");
    end_fault_after(world, fault, rng.millis(100, 2_000), move |_world| {
        host.signers.set_behavior(SignerBehavior::Healthy);
    });
}

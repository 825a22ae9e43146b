//! Slows down or kills one component of a cluster.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::balancer::BAKER_HOST;
use crate::sim::device::DeviceFault;
use crate::sim::host::{Crash, Host};
use crate::sim::network::Machine;
use crate::sim::time::ms;
use crate::sim::world::World;

/// A ramp takes eight seconds.
const RAMP_STEPS: u32 = 80;
const RAMP_STEP: Duration = ms(100);

/// What a node is doing when the first fault starts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Role {
    Leader,
    /// A follower that has the key.
    Standby,
    /// The other follower, which is the voting-only node if there is one.
    Third,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Component {
    /// The links to both peers and to the baker. A delay is added to the round trip.
    Uplink,
    /// The link to one peer.
    LinkTo(Role),
    /// A delay is added to each fsync. A dead disk takes its node down, like `kill -9`.
    Disk,
    /// A device or an HSM. A delay is added to each request, including health checks.
    Keystore,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Effect {
    Sudden(Duration),
    Ramp(Duration),
    Dead,
    /// A device passes its health checks, but refuses to sign.
    Refuses,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    /// The time since the previous fault.
    pub(super) after: Duration,
    pub(super) node: Role,
    pub(super) component: Component,
    pub(super) effect: Effect,
}

/// The machine in each role.
pub(super) struct Roles {
    leader: Arc<Host>,
    standby: Arc<Host>,
    third: Arc<Host>,
}

impl Roles {
    /// Returns the current roles, or `None` if there is no leader.
    pub(super) fn assign(world: &World) -> Option<Self> {
        let leader = world.host(world.leader()?)?;
        let mut followers: Vec<_> = world
            .others(leader.machine)
            .into_iter()
            .filter_map(|peer| world.host(peer))
            .collect();
        followers.sort_by_key(|host| host.signers.is_voting_only());
        let [standby, third] = followers.try_into().ok()?;
        Some(Self {
            leader,
            standby,
            third,
        })
    }

    pub(super) const fn host(&self, role: Role) -> &Arc<Host> {
        match role {
            Role::Leader => &self.leader,
            Role::Standby => &self.standby,
            Role::Third => &self.third,
        }
    }
}

impl fmt::Display for Roles {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "Leader=n{} Standby=n{} Third=n{}",
            self.leader.machine.0, self.standby.machine.0, self.third.machine.0
        )
    }
}

impl Fault {
    pub(super) const fn slow(node: Role, component: Component, delay_ms: u64) -> Self {
        Self {
            after: Duration::ZERO,
            node,
            component,
            effect: Effect::Sudden(ms(delay_ms)),
        }
    }

    pub(super) const fn dead(node: Role, component: Component) -> Self {
        Self {
            after: Duration::ZERO,
            node,
            component,
            effect: Effect::Dead,
        }
    }

    pub(super) const fn after_seconds(self, seconds: u64) -> Self {
        Self {
            after: Duration::from_secs(seconds),
            ..self
        }
    }

    /// Returns once the fault has reached its full effect.
    pub(super) async fn start(&self, world: &World, roles: &Roles) {
        match self.effect {
            Effect::Sudden(delay) => self.set_delay(world, roles, delay),
            Effect::Ramp(delay) => {
                for step in 1..=RAMP_STEPS {
                    let current = delay
                        .saturating_mul(step)
                        .checked_div(RAMP_STEPS)
                        .unwrap_or(delay);
                    self.set_delay(world, roles, current);
                    sleep(RAMP_STEP).await;
                }
            }
            Effect::Refuses => {
                roles.host(self.node).signers.device.lock().fault = Some(DeviceFault::Refuses)
            }
            Effect::Dead => self.kill(world, roles),
        }
    }

    pub(super) fn end(&self, world: &World, roles: &Roles) {
        self.set_delay(world, roles, Duration::ZERO);
        world.network.heal();

        let host = roles.host(self.node);
        host.signers.device.lock().fault = None;
        host.start();
    }

    fn set_delay(&self, world: &World, roles: &Roles, delay: Duration) {
        let host = roles.host(self.node);
        match self.component {
            Component::Uplink | Component::LinkTo(_) => {
                for peer in self.peers(world, roles) {
                    world.network.set_congestion(host.machine, peer, delay);
                }
            }
            Component::Disk => {
                let delay_us = u64::try_from(delay.as_micros()).unwrap_or(u64::MAX);
                let (min, max) = world.plan.fsync_us;
                host.sim_disk
                    .set_fsync_time((min.saturating_add(delay_us), max.saturating_add(delay_us)));
            }
            Component::Keystore => {
                host.signers.device.lock().delay = world.plan.device_latency.saturating_add(delay);
                if let Some(module) = &host.signers.module {
                    module.latency.send_replace(Some(delay));
                }
            }
        }
    }

    fn kill(&self, world: &World, roles: &Roles) {
        let host = roles.host(self.node);
        match self.component {
            Component::Uplink | Component::LinkTo(_) => {
                for peer in self.peers(world, roles) {
                    world.network.cut(host.machine, peer);
                    world.network.cut(peer, host.machine);
                }
            }
            Component::Disk => {
                host.crash(Crash::Kill);
            }
            Component::Keystore => {
                host.signers.device.lock().fault = Some(DeviceFault::Unplugged);
                if let Some(module) = &host.signers.module {
                    module.latency.send_replace(None);
                }
            }
        }
    }

    /// Returns the far ends of the links that a network fault affects.
    fn peers(&self, world: &World, roles: &Roles) -> Vec<Machine> {
        if let Component::LinkTo(peer) = self.component {
            return vec![roles.host(peer).machine];
        }
        let mut peers = world.others(roles.host(self.node).machine);
        peers.push(BAKER_HOST);
        peers
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{:?} {:?} {:?}",
            self.node, self.component, self.effect
        )
    }
}

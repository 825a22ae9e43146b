//! Slows down or kills one component of a cluster.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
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
    /// The process, which stops running during an outage. It takes only intermittent faults.
    Cpu,
}

impl Component {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Uplink => "uplink",
            Self::LinkTo(_) => "link",
            Self::Disk => "disk",
            Self::Keystore => "keystore",
            Self::Cpu => "CPU",
        }
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Effect {
    Sudden(Duration),
    Ramp(Duration),
    Dead,
    /// A device passes its health checks, but refuses to sign.
    Refuses,
    /// A link drops everything, a disk stalls or the process is starved, again and again.
    Intermittent {
        down: Duration,
        up: Duration,
    },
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
#[derive(Clone)]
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

    pub(super) const fn intermittent(
        node: Role,
        component: Component,
        down_ms: u64,
        up_ms: u64,
    ) -> Self {
        Self {
            effect: Effect::Intermittent {
                down: ms(down_ms),
                up: ms(up_ms),
            },
            ..Self::dead(node, component)
        }
    }

    pub(super) const fn after_seconds(self, seconds: u64) -> Self {
        Self {
            after: Duration::from_secs(seconds),
            ..self
        }
    }

    /// Returns once the fault has reached its full effect. An intermittent one continues in `tasks`.
    pub(super) async fn start(&self, world: &Arc<World>, roles: &Roles, tasks: &mut JoinSet<()>) {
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
            Effect::Intermittent { down, up } => {
                tasks.spawn(self.alternate(Arc::clone(world), roles.clone(), down, up));
            }
        }
    }

    async fn alternate(self, world: Arc<World>, roles: Roles, down: Duration, up: Duration) {
        loop {
            self.set_interrupted(&world, &roles, true);
            sleep(down).await;
            self.set_interrupted(&world, &roles, false);
            sleep(up).await;
        }
    }

    fn set_interrupted(&self, world: &World, roles: &Roles, is_interrupted: bool) {
        let host = roles.host(self.node);
        match self.component {
            Component::Uplink | Component::LinkTo(_) if is_interrupted => self.kill(world, roles),
            Component::Uplink | Component::LinkTo(_) => world.network.heal(),
            Component::Disk => host.sim_disk.set_hanging(is_interrupted),
            Component::Cpu => match host.process() {
                Some(process) if is_interrupted => process.tasks().pause(),
                Some(process) => process.tasks().resume(),
                None => {}
            },
            Component::Keystore => {}
        }
    }

    pub(super) fn end(&self, world: &World, roles: &Roles) {
        self.set_delay(world, roles, Duration::ZERO);
        self.set_interrupted(world, roles, false);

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
            Component::Cpu => {}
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
            Component::Disk | Component::Cpu => {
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

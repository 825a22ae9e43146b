//! Models HAProxy on the baker host, as `deploy/haproxy.cfg` configures it.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::sim::host::RunningNode;
use crate::sim::network::{Machine, Packet};
use crate::sim::request::{RequestTiming, SERVER_TIMEOUT, SigningRequest, send};
use crate::sim::time::ms;
use crate::sim::world::World;

/// The baker host, which is in the middle of the network.
pub(super) const BAKER_HOST: Machine = Machine(99);
pub(super) const BAD_GATEWAY: u16 = 502;

const CONNECT_TIMEOUT: Duration = ms(400);
const CHECK_TIMEOUT: Duration = ms(1_000);
const CHECK_INTERVAL: Duration = ms(400);
/// Both `fastinter` and `downinter`.
const FAST_CHECK_INTERVAL: Duration = ms(100);
/// The consecutive failed checks that mark a server as down.
const FALL: u32 = 3;
/// The consecutive successful checks that mark it as up again.
const RISE: u32 = 2;
const RETRIES: u32 = 2;

pub(super) struct Balancer {
    servers: Vec<Arc<Server>>,
    _checks: JoinSet<()>,
}

impl Balancer {
    /// Starts the health checks of `machines`, which are in order of preference.
    pub(super) fn start(world: &Arc<World>, machines: &[Machine]) -> Self {
        let mut servers = Vec::new();
        let mut checks = JoinSet::new();
        for &machine in machines {
            let server = Arc::new(Server {
                world: Arc::clone(world),
                machine,
                is_up: AtomicBool::new(true),
            });
            checks.spawn(Arc::clone(&server).keep_checking());
            servers.push(server);
        }
        Self {
            servers,
            _checks: checks,
        }
    }

    /// Returns the HTTP status that the baker receives, and describes each attempt in `attempts`.
    pub(super) async fn forward(
        &self,
        request: &SigningRequest,
        attempts: &mut Vec<String>,
    ) -> u16 {
        let mut previous = None;
        for _ in 0..=RETRIES {
            // A redispatch avoids only the server that has just failed.
            let ready = self
                .servers
                .iter()
                .filter(|server| server.is_up.load(Ordering::Relaxed));
            let Some(server) = ready.min_by_key(|server| Some(server.machine) == previous) else {
                attempts.push("none ready".to_owned());
                break;
            };
            previous = Some(server.machine);

            let response = server.post(request).await;
            let summary = match response {
                Ok(status) => status.to_string(),
                Err(reason) => reason.to_owned(),
            };
            attempts.push(format!("n{}:{summary}", server.machine.0));
            match response {
                Ok(BAD_GATEWAY) | Err(_) => {}
                Ok(status) => return status,
            }
        }
        BAD_GATEWAY
    }
}

struct Server {
    world: Arc<World>,
    machine: Machine,
    is_up: AtomicBool,
}

impl Server {
    async fn keep_checking(self: Arc<Self>) {
        let mut is_up = true;
        let mut contrary_checks = 0_u32;
        loop {
            let is_ready = self.check().await;
            contrary_checks = if is_ready == is_up {
                0
            } else {
                contrary_checks.saturating_add(1)
            };

            let threshold = if is_up { FALL } else { RISE };
            if contrary_checks >= threshold {
                is_up = !is_up;
                contrary_checks = 0;
                self.is_up.store(is_up, Ordering::Relaxed);
            }

            let interval = if is_up && contrary_checks == 0 {
                CHECK_INTERVAL
            } else {
                FAST_CHECK_INTERVAL
            };
            sleep(interval).await;
        }
    }

    async fn check(&self) -> bool {
        let is_ready = async { Some(self.running()?.monitor?.health().is_ready()) };
        self.connect().await && self.exchange(CHECK_TIMEOUT, is_ready).await.flatten() == Some(true)
    }

    async fn post(&self, request: &SigningRequest) -> Result<u16, &'static str> {
        if !self.connect().await {
            return Err("unreachable");
        }

        let world = Arc::clone(&self.world);
        let machine = self.machine;
        let request = request.clone();
        let timing = RequestTiming {
            one_way: Duration::ZERO,
            client_timeout: SERVER_TIMEOUT,
        };
        // A separate task records the answer in the history even if HAProxy stops waiting for it.
        let answer = async {
            tokio::spawn(async move { send(&world, machine, &request, timing).await }).await
        };
        match self.exchange(SERVER_TIMEOUT, answer).await {
            Some(Ok(answer)) if answer.status != 0 => Ok(answer.status),
            Some(_) => Err("reset"),
            None => Err("timeout"),
        }
    }

    async fn connect(&self) -> bool {
        self.exchange(CONNECT_TIMEOUT, async { self.running().is_some() })
            .await
            == Some(true)
    }

    /// Makes a round trip to the node, running `handler` on arrival. Returns `None` after `limit`.
    async fn exchange<T>(&self, limit: Duration, handler: impl Future<Output = T>) -> Option<T> {
        let round_trip = async {
            self.travel(BAKER_HOST, self.machine).await;
            let response = handler.await;
            self.travel(self.machine, BAKER_HOST).await;
            response
        };
        timeout(limit, round_trip).await.ok()
    }

    async fn travel(&self, from: Machine, to: Machine) {
        match self.world.network.delivery(from, to, Packet::default()) {
            Some(delivery) => sleep(delivery.delay).await,
            None => pending().await,
        }
    }

    fn running(&self) -> Option<RunningNode> {
        self.world.running(self.machine)
    }
}

//! Models HAProxy on the baker host, as `deploy/haproxy.cfg` configures it and `connect --follow`
//! reorders it.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use cli::baker_host::nearby_standby::StandbyWatch;
use cli::baker_host::server_order::{PROBE_INTERVAL, ServerOrder};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};

use crate::baker::BAD_GATEWAY;
use crate::sim::host::RunningNode;
use crate::sim::network::{Machine, Packet};
use crate::sim::request::{RequestTiming, SERVER_TIMEOUT, SigningRequest, send};
use crate::sim::time::ms;
use crate::sim::world::World;

/// The baker host, which is in the middle of the network.
pub(super) const BAKER_HOST: Machine = Machine(99);

const CONNECT_TIMEOUT: Duration = ms(400);
const CHECK_TIMEOUT: Duration = ms(600);
const CHECK_INTERVAL: Duration = ms(400);
/// Both `fastinter` and `downinter`.
const FAST_CHECK_INTERVAL: Duration = ms(100);
/// The consecutive failed checks that mark a server as down.
const FALL: u32 = 3;
/// The consecutive successful checks that mark it as up again.
const RISE: u32 = 2;
const RETRIES: u32 = 2;

/// The timeout for fetching the authorized keys, unless the previous fetch exceeded `SLOW_FETCH`.
const FETCH_TIMEOUT: Duration = ms(600);
const SLOW_FETCH: Duration = ms(250);

/// How long the stick table keeps an unused entry.
const STICK_EXPIRY: Duration = Duration::from_secs(1);
/// A request that takes longer also stores its server under the minute in which it ends.
const LONG_WAIT: Duration = ms(1_500);

pub(super) struct Balancer {
    world: Arc<World>,
    process: Arc<Mutex<Process>>,
    _checks: JoinSet<()>,
}

/// The part of HAProxy that a reload replaces.
struct Process {
    /// In order of preference.
    servers: Vec<Arc<Server>>,
    /// The server that answered last in each minute, and when that entry was last used.
    stick_table: BTreeMap<u64, (Machine, Instant)>,
    last_fetch: Duration,
    has_nearby_standby: bool,
}

impl Process {
    const fn new(servers: Vec<Arc<Server>>, has_nearby_standby: bool) -> Self {
        Self {
            servers,
            stick_table: BTreeMap::new(),
            last_fetch: Duration::ZERO,
            has_nearby_standby,
        }
    }

    fn uses_fast_failover(&self) -> bool {
        let ready = self
            .servers
            .iter()
            .filter(|server| !server.health.lock().is_down);
        self.has_nearby_standby && ready.count() > 1
    }

    fn sticky_server(&mut self, minute: u64) -> Option<Machine> {
        if !self.uses_fast_failover() {
            return None;
        }

        self.stick_table
            .retain(|_, (_, used)| used.elapsed() < STICK_EXPIRY);
        let (machine, used) = self.stick_table.get_mut(&minute)?;
        *used = Instant::now();
        Some(*machine)
    }

    fn fetch_timeout(&self) -> Duration {
        if self.last_fetch > SLOW_FETCH || !self.uses_fast_failover() {
            SERVER_TIMEOUT
        } else {
            FETCH_TIMEOUT
        }
    }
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
                health: Mutex::default(),
            });
            checks.spawn(Arc::clone(&server).keep_checking());
            servers.push(server);
        }

        let process = Arc::new(Mutex::new(Process::new(servers, true)));
        checks.spawn(follow_response_times(Arc::clone(&process)));
        Self {
            world: Arc::clone(world),
            process,
            _checks: checks,
        }
    }

    /// Returns the HTTP status that the baker receives, and describes each attempt in `attempts`.
    /// Without a signing request, this fetches the authorized keys.
    pub(super) async fn forward(
        &self,
        request: Option<&SigningRequest>,
        attempts: &mut Vec<String>,
    ) -> u16 {
        let began = Instant::now();
        let minute = self.minute();
        let sticky = self.process.lock().sticky_server(minute);
        let answer = self.try_servers(request, sticky, attempts).await;

        let mut process = self.process.lock();
        if request.is_none() {
            process.last_fetch = began.elapsed();
        }
        let Some((machine, status)) = answer else {
            return BAD_GATEWAY;
        };

        let entry = (machine, Instant::now());
        process.stick_table.insert(minute, entry);
        if began.elapsed() > LONG_WAIT {
            process.stick_table.insert(self.minute(), entry);
        }
        status
    }

    /// Returns the response that HAProxy passes on, if any, and the server that sent it.
    async fn try_servers(
        &self,
        request: Option<&SigningRequest>,
        mut sticky: Option<Machine>,
        attempts: &mut Vec<String>,
    ) -> Option<(Machine, u16)> {
        let servers = self.process.lock().servers.clone();
        let fetch_timeout = self.process.lock().fetch_timeout();

        let mut previous = None;
        for retry in 0..=RETRIES {
            // A redispatch ignores the stick table, and avoids only the server that has just failed.
            let preferred = sticky.take();
            let ready = servers
                .iter()
                .filter(|server| !server.health.lock().is_down);
            let Some(server) = ready.min_by_key(|server| {
                let machine = Some(server.machine);
                (machine == previous, machine != preferred)
            }) else {
                attempts.push("none ready".to_owned());
                break;
            };
            previous = Some(server.machine);

            let response = server.forward(request, fetch_timeout).await;
            let summary = match response {
                Ok(status) => status.to_string(),
                Err(reason) => reason.to_owned(),
            };
            attempts.push(format!("n{}:{summary}", server.machine.0));
            if let Ok(status) = response
                && (status != BAD_GATEWAY || retry == RETRIES)
            {
                return Some((server.machine, status));
            }
        }
        None
    }

    fn minute(&self) -> u64 {
        // The seed shifts the clock, so that a minute can begin at any point of a fault.
        let seconds = self.world.history.elapsed().as_secs();
        seconds.wrapping_add(self.world.plan.seed) / 60
    }
}

async fn follow_response_times(process: Arc<Mutex<Process>>) {
    let mut order = ServerOrder::default();
    let mut standby = StandbyWatch::default();
    let mut rounds = interval(PROBE_INTERVAL);
    loop {
        rounds.tick().await;
        let mut servers = process.lock().servers.clone();
        let probes = join_all(servers.iter().map(|server| server.probe())).await;

        let machines = order.update(&probes);
        let rank = |server: &Arc<Server>| {
            machines
                .iter()
                .position(|machine| *machine == server.machine)
        };
        let was_nearby = process.lock().has_nearby_standby;
        let is_nearby = standby.update(&probes).unwrap_or(was_nearby);
        if !servers.is_sorted_by_key(rank) || is_nearby != was_nearby {
            servers.sort_by_key(rank);
            *process.lock() = Process::new(servers, is_nearby);
        }
    }
}

struct Server {
    world: Arc<World>,
    machine: Machine,
    health: Mutex<Health>,
}

#[derive(Default)]
struct Health {
    is_down: bool,
    /// The consecutive checks that contradict `is_down`.
    contrary_checks: u32,
}

impl Health {
    /// Returns the time until the next check.
    fn record_check(&mut self, is_ready: bool) -> Duration {
        self.contrary_checks = if is_ready == self.is_down {
            self.contrary_checks.saturating_add(1)
        } else {
            0
        };

        let threshold = if self.is_down { RISE } else { FALL };
        if self.contrary_checks >= threshold {
            self.is_down = !self.is_down;
            self.contrary_checks = 0;
        }

        if self.is_down || self.contrary_checks > 0 {
            FAST_CHECK_INTERVAL
        } else {
            CHECK_INTERVAL
        }
    }

    /// Applies `on-error sudden-death`.
    const fn record_failed_connection(&mut self) {
        if !self.is_down {
            self.contrary_checks = FALL - 1;
        }
    }
}

impl Server {
    async fn keep_checking(self: Arc<Self>) {
        loop {
            let is_ready = self.check().await;
            let interval = self.health.lock().record_check(is_ready);
            sleep(interval).await;
        }
    }

    async fn check(&self) -> bool {
        let is_ready = async { Some(self.scheduled().await?.monitor?.health().is_ready()) };
        self.connect().await && self.exchange(CHECK_TIMEOUT, is_ready).await.flatten() == Some(true)
    }

    /// Times a request as `connect --follow` does.
    async fn probe(&self) -> (Machine, Option<Duration>) {
        let began = Instant::now();
        let request = async {
            self.round_trip(async { self.running() }).await?;
            self.round_trip(self.scheduled()).await?;
            Some(began.elapsed())
        };
        let time = timeout(PROBE_INTERVAL, request).await;
        (self.machine, time.unwrap_or(Some(PROBE_INTERVAL)))
    }

    async fn forward(
        &self,
        request: Option<&SigningRequest>,
        fetch_timeout: Duration,
    ) -> Result<u16, &'static str> {
        if !self.connect().await {
            self.health.lock().record_failed_connection();
            return Err("unreachable");
        }
        if let Some(request) = request {
            return self.post(request).await;
        }

        let node = self.exchange(fetch_timeout, self.scheduled()).await;
        node.ok_or("timeout")?.map(|_| 200).ok_or("reset")
    }

    async fn post(&self, request: &SigningRequest) -> Result<u16, &'static str> {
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

    /// Makes a round trip, or returns `None` after `limit`. TCP's retransmissions and its own timeout
    /// aren't modeled, so a lost packet always costs the whole limit.
    async fn exchange<T>(&self, limit: Duration, handler: impl Future<Output = T>) -> Option<T> {
        timeout(limit, self.round_trip(handler)).await.ok()
    }

    /// Travels to the node and back, running `handler` on arrival.
    async fn round_trip<T>(&self, handler: impl Future<Output = T>) -> T {
        self.travel(BAKER_HOST, self.machine).await;
        let response = handler.await;
        self.travel(self.machine, BAKER_HOST).await;
        response
    }

    /// Returns the node once its process gets to run. The kernel accepts connections without it.
    async fn scheduled(&self) -> Option<RunningNode> {
        let node = self.running()?;
        let task = node.process.tasks().spawn(async {});
        node.process.unless_ended(task).await.ok()?.ok()?;
        Some(node)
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

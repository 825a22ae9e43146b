//! A virtual network in which each node and the load balancer has its own namespace.
//!
//! The [links](super::links) between them can add latency, lose packets, or fail in one direction.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use cli::dev::ports::Ports;
use parking_lot::MutexGuard;
use raft_store::disk;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tun_tap::{Iface, Mode};

use super::error::ScenarioError;
use super::links::{Conditions, Links};
use super::machine::{Machine, NODES};
use super::requirement::Requirement;
use super::world::World;

/// The host requirements for a virtual network with lossy disks.
pub(crate) const NEEDS_WITH_FUSE: &[Requirement] = &[
    Requirement::Fuse,
    Requirement::Root,
    Requirement::File("/dev/net/tun", "a kernel with TUN devices"),
    Requirement::File("/usr/bin/nsenter", "util-linux"),
    Requirement::File("/usr/sbin/ip", "iproute2"),
    Requirement::File("/usr/sbin/haproxy", "haproxy"),
];

/// The same without FUSE, for plain disks.
pub(crate) const NEEDS: &[Requirement] = NEEDS_WITH_FUSE.split_at(1).1;

/// How HAProxy routes requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Routing {
    /// To the node that the configuration in `deploy/` selects.
    Balanced,
    /// To the node that the baker addressed, as on loopback.
    Direct,
    /// Through the load balancer that `quorate connect` sets up and keeps up to date.
    BakerHost,
}

/// The load balancer's host number. Host `N` has the address `10.0.0.N`, and a node's host number
/// is its ID.
pub(crate) const LOAD_BALANCER: u64 = 9;

const HAPROXY_CONFIG: &str = include_str!("../../../deploy/haproxy.cfg");

/// HAProxy options for forwarding to a single node. HAProxy's own errors become 502, as they do on
/// the baker frontend.
const DIRECT_OPTIONS: &str = "    retries 0
    http-reuse never
    http-response set-var(txn.from_node) bool(true)
    http-after-response set-status 502 if !{ var(txn.from_node) -m bool }
";

/// HAProxy options for passing a connection on to the load balancer of `quorate connect`.
const TUNNEL_OPTIONS: &str = "    mode tcp
    retries 0
    timeout server 10s
    server baker_host 127.0.0.1:6732
";

/// A network with a load balancer. Dropping it removes both.
#[derive(Debug)]
pub(crate) struct Network {
    /// The namespace of each host. It exists as long as something uses it.
    namespaces: BTreeMap<u64, File>,
    links: Links,
    /// The processes on the load balancer's host.
    processes: Vec<Child>,
}

impl Network {
    /// Creates the namespaces, and connects them.
    pub(crate) fn create() -> Result<Self, ScenarioError> {
        let mut namespaces = BTreeMap::new();
        let mut devices = BTreeMap::new();
        for host in NODES.into_iter().chain([LOAD_BALANCER]) {
            let namespace = create_namespace()?;
            let device = in_namespace(&namespace, || Iface::without_packet_info("eth0", Mode::Tun))
                .map_err(|error| ScenarioError::Missing(format!("no TUN device: {error}")))?;
            devices.insert(host, Arc::new(device));
            namespaces.insert(host, namespace);
        }

        let network = Self {
            namespaces,
            links: Links::connect(&devices),
            processes: Vec::new(),
        };
        for host in devices.keys() {
            let address = format!(
                "ip address add 10.0.0.{host}/24 dev eth0; ip link set eth0 up; ip link set lo up"
            );
            network.run(*host, &address)?;
        }
        Ok(network)
    }

    /// Moves a node that is not running into its namespace.
    pub(crate) fn connect(&self, world: &mut World, id: u64) -> Result<(), ScenarioError> {
        let machine = world.machine(id)?;
        let config = machine.process().config();
        let text = fs::read_to_string(&config).map_err(ScenarioError::file(&config))?;
        let text = text.replace("127.0.0.1", &format!("10.0.0.{id}")).replace(
            "signer.listen",
            "signer.allow_plain_http = \"anyone\"\nsigner.listen",
        );
        disk::write_atomically(&config, &[text.as_bytes()])
            .map_err(ScenarioError::file(&config))?;

        if let Ok(disk) = machine.disk() {
            self.conditions().disks.insert(id, disk);
        }
        let executable = machine.process().program.clone();
        self.install(world, id, &executable)
    }

    /// Makes a node run `executable` in its namespace, from its next start on.
    pub(crate) fn install(
        &self,
        world: &mut World,
        id: u64,
        executable: &Path,
    ) -> Result<(), ScenarioError> {
        let program = world.machine(id)?.directory().join("quorate");
        let script = format!(
            "#!/bin/sh\nexec nsenter --net={} '{}' \"$@\"\n",
            self.path(id)?,
            executable.display()
        );
        disk::write_atomically(&program, &[script.as_bytes()])
            .map_err(io::Error::from)
            .and_then(|()| fs::set_permissions(&program, fs::Permissions::from_mode(0o755)))
            .map_err(ScenarioError::file(&program))?;

        world.process_mut(id)?.program = program;
        Ok(())
    }

    /// Listens on a port of `host`, so that this process can serve the nodes.
    pub(crate) fn listen(&self, host: u64, port: u16) -> Result<TcpListener, ScenarioError> {
        let bind = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, port));
        in_namespace(self.namespace(host)?, bind).map_err(ScenarioError::system("cannot listen"))
    }

    /// Starts HAProxy with the configuration from `deploy/`.
    ///
    /// HAProxy listens on the nodes' ports on this process's loopback interface, so the bakers can
    /// use the same URLs as in scenarios without a virtual network.
    pub(crate) fn start_load_balancer(
        &mut self,
        machines: &[Machine<'_>],
        routing: Routing,
        file: &Path,
    ) -> Result<(), ScenarioError> {
        // The listeners must stay open until HAProxy has inherited them.
        let mut listeners = InheritedListeners::default();
        let config = haproxy_config(machines, routing, &mut listeners)?;
        disk::write_atomically(file, &[config.as_bytes()]).map_err(ScenarioError::file(file))?;

        let haproxy = self
            .command(LOAD_BALANCER)?
            .args("setpriv --pdeathsig KILL /usr/sbin/haproxy -db -f".split(' '))
            .arg(file)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_err(ScenarioError::system("cannot start HAProxy"))?;
        self.processes.push(haproxy);
        Ok(())
    }

    /// Runs `quorate connect` and its follower on the load balancer's host, with their files in
    /// `dir`. Their own process namespace ensures that HAProxy's daemon exits with them.
    pub(crate) fn start_baker_host(
        &mut self,
        program: &Path,
        dir: &Path,
        node: &str,
    ) -> Result<(), ScenarioError> {
        // `connect` ends with a check, which fails because there is no Octez baker here.
        const SCRIPT: &str = r#"exec >log 2>&1
            "$0" --config "$PWD/node.toml" connect "$1" --yes
            exec "$0" --config "$PWD/node.toml" connect --follow"#;

        disk::create_dir(dir).map_err(ScenarioError::file(dir))?;
        let follower = self
            .command(LOAD_BALANCER)?
            .args("setpriv --pdeathsig KILL unshare --pid --mount-proc --kill-child".split(' '))
            .args(["sh", "-c", SCRIPT])
            .arg(program)
            .arg(node)
            .current_dir(dir)
            .env("HOME", dir)
            .stdin(Stdio::null())
            .spawn()
            .map_err(ScenarioError::system("cannot start `quorate connect`"))?;
        self.processes.push(follower);
        Ok(())
    }

    pub(crate) fn conditions(&self) -> MutexGuard<'_, Conditions> {
        self.links.conditions()
    }

    /// Drops all packets from one host to another.
    pub(crate) fn cut(&self, from: u64, to: u64) {
        self.conditions().cut.insert((from, to));
    }

    /// Drops all packets from and to a host.
    pub(crate) fn isolate(&self, host: u64) {
        let links = self
            .namespaces
            .keys()
            .flat_map(|other| [(host, *other), (*other, host)]);
        self.conditions().cut.extend(links);
    }

    /// Sets the latency and packet loss between `hosts`, and clears both for all other links.
    pub(crate) fn set_latency_and_loss(
        &self,
        hosts: &[u64],
        round_trip_ms: u64,
        loss_percent: f64,
    ) {
        let mut conditions = self.conditions();
        conditions.remote_hosts = hosts.iter().copied().collect();
        conditions.round_trip = Duration::from_millis(round_trip_ms);
        conditions.loss_percent = loss_percent;
    }

    /// Restores all links that were cut. Returns the number of packets dropped since the last call.
    pub(crate) fn heal(&self) -> u64 {
        let mut conditions = self.conditions();
        conditions.cut.clear();
        std::mem::take(&mut conditions.dropped)
    }

    /// Runs shell commands in the namespace of a host, and returns their output.
    fn run(&self, host: u64, commands: &str) -> Result<String, ScenarioError> {
        let output = self
            .command(host)?
            .args(["sh", "-euc", commands])
            .output()
            .map_err(ScenarioError::system("cannot start nsenter"))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy_owned(output.stdout));
        }
        let error = String::from_utf8_lossy(&output.stderr);
        Err(ScenarioError::step(format!("`{commands}` failed: {error}")))
    }

    /// Returns a command that runs its arguments in a host's namespace.
    fn command(&self, host: u64) -> Result<Command, ScenarioError> {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.path(host)?));
        Ok(command)
    }

    fn namespace(&self, host: u64) -> Result<&File, ScenarioError> {
        let namespace = self.namespaces.get(&host);
        namespace.ok_or_else(|| ScenarioError::step(format!("no host {host}")))
    }

    fn path(&self, host: u64) -> Result<String, ScenarioError> {
        let namespace = self.namespace(host)?;
        let pid = std::process::id();
        Ok(format!("/proc/{pid}/fd/{}", namespace.as_raw_fd()))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // If this fails, the kernel kills it when this thread ends.
            drop(process.kill().and_then(|()| process.wait()));
        }

        for host in self.namespaces.keys() {
            drop(self.run(*host, "ip link delete eth0"));
        }
    }
}

/// Gives an HAProxy template the ports of `machines`, and lets it run as the current user.
fn adapt_template(template: &str, machines: &[Machine<'_>]) -> String {
    let mut config = template.replace("    user haproxy\n    group haproxy\n", "");
    for machine in machines {
        let Ports { signer, ops, .. } = machine.process().ports();
        let host = format!("10.0.0.{}", machine.id());
        config = config.replace(
            &format!("{host}:6732 check port 7201"),
            &format!("{host}:{signer} check port {ops}"),
        );
    }
    config
}

/// Extends the configuration from `deploy/`, so that this process can reach `machines` through it.
fn haproxy_config(
    machines: &[Machine<'_>],
    routing: Routing,
    listeners: &mut InheritedListeners,
) -> Result<String, ScenarioError> {
    let mut config = adapt_template(HAPROXY_CONFIG, machines);
    if routing == Routing::BakerHost {
        // This instance only carries connections into the namespace.
        config.truncate(config.find("frontend baker").unwrap_or(config.len()));
    }
    let mut frontend_binds = String::new();

    for machine in machines {
        let Ports { signer, ops, .. } = machine.process().ports();
        let host = format!("10.0.0.{}", machine.id());

        let ops_bind = listeners.bind(ops)?;
        config.push_str(&direct_proxy(&ops_bind, &host, ops));

        let signer_bind = listeners.bind(signer)?;
        match routing {
            Routing::Direct => config.push_str(&direct_proxy(&signer_bind, &host, signer)),
            Routing::BakerHost => config.push_str(&format!(
                "\nlisten port{signer}\n{signer_bind}{TUNNEL_OPTIONS}"
            )),
            Routing::Balanced => frontend_binds.push_str(&signer_bind),
        }
    }

    let frontend = format!("frontend baker\n{frontend_binds}");
    Ok(config.replace("frontend baker\n", &frontend))
}

/// Returns a `listen` section that forwards to a single node.
fn direct_proxy(bind: &str, host: &str, port: u16) -> String {
    format!("\nlisten port{port}\n{bind}{DIRECT_OPTIONS}    server node {host}:{port}\n")
}

/// Loopback sockets in this process's namespace, which HAProxy can't bind from its own.
#[derive(Default)]
struct InheritedListeners(Vec<TcpListener>);

impl InheritedListeners {
    /// Listens on `port`, and returns the `bind` line for HAProxy.
    fn bind(&mut self, port: u16) -> Result<String, ScenarioError> {
        let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, port))
            .map_err(ScenarioError::system("cannot listen for HAProxy"))?;
        fcntl_setfd(&socket, FdFlags::empty())
            .map_err(io::Error::from)
            .map_err(ScenarioError::system("cannot clear close-on-exec"))?;

        let line = format!("    bind fd@{}\n", socket.as_raw_fd());
        self.0.push(socket);
        Ok(line)
    }
}

/// Opens a device or socket in a namespace. A temporary thread enters the namespace, so that the
/// rest of the process stays outside it.
fn in_namespace<T: Send>(
    namespace: &File,
    open: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    let create = || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        open()
    };
    let created = thread::scope(|scope| scope.spawn(create).join());
    created.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Creates a network namespace. It has a name only until it is open, so that nothing remains of an
/// interrupted run.
pub(crate) fn create_namespace() -> Result<File, ScenarioError> {
    let name = format!("quorate-{}", std::process::id());
    let ip = |action| {
        let output = Command::new("ip")
            .args(["netns", action, &name])
            .output()
            .map_err(ScenarioError::system("cannot start ip"))?;
        let error = String::from_utf8_lossy(&output.stderr);
        if output.status.success() {
            return Ok(());
        }
        Err(ScenarioError::Missing(format!(
            "no network namespaces: {error}"
        )))
    };

    ip("add")?;
    let path = Path::new("/run/netns").join(&name);
    let file = File::open(&path).map_err(ScenarioError::file(&path));
    ip("delete")?;
    file
}

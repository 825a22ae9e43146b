//! A network for one scenario. Each node has its own network namespace, and the load balancer too.
//! Links can be cut in one direction, and can lose, delay and reorder packets.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use cli::dev::ports::Ports;
use raft_store::disk;
use rustix::io::{FdFlags, fcntl_setfd};

use super::error::ScenarioError;
use super::machine::Machine;
use super::scenario::Need;
use super::world::NODES;

/// What the machine must have.
pub(crate) const NEEDS: &[Need] = &[
    Need::Root,
    Need::File("/usr/bin/nsenter", "util-linux"),
    Need::File("/usr/sbin/ip", "iproute2"),
    Need::File("/usr/sbin/iptables", "iptables"),
    Need::File("/usr/sbin/haproxy", "haproxy"),
];

/// The load balancer. Each host has the address `10.0.0.HOST`, and those of the nodes are their IDs.
pub(crate) const LOAD_BALANCER: u64 = 9;

const HAPROXY: &str = include_str!("../../../deploy/haproxy.cfg");

/// A network with a load balancer. Dropping it removes both.
#[derive(Debug)]
pub(crate) struct Network {
    /// The namespace of each host. It exists as long as something uses it.
    namespaces: BTreeMap<u64, File>,
    load_balancer: Option<Child>,
}

impl Network {
    /// Creates the namespaces, and connects them with a switch in that of the load balancer.
    pub(crate) fn create() -> Result<Self, ScenarioError> {
        let hosts = NODES.into_iter().chain([LOAD_BALANCER]);
        let namespaces = hosts.map(|host| Ok((host, namespace()?)));
        let network = Self {
            namespaces: namespaces.collect::<Result<_, ScenarioError>>()?,
            load_balancer: None,
        };
        let switch = format!(
            "ip link add switch type bridge; ip address add 10.0.0.{LOAD_BALANCER}/24 dev switch; ip link set switch up"
        );
        network.run(LOAD_BALANCER, &switch)?;
        for id in NODES {
            let node = network.path(id)?;
            let link = format!(
                "ip link add node{id} type veth peer name eth0 netns {node}; ip link set node{id} master switch up"
            );
            network.run(LOAD_BALANCER, &link)?;
            let address = format!("ip address add 10.0.0.{id}/24 dev eth0; ip link set eth0 up");
            network.run(id, &address)?;
        }
        Ok(network)
    }

    /// Moves a node that is not running into its namespace.
    pub(crate) fn connect(&self, machine: &mut Machine) -> Result<(), ScenarioError> {
        let (id, config) = (machine.id(), machine.process().config());
        let text = fs::read_to_string(&config).map_err(ScenarioError::file(&config))?;
        let text = text
            .replace("127.0.0.1", &format!("10.0.0.{id}"))
            .replace("[signer]\n", "[signer]\nallow_plain_http = \"anyone\"\n");
        disk::write_atomically(&config, &[text.as_bytes()])
            .map_err(ScenarioError::file(&config))?;

        let program = machine.directory().join("quorate");
        let script = format!(
            "#!/bin/sh\nexec nsenter --net={} '{}' \"$@\"\n",
            self.path(id)?,
            machine.process().program.display()
        );
        disk::write_atomically(&program, &[script.as_bytes()])
            .and_then(|()| fs::set_permissions(&program, fs::Permissions::from_mode(0o755)))
            .map_err(ScenarioError::file(&program))?;
        machine.process_mut().program = program;
        Ok(())
    }

    /// Starts HAProxy with the configuration in `deploy/`. It has the ports of the nodes on the
    /// loopback interface of this process. So the bakers reach the nodes only through it, at the
    /// same URLs as in other scenarios.
    pub(crate) fn balance(
        &mut self,
        machines: &[Machine],
        file: &Path,
    ) -> Result<(), ScenarioError> {
        let mut sockets = Vec::new();
        let mut listen = |port| {
            let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).and_then(|socket| {
                // HAProxy inherits it.
                fcntl_setfd(&socket, FdFlags::empty())?;
                Ok(socket)
            });
            let socket = socket.map_err(ScenarioError::system("cannot listen for HAProxy"))?;
            let line = format!("    bind fd@{}\n", socket.as_raw_fd());
            sockets.push(socket);
            Ok::<_, ScenarioError>(line)
        };
        let (mut text, mut bind) = (HAPROXY.to_owned(), String::new());
        for machine in machines {
            let Ports { signer, ops, .. } = machine.process().ports();
            let host = format!("10.0.0.{}", machine.id());
            text = text.replace(
                &format!("{host}:6732 check port 7201"),
                &format!("{host}:{signer} check port {ops}"),
            );
            bind.push_str(&listen(signer)?);
            let health = listen(ops)?;
            text.push_str(&format!(
                "\nlisten {host}\n{health}    server node {host}:{ops}\n"
            ));
        }
        let text = text
            .replace("    user haproxy\n    group haproxy\n", "")
            .replace("    bind 127.0.0.1:6732\n", &bind);
        disk::write_atomically(file, &[text.as_bytes()]).map_err(ScenarioError::file(file))?;
        let haproxy = self
            .command(LOAD_BALANCER)?
            .args("setpriv --pdeathsig KILL /usr/sbin/haproxy -db -f".split(' '))
            .arg(file)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        self.load_balancer = Some(haproxy.map_err(ScenarioError::system("cannot start HAProxy"))?);
        Ok(())
    }

    /// Drops all packets from one host to another.
    pub(crate) fn cut(&self, from: u64, to: u64) -> Result<(), ScenarioError> {
        let rule = format!("iptables -A INPUT -s 10.0.0.{from} -j DROP");
        self.run(to, &rule).map(drop)
    }

    /// Drops some packets to each node. Delays and reorders those that it sends if the kernel can do
    /// that, and returns whether it can.
    pub(crate) fn disturb(&self) -> Result<bool, ScenarioError> {
        let mut delayed = true;
        for id in NODES {
            let loss = "iptables -A INPUT -m statistic --mode random --probability 0.05 -j DROP";
            self.run(id, loss)?;
            let netem = "tc qdisc add dev eth0 root netem delay 10ms 5ms reorder 25%";
            delayed &= self.run(id, netem).is_ok();
        }
        Ok(delayed)
    }

    /// Ends all faults, and returns how many packets were dropped.
    pub(crate) fn heal(&self) -> Result<u64, ScenarioError> {
        let mut dropped = 0_u64;
        for host in self.namespaces.keys() {
            let rules =
                "iptables -vxnL INPUT; iptables -F INPUT; tc qdisc del dev eth0 root 2>&- || true";
            let rules = self.run(*host, rules)?;
            let counts = rules.lines().filter(|line| line.contains(" DROP "));
            let counts = counts.filter_map(|line| line.split_whitespace().next()?.parse().ok());
            dropped = counts.fold(dropped, u64::saturating_add);
        }
        Ok(dropped)
    }

    /// Runs shell commands in the namespace of a host, and returns their output.
    fn run(&self, host: u64, commands: &str) -> Result<String, ScenarioError> {
        let output = self.command(host)?.args(["sh", "-euc", commands]).output();
        let output = output.map_err(ScenarioError::system("cannot start nsenter"))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let error = String::from_utf8_lossy(&output.stderr);
        Err(ScenarioError::step(format!("`{commands}` failed: {error}")))
    }

    /// Starts a command line in the namespace of a host.
    fn command(&self, host: u64) -> Result<Command, ScenarioError> {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.path(host)?));
        Ok(command)
    }

    fn path(&self, host: u64) -> Result<String, ScenarioError> {
        let namespace = self.namespaces.get(&host);
        let namespace = namespace.ok_or_else(|| ScenarioError::step(format!("no host {host}")))?;
        let own = std::process::id();
        Ok(format!("/proc/{own}/fd/{}", namespace.as_raw_fd()))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if let Some(haproxy) = &mut self.load_balancer {
            // If this fails, the kernel kills it when this thread ends.
            drop(haproxy.kill().and_then(|()| haproxy.wait()));
        }
    }
}

/// Creates a network namespace. It has a name only until it is open, so that nothing remains of an
/// interrupted run.
fn namespace() -> Result<File, ScenarioError> {
    let name = format!("quorate-{}", std::process::id());
    let ip = |action| {
        let output = Command::new("ip").args(["netns", action, &name]).output();
        let output = output.map_err(ScenarioError::system("cannot start ip"))?;
        let error = String::from_utf8_lossy(&output.stderr);
        match output.status.success() {
            true => Ok(()),
            false => Err(ScenarioError::Missing(format!(
                "no network namespaces: {error}"
            ))),
        }
    };
    ip("add")?;
    let path = Path::new("/run/netns").join(&name);
    let file = File::open(&path).map_err(ScenarioError::file(&path));
    ip("delete")?;
    file
}

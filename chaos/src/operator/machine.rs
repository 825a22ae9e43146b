//! Emulates a machine with a network namespace, a directory for its disk, and a `quorate` binary.
//!
//! **Invariant:** each run has its own PID namespace, so it can only find and kill its own
//! processes.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::{self, Path, PathBuf};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::net::sockopt::socket_peercred;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use test_kit::wait_for_blocking;

use super::chain::HOST;
use super::command::{COMMAND_TIMEOUT, sh};
use super::http;

/// The URL of the mock hardware signer on each machine.
pub(super) const SIGNER: &str = "http://127.0.0.1:20190";

/// The `quorate` binaries that can be installed on a machine.
#[derive(Clone, Debug)]
pub(super) struct Programs {
    pub(super) tested: PathBuf,
    /// The previous release.
    pub(super) earlier: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct State {
    pub(super) is_off: bool,
    pub(super) is_unplugged: bool,
    /// A firewall lets only the baker through.
    pub(super) has_firewall: bool,
    pub(super) is_earlier: bool,
    /// Incremented whenever the disk is erased or restored.
    pub(super) disk: u32,
    /// The node has been started but isn't responding yet.
    pub(super) is_starting: bool,
}

impl State {
    pub(super) const fn reaches_baker(self) -> bool {
        !self.is_off && !self.is_unplugged
    }

    pub(super) const fn reaches_peers(self) -> bool {
        self.reaches_baker() && !self.has_firewall
    }
}

#[derive(Debug)]
pub(super) struct Machine {
    pub(super) number: u8,
    pub(super) dir: PathBuf,
    /// The number of machines in the network.
    count: u8,
    programs: Programs,
    state: Mutex<State>,
}

/// Creates the bridge that connects the machines. This process acts as the baker host on it.
pub(super) fn create_network() -> io::Result<()> {
    sh(&format!(
        "mkdir -p /run/netns; mount -t tmpfs none /run/netns; ip link set lo up
         ip link add lan address 02:00:00:00:00:10 type bridge; ip address add {HOST}/24 dev lan; ip link set lan up"
    ))
}

/// Returns the numbers of the machines whose IP addresses appear in `text`.
pub(super) fn machines_named_in(text: &str) -> impl Iterator<Item = u8> {
    let numbers = text.split("10.0.0.").skip(1).filter_map(|rest| {
        rest.split(|c: char| !c.is_ascii_digit())
            .next()?
            .parse()
            .ok()
    });
    numbers.filter(|number| *number <= super::step::MACHINES_MAX)
}

impl Machine {
    pub(super) fn create(number: u8, count: u8, programs: Programs) -> io::Result<Self> {
        let n = number;
        let dir = path::absolute(format!("m{number}"))?;

        // Static ARP entries make a link usable as soon as it is reconnected.
        let neighbor = |n| format!("neighbor add 10.0.0.{n} lladdr 02:00:00:00:00:{n:02}");
        let others = (1..=count).chain([10]).filter(|other| *other != n);
        let others: Vec<_> = others
            .map(|n| format!("{} dev eth0", neighbor(n)))
            .collect();
        let others = others.join("\n");
        let own = neighbor(n);

        sh(&format!(
            "mkdir m{n}; ip netns add m{n}
             ip link add v{n} type veth peer name eth0 address 02:00:00:00:00:0{n} netns m{n}
             ip link set v{n} master lan up; ip {own} dev lan
             echo 'link set lo up\naddress add 10.0.0.{n}/24 dev eth0\nlink set eth0 up\n{others}' | {} -batch -",
            ip_on(n)
        ))?;

        Ok(Self {
            number,
            dir,
            count,
            programs,
            state: Mutex::default(),
        })
    }

    pub(super) const fn ip(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, 0, self.number)
    }

    pub(super) fn state(&self) -> State {
        *self.state.lock()
    }

    pub(super) fn config(&self) -> PathBuf {
        self.dir.join("node.toml")
    }

    /// Returns the shell command that runs `quorate` on this machine.
    pub(super) fn command_line(&self, arguments: &str) -> String {
        let program = match &self.programs.earlier {
            Some(earlier) if self.state().is_earlier => earlier,
            _ => &self.programs.tested,
        };
        format!(
            "nsenter --net=/run/netns/m{} '{}' -c '{}' {arguments}",
            self.number,
            program.display(),
            self.config().display()
        )
    }

    /// Starts a mock hardware signer with the key. Its watermarks survive the loss of the disk.
    pub(super) fn plug_in_device(&self) -> io::Result<()> {
        let n = self.number;
        let program = std::env::current_exe()?.with_file_name("stand-in-signer");
        let line = format!(
            "nsenter --net=/run/netns/m{n} '{}' tezsign {SIGNER} safe/secret",
            program.display()
        );

        // It prints its address when it listens.
        sh(&format!("setsid --fork {line} | timeout 60 grep -q http"))
    }

    /// Changes the machine's state, and brings its network and node in line with it.
    ///
    /// The network goes down before the node is killed so that, as in a real power failure, peers
    /// don't see their connections close.
    pub(super) fn change(&self, change: impl FnOnce(&mut State)) -> io::Result<()> {
        let old = self.state();
        let mut new = old;
        change(&mut new);

        // Publish a disconnection early and a reconnection late, so that the judge never assumes
        // that nodes were in contact when they weren't.
        if !new.reaches_peers() {
            *self.state.lock() = new;
        }
        self.update_network(old, new)?;
        *self.state.lock() = new;

        match (old.is_off, new.is_off) {
            (false, true) => self.stop(Signal::KILL),
            (true, false) => self.start(),
            _ => Ok(()),
        }
    }

    fn update_network(&self, old: State, new: State) -> io::Result<()> {
        let n = self.number;

        if old.reaches_baker() != new.reaches_baker() {
            let bridge = if new.reaches_baker() {
                "master lan"
            } else {
                "nomaster"
            };
            sh(&format!("ip link set v{n} {bridge}"))?;
        }

        if old.has_firewall != new.has_firewall {
            let action = if new.has_firewall { "add" } else { "delete" };
            sh(&format!(
                "{} route {action} blackhole 10.0.0.0/29",
                ip_on(n)
            ))?;
        }

        // Peers get "No route to host", as they would on a LAN after three seconds.
        if old.reaches_peers() != new.reaches_peers() {
            let action = if new.reaches_peers() { "delete" } else { "add" };
            for other in (1..=self.count).filter(|other| *other != n) {
                sh(&format!(
                    "{} route {action} unreachable 10.0.0.{n}",
                    ip_on(other)
                ))?;
            }
        }
        Ok(())
    }

    pub(super) fn power(&self, is_on: bool) -> io::Result<()> {
        self.change(|state| state.is_off = !is_on)
    }

    /// Searches `/proc` for the node, which isn't our child if `quorate setup` started it.
    fn pid(&self) -> Option<Pid> {
        let end = format!("{}\0node\0", self.config().display());
        let is_node =
            |path: PathBuf| fs::read_to_string(path).is_ok_and(|line| line.ends_with(&end));

        let mut processes = fs::read_dir("/proc").ok()?.flatten();
        processes.find_map(|entry| {
            let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
            is_node(entry.path().join("cmdline")).then_some(pid)
        })
    }

    fn signal(&self, signal: Signal) {
        if let Some(pid) = self.pid() {
            // The process may have exited in the meantime.
            kill_process(pid, signal).ok();
        }
    }

    /// Starts the node if one is installed, and waits until it responds or exits.
    pub(super) fn start(&self) -> io::Result<()> {
        if !self.config().exists() || self.pid().is_some() {
            return Ok(());
        }

        let line = format!(
            "exec setsid {} </dev/null >>m{}/node.log 2>&1",
            self.command_line("node"),
            self.number
        );
        self.state.lock().is_starting = true;
        let mut node = std::process::Command::new("sh")
            .args(["-c", &line])
            .spawn()?;

        let has_settled =
            || !matches!(node.try_wait(), Ok(None)) || self.admin_get("/status").is_some();
        wait_for_blocking("the node to respond or exit", COMMAND_TIMEOUT, has_settled).ok();
        self.state.lock().is_starting = false;

        // Reap the process, because `stop` waits for it to disappear from `/proc`.
        std::thread::spawn(move || node.wait());
        Ok(())
    }

    fn stop(&self, signal: Signal) -> io::Result<()> {
        let pid = self.pid();
        self.signal(signal);

        // The node's files stay locked until its last thread has exited.
        let has_exited = || pid.is_none_or(|pid| !Path::new(&format!("/proc/{pid}")).exists());
        wait_for_blocking("the node to exit", COMMAND_TIMEOUT, has_exited).map_err(|_timed_out| {
            io::Error::other(format!("the node on m{} did not stop", self.number))
        })
    }

    /// Restarts the node gracefully, with either the earlier release or the program under test.
    pub(super) fn restart(&self, is_earlier: bool) -> io::Result<()> {
        self.stop(Signal::TERM)?;
        self.state.lock().is_earlier = is_earlier;
        self.start()
    }

    /// Copies the disk while the node is paused, like a VM snapshot.
    pub(super) fn save_disk(&self, to: &str) -> io::Result<()> {
        self.signal(Signal::STOP);

        // A thread finishes its system call before it stops, so a file can still vanish during the
        // copy. Wait a moment, and retry once.
        let n = self.number;
        let copy = format!("rm -rf {to}; cp -a --sparse=always m{n} {to}; rm -f {to}/node.log");
        std::thread::sleep(Duration::from_millis(50));
        let copied = sh(&copy).or_else(|_| sh(&copy));

        self.signal(Signal::CONT);
        copied
    }

    /// Powers the machine off, and replaces its disk with a snapshot or an empty one.
    pub(super) fn change_disk(&self, saved: Option<&str>, is_earlier: bool) -> io::Result<()> {
        self.power(false)?;
        self.keep_log()?;
        self.change(|state| {
            state.disk = state.disk.saturating_add(1);
            state.is_earlier = is_earlier;
        })?;

        let fill = match saved {
            Some(saved) => format!("cp -a --sparse=always {saved}"),
            None => "mkdir".to_owned(),
        };
        sh(&format!("rm -r m{n}; {fill} m{n}", n = self.number))
    }

    /// Copies the node's log to the run's log directory.
    pub(super) fn keep_log(&self) -> io::Result<()> {
        let n = self.number;
        let disk = self.state().disk;
        sh(&format!(
            "[ ! -e m{n}/node.log ] || cp m{n}/node.log logs/m{n}-disk{disk}.log"
        ))
    }

    /// Queries the admin socket, which is far cheaper than running a command. Returns the node's
    /// process ID and its response.
    pub(super) fn admin_get(&self, path: &str) -> Option<(Pid, Value)> {
        let socket = UnixStream::connect(self.dir.join("data/admin.sock")).ok()?;
        socket.set_read_timeout(Some(http::TIMEOUT)).ok()?;
        let pid = socket_peercred(&socket).ok()?.pid;

        let response =
            http::exchange(socket, path, "").filter(|response| response.status == 200)?;
        Some((pid, serde_json::from_str(&response.body).ok()?))
    }

    /// Returns what `quorate cluster status --json` prints, or null.
    pub(super) fn status(&self) -> Value {
        self.admin_get("/status")
            .map_or_default(|(_, status)| status)
    }
}

fn ip_on(machine: u8) -> String {
    format!("nsenter --net=/run/netns/m{machine} ip")
}

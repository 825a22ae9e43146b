//! A machine: a network namespace, a directory as its disk, and a program.
//!
//! **Invariant:** a run has a separate namespace of processes, so it can find and end only its own.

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

/// Where the signer of each device listens.
pub(super) const SIGNER: &str = "http://127.0.0.1:20190";

/// The programs that a machine may have.
#[derive(Clone, Debug)]
pub(super) struct Programs {
    pub(super) tested: PathBuf,
    /// Version 0.6.0.
    pub(super) earlier: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct State {
    pub(super) is_off: bool,
    pub(super) is_unplugged: bool,
    /// A firewall lets only the baker through.
    pub(super) has_firewall: bool,
    pub(super) is_earlier: bool,
    /// Rises with each disk that is erased or restored.
    pub(super) disk: u32,
    /// The node was started, and does not answer yet.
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

/// Creates the switch. This process is the baker's machine on it.
pub(super) fn create_network() -> io::Result<()> {
    sh(&format!(
        "mkdir -p /run/netns; mount -t tmpfs none /run/netns; ip link set lo up
         ip link add lan address 02:00:00:00:00:10 type bridge; ip address add {HOST}/24 dev lan; ip link set lan up"
    ))
}

/// Returns the machines whose addresses are in a text.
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
        let (n, dir) = (number, path::absolute(format!("m{number}"))?);
        // With fixed neighbors, a cable works as soon as it is back.
        let neighbor = |n| format!("neighbor add 10.0.0.{n} lladdr 02:00:00:00:00:{n:02}");
        let others = (1..=count).chain([10]).filter(|other| *other != n);
        let others: Vec<_> = others
            .map(|n| format!("{} dev eth0", neighbor(n)))
            .collect();
        let (own, others) = (neighbor(n), others.join("\n"));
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

    /// Returns the command line that runs `quorate` with these words here.
    pub(super) fn command_line(&self, arguments: &str) -> String {
        let earlier = self
            .programs
            .earlier
            .as_ref()
            .filter(|_| self.state().is_earlier);
        let program = earlier.unwrap_or(&self.programs.tested).display();
        let (number, config) = (self.number, self.config());
        format!(
            "nsenter --net=/run/netns/m{number} '{program}' -c '{}' {arguments}",
            config.display()
        )
    }

    /// Starts the signer of a device with the key. It keeps its watermarks, whatever happens to the disk.
    pub(super) fn plug_in_device(&self) -> io::Result<()> {
        let (n, program) = (
            self.number,
            std::env::current_exe()?.with_file_name("stand-in-signer"),
        );
        let line = format!(
            "nsenter --net=/run/netns/m{n} '{}' tezsign {SIGNER} safe/secret",
            program.display()
        );
        // It prints its address when it listens.
        sh(&format!("setsid --fork {line} | timeout 60 grep -q http"))
    }

    /// Changes the power or the network. A machine without power is silent: its peers see no closed connection.
    pub(super) fn change(&self, change: impl FnOnce(&mut State)) -> io::Result<()> {
        let (n, old, mut new) = (self.number, self.state(), self.state());
        change(&mut new);
        // The judge must never count a time in which the nodes could not meet.
        if !new.reaches_peers() {
            *self.state.lock() = new;
        }
        let action = |add| if add { "add" } else { "delete" };
        if old.reaches_baker() != new.reaches_baker() {
            let switch = if new.reaches_baker() {
                "master lan"
            } else {
                "nomaster"
            };
            sh(&format!("ip link set v{n} {switch}"))?;
        }
        if old.has_firewall != new.has_firewall {
            sh(&format!(
                "{} route {} blackhole 10.0.0.0/29",
                ip_on(n),
                action(new.has_firewall)
            ))?;
        }
        // "No route to host", as in a LAN after three seconds.
        if old.reaches_peers() != new.reaches_peers() {
            let route = format!(
                "route {} unreachable 10.0.0.{n}",
                action(old.reaches_peers())
            );
            let mut others = (1..=self.count).filter(|other| *other != n);
            others.try_for_each(|other| sh(&format!("{} {route}", ip_on(other))))?;
        }
        *self.state.lock() = new;
        match (old.is_off, new.is_off) {
            (false, true) => self.stop(Signal::KILL),
            (true, false) => self.start(),
            _ => Ok(()),
        }
    }

    pub(super) fn power(&self, is_on: bool) -> io::Result<()> {
        self.change(|state| state.is_off = !is_on)
    }

    /// Finds the process of the node. `quorate setup` may have started it.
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
        // It may have ended just now.
        self.pid().and_then(|pid| kill_process(pid, signal).ok());
    }

    /// Starts the node if there is one, and waits until it answers or has ended.
    pub(super) fn start(&self) -> io::Result<()> {
        if self.config().exists() && self.pid().is_none() {
            let (n, line) = (self.number, self.command_line("node"));
            let line = format!("exec setsid {line} </dev/null >>m{n}/node.log 2>&1");
            self.state.lock().is_starting = true;
            let mut node = std::process::Command::new("sh")
                .args(["-c", &line])
                .spawn()?;
            let has_settled =
                || !matches!(node.try_wait(), Ok(None)) || self.admin_get("/status").is_some();
            wait_for_blocking("the node to respond or exit", COMMAND_TIMEOUT, has_settled).ok();
            self.state.lock().is_starting = false;
            std::thread::spawn(move || node.wait());
        }
        Ok(())
    }

    fn stop(&self, signal: Signal) -> io::Result<()> {
        let pid = self.pid();
        self.signal(signal);
        // Its files stay locked until the last thread has ended.
        let has_ended = || pid.is_none_or(|pid| !Path::new(&format!("/proc/{pid}")).exists());
        let late = || io::Error::other(format!("the node of m{} does not stop", self.number));
        wait_for_blocking("the node to exit", COMMAND_TIMEOUT, has_ended)
            .ok()
            .ok_or_else(late)
    }

    /// Restarts the node as systemd does, with one of the programs.
    pub(super) fn restart(&self, is_earlier: bool) -> io::Result<()> {
        self.stop(Signal::TERM)?;
        self.state.lock().is_earlier = is_earlier;
        self.start()
    }

    /// Copies the disk, as a snapshot of a running machine does.
    pub(super) fn save_disk(&self, to: &str) -> io::Result<()> {
        self.signal(Signal::STOP);
        // A thread stops only after its system call, so a file may still vanish.
        let n = self.number;
        let copy = format!("rm -rf {to}; cp -a --sparse=always m{n} {to}; rm -f {to}/node.log");
        std::thread::sleep(Duration::from_millis(50));
        let copied = sh(&copy).or_else(|_| sh(&copy));
        self.signal(Signal::CONT);
        copied
    }

    /// Switches the machine off, and gives it a saved disk or an empty one.
    pub(super) fn change_disk(&self, saved: Option<&str>, is_earlier: bool) -> io::Result<()> {
        self.power(false)?;
        self.keep_log()?;
        self.change(|state| {
            (state.disk, state.is_earlier) = (state.disk.saturating_add(1), is_earlier)
        })?;
        let fill = saved.map_or_else(
            || "mkdir".to_owned(),
            |saved| format!("cp -a --sparse=always {saved}"),
        );
        sh(&format!("rm -r m{n}; {fill} m{n}", n = self.number))
    }

    /// Adds the log of the node to those of the run.
    pub(super) fn keep_log(&self) -> io::Result<()> {
        let (n, disk) = (self.number, self.state().disk);
        sh(&format!(
            "[ ! -e m{n}/node.log ] || cp m{n}/node.log logs/m{n}-disk{disk}.log"
        ))
    }

    /// Asks the admin socket, which costs far less than a command. Also returns the process that has answered.
    pub(super) fn admin_get(&self, path: &str) -> Option<(Pid, Value)> {
        let socket = UnixStream::connect(self.dir.join("data/admin.sock")).ok()?;
        socket.set_read_timeout(Some(http::TIMEOUT)).ok()?;
        let pid = socket_peercred(&socket).ok()?.pid;
        let response = http::exchange(socket, path, "").filter(|it| it.status == 200)?;
        Some((pid, serde_json::from_str(&response.body).ok()?))
    }

    /// Returns what `quorate cluster status --json` prints, or null.
    pub(super) fn status(&self) -> Value {
        self.admin_get("/status")
            .map(|(_, status)| status)
            .unwrap_or_default()
    }
}

fn ip_on(machine: u8) -> String {
    format!("nsenter --net=/run/netns/m{machine} ip")
}

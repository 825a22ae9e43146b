//! Finds the bakers and signers on this machine among its processes and systemd units.
//!
//! A program's *wallet* is its Octez base directory.
//!
//! Octez's packages, octez-manager and TezBake all name their executables and units differently, so
//! we identify a program by its command line.

mod command_line;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::unistd::Uid;
use node::config::SignerAddress;
use node::keys::device::listeners::Listener;

pub(super) use self::command_line::file_name;
use self::command_line::{Invocation, Kind, parse_environment};
use super::process::Process;
use super::shell_command::ShellCommand;
use super::systemd::Unit;
use crate::ui::Progress;

/// The names of the units whose command lines are worth inspecting.
const UNIT_PATTERNS: [&str; 6] = [
    "*bake*",
    "*signer*",
    "*signatory*",
    "*tezsign*",
    "*octez*",
    "*tezos*",
];

/// Regular expressions for the lines of a script that start these programs.
pub(super) const BAKER_PATTERN: &str = "run with local node|run remotely";
pub(super) const SIGNER_PATTERN: &str = "launch .*signer|signatory.* serve|tezsign.* run";

const CONTAINER_TOOLS: [&str; 2] = ["docker", "podman"];

/// A baker or signer that is running, or that a systemd unit can start.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) is_baker: bool,
    pub(crate) user: Uid,
    /// Its base directory, as the host sees it. Signatory and TezSign have none.
    pub(crate) wallet: Option<PathBuf>,
    pub(crate) service: Option<Service>,
    pub(crate) container: Option<Container>,
    /// Its process ID, if it's running.
    pub(crate) pid: Option<u32>,
    /// Whether it starts at boot.
    pub(crate) is_enabled: bool,
    /// For a signer, the bakers' units that start it as a dependency.
    pub(crate) started_by: BTreeSet<Unit>,
    /// Its command line. This is empty for a stopped baker that we only know from a connection
    /// record.
    pub(crate) argv: Vec<String>,
}

/// The systemd units behind a program.
#[derive(Clone, Debug)]
pub(crate) struct Service {
    /// The unit that contains the program.
    pub(crate) unit: Unit,
    /// The unit that the operator starts and stops. In Octez's packages, this is a wrapper around
    /// `unit`.
    pub(crate) control_unit: Unit,
}

#[derive(Clone, Debug)]
pub(crate) struct Container {
    /// The program's base directory, as the container sees it.
    pub(crate) wallet: Option<PathBuf>,
    pub(crate) has_own_network: bool,
}

impl Program {
    /// Like `find`, but leaves out the programs whose container hides their wallet and ports.
    pub(crate) fn all() -> Vec<Self> {
        let include_opaque = false;
        Self::find(include_opaque)
    }

    /// Returns the running programs, and the stopped ones that a unit can start. Those whose
    /// container hides both their wallet and their ports are included only with
    /// `include_opaque`.
    pub(crate) fn find(include_opaque: bool) -> Vec<Self> {
        let _progress = Progress::start("Looking for bakers and signers on this machine");
        let mut programs: Vec<Self> = Process::all()
            .filter_map(Self::running)
            .filter(|program| include_opaque || !program.is_opaque())
            .collect();

        for unit in Unit::matching(&UNIT_PATTERNS) {
            if !programs.iter().any(|program| program.belongs_to(&unit))
                && let Some(stopped) = Self::from_unit(&unit)
            {
                programs.push(stopped.in_unit(unit));
            }
        }

        record_dependencies(&mut programs);
        programs
    }

    /// Describes a stopped baker whose unit doesn't reveal its command line, but which was seen
    /// running earlier.
    pub(crate) fn from_recorded_unit(wallet: &Path, unit: &Unit) -> Option<Self> {
        // We assume that it runs as the wallet's owner.
        let mut baker = Self::new(Kind::Baker, owner(wallet)?, Vec::new());
        if !unit.exists() {
            return None;
        }

        baker.wallet = Some(wallet.to_owned());
        Some(baker.in_unit(unit.clone()))
    }

    const fn new(kind: Kind, user: Uid, argv: Vec<String>) -> Self {
        Self {
            is_baker: matches!(kind, Kind::Baker),
            user,
            wallet: None,
            service: None,
            container: None,
            pid: None,
            is_enabled: false,
            started_by: BTreeSet::new(),
            argv,
        }
    }

    /// Recognizes a process as a baker or signer, and finds the unit that runs it, if any.
    fn running(process: Process) -> Option<Self> {
        let program = Self::from_process(process)?;
        let group = process.service_group().unwrap_or_default();
        let Some(unit) = Unit::from_control_group(&group) else {
            return Some(program);
        };

        // A container can have its own systemd, with the same unit names as ours.
        if program.container.is_some() && unit.property("ControlGroup") != group {
            return Some(program);
        }

        // A process from a terminal or a cron job can be in the unit of sshd or cron, which must
        // keep running.
        let pattern = if program.is_baker {
            BAKER_PATTERN
        } else {
            SIGNER_PATTERN
        };
        if !is_dedicated(&unit) && unit.locate_in_script(pattern).is_none() {
            return Some(program);
        }
        Some(program.in_unit(unit))
    }

    fn from_process(process: Process) -> Option<Self> {
        let argv = process.argv();
        // These repeat the command line of their child, which is a separate process.
        let name = file_name(argv.first()?);
        if ["sudo", "runuser", "timeout"].contains(&name) || CONTAINER_TOOLS.contains(&name) {
            return None;
        }
        // The executable is the first word, or the second if an interpreter runs it.
        let kind = Kind::detect(&argv, argv.iter().take(2))?;

        let invocation = Invocation {
            argv,
            environment: parse_environment(process.read("environ")?.split('\0')),
            user: process.user()?,
            working_dir: process.working_dir(),
        };
        let mut program = Self::from_invocation(kind, invocation);
        program.pid = Some(process.pid);

        let wallet = program.wallet.take();
        if process.is_in_container() {
            program.wallet = wallet.as_ref().and_then(|dir| process.host_path(dir));
            program.container = Some(Container {
                wallet,
                has_own_network: process.has_own_network(),
            });
        } else {
            // A missing wallet would read as empty, and so make a signer look harmless. With
            // `None`, its keys count as unreadable.
            program.wallet = wallet.filter(|dir| program.is_baker || dir.exists());
        }
        Some(program)
    }

    /// Recognizes the program that a unit would start. Any word can be the executable here, because
    /// `ExecStart=` may wrap it in a shell or a container tool. The result has no `service` until
    /// it has passed through `in_unit`.
    pub(super) fn from_unit(unit: &Unit) -> Option<Self> {
        let invocation = Invocation::from_unit(unit)?;
        let kind = Kind::detect(&invocation.argv, invocation.argv.iter())?;
        let mut program = Self::from_invocation(kind, invocation);

        let starts_container = program
            .argv
            .iter()
            .any(|word| CONTAINER_TOOLS.contains(&file_name(word)));
        if starts_container {
            // Its paths mean nothing on the host. While the container runs, we find its process
            // instead.
            if program.is_baker {
                return None;
            }
            program.wallet = None;
        }
        Some(program)
    }

    /// Records the unit that runs this program, and the unit that controls it.
    fn in_unit(self, unit: Unit) -> Self {
        let wrapper = self.wrapper_of(&unit);

        let is_enabled = wrapper.iter().chain([&unit]).any(Unit::starts_at_boot);
        let control_unit = wrapper.unwrap_or_else(|| unit.clone());
        Self {
            is_enabled,
            service: Some(Service { unit, control_unit }),
            ..self
        }
    }

    /// Returns the unit through which Octez's packages control the baker, unless the operator
    /// bypasses it and runs the `inner` unit directly.
    fn wrapper_of(&self, inner: &Unit) -> Option<Unit> {
        let is_in_use = self.pid.is_some() || inner.is_enabled();
        let wrapper = inner
            .related("PartOf")
            .into_iter()
            .find(|wrapper| wrapper.name == "octez-baker.service")?;
        if !self.is_baker {
            return None;
        }

        let is_bypassed = is_in_use && !wrapper.is_enabled() && !wrapper.is_active();
        if is_bypassed { None } else { Some(wrapper) }
    }

    fn from_invocation(kind: Kind, invocation: Invocation) -> Self {
        let Invocation {
            argv,
            environment,
            user,
            working_dir,
        } = invocation;
        let mut program = Self::new(kind, user, argv);

        let (from_variable, default) = match kind {
            Kind::Baker => (
                environment.get("TEZOS_CLIENT_DIR").cloned(),
                ".tezos-client",
            ),
            Kind::OctezSigner => (None, ".tezos-signer"),
            Kind::OtherSigner => return program,
        };

        program.wallet = match program.option(["--base-dir", "-d"]).or(from_variable) {
            Some(dir) => Some(working_dir.join(dir).components().collect()),
            None => environment
                .get("HOME")
                .map(|home| working_dir.join(home).join(default)),
        };
        program
    }

    pub(crate) fn belongs_to(&self, unit: &Unit) -> bool {
        self.service
            .as_ref()
            .is_some_and(|service| service.unit == *unit || service.control_unit == *unit)
    }

    /// Returns whether it is running or starts at boot.
    pub(crate) const fn is_in_use(&self) -> bool {
        self.pid.is_some() || self.is_enabled
    }

    /// Returns the protocol of a baker that handles only one, such as `octez-baker-PsRiotum`.
    pub(crate) fn protocol(&self) -> Option<&str> {
        self.executable_name()?
            .strip_prefix("octez-baker-")
            .filter(|suffix| suffix.starts_with('P'))
    }

    /// Returns whether each of the two bakers handles a single protocol, and not the same one.
    pub(crate) fn has_other_protocol_than(&self, other: &Self) -> bool {
        self.protocol()
            .zip(other.protocol())
            .is_some_and(|(ours, theirs)| ours != theirs)
    }

    /// Returns whether this is a baker in its own right, rather than just the launcher of its
    /// descendant. `octez-baker A & exec octez-baker B` makes one baker the parent of another.
    pub(crate) fn bakes_alongside(&self, descendant: &Self) -> bool {
        let is_same_baker = self.executable_name().is_some_and(|name| {
            name.contains("baker") && descendant.executable_name() == Some(name)
        });
        is_same_baker || self.protocol().is_some()
    }

    fn executable_name(&self) -> Option<&str> {
        Some(file_name(self.argv.first()?))
    }

    pub(crate) fn has_own_network(&self) -> bool {
        self.container
            .as_ref()
            .is_some_and(|container| container.has_own_network)
    }

    /// Returns whether its container hides both its wallet and its ports.
    pub(crate) fn is_opaque(&self) -> bool {
        self.wallet.is_none() && self.has_own_network()
    }

    /// Returns whether a process is another instance of this program, such as the baker for the
    /// next protocol.
    pub(super) fn is_same_as(&self, process: Process) -> bool {
        Self::from_process(process)
            .is_some_and(|other| other.is_baker == self.is_baker && other.wallet == self.wallet)
    }

    /// Returns the value of an option, by its long and its short name.
    pub(crate) fn option(&self, names: [&str; 2]) -> Option<String> {
        let mut words = self.argv.iter();
        while let Some(word) = words.next() {
            if let Some((name, value)) = word.split_once('=')
                && names.contains(&name)
            {
                return Some(value.to_owned());
            }
            if names.contains(&word.as_str()) {
                return words.next().cloned();
            }
        }
        None
    }

    /// Returns the octez-client that is installed next to a baker's executable.
    pub(crate) fn octez_client_path(&self) -> Option<String> {
        let executable = self
            .argv
            .iter()
            .find(|word| word.starts_with('/') && file_name(word).contains("baker"))?;

        // A command line can name any path, so trust only a file that belongs to root or the
        // baker's user.
        ["octez-client", "client"]
            .into_iter()
            .map(|name| Path::new(executable).with_file_name(name))
            .find(|path| path.is_file() && is_owned_by_root_or(self.user, path))
            .map(|path| path.display().to_string())
    }

    /// Returns where a signer listens, in the format of `--old-signer`.
    pub(crate) fn address(&self) -> Option<String> {
        if self.has_own_network() {
            return None;
        }
        if let Some(address) = self.option(["--listen", "-listen"]) {
            let host = if address.starts_with(':') {
                "localhost"
            } else {
                ""
            };
            return Some(format!("http://{host}{address}"));
        }

        self.octez_signer_address()
    }

    /// Derives the address from `launch PROTOCOL signer` and its options.
    fn octez_signer_address(&self) -> Option<String> {
        let protocol = self
            .argv
            .iter()
            .skip_while(|word| *word != "launch")
            .nth(1)?;
        if protocol == "local" {
            let path = match self.option(["--socket", "-s"]) {
                Some(path) => PathBuf::from(path),
                None => self.wallet.as_ref()?.join("socket"),
            };
            return Some(format!("unix:{}", path.display()));
        }

        let mut host = self
            .option(["--address", "-a"])
            .unwrap_or_else(|| "localhost".to_owned());
        if host.contains(':') && !host.starts_with('[') {
            host = format!("[{host}]");
        }

        // `http` also covers a socket signer, because the probe tries both protocols on a port.
        let scheme = if protocol == "https" { "https" } else { "http" };
        let default_port = if protocol == "socket" { "7732" } else { "6732" };
        let port = self
            .option(["--port", "-p"])
            .unwrap_or_else(|| default_port.to_owned());
        Some(format!("{scheme}://{host}:{port}"))
    }

    /// Returns whether it's one of the local node's hardware signers, which must keep running.
    pub(crate) fn is_one_of(&self, signers: &[SignerAddress]) -> bool {
        !self.is_baker && signers.iter().any(|signer| self.listens_at(signer))
    }

    /// Uses the best evidence available: the socket path, then the process's open ports, then the
    /// port on its command line, and finally a guess. A match exempts the program from the search
    /// for old signers, so we never guess about a running one.
    fn listens_at(&self, signer: &SignerAddress) -> bool {
        let address = self.address();
        if let Some(address) = &address
            && let SignerAddress::Unix(path) = signer
        {
            return address
                .strip_prefix("unix:")
                .is_some_and(|own_path| is_same_path(own_path.as_ref(), path));
        }

        let Some(socket) = signer.socket().filter(|socket| socket.ip().is_loopback()) else {
            return false;
        };
        if let Some(pid) = self.pid
            && Listener::for_process(pid).any(|listener| listener.is_at(signer))
        {
            return true;
        }
        if let Some(address) = address {
            return address.ends_with(&format!(":{}", socket.port()));
        }

        // The address is in a configuration file that we don't read. If this program is stopped and
        // nothing listens at the signer's address, they may well be the same.
        self.pid.is_none()
            && !Listener::all()
                .iter()
                .any(|listener| listener.is_at(signer))
    }

    /// Returns the command that starts or restarts it. `start` would do nothing while a wrapper
    /// unit counts as active.
    pub(crate) fn restart_command(&self) -> Option<ShellCommand> {
        Some(self.service.as_ref()?.control_unit.systemctl("restart"))
    }

    /// Names its unit, or else its process, for use in messages.
    pub(crate) fn name(&self) -> String {
        match &self.service {
            Some(service) => service.control_unit.name.clone(),
            None => format!("process {}", self.pid.unwrap_or_default()),
        }
    }
}

/// Fills in [`Program::started_by`]. We read the dependencies from the baker's side, because
/// systemd forgets the reverse direction while a unit is disabled and stopped.
fn record_dependencies(programs: &mut [Program]) {
    let baker_units: BTreeSet<Unit> = programs
        .iter()
        .filter(|program| program.is_baker)
        .filter_map(|baker| baker.service.clone())
        .flat_map(|service| [service.unit, service.control_unit])
        .collect();

    for baker_unit in baker_units {
        for dependency in baker_unit.related("Requires,BindsTo,Wants,Upholds") {
            for program in programs.iter_mut() {
                if !program.is_baker && program.belongs_to(&dependency) {
                    program.started_by.insert(baker_unit.clone());
                }
            }
        }
    }
}

/// Returns the stopped units that might start a baker in a way that we can't read, such as through
/// a script.
pub(crate) fn unidentified_units(programs: &[Program]) -> BTreeSet<Unit> {
    let is_other_daemon = |name: &str| {
        ["node", "accuser", "sign"]
            .iter()
            .any(|daemon| name.contains(daemon))
    };

    let mut units = Unit::matching(&UNIT_PATTERNS);
    units.retain(|unit| unit.name.contains("baker") || !is_other_daemon(&unit.name));
    units.retain(|unit| {
        !programs.iter().any(|program| program.belongs_to(unit))
            && unit.exists()
            && !unit.is_active()
    });
    units
}

/// Returns whether a unit's command line or start script visibly runs a baker.
pub(crate) fn starts_baker(unit: &Unit) -> bool {
    let exec_start = unit.property("ExecStart");
    BAKER_PATTERN
        .split('|')
        .any(|command| exec_start.contains(command))
        || unit.locate_in_script(BAKER_PATTERN).is_some()
}

/// Returns whether root or `user` owns every existing component of a path, both before and after
/// resolving links.
pub(crate) fn is_owned_by_root_or(user: Uid, path: &Path) -> bool {
    let real = path.canonicalize().unwrap_or_default();
    path.ancestors()
        .chain(real.ancestors())
        .flat_map(fs::symlink_metadata)
        .all(|metadata| [0, user.as_raw()].contains(&metadata.uid()))
}

pub(crate) fn owner(path: &Path) -> Option<Uid> {
    fs::metadata(path)
        .ok()
        .map(|metadata| Uid::from_raw(metadata.uid()))
}

/// Returns whether a unit exists to run Tezos software. Others, such as `rc-local.service`, can do
/// anything when they stop or start, so we only report on them.
pub(crate) fn is_dedicated(unit: &Unit) -> bool {
    has_likely_name(&unit.name) || Program::from_unit(unit).is_some()
}

fn has_likely_name(unit: &str) -> bool {
    UNIT_PATTERNS
        .iter()
        .any(|pattern| unit.contains(pattern.trim_matches('*')))
}

/// Returns whether two paths are equal once any links have been resolved.
fn is_same_path(left: &Path, right: &Path) -> bool {
    let resolve = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    resolve(left) == resolve(right)
}

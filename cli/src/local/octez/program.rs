//! Describes one baker or signer, from its process or its systemd unit.

use std::collections::BTreeSet;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::unistd::Uid;
use node::config::SignerAddress;
use node::input::{self, CONFIG_BYTES_MAX};
use node::keys::device::listeners::Listener;

use super::command_line::{Environment, Invocation, Kind, file_name, parse_environment};
use super::settings::{self, Settings};
use crate::local::process::Process;
use crate::local::shell_command::{Inspection, NotInspected, ShellCommand};
use crate::local::systemd::Unit;
use crate::local::user::check_links;

const CONTAINER_TOOLS: [&str; 2] = ["docker", "podman"];

/// A baker or signer that is running, or that a systemd unit can start.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) is_baker: bool,
    pub(crate) user: Uid,
    /// Its base directory, as the host sees it. Signatory and TezSign have none.
    pub(crate) wallet: Option<PathBuf>,
    /// Its effective settings, or why they are unknown.
    pub(crate) settings: Result<Settings, String>,
    /// Where a signer listens, in the format of `--old-signer`.
    pub(crate) address: Option<String>,
    pub(crate) service: Option<Service>,
    pub(crate) container: Option<Container>,
    /// Its process ID, if it's running.
    pub(crate) pid: Option<u32>,
    /// Whether it starts at boot.
    pub(crate) is_enabled: bool,
    /// For a signer, the bakers' units that start it as a dependency.
    pub(crate) started_by: BTreeSet<Unit>,
    /// Its command line. This is empty for a stopped program that a script starts.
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
    /// Describes a stopped baker whose unit doesn't reveal its command line, but which was seen
    /// running earlier with this wallet.
    pub(crate) fn recorded_baker(wallet: &Path) -> Option<Self> {
        Some(Self {
            wallet: Some(wallet.to_owned()),
            // We assume that it runs as the wallet's owner.
            ..Self::new(Kind::Baker, owner(wallet)?)
        })
    }

    /// Describes a stopped signer whose unit doesn't reveal its command line.
    pub(super) fn signer_behind_script(unit: &Unit) -> Inspection<Self> {
        let user = Invocation::from_unit(unit)?.map_or(Uid::from_raw(0), |script| script.user);
        Ok(Self::new(Kind::OtherSigner, user))
    }

    /// Describes a stopped baker with this command line and no configuration file.
    #[cfg(test)]
    pub(crate) fn baker(command: &str) -> Self {
        let invocation = Invocation {
            argv: command.split(' ').map(str::to_owned).collect(),
            environment: Environment::new(),
            user: Uid::effective(),
            working_dir: "/".into(),
        };
        Self::from_invocation(Kind::Baker, &invocation, |_| Ok(None))
    }

    fn new(kind: Kind, user: Uid) -> Self {
        Self {
            is_baker: kind == Kind::Baker,
            user,
            wallet: None,
            settings: Err("its command line is unknown".to_owned()),
            address: None,
            service: None,
            container: None,
            pid: None,
            is_enabled: false,
            started_by: BTreeSet::new(),
            argv: Vec::new(),
        }
    }

    /// Recognizes a process as a baker or signer.
    pub(super) fn from_process(process: Process) -> Inspection<Option<Self>> {
        let argv = process.argv();
        let Some((kind, user)) =
            kind_of_process(&argv).and_then(|kind| Some((kind, process.user()?)))
        else {
            return Ok(None);
        };

        let environment = process.read("environ");
        let invocation = Invocation {
            argv,
            environment: parse_environment(environment.iter().flat_map(|text| text.split('\0'))),
            user,
            working_dir: process.working_dir(),
        };
        let mut program = if process.is_in_container() {
            Self::in_container(kind, &invocation, process)
        } else {
            Self::from_invocation(kind, &invocation, read_file)
        };
        program.pid = Some(process.pid);
        program.forget_missing_wallet();

        // Any of those lookups fails if the process exits in the meantime.
        if process.has_exited() {
            return Ok(None);
        }
        // A container that we can't look into is simply opaque.
        if environment.is_none() && !process.has_own_pids() {
            return Err(NotInspected::new(
                program.name(),
                "its environment is not readable",
            ));
        }
        Ok(Some(program))
    }

    fn in_container(kind: Kind, invocation: &Invocation, process: Process) -> Self {
        let mut program = Self::from_invocation(kind, invocation, |path| {
            read_file_in_container(process, path)
        });
        let container = Container {
            wallet: program.wallet.take(),
            has_own_network: process.has_own_network(),
        };

        program.wallet = container
            .wallet
            .as_ref()
            .and_then(|dir| process.host_path(dir));
        program.address = settings::signer_address(invocation, program.wallet.as_deref())
            .filter(|_| !container.has_own_network);
        program.container = Some(container);
        program
    }

    /// Recognizes the program that a unit would start. Any word can be the executable here, because
    /// `ExecStart=` may wrap it in a shell or a container tool. The result has no `service` until
    /// `set_unit` is called.
    pub(in crate::local) fn from_unit(unit: &Unit) -> Inspection<Option<Self>> {
        let Some(invocation) = Invocation::from_unit(unit)? else {
            return Ok(None);
        };
        let Some(kind) = Kind::detect(&invocation.argv, invocation.argv.iter()) else {
            return Ok(None);
        };
        let mut program = Self::from_invocation(kind, &invocation, read_file);

        let starts_container = program
            .argv
            .iter()
            .any(|word| CONTAINER_TOOLS.contains(&file_name(word)));
        if starts_container {
            // Its paths mean nothing on the host. While the container runs, we find its process
            // instead.
            if program.is_baker {
                return Ok(None);
            }
            program.wallet = None;
            program.address = settings::signer_address(&invocation, None);
        }
        program.forget_missing_wallet();
        Ok(Some(program))
    }

    /// We may have misread where a signer's wallet is. A missing wallet would read as empty, and so
    /// make the signer look harmless, whereas without one its keys count as unreadable.
    fn forget_missing_wallet(&mut self) {
        self.wallet.take_if(|dir| !self.is_baker && !dir.exists());
    }

    fn from_invocation(
        kind: Kind,
        invocation: &Invocation,
        read: impl FnOnce(&Path) -> Result<Option<String>, String>,
    ) -> Self {
        let settings = settings::resolve(kind, invocation, read);
        let wallet = settings
            .as_ref()
            .ok()
            .map(|settings| settings.wallet.clone());
        Self {
            address: settings::signer_address(invocation, wallet.as_deref()),
            wallet,
            settings,
            argv: invocation.argv.clone(),
            ..Self::new(kind, invocation.user)
        }
    }

    /// Records the unit that runs this program, and the unit that controls it.
    pub(super) fn set_unit(&mut self, unit: Unit) -> Inspection<()> {
        let control_unit = self.wrapper_of(&unit)?.unwrap_or_else(|| unit.clone());
        self.is_enabled = control_unit.starts_at_boot()? || unit.starts_at_boot()?;
        self.service = Some(Service { unit, control_unit });
        Ok(())
    }

    /// Returns the unit through which Octez's packages control the baker, unless the operator
    /// bypasses it and runs the `inner` unit directly.
    fn wrapper_of(&self, inner: &Unit) -> Inspection<Option<Unit>> {
        let wrapper = inner
            .related("PartOf")?
            .into_iter()
            .find(|wrapper| self.is_baker && wrapper.name == "octez-baker.service");
        let Some(wrapper) = wrapper else {
            return Ok(None);
        };

        let is_in_use = self.pid.is_some() || inner.is_enabled()?;
        let is_bypassed = is_in_use && !wrapper.is_enabled()? && !wrapper.is_active()?;
        Ok((!is_bypassed).then_some(wrapper))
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

    /// Returns the URL of its default remote signer, which might contain a password.
    pub(crate) fn default_signer_url(&self) -> Option<&str> {
        Some(&self.settings.as_ref().ok()?.remote_signer.as_ref()?.url)
    }

    /// Returns whether its container hides both its wallet and its ports.
    pub(crate) fn is_opaque(&self) -> bool {
        self.wallet.is_none() && self.has_own_network()
    }

    /// Returns whether a process is another instance of this program, such as the baker for the
    /// next protocol.
    pub(in crate::local) fn is_same_as(&self, process: Process) -> bool {
        let Ok(Some(other)) = Self::from_process(process) else {
            return false;
        };
        other.is_baker == self.is_baker && other.wallet == self.wallet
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

    /// Returns whether it's one of the local node's hardware signers, which must keep running.
    pub(crate) fn is_one_of(&self, signers: &[SignerAddress]) -> bool {
        !self.is_baker && signers.iter().any(|signer| self.listens_at(signer))
    }

    /// Uses the best evidence available: the socket path, then the process's open ports, then the
    /// port on its command line, and finally a guess. A match exempts the program from the search
    /// for old signers, so we never guess about a running one.
    fn listens_at(&self, signer: &SignerAddress) -> bool {
        if let Some(address) = &self.address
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
        if let Some(address) = &self.address {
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

/// Returns the settings that octez-client has when we run it with `dir` as its `--base-dir`.
pub(in crate::local) fn client_settings(dir: &Path) -> Result<Settings, String> {
    let invocation = Invocation {
        argv: vec!["--base-dir".to_owned(), dir.display().to_string()],
        environment: Environment::new(),
        user: Uid::effective(),
        working_dir: "/".into(),
    };
    // The client and the baker share the code that reads their settings.
    settings::resolve(Kind::Baker, &invocation, read_file)
}

fn kind_of_process(argv: &[String]) -> Option<Kind> {
    // These repeat the command line of their child, which is a separate process.
    let name = file_name(argv.first()?);
    if ["sudo", "runuser", "timeout"].contains(&name) || CONTAINER_TOOLS.contains(&name) {
        return None;
    }

    // The executable is the first word, or the second if an interpreter runs it.
    Kind::detect(argv, argv.iter().take(2))
}

/// Reads a file that another user's program names. Returns `None` if it doesn't exist.
fn read_file(path: &Path) -> Result<Option<String>, String> {
    check_links(path).map_err(|error| error.message)?;
    read_regular_file(path)
}

fn read_file_in_container(process: Process, path: &Path) -> Result<Option<String>, String> {
    match process.locate(path) {
        Ok(file) => read_regular_file(format!("/proc/self/fd/{}", file.as_raw_fd()).as_ref()),
        Err(error) => none_if_missing(path, &error),
    }
}

fn read_regular_file(path: &Path) -> Result<Option<String>, String> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_file() => Ok(Some(
            input::read_text_file(path, CONFIG_BYTES_MAX)
                .map_err(|error| error.to_string())?
                .to_string(),
        )),
        Ok(_) => Err(format!("{} is not a regular file", path.display())),
        Err(error) => none_if_missing(path, &error),
    }
}

fn none_if_missing(path: &Path, error: &io::Error) -> Result<Option<String>, String> {
    if error.kind() == io::ErrorKind::NotFound {
        return Ok(None);
    }
    Err(format!("{}: {error}", path.display()))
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

/// Returns whether two paths are equal once any links have been resolved.
fn is_same_path(left: &Path, right: &Path) -> bool {
    let resolve = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    resolve(left) == resolve(right)
}

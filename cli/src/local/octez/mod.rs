//! Finds the bakers and signers of this machine, by their processes and their units. Their command lines tell them apart, because
//! octez's packages, octez-manager and TezBake each have other names for them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::unistd::{Uid, User};
use node::config::SignerAddress;
use node::keys::device::listeners::Listener;

use super::line::{Line, account};
use super::process::Process;
use super::systemd::Unit;

type Variables = BTreeMap<String, String>;

/// The units that are worth a look. Their command lines decide.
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

/// A baker or a signer that runs, or has a unit.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) is_baker: bool,
    pub(crate) user: Uid,
    /// Its base directory, as the host sees it. Signatory and TezSign have none.
    pub(crate) wallet: Option<PathBuf>,
    pub(crate) service: Option<Service>,
    pub(crate) container: Option<Container>,
    /// Its process, if it runs.
    pub(crate) pid: Option<u32>,
    /// Whether it starts with the machine.
    pub(crate) is_enabled: bool,
    /// For a signer, the bakers' units that start it as a dependency.
    pub(crate) started_by: BTreeSet<Unit>,
    /// Its command line. This is empty for a stopped baker that we only know from a connection record.
    pub(crate) words: Vec<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Service {
    /// The unit that contains the program.
    pub(crate) unit: Unit,
    /// The unit that the operator starts and stops. In Octez's packages, this is a wrapper around `unit`.
    pub(crate) handle: Unit,
}

#[derive(Clone, Debug)]
pub(crate) struct Container {
    /// The program's base directory, as the container sees it.
    pub(crate) wallet: Option<PathBuf>,
    pub(crate) has_own_network: bool,
}

impl Program {
    pub(crate) fn all() -> Vec<Self> {
        Self::find(false)
    }

    /// With `opaque_containers`, this includes the [opaque](Self::is_opaque) programs.
    pub(crate) fn find(opaque_containers: bool) -> Vec<Self> {
        let mut all = Vec::from_iter(Process::all().filter_map(Self::running));
        all.retain(|program| opaque_containers || !program.is_opaque());

        for unit in Unit::matching(&UNIT_PATTERNS) {
            if !all.iter().any(|program| program.belongs_to(&unit))
                && let Some(stopped) = Self::from_unit(&unit)
            {
                all.push(stopped.in_unit(unit));
            }
        }

        // We read the dependencies from the baker's side, because systemd forgets them while a unit is disabled and stopped.
        let bakers = all
            .iter()
            .filter(|program| program.is_baker)
            .filter_map(|baker| baker.service.clone());
        for baker in BTreeSet::from_iter(bakers.flat_map(|service| [service.unit, service.handle]))
        {
            for dependency in baker.related("Requires,BindsTo,Wants,Upholds") {
                for signer in all
                    .iter_mut()
                    .filter(|program| !program.is_baker && program.belongs_to(&dependency))
                {
                    signer.started_by.insert(baker.clone());
                }
            }
        }
        all
    }

    /// Describes a stopped baker whose unit doesn't reveal its command line, but which was seen running earlier.
    pub(crate) fn remembered(wallet: &Path, unit: &Unit) -> Option<Self> {
        let baker = Self::new(true, owner(wallet)?, Vec::new());
        unit.exists().then(|| {
            Self {
                wallet: Some(wallet.to_owned()),
                ..baker
            }
            .in_unit(unit.clone())
        })
    }

    const fn new(is_baker: bool, user: Uid, words: Vec<String>) -> Self {
        let started_by = BTreeSet::new();
        Self {
            is_baker,
            user,
            wallet: None,
            service: None,
            container: None,
            pid: None,
            is_enabled: false,
            started_by,
            words,
        }
    }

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
        // A process from a terminal or a cron job can be in the unit of sshd or cron, which must keep running.
        let line = if program.is_baker {
            BAKER_PATTERN
        } else {
            SIGNER_PATTERN
        };
        if !has_likely_name(&unit.name)
            && Self::from_unit(&unit).is_none()
            && unit.locate_in_script(line).is_none()
        {
            return Some(program);
        }
        Some(program.in_unit(unit))
    }

    fn from_process(process: Process) -> Option<Self> {
        let words = process.words();
        // These repeat the command line of their child, which is a separate process.
        let name = file_name(words.first());
        if ["sudo", "runuser", "timeout"].contains(&name) || CONTAINER_TOOLS.contains(&name) {
            return None;
        }
        let kind = kind(&words, words.iter().take(2))?;

        let mut program = Self::of(
            kind,
            words,
            &variables(process.read("environ")?.split('\0')),
            process.user()?,
        );
        program.pid = Some(process.0);
        let wallet = program
            .wallet
            .take()
            .map(|dir| process.working_dir().join(dir));
        if process.is_in_container() {
            program.wallet = wallet.as_ref().and_then(|dir| process.host_path(dir));
            program.container = Some(Container {
                wallet,
                has_own_network: process.has_own_network(),
            });
        } else {
            program.wallet = wallet.filter(|dir| program.is_baker || dir.exists());
        }
        Some(program)
    }

    pub(super) fn from_unit(unit: &Unit) -> Option<Self> {
        let shown = unit.show("ExecStart,User,Environment,EnvironmentFiles");
        let user = match (
            unit.user(),
            shown.values("User").find(|name| !name.is_empty()),
        ) {
            (Some(user), _) => user,
            (None, None) => Uid::from_raw(0),
            (None, Some(name)) => name
                .parse()
                .map(Uid::from_raw)
                .ok()
                .or_else(|| Some(User::from_name(name).ok()??.uid))?,
        };

        // The files of another user's unit are read with the rights of that user.
        let read = |file| {
            Line::of(
                unit.user().unwrap_or_else(Uid::effective),
                ["cat", "--", file],
            )
            .query()
        };
        let files = shown
            .values("EnvironmentFiles")
            .filter_map(|line| Some(line.rsplit_once(" (")?.0));
        let files = Vec::from_iter(files.map(read));
        let home = format!("HOME={}", account(user)?.dir.display());
        let settings = shown.values("Environment").flat_map(|line| line.split(' '));
        let variables = variables(
            [&*home]
                .into_iter()
                .chain(settings)
                .chain(files.iter().flat_map(|file| file.lines())),
        );

        let line = shown
            .values("ExecStart")
            .next()?
            .split_once("argv[]=")?
            .1
            .split(" ; ignore_errors=")
            .next()?;
        let words = words(line, &variables);
        let mut program = Self::of(kind(&words, words.iter())?, words, &variables, user);
        if program
            .words
            .iter()
            .any(|word| CONTAINER_TOOLS.contains(&file_name(Some(word))))
        {
            // Its paths mean nothing on the host. While the container runs, we find its process instead.
            program.wallet = None;
            return Some(program).filter(|program| !program.is_baker);
        }
        Some(program)
    }

    fn in_unit(self, unit: Unit) -> Self {
        let wrapper = unit
            .related("PartOf")
            .into_iter()
            .find(|wrapper| wrapper.name == "octez-baker.service");
        let is_standalone = self.pid.is_some() || unit.is_enabled();
        let wrapper = wrapper.filter(|wrapper| {
            self.is_baker && (!is_standalone || wrapper.is_enabled() || wrapper.is_active())
        });

        let is_enabled = wrapper.iter().chain([&unit]).any(Unit::starts_at_boot);
        let handle = wrapper.unwrap_or_else(|| unit.clone());
        Self {
            is_enabled,
            service: Some(Service { unit, handle }),
            ..self
        }
    }

    fn of(kind: Kind, words: Vec<String>, variables: &Variables, user: Uid) -> Self {
        let mut program = Self::new(kind == Kind::Baker, user, words);
        let (from_variable, default) = match kind {
            Kind::Baker => (variables.get("TEZOS_CLIENT_DIR").cloned(), ".tezos-client"),
            Kind::OctezSigner => (None, ".tezos-signer"),
            Kind::OtherSigner => return program,
        };

        program.wallet = match program.option(["--base-dir", "-d"]).or(from_variable) {
            Some(dir) => Some(Path::new(&dir).components().collect()),
            None => variables
                .get("HOME")
                .map(|home| Path::new(home).join(default)),
        };
        program
    }

    pub(crate) fn belongs_to(&self, unit: &Unit) -> bool {
        self.service
            .as_ref()
            .is_some_and(|service| service.unit == *unit || service.handle == *unit)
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

    /// Returns whether a process is another instance of this program, such as the baker for the next protocol.
    pub(super) fn is_same_as(&self, process: Process) -> bool {
        Self::from_process(process)
            .is_some_and(|other| other.is_baker == self.is_baker && other.wallet == self.wallet)
    }

    /// Returns the value of an option, by its long and its short name.
    pub(crate) fn option(&self, names: [&str; 2]) -> Option<String> {
        self.words
            .iter()
            .zip(self.words.iter().skip(1).map(Some).chain([None]))
            .find_map(|(word, next)| {
                let joined = word
                    .split_once('=')
                    .filter(|(name, _)| names.contains(name))
                    .map(|(_, value)| value.to_owned());
                joined.or_else(|| next.filter(|_| names.contains(&&**word)).cloned())
            })
    }

    /// Returns the octez-client that is installed beside a baker.
    pub(crate) fn client(&self) -> Option<String> {
        let own = self
            .words
            .iter()
            .find(|word| word.starts_with('/') && file_name(Some(word)).contains("baker"))?;
        let beside = ["octez-client", "client"].map(|name| Path::new(own).with_file_name(name));
        // Anybody can start a process with any command line, so nobody else may have put it there.
        beside
            .into_iter()
            .find(|path| path.is_file() && is_held_by(self.user, path))
            .map(|path| path.display().to_string())
    }

    /// Returns where a signer listens, as `--old-signer` takes it.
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

        let protocol = self
            .words
            .iter()
            .skip_while(|word| *word != "launch")
            .nth(1)?;
        if protocol == "local" {
            let path = self
                .option(["--socket", "-s"])
                .map(PathBuf::from)
                .or_else(|| Some(self.wallet.as_ref()?.join("socket")));
            return path.map(|path| format!("unix:{}", path.display()));
        }
        let host = self
            .option(["--address", "-a"])
            .unwrap_or_else(|| "localhost".to_owned());
        let host = if host.contains(':') && !host.starts_with('[') {
            format!("[{host}]")
        } else {
            host
        };
        let scheme = if protocol == "https" { "https" } else { "http" };
        let usual = if protocol == "socket" { "7732" } else { "6732" };
        Some(format!(
            "{scheme}://{host}:{}",
            self.option(["--port", "-p"]).as_deref().unwrap_or(usual)
        ))
    }

    /// Returns whether it is one of the signers that the node of this machine asks. Such a one must keep running.
    pub(crate) fn is_one_of(&self, signers: &[SignerAddress]) -> bool {
        let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let is_at = |signer: &SignerAddress| match (self.address(), signer, self.pid) {
            (Some(own), SignerAddress::Unix(path), _) => own
                .strip_prefix("unix:")
                .is_some_and(|own| real(own.as_ref()) == real(path)),
            _ if !signer.socket().is_some_and(|it| it.ip().is_loopback()) => false,
            (_, _, Some(pid)) if Listener::of(pid).any(|it| it.is_at(signer)) => true,
            (Some(own), ..) => signer
                .socket()
                .is_some_and(|it| own.ends_with(&format!(":{}", it.port()))),
            // Its address is in a file. While both are off, they may be the same.
            (None, _, pid) => pid.is_none() && !Listener::all().iter().any(|it| it.is_at(signer)),
        };
        !self.is_baker && signers.iter().any(is_at)
    }

    /// Returns the command that starts or restarts it. `start` would do nothing while a wrapper unit counts as active.
    pub(crate) fn restart(&self) -> Option<Line> {
        Some(self.service.as_ref()?.handle.systemctl("restart"))
    }

    /// Returns its unit, or its process.
    pub(crate) fn name(&self) -> String {
        match &self.service {
            Some(service) => service.handle.name.clone(),
            None => format!("process {}", self.pid.unwrap_or_default()),
        }
    }
}

/// Returns the stopped units that might start a baker in a way that we can't read, such as through a script.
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

/// Returns whether only root and this user can change where a path leads. Its end may be missing.
pub(crate) fn is_held_by(user: Uid, path: &Path) -> bool {
    let real = path.canonicalize().unwrap_or_default();
    let mut parts = path
        .ancestors()
        .chain(real.ancestors())
        .flat_map(fs::symlink_metadata);
    parts.all(|it| [0, user.as_raw()].contains(&it.uid()))
}

pub(crate) fn owner(path: &Path) -> Option<Uid> {
    fs::metadata(path).ok().map(|it| Uid::from_raw(it.uid()))
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Kind {
    Baker,
    OctezSigner,
    /// Signatory or TezSign.
    OtherSigner,
}

/// Recognizes a command line. `executables` are the words that could name the program, which can follow an interpreter.
fn kind<'a>(words: &[String], mut executables: impl Iterator<Item = &'a String>) -> Option<Kind> {
    let has = |command: &[&str]| words.windows(command.len()).any(|window| window == command);
    if has(&["run", "with", "local", "node"]) || has(&["run", "remotely"]) {
        return Some(Kind::Baker);
    }
    if ["http", "https", "socket", "local"]
        .iter()
        .any(|protocol| has(&["launch", protocol, "signer"]))
    {
        return Some(Kind::OctezSigner);
    }

    let is_signer = |word| match file_name(Some(word)) {
        "signatory" => has(&["serve"]),
        name => name.starts_with("tezsign") && has(&["run"]),
    };
    executables.any(is_signer).then_some(Kind::OtherSigner)
}

fn has_likely_name(unit: &str) -> bool {
    UNIT_PATTERNS
        .iter()
        .any(|pattern| unit.contains(pattern.trim_matches('*')))
}

pub(super) fn file_name(word: Option<&String>) -> &str {
    word.and_then(|word| word.rsplit('/').next())
        .unwrap_or_default()
}

fn variables<'a>(lines: impl Iterator<Item = &'a str>) -> Variables {
    let pairs = lines.filter_map(|line| line.trim().trim_start_matches('"').split_once('='));
    pairs
        .map(|(name, value)| (name.to_owned(), value.trim_matches(['"', '\'']).to_owned()))
        .collect()
}

/// Returns the words of a unit's command, with the values of its variables. It may be a script for a shell.
fn words(line: &str, variables: &Variables) -> Vec<String> {
    let mut parts = line.split('$');
    let start = parts.next().unwrap_or_default().to_owned();
    let line = parts.fold(start, |line, part| {
        let plain = part.split_at(
            part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
                .unwrap_or(part.len()),
        );
        let (name, rest) = part
            .strip_prefix('{')
            .and_then(|it| it.split_once('}'))
            .unwrap_or(plain);
        let (name, default) = name.split_once(":-").unwrap_or((name, ""));
        format!(
            "{line}{}{rest}",
            variables.get(name).map_or(default, String::as_str)
        )
    });
    let words = line
        .split_whitespace()
        .map(|word| word.replace(['"', '\'', '\\', ';'], ""));
    // The program may be the value of a variable, as in `CMD=/usr/bin/octez-baker`.
    let value = |word: String| {
        word.split_once("=/")
            .filter(|_| !word.starts_with('-'))
            .map(|(_, it)| format!("/{it}"))
            .unwrap_or(word)
    };
    words.map(value).collect()
}

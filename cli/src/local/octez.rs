//! Finds the bakers and signers of this machine, by their processes and their units. Their command lines tell them apart, because
//! octez's packages, octez-manager and TezBake each have other names for them.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::unistd::{Uid, User};
use node::config::SignerAddress;
use node::exit::ExitError;
use node::keys::device::listeners::Listener;
use tezos::printed::shell;

use super::machine::run;

type Variables = BTreeMap<String, String>;

/// How many seconds a question to systemd may take.
const LOOK: &str = "10";

/// The units that are worth a look. Their command lines decide.
const LIKELY: [&str; 5] = ["*bake*", "*signer*", "*signatory*", "*octez*", "*tezos*"];

/// A command that is shown before it runs.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Line(Vec<String>);

impl Line {
    /// Creates a command that runs as a user. So root runs no program of another user, and writes no file of one.
    pub(crate) fn of<'a>(user: Uid, words: impl IntoIterator<Item = &'a str>) -> Self {
        let name = account(user).map_or_else(|| user.to_string(), |it| it.name);
        let runuser =
            ["runuser", "-u", &name, "--"].into_iter().filter(|_| user != Uid::effective()).map(str::to_owned);
        Self(runuser.chain(words.into_iter().map(str::to_owned)).collect())
    }

    pub(crate) fn run(&self) -> Result<String, ExitError> {
        self.run_for("600")
    }

    /// Runs it without this terminal, which a program of another user could read and type into.
    pub(crate) fn run_for(&self, seconds: &str) -> Result<String, ExitError> {
        run(Command::new("setsid")
            .args(["--wait", "timeout", "--verbose", "-s", "KILL", seconds])
            .args(&self.0)
            .current_dir("/"))
    }

    pub(crate) fn text(&self) -> String {
        Vec::from_iter(self.0.iter().map(shell)).join(" ")
    }
}

/// A unit of systemd.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Unit {
    pub(crate) name: String,
    /// The user whose own systemd has it.
    user: Option<Uid>,
}

impl Unit {
    pub(crate) const fn is_of_system(&self) -> bool {
        self.user.is_none()
    }

    pub(crate) fn systemctl(&self, verb: &str) -> Line {
        systemctl(self.user, verb.split(' ').chain([&*self.name]))
    }
}

/// A baker or a signer that runs, or has a unit.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) is_baker: bool,
    pub(crate) user: Uid,
    /// Its base directory. Signatory has none.
    pub(crate) wallet: Option<PathBuf>,
    pub(crate) unit: Option<Unit>,
    /// Its process, if it runs.
    pub(crate) pid: Option<u32>,
    /// Whether it starts with the machine.
    pub(crate) is_enabled: bool,
    pub(crate) words: Vec<String>,
}

impl Program {
    pub(crate) fn all() -> Vec<Self> {
        Self::find(false)
    }

    /// With `containers`, this includes the signers in other networks. Their keys are not known.
    pub(crate) fn find(containers: bool) -> Vec<Self> {
        let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
        let mut all = Vec::from_iter(
            processes.filter_map(|it| Self::running(it.file_name().to_str()?.parse().ok()?, containers)),
        );
        let users = fs::read_dir("/run/user").into_iter().flatten().flatten();
        let users = users.filter_map(|dir| dir.file_name().to_str()?.parse().ok().map(Uid::from_raw));
        for stopped in [None].into_iter().chain(users.map(Some)).filter(|_| has_systemd()).flat_map(Self::of_units) {
            if all.iter().all(|it| it.unit != stopped.unit) {
                all.push(stopped);
            }
        }
        all
    }

    fn running(pid: u32, containers: bool) -> Option<Self> {
        let file = |name: &str| PathBuf::from(format!("/proc/{pid}/{name}"));
        let read = |name| Some(String::from_utf8_lossy(&fs::read(file(name)).ok()?).into_owned());
        let words = Vec::from_iter(read("cmdline")?.split_terminator('\0').map(str::to_owned));
        // `sudo` repeats the command line of its child, which is a separate process.
        let (is_baker, _) =
            kind(&words).filter(|_| !["sudo", "runuser", "docker", "podman"].contains(&file_name(words.first())))?;
        let is_here = fs::read_link(file("ns/net")).ok() == fs::read_link("/proc/self/ns/net").ok();
        if !is_here && (is_baker || !containers) {
            return None;
        }
        // The real user, because everybody can start `su`.
        let status = read("status")?;
        let user =
            status.lines().find_map(|line| line.strip_prefix("Uid:")?.split_whitespace().next()?.parse().ok())?;
        let mut program = Self::of(words, &variables(read("environ")?.split('\0')), Uid::from_raw(user))?;
        let wallet = program.wallet.map(|dir| fs::read_link(file("cwd")).unwrap_or_default().join(dir));
        // A container has other files.
        (program.wallet, program.pid) = (wallet.filter(|dir| is_here && (is_baker || dir.exists())), Some(pid));
        let groups = read("cgroup").unwrap_or_default();
        let path = groups.lines().find(|line| line.ends_with(".service")).unwrap_or_default();
        let user = path.split_once("/user@").and_then(|(_, rest)| rest.split('.').next()?.parse().ok());
        let unit = path.rsplit('/').next().map(|name| Unit { name: name.to_owned(), user: user.map(Uid::from_raw) });
        // A process from a terminal or a cron job can be in the unit of sshd or cron, which must keep running.
        let unit =
            unit.filter(|unit| !unit.name.is_empty() && Self::of_unit(unit.clone()).is_some() || is_likely(&unit.name));
        Some(match unit {
            Some(unit) => program.in_unit(unit),
            None => program,
        })
    }

    fn of_units(user: Option<Uid>) -> Vec<Self> {
        let lists = ["list-units --all", "list-unit-files"].map(|verb| {
            systemctl(user, verb.split(' ').chain(["--type=service", "--plain", "--no-legend"]).chain(LIKELY))
                .run_for(LOOK)
                .unwrap_or_default()
        });
        let names = lists.iter().flat_map(|list| list.lines()).filter_map(|line| line.split(' ').next());
        let names =
            std::collections::BTreeSet::from_iter(names.filter(|name| !name.is_empty() && !name.contains("@.")));
        names.into_iter().filter_map(|name| Self::of_unit(Unit { name: name.to_owned(), user })).collect()
    }

    fn of_unit(unit: Unit) -> Option<Self> {
        let shown = unit.systemctl("show -p ExecStart,User,Environment,EnvironmentFiles").run_for(LOOK).ok()?;
        let values = |name| shown.lines().filter_map(move |line| line.strip_prefix(name)?.strip_prefix('='));
        let user = match (unit.user, values("User").find(|name| !name.is_empty())) {
            (Some(user), _) => user,
            (None, None) => Uid::from_raw(0),
            (None, Some(name)) => {
                name.parse().map(Uid::from_raw).ok().or_else(|| Some(User::from_name(name).ok()??.uid))?
            }
        };
        let files = values("EnvironmentFiles").filter_map(|line| Some(line.rsplit_once(" (")?.0));
        // The files of another user's unit are read with the rights of that user.
        let read = |file| Line::of(unit.user.unwrap_or_else(Uid::effective), ["cat", "--", file]).run_for(LOOK);
        let files = Vec::from_iter(files.flat_map(read));
        let home = format!("HOME={}", account(user)?.dir.display());
        let set = values("Environment").flat_map(|line| line.split(' ')).chain(files.iter().flat_map(|it| it.lines()));
        let variables = variables([&*home].into_iter().chain(set));
        let line = values("ExecStart").next()?.split_once("argv[]=")?.1.split(" ; ignore_errors=").next()?;
        Some(Self::of(words(line, &variables), &variables, user)?.in_unit(unit))
    }

    /// Notes the unit that a person starts. In octez's packages, that one may start the unit of the baker.
    fn in_unit(self, unit: Unit) -> Self {
        let ask = |unit: &Unit, verb| unit.systemctl(verb).run_for(LOOK).unwrap_or_default();
        let parent = Unit { name: ask(&unit, "show --value -p PartOf"), ..unit };
        let is_enabled = |unit: &Unit| ask(unit, "is-enabled") == "enabled";
        let is_used =
            parent.name == "octez-baker.service" && (is_enabled(&parent) || ask(&parent, "is-active") == "active");
        let unit = if is_used { parent } else { unit };
        Self { is_enabled: is_enabled(&unit), unit: Some(unit), ..self }
    }

    fn of(words: Vec<String>, variables: &Variables, user: Uid) -> Option<Self> {
        let (is_baker, default) = kind(&words)?;
        let mut program = Self { is_baker, user, wallet: None, unit: None, pid: None, is_enabled: false, words };
        let given = program
            .option(["--base-dir", "-d"])
            .or_else(|| variables.get("TEZOS_CLIENT_DIR").filter(|_| is_baker).cloned());
        let usual = default.and_then(|name| Some(Path::new(variables.get("HOME")?).join(name)));
        program.wallet =
            given.filter(|_| default.is_some()).map(|dir| Path::new(&dir).components().collect()).or(usual);
        Some(program)
    }

    /// Returns the value of an option, by its long and its short name.
    pub(crate) fn option(&self, names: [&str; 2]) -> Option<String> {
        self.words.iter().zip(self.words.iter().skip(1).map(Some).chain([None])).find_map(|(word, next)| {
            let joined =
                word.split_once('=').filter(|(name, _)| names.contains(name)).map(|(_, value)| value.to_owned());
            joined.or_else(|| next.filter(|_| names.contains(&&**word)).cloned())
        })
    }

    /// Returns the octez-client that is installed beside a baker.
    pub(crate) fn client(&self) -> Option<String> {
        let own = self.words.iter().find(|word| word.starts_with('/') && file_name(Some(word)).contains("baker"))?;
        let beside = ["octez-client", "client"].map(|name| Path::new(own).with_file_name(name));
        // Anybody can start a process with any command line, so nobody else may have put it there.
        beside
            .into_iter()
            .find(|path| path.is_file() && is_held_by(self.user, path))
            .map(|path| path.display().to_string())
    }

    /// Returns where a signer listens, as `--old-signer` takes it.
    pub(crate) fn address(&self) -> Option<String> {
        let protocol = self.words.iter().skip_while(|word| *word != "launch").nth(1)?;
        if protocol == "local" {
            let path = self
                .option(["--socket", "-s"])
                .map(PathBuf::from)
                .or_else(|| Some(self.wallet.as_ref()?.join("socket")));
            return path.map(|path| format!("unix:{}", path.display()));
        }
        let host = self.option(["--address", "-a"]).unwrap_or_else(|| "localhost".to_owned());
        let host = if host.contains(':') && !host.starts_with('[') { format!("[{host}]") } else { host };
        let scheme = if protocol == "https" { "https" } else { "http" };
        let usual = if protocol == "socket" { "7732" } else { "6732" };
        Some(format!("{scheme}://{host}:{}", self.option(["--port", "-p"]).as_deref().unwrap_or(usual)))
    }

    /// Returns whether it is one of the signers that the node of this machine asks. Such a one must keep running.
    pub(crate) fn is_one_of(&self, signers: &[SignerAddress]) -> bool {
        let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let is_at = |signer: &SignerAddress| match (self.address(), signer, self.pid) {
            (Some(own), SignerAddress::Unix(path), _) => {
                own.strip_prefix("unix:").is_some_and(|own| real(own.as_ref()) == real(path))
            }
            _ if !signer.socket().is_some_and(|it| it.ip().is_loopback()) => false,
            (_, _, Some(pid)) if Listener::of(pid).any(|it| it.is_at(signer)) => true,
            (Some(own), ..) => signer.socket().is_some_and(|it| own.ends_with(&format!(":{}", it.port()))),
            // Its address is in a file. While both are off, they may be the same.
            (None, _, pid) => pid.is_none() && !Listener::all().iter().any(|it| it.is_at(signer)),
        };
        !self.is_baker && signers.iter().any(is_at)
    }

    /// Returns the command that stops it: a signer permanently, a baker until it is started.
    pub(crate) fn stop(&self) -> Line {
        match &self.unit {
            Some(unit) => unit.systemctl(if self.is_baker { "stop" } else { "disable --now" }),
            None => Line::of(Uid::effective(), ["kill", &self.pid.map(|pid| pid.to_string()).unwrap_or_default()]),
        }
    }

    /// Returns its unit, or its process.
    pub(crate) fn name(&self) -> String {
        self.unit.as_ref().map_or_else(|| format!("process {}", self.pid.unwrap_or_default()), |it| it.name.clone())
    }
}

pub(crate) fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

/// Returns whether only root and this user can change where a path leads. Its end may be missing.
pub(crate) fn is_held_by(user: Uid, path: &Path) -> bool {
    let real = path.canonicalize().unwrap_or_default();
    let mut parts = path.ancestors().chain(real.ancestors()).flat_map(fs::symlink_metadata);
    parts.all(|it| [0, user.as_raw()].contains(&it.uid()))
}

pub(crate) fn owner(path: &Path) -> Option<Uid> {
    fs::metadata(path).ok().map(|it| Uid::from_raw(it.uid()))
}

pub(crate) fn account(user: Uid) -> Option<User> {
    User::from_uid(user).ok()?
}

fn systemctl<'a>(user: Option<Uid>, words: impl Iterator<Item = &'a str>) -> Line {
    let words = Vec::from_iter(words);
    match user {
        None => Line::of(Uid::effective(), [&["systemctl"], &*words].concat()),
        Some(user) => {
            let dir = format!("XDG_RUNTIME_DIR=/run/user/{user}");
            Line::of(user, [&["env", &dir, "systemctl", "--user"], &*words].concat())
        }
    }
}

/// Returns whether a command line is that of a baker or of a signer, and the name of its usual base directory.
fn kind(words: &[String]) -> Option<(bool, Option<&'static str>)> {
    let has = |command: &[&str]| words.windows(command.len()).any(|it| it == command);
    if has(&["run", "with", "local", "node"]) || has(&["run", "remotely"]) {
        Some((true, Some(".tezos-client")))
    } else if ["http", "https", "socket", "local"].iter().any(|protocol| has(&["launch", protocol, "signer"])) {
        Some((false, Some(".tezos-signer")))
    } else {
        (file_name(words.first()) == "signatory" && has(&["serve"])).then_some((false, None))
    }
}

fn is_likely(unit: &str) -> bool {
    LIKELY.iter().any(|pattern| unit.contains(pattern.trim_matches('*')))
}

fn file_name(word: Option<&String>) -> &str {
    word.and_then(|word| word.rsplit('/').next()).unwrap_or_default()
}

fn variables<'a>(lines: impl Iterator<Item = &'a str>) -> Variables {
    let pairs = lines.filter_map(|line| line.trim().trim_start_matches('"').split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.trim_matches(['"', '\'']).to_owned())).collect()
}

/// Returns the words of a unit's command, with the values of its variables. It may be a script for a shell.
fn words(line: &str, variables: &Variables) -> Vec<String> {
    let mut parts = line.split('$');
    let start = parts.next().unwrap_or_default().to_owned();
    let line = parts.fold(start, |line, part| {
        let plain = part.split_at(part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(part.len()));
        let (name, rest) = part.strip_prefix('{').and_then(|it| it.split_once('}')).unwrap_or(plain);
        let (name, default) = name.split_once(":-").unwrap_or((name, ""));
        format!("{line}{}{rest}", variables.get(name).map_or(default, String::as_str))
    });
    let words = line.split_whitespace().map(|word| word.replace(['"', '\'', '\\', ';'], ""));
    // The program may be the value of a variable, as in `CMD=/usr/bin/octez-baker`.
    let value = |word: String| {
        word.split_once("=/").filter(|_| !word.starts_with('-')).map(|(_, it)| format!("/{it}")).unwrap_or(word)
    };
    words.map(value).collect()
}

//! The HAProxy of `quorate connect`, with a separate file and unit. It learns the nodes only as data.

use std::fs::{self, DirBuilder, Permissions};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use node::exit::ExitError;
use node::facts::{Roster, Server};
use node::http_client::{self, describe};
use node::input::foreign;
use node::ops::load_balancers;
use node::peers::resolver::Resolver;
use raft_store::disk;
use reqwest::Url;
use reqwest::redirect::Policy;
use rules::names::Address;

use super::machine::{Machine, run, systemctl};
use super::octez::{Program, has_systemd};

pub(crate) const PROGRAM: &str = "/usr/sbin/haproxy";
const UNIT: &str = "quorate-haproxy";
const TITLE: &str =
    "Written by `quorate connect`, which later changes only the `server` lines. You may change the rest.";
/// The address in the example, which is also that of octez-signer.
pub(crate) const USUAL: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 6732);
/// With this header, HAProxy takes a request to one node, and names the node that has answered.
const NODE: &str = "x-quorate-node";
/// The roster of 1,000 keys is shorter.
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// The configuration of the load balancer.
pub(crate) struct Balancer(String);

/// The answer to a request.
pub(crate) struct Got {
    pub(crate) status: u16,
    pub(crate) body: String,
    /// The node that has given it, if that is known.
    pub(crate) node: Option<String>,
}

impl Balancer {
    pub(crate) fn file(machine: &Machine) -> PathBuf {
        machine.beside("haproxy.cfg")
    }

    /// Returns that of this machine, if there is one. A person's file with this name is an error.
    pub(crate) fn read(machine: &Machine) -> Result<Option<Self>, ExitError> {
        let path = Self::file(machine);
        match disk::exists(&path).map_err(ExitError::io)?.then(|| fs::read_to_string(&path)) {
            None => Ok(None),
            Some(Ok(text)) if text.contains(NODE) && text.contains("`quorate connect`, ") => Ok(Some(Self(text))),
            Some(Ok(_)) => {
                Err(ExitError::failed(format!("{} is not of `quorate connect`; move it away", path.display())))
            }
            Some(Err(error)) => Err(ExitError::io(disk::at(&path, error))),
        }
    }

    /// Creates one that listens on this address, or on the first free port from the usual one on.
    pub(crate) fn new(
        roster: &Roster,
        machine: &Machine,
        listen: Option<SocketAddr>,
        programs: &[Program],
    ) -> Result<Self, ExitError> {
        // A signer that is off now may start with the machine.
        let taken = Vec::from_iter(programs.iter().filter(|it| it.is_enabled).filter_map(Program::address));
        let is_free = |it: &SocketAddr| !taken.iter().any(|address| address.ends_with(&format!(":{}", it.port())));
        let usual = (USUAL.port()..).take(20).map(|port| SocketAddr::new(USUAL.ip(), port)).filter(is_free);
        let free =
            listen.map_or_else(|| usual.collect(), |it| vec![it]).into_iter().find(|it| TcpListener::bind(it).is_ok());
        let free = free.ok_or_else(|| ExitError::failed("this address is not free; choose one with `--listen`"))?;
        let text = load_balancers::haproxy(TITLE, roster).replace(&format!("bind {USUAL}"), &format!("bind {free}"));
        Ok(Self(if machine.is_installed() { text } else { text.replace("    user haproxy\n    group haproxy\n", "") }))
    }

    pub(crate) fn with_nodes(&self, roster: &Roster) -> Self {
        Self(load_balancers::with_servers(&self.0, &roster.nodes))
    }

    fn settings(&self, name: &str) -> impl Iterator<Item = Vec<&str>> {
        let lines = self.0.lines().map(|line| Vec::from_iter(line.split_whitespace()));
        lines.filter(move |words| words.first() == Some(&name))
    }

    /// Returns the address for wallets.
    pub(crate) fn url(&self) -> String {
        let bound = self.settings("bind").find_map(|words| words.get(1)?.parse::<SocketAddr>().ok()).unwrap_or(USUAL);
        format!(
            "http://{}",
            if bound.ip().is_unspecified() { SocketAddr::new(USUAL.ip(), bound.port()) } else { bound }
        )
    }

    /// Returns the nodes that it knows.
    pub(crate) fn nodes(&self) -> Vec<Server> {
        let node = |words: Vec<&str>| {
            let ["server", name, signer, "check", "port", port, ..] = *words else { return None };
            Some(Server {
                name: name.parse().ok()?,
                signer: signer.parse().ok()?,
                ops_port: port.parse().ok()?,
                answers: true,
            })
        };
        self.settings("server").filter_map(node).collect()
    }

    /// Asks the nodes that it knows, and takes the answer of the best connected one.
    pub(crate) async fn roster(&self) -> Option<Roster> {
        let asked = self
            .nodes()
            .into_iter()
            .map(async |it| roster(&Address::typed(it.signer.host(), it.ops_port).ok()?).await.ok());
        futures_util::future::join_all(asked).await.into_iter().flatten().max_by_key(|roster| {
            // A node that was replaced while it was cut off still has the old list.
            roster.nodes.iter().filter(|node| node.answers).count()
        })
    }

    /// Writes the file if HAProxy accepts it, and makes HAProxy use it. No request is lost.
    pub(crate) fn start(&self, machine: &Machine) -> Result<(), ExitError> {
        let (path, dir) = (Self::file(machine), machine.beside(""));
        DirBuilder::new().recursive(true).mode(0o755).create(&dir).map_err(ExitError::io)?;
        let draft = machine.beside("haproxy.cfg.draft");
        write(&draft, &self.0)?;
        if let Err(error) = run(Command::new(PROGRAM).args(["-c", "-f"]).arg(&draft)) {
            return Err(ExitError::failed(format!(
                "HAProxy refuses {}, so nothing was changed:\n{error}",
                draft.display()
            )));
        }
        if let Some(old) = Self::read(machine)?.filter(|old| old.0 != self.0) {
            write(&machine.beside("haproxy.cfg.old"), &old.0)?;
        }
        disk::rename(&draft, &path).map_err(ExitError::io)?;
        if !machine.is_installed() || !has_systemd() {
            let pid_file = machine.beside("haproxy.pid");
            let is_ours = |pid: &&str| {
                fs::read_to_string(format!("/proc/{pid}/cmdline"))
                    .is_ok_and(|it| it.contains(&*pid_file.to_string_lossy()))
            };
            let old = fs::read_to_string(&pid_file).unwrap_or_default();
            let mut haproxy = Command::new(PROGRAM);
            // Without a limit, it prepares for as many connections as it may open files.
            haproxy.args(["-D", "-n", "1000", "-f"]).arg(&path).arg("-p").arg(&pid_file);
            haproxy.args(old.split_whitespace().filter(is_ours).flat_map(|pid| ["-sf", pid]));
            let started = haproxy.stdout(std::process::Stdio::null()).stderr(std::process::Stdio::null()).status();
            super::output::note("There is no service for HAProxy. After a reboot, run this command again.");
            let failed = || ExitError::failed(format!("HAProxy does not start; try `{PROGRAM} -f {}`", path.display()));
            return started.is_ok_and(|it| it.success()).then_some(()).ok_or_else(failed);
        }
        let unit = PathBuf::from(format!("/etc/systemd/system/{UNIT}.service"));
        if !unit.exists() {
            write(&unit, include_str!("../../../deploy/haproxy.service"))?;
        }
        let verbs = ["daemon-reload".to_owned(), format!("enable {UNIT}"), format!("reload-or-restart {UNIT}")];
        verbs.iter().try_for_each(|words| systemctl(words).map(drop))
    }
}

/// Writes a file that everybody may read.
fn write(path: &Path, text: &str) -> Result<(), ExitError> {
    let written = disk::write_atomically(path, &[text.as_bytes()]);
    written.and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o644))).map_err(ExitError::io)
}

/// Asks a node for its cluster. The error is `None` if it does not answer at all.
pub(crate) async fn roster(ops: &Address) -> Result<Roster, Option<&'static str>> {
    let got = get(&format!("http://{ops}/nodes"), None).await.map_err(|_silent| None)?;
    match foreign::<Roster>(got.body.as_bytes()) {
        Ok(roster) if roster.nodes.is_empty() => Err(Some("is in no cluster yet. Finish `quorate setup` there")),
        Ok(roster) if roster.https => Err(Some("takes requests over HTTPS. Connect your baker as by-hand.md says")),
        Ok(roster) => Ok(roster),
        Err(_) => {
            Err(Some("is no node of this version of Quorate. Copy the line again, or install this version there"))
        }
    }
}

/// Sends a request. A load balancer of ours takes it to this `node`, if that is ready.
pub(crate) async fn get(url: &str, node: Option<&str>) -> Result<Got, String> {
    let mut http = if url.starts_with("https:") { http_client::https_builder() } else { http_client::builder() };

    // Reqwest would count the DNS lookup toward the connect timeout. It replaces port 0 with the URL's port.
    if let Some(name) = Url::parse(url).ok().as_ref().and_then(Url::domain) {
        let resolver = Resolver::shared(&format!("{name}:0")).map_err(|error| error.to_string())?;
        let addresses = resolver.resolve().await.map_err(|error| error.to_string())?;
        http = http.resolve_to_addrs(name, &addresses);
    }

    let asked = async {
        let http =
            http.connect_timeout(Duration::from_secs(3)).timeout(Duration::from_secs(10)).redirect(Policy::none());
        node.into_iter().fold(http.build()?.get(url), |request, name| request.header(NODE, name)).send().await
    };
    let answer = asked.await.map_err(|error| describe(&error.without_url()))?;
    let node = answer.headers().get(NODE).and_then(|name| name.to_str().ok()).map(str::to_owned);
    let status = answer.status().as_u16();
    let body =
        Limited::new(reqwest::Body::from(answer), ANSWER_BYTES_MAX).collect().await.map_err(|it| it.to_string())?;
    Ok(Got { status, node, body: String::from_utf8_lossy(&body.to_bytes()).into_owned() })
}

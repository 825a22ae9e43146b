//! Looks for other signers that serve a key, because two signers with the same key can double sign.

use std::collections::BTreeSet;
use std::fmt;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use node::admin::KeyReports;
use node::config::{Config, KeystoreConfig, SignerAddress};
use node::keys::device::listeners::{Listener, open_to_others};
use node::keys::device::{WireError, ask_public_key};
use node::keys::secret_files;
use node::{http_client, input};
use reqwest::redirect::Policy;
use reqwest::{StatusCode, Url};
use tezos::PublicKeyHash;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream, lookup_host};
use tokio::time::timeout;

use crate::local::octez::Program;

/// The address of a signer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum OldSigner {
    /// A port. People mix up HTTP and octez-signer's socket protocol, so it is asked in both.
    Port(Url),
    /// `unix:PATH`, the socket protocol on this machine.
    Unix(PathBuf),
}

/// Longer than a signer takes that waits for its device.
const PATIENCE: Duration = Duration::from_secs(5);

/// More than a public key or an error has.
const ANSWER_BYTES_MAX: usize = 64 * 1024;

/// The hash of zeros, whose key no signer has.
pub(crate) const NO_KEY: &str = "tz1Ke2h7sDdakHJQh8WX4Z372du1KChsksyU";

impl FromStr for OldSigner {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // The address in the baker's wallet ends with the key.
        let text = text.trim_end_matches('/');
        let base = match text.rsplit_once(['/', '=']) {
            Some((base, key)) if key.parse::<PublicKeyHash>().is_ok() => base,
            Some(_) | None => text,
        };
        let base = base.trim_end_matches("?pkh").trim_end_matches("/keys");
        if let Some(path) = base.strip_prefix("unix:") {
            return input::path(path).map(Self::Unix);
        }
        let url = match base.split_once("://").unwrap_or(("tcp", base)) {
            ("http" | "https", _) => base.parse().ok(),
            ("tcp", address) if address.contains(':') => format!("http://{address}").parse().ok(),
            _ => None,
        };
        url.map(Self::Port).ok_or_else(|| "expected http://HOST:PORT, tcp://HOST:PORT or unix:PATH".to_owned())
    }
}

impl fmt::Display for OldSigner {
    /// Writes `HOST:PORT`. The rest of a URL may have a password.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Port(url) => {
                let port = url.port_or_known_default().unwrap_or_default();
                write!(out, "{}:{port}", url.host_str().unwrap_or_default())
            }
            Self::Unix(path) => write!(out, "unix:{}", path.display()),
        }
    }
}

/// The result of a search for old signers. Each finding says what is wrong and how to fix it.
#[derive(Debug, Default)]
pub(crate) struct Scan {
    /// Signers that serve one of the keys to others, and named signers for which that can't be ruled out.
    pub(crate) dangers: Vec<String>,
    /// Listeners that could be signers, but don't report any of the keys.
    pub(crate) doubts: Vec<String>,
}

/// What belongs to the local node, and must not be mistaken for an old signer.
pub(crate) struct LocalNode {
    /// Where it serves the signer API.
    listener: SocketAddr,
    /// The hardware signers that it uses.
    signers: Vec<SignerAddress>,
    /// The keys that its cluster serves, possibly through a load balancer on this machine.
    pub(crate) keys: Vec<PublicKeyHash>,
}

impl LocalNode {
    pub(crate) fn running(config: &Config, reports: &KeyReports) -> Self {
        let enrolled = reports.keys.iter().filter(|key| key.enrolled.is_some());
        Self {
            listener: config.signer.listen,
            signers: reports.signers.clone(),
            keys: enrolled.map(|key| key.public_key_hash).collect(),
        }
    }

    /// Infers the keys from the configuration and the key files. Opening the database instead would count as a start,
    /// and so help a restored disk to pass for a current one.
    pub(crate) fn stopped(config: &Config) -> Self {
        let mut keys = BTreeSet::new();
        keys.extend(secret_files(&config.keystores).map(|(key, _path)| key));
        keys.extend(config.devices().flat_map(|device| &device.keys));

        // Keys in an HSM leave no file. Otherwise, the baker's own key may be a manager key that belongs in another signer.
        let has_hsm = config.keystores.iter().any(|keystore| matches!(keystore, KeystoreConfig::Pkcs11(_)));
        if has_hsm || keys.is_empty() {
            keys.extend(config.baker);
        }
        Self {
            listener: config.signer.listen,
            signers: config.devices().map(|device| device.address.clone()).collect(),
            keys: keys.into_iter().collect(),
        }
    }
}

/// What was found at one address.
enum Probe {
    /// Nothing, or this cluster.
    Harmless,
    HasKey(PublicKeyHash),
    LacksKeys,
}

/// Requests the public keys from the `named` signers, the signer processes on this machine, and the usual signer ports.
/// The signers that the local node itself uses are allowed, as long as nobody else can reach them.
pub(crate) async fn scan(named: &[OldSigner], keys: &[PublicKeyHash], node: &LocalNode) -> Scan {
    let mut scan = Scan::default();
    if keys.is_empty() {
        return scan;
    }
    let exposed = node.signers.iter().filter_map(open_to_others);
    scan.dangers.extend(exposed.map(|(problem, fix)| format!("{problem}. {fix}")));

    let mut processes = Program::all();
    processes.retain(|program| !program.is_baker && program.pid.is_some() && !program.is_one_of(&node.signers));
    for process in processes.iter().filter(|process| address_of(process).is_none()) {
        match served_by(process, keys).await {
            Some((signer, key)) => scan.dangers.push(still_serving(&signer, key, Some(process))),
            // It may only be hiding the key behind TLS or authentication.
            None => scan.doubts.push(format!(
                "the signer {} is running, but did not report the key; if that is your old signer, stop it",
                process.name()
            )),
        }
    }

    let mut candidates = named.to_vec();
    for signer in processes.iter().filter_map(address_of).chain(usual_addresses(node.listener)) {
        if !candidates.contains(&signer) {
            candidates.push(signer);
        }
    }

    for signer in &candidates {
        match signer.probe(keys, node).await {
            Ok(Probe::Harmless) => {}
            Ok(Probe::HasKey(key)) => {
                let is_listening =
                    |process: &&Program| address_of(process).is_some_and(|address| address.is_like(signer));
                scan.dangers.push(still_serving(signer, key, processes.iter().find(is_listening)));
            }
            Ok(Probe::LacksKeys) => scan.doubts.push(format!(
                "something listens at {signer}, without the key. If that is a signer whose device is unplugged, stop it"
            )),
            Err(reason) if named.contains(signer) => scan.dangers.push(format!(
                "cannot tell whether the old signer is off: {signer} {reason}. Correct the address, or stop that \
                 signer. If you are sure that it is off, leave out `--old-signer`"
            )),
            Err(reason) => scan.doubts.push(format!("{signer} {reason}; if that is your old signer, stop it")),
        }
    }
    scan
}

/// Finds one of the keys on any port that a signer's process listens on. Signatory, for example, takes its address from
/// a configuration file, so its command line doesn't tell us where to look.
pub(crate) async fn served_by(process: &Program, keys: &[PublicKeyHash]) -> Option<(OldSigner, PublicKeyHash)> {
    let addresses = Listener::of(process.pid?).map(|listener| listener.address.to_string());
    for signer in addresses.filter_map(|address| address.parse::<OldSigner>().ok()) {
        for key in keys {
            if timeout(PATIENCE, signer.has(*key)).await == Ok(Some(true)) {
                return Some((signer, *key));
            }
        }
    }
    None
}

fn address_of(process: &Program) -> Option<OldSigner> {
    process.address()?.parse().ok()
}

fn still_serving(signer: &OldSigner, key: PublicKeyHash, process: Option<&Program>) -> String {
    let how = process.map(|process| format!(" with `{}`", process.stop().text())).unwrap_or_default();
    format!(
        "another signer at {signer} still answers with {key}, and two signers with one key can sign two blocks. \
         Stop it permanently{how}, then try again"
    )
}

/// Returns the addresses on this machine at which signers usually listen.
fn usual_addresses(own_listener: SocketAddr) -> Vec<OldSigner> {
    let ports = SignerAddress::USUAL_PORTS;
    let mut addresses = Vec::new();
    for port in ports {
        addresses.push(SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        addresses.push(SocketAddr::from((Ipv6Addr::LOCALHOST, port)));
    }

    // A signer for a baker on another machine may not listen on loopback at all.
    for Listener { address, .. } in Listener::all() {
        if ports.contains(&address.port()) && !address.ip().is_loopback() && !address.ip().is_unspecified() {
            addresses.push(address);
        }
    }

    addresses.retain(|address| *address != own_listener);
    addresses.iter().filter_map(|address| address.to_string().parse().ok()).collect()
}

impl OldSigner {
    /// Returns whether both have the same port or path. A machine has several names.
    fn is_like(&self, other: &Self) -> bool {
        self.to_string().rsplit(':').next() == other.to_string().rsplit(':').next()
    }

    /// Finds out whether this signer has one of the keys. The error says why that is unclear.
    async fn probe(&self, keys: &[PublicKeyHash], node: &LocalNode) -> Result<Probe, String> {
        let silent = |_elapsed| "does not answer".to_owned();
        if !timeout(PATIENCE, self.listens()).await.map_err(silent)?? {
            return Ok(Probe::Harmless);
        }
        for key in keys {
            let has = timeout(PATIENCE, self.has(*key)).await.map_err(silent)?;
            // This cluster answers with its disabled keys too, and may have the port of the old signer. Another
            // cluster looks the same.
            if has.ok_or("does not say which keys it has")? && !(node.keys.contains(key) && self.is_quorate().await) {
                return Ok(Probe::HasKey(*key));
            }
        }
        Ok(if self.is_quorate().await { Probe::Harmless } else { Probe::LacksKeys })
    }

    async fn listens(&self) -> Result<bool, String> {
        let unreachable = |error| format!("cannot be reached ({error})");
        let (connected, is_local) = match self {
            Self::Port(_) => {
                let addresses = lookup_host(self.to_string()).await.map_err(unreachable)?;
                let addresses: Vec<_> = addresses.collect();
                // A machine without IPv6 has several errors for `[::1]`.
                let is_local = addresses.iter().all(|address| address.ip().is_loopback());
                (TcpStream::connect(&*addresses).await.map(drop), is_local)
            }
            Self::Unix(path) => (UnixStream::connect(path).await.map(drop), false),
        };
        let closed = [ErrorKind::ConnectionRefused, ErrorKind::NotFound];
        match connected {
            Ok(()) => Ok(true),
            Err(error) if is_local || closed.contains(&error.kind()) => Ok(false),
            Err(error) => Err(unreachable(error)),
        }
    }

    /// Returns whether the signer has this key, or `None` without a clear answer.
    async fn has(&self, key: PublicKeyHash) -> Option<bool> {
        let url = match self {
            Self::Port(url) => url,
            Self::Unix(path) => {
                return ask_socket(UnixStream::connect(path).await.ok()?, key).await;
            }
        };
        let socket = async { ask_socket(TcpStream::connect(self.to_string()).await.ok()?, key).await };
        tokio::select! {
            Some((status, body)) = ask_http(url, key) => match status.as_u16() {
                200 => Some(body.contains("public_key")),
                // octez-signer answers 500 for an unknown key, and a proxy 502 or 503 for a stopped signer.
                404 | 500..=503 => Some(false),
                _ => None,
            },
            Some(has) = socket => Some(has),
            else => None,
        }
    }

    /// Recognizes Quorate by its error for an unknown key, which passes every load balancer.
    async fn is_quorate(&self) -> bool {
        let Self::Port(url) = self else { return false };
        let answer = ask_http(url, NO_KEY).await;
        answer.is_some_and(|(_, body)| body.contains(node::request::reply::UNKNOWN_KEY_MARK))
    }
}

/// Asks for a public key over HTTP.
async fn ask_http(url: &Url, key: impl fmt::Display) -> Option<(StatusCode, String)> {
    // The answer can only refuse an enrollment, so any certificate will do.
    let http = http_client::https_builder()
        .danger_accept_invalid_certs(true)
        .redirect(Policy::none())
        .timeout(PATIENCE)
        .build()
        .ok()?;
    let base = url.as_str().trim_end_matches('/');
    let answer = http.get(format!("{base}/keys/{key}")).send().await.ok()?;
    let status = answer.status();
    let body = Limited::new(reqwest::Body::from(answer), ANSWER_BYTES_MAX).collect().await.ok()?.to_bytes();
    Some((status, String::from_utf8_lossy(&body).into_owned()))
}

/// Asks for a public key in octez's socket protocol.
async fn ask_socket(signer: impl AsyncRead + AsyncWrite + Unpin, key: PublicKeyHash) -> Option<bool> {
    match ask_public_key(signer, key).await {
        Err(WireError::Silent(_)) => None,
        answer => Some(answer.is_ok()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::*;

    const BAKER: &str = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";

    /// Returns the keys of a stopped node that has one key file, plus the keystores in `extra_settings`.
    fn keys_of_stopped_node(extra_settings: &str) -> Vec<String> {
        let dir = tempfile::tempdir().unwrap();
        let keys = dir.path().join("data/keys");
        fs::create_dir_all(&keys).unwrap();
        File::create(keys.join(NO_KEY)).unwrap();

        let settings = format!(
            "data_dir = 'data'\nbaker = '{BAKER}'\noctez_node = 'http://127.0.0.1:8732'\npeers.listen = '127.0.0.1:7101'\n\
             [[keystore]]\nbackend = 'file'\npassword_file = 'password'\n{extra_settings}"
        );
        let config = Config::parse(&settings, &dir.path().join("node.toml")).unwrap();
        LocalNode::stopped(&config).keys.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_stopped_node_counts_the_baker_key_only_if_an_hsm_could_hold_it_r42() {
        assert_eq!(keys_of_stopped_node(""), [NO_KEY]);

        let hsm = "[[keystore]]\nbackend = 'pkcs11'\nmodule = '/lib/hsm.so'\ntoken = 'baker'\npin_file = 'pin'";
        assert!(keys_of_stopped_node(hsm).contains(&BAKER.to_owned()));
    }
}

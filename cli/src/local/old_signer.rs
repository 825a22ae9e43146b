//! Looks for other signers that serve a key, because two signers with the same key can double sign.
//!
//! An `OldSigner` is an address to probe, and is *named* if the operator passed it with
//! `--old-signer`. A `Program` is a baker or signer among this machine's processes and systemd
//! units.
//!
//! **Invariant:** every command finds signers through [`search`], and only weighs the results
//! differently.

mod probe;

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use node::admin::KeyReports;
use node::config::{Config, KeyLocation, SignerAddress};
use node::keys::device::listeners::{Listener, diagnose_exposure};
use node::keys::secret_files;
use tezos::PublicKeyHash;

use self::probe::Probe;
pub(crate) use self::probe::{NO_KEY, OldSigner};
use super::machine::Machine;
use super::octez::{Program, Survey};
use super::stopping::stop_command;
use super::wallets::{SigningMethod, Wallet};
use crate::ui::Progress;

/// A signer that has, or might have, one of the keys.
pub(crate) enum DetectedSigner<'a> {
    /// It responds with the key at this address.
    ServesKey(OldSigner, PublicKeyHash, Option<&'a Program>),
    /// It has the key in its [wallet](Wallet), and is running or will start again.
    HasKeyInWallet(&'a Program, PublicKeyHash),
    /// It is running or will start again, and its keys can't be read.
    KeysUnreadable(&'a Program),
    /// Something listens at a signer's address, but denies having the keys.
    ListensWithoutKey(OldSigner),
    /// An address gave no clear answer, for this reason.
    UnclearResponse(OldSigner, String),
}

impl<'a> DetectedSigner<'a> {
    pub(crate) const fn program(&self) -> Option<&'a Program> {
        match self {
            Self::ServesKey(_, _, program) => *program,
            Self::HasKeyInWallet(program, _) | Self::KeysUnreadable(program) => Some(*program),
            Self::ListensWithoutKey(_) | Self::UnclearResponse(..) => None,
        }
    }
}

/// The detected signers, as they matter to a node. Each finding says what is wrong and how to fix
/// it.
#[derive(Debug, Default)]
pub(crate) struct Scan {
    /// Signers that serve one of the keys to others, and named signers for which that can't be
    /// ruled out.
    pub(crate) conflicting_signers: Vec<String>,
    /// Signers that have a key and weren't seen serving it, but are running or will start again.
    pub(crate) dormant_signers: Vec<String>,
    /// Listeners that could be signers but don't report any of the keys, signers whose keys are
    /// unknown, and whatever couldn't be inspected.
    pub(crate) possible_signers: Vec<String>,
}

/// What belongs to the local node, and must not be mistaken for an old signer.
pub(crate) struct LocalNode {
    /// Where it serves the signer API.
    listener: Option<SocketAddr>,
    /// The hardware signers that it uses.
    signers: Vec<SignerAddress>,
    /// The keys that its cluster serves, possibly through a load balancer on this machine.
    pub(crate) keys: Vec<PublicKeyHash>,
}

impl LocalNode {
    /// Describes a baker host whose cluster has these keys. It may or may not run a node.
    pub(crate) fn on_baker_host(machine: &Machine, keys: &[PublicKeyHash]) -> Self {
        Self {
            listener: None,
            signers: machine.upstream_signers(),
            keys: keys.to_vec(),
        }
    }

    pub(crate) fn running(config: &Config, reports: &KeyReports) -> Self {
        let enrolled = reports.keys.iter().filter(|key| key.enrolled.is_some());
        Self {
            listener: Some(config.signer.listen),
            signers: reports.signers.clone(),
            keys: enrolled.map(|key| key.public_key_hash).collect(),
        }
    }

    /// Infers the keys from the configuration and the key files. Opening the database instead would
    /// count as a start, and so help a restored disk to pass for a current one.
    pub(crate) fn stopped(config: &Config) -> Self {
        let mut keys = BTreeSet::new();
        let mut has_hidden_keys = false;
        for keystore in &config.keystores {
            match keystore.key_location() {
                KeyLocation::Directory(_) => {
                    keys.extend(
                        secret_files(std::slice::from_ref(keystore)).map(|(key, _path)| key),
                    );
                }
                KeyLocation::Listed(listed) => keys.extend(listed),
                KeyLocation::Hidden => has_hidden_keys = true,
            }
        }

        // If all keys are known, the baker's own may be a manager key that belongs in another
        // signer.
        if has_hidden_keys || keys.is_empty() {
            keys.extend(config.baker);
        }
        Self {
            listener: Some(config.signer.listen),
            signers: config
                .devices()
                .map(|device| device.address.clone())
                .collect(),
            keys: keys.into_iter().collect(),
        }
    }
}

/// Searches the `named` addresses, the signers among `programs`, and the usual signer ports. The
/// signers that the local node itself uses are left out.
///
/// It probes addresses first and reads wallets second, because a response proves that a signer
/// serves the key, whereas a wallet shows only that it could. A named address is always probed,
/// because an unclear answer from it must block the activation.
pub(crate) async fn search<'a>(
    programs: &'a [Program],
    named: &[OldSigner],
    keys: &[PublicKeyHash],
    node: &LocalNode,
) -> Vec<DetectedSigner<'a>> {
    if keys.is_empty() {
        return Vec::new();
    }

    let _progress = Progress::start("Checking for other signers");
    let signers: Vec<&Program> = active_signers(programs, &node.signers).collect();
    let mut detected_signers = probe_addresses(&signers, named, keys, node).await;

    // A signer that didn't serve a key just now can still have one in its wallet.
    for signer in signers {
        if is_detected(&detected_signers, signer) {
            continue;
        }
        let Some(stored) = stored_keys(signer) else {
            detected_signers.push(DetectedSigner::KeysUnreadable(signer));
            continue;
        };
        if let Some(key) = stored.into_iter().find(|key| keys.contains(key)) {
            detected_signers.push(DetectedSigner::HasKeyInWallet(signer, key));
        }
    }
    detected_signers
}

/// Probes the `named` addresses, then those of `signers`, and then the usual signer ports.
async fn probe_addresses<'a>(
    signers: &[&'a Program],
    named: &[OldSigner],
    keys: &[PublicKeyHash],
    node: &LocalNode,
) -> Vec<DetectedSigner<'a>> {
    let mut listeners = Vec::new();
    for &signer in signers {
        for address in addresses_of(signer) {
            listeners.push((address, signer));
        }
    }

    let mut candidates = named.to_vec();
    let discovered = listeners.iter().map(|(address, _)| address.clone());
    for address in discovered.chain(usual_addresses(node.listener)) {
        if !candidates.contains(&address) {
            candidates.push(address);
        }
    }

    let mut detected_signers = Vec::new();
    for address in candidates {
        let owner = owner_of(&address, &listeners).await;
        let is_named = named.contains(&address);
        // One signer can have several addresses, and one finding for it is enough.
        if !is_named && owner.is_some_and(|signer| is_detected(&detected_signers, signer)) {
            continue;
        }

        match address.probe(keys, &node.keys).await {
            Ok(Probe::HasKey(key)) => {
                detected_signers.push(DetectedSigner::ServesKey(address, key, owner))
            }
            Ok(Probe::Harmless) => {}
            // `search` reports a signer without a wallet once, rather than once for each port.
            _ if !is_named && owner.is_some_and(|signer| signer.wallet.is_none()) => {}
            // Its wallet would list a key whose device is unplugged, and `search` reads that next.
            Ok(Probe::LacksKeys) if !is_named && owner.is_some_and(has_listed_keys) => {}
            Ok(Probe::LacksKeys) => {
                detected_signers.push(DetectedSigner::ListensWithoutKey(address))
            }
            Err(reason) => detected_signers.push(DetectedSigner::UnclearResponse(address, reason)),
        }
    }
    detected_signers
}

/// Finds the signer whose listener an address leads to.
async fn owner_of<'a>(
    address: &OldSigner,
    listeners: &[(OldSigner, &'a Program)],
) -> Option<&'a Program> {
    for (listener, signer) in listeners {
        if listener.is_reached_at(address).await {
            return Some(signer);
        }
    }
    None
}

fn has_listed_keys(signer: &Program) -> bool {
    stored_keys(signer).is_some_and(|keys| !keys.is_empty())
}

fn is_detected(detected_signers: &[DetectedSigner<'_>], signer: &Program) -> bool {
    detected_signers
        .iter()
        .filter_map(DetectedSigner::program)
        .any(|sighted| std::ptr::eq(sighted, signer))
}

/// Returns the signers that are running or will start again, apart from the local node's `own`.
pub(crate) fn active_signers<'a>(
    programs: &'a [Program],
    own: &[SignerAddress],
) -> impl Iterator<Item = &'a Program> {
    programs.iter().filter(move |program| {
        let is_active =
            program.pid.is_some() || program.is_enabled || !program.started_by.is_empty();
        !program.is_baker && is_active && !program.is_one_of(own)
    })
}

/// Returns the keys that a program's wallet can sign with, if it has a readable wallet.
pub(crate) fn stored_keys(program: &Program) -> Option<Vec<PublicKeyHash>> {
    let aliases = Wallet::new(program.wallet.clone()?).aliases()?;
    Some(
        aliases
            .iter()
            .filter(|alias| alias.signing_method != SigningMethod::WatchOnly)
            .map(|alias| alias.key)
            .collect(),
    )
}

/// Runs the search for a node. Its own signers are allowed, as long as nobody else can reach them.
pub(crate) async fn scan(named: &[OldSigner], keys: &[PublicKeyHash], node: &LocalNode) -> Scan {
    if keys.is_empty() {
        return Scan::default();
    }

    let survey = Survey::visible();
    let mut scan = Scan::from_detected(&search(&survey.programs, named, keys, node).await, named);
    scan.possible_signers.extend(
        survey
            .gaps
            .iter()
            .chain(&survey.unidentified_signers)
            .chain(&survey.unlisted)
            .map(ToString::to_string),
    );
    let exposed = node.signers.iter().filter_map(diagnose_exposure);
    scan.conflicting_signers.splice(
        ..0,
        exposed.map(|exposure| format!("{}. {}", exposure.problem, exposure.advice)),
    );
    scan
}

impl Scan {
    /// Separates the findings that block an activation from those that only deserve a warning.
    ///
    /// An unclear answer blocks only at a named address, where the operator has told us that there
    /// was a signer. At an address that we guessed, it could come from any program.
    pub(crate) fn from_detected(
        detected_signers: &[DetectedSigner<'_>],
        named: &[OldSigner],
    ) -> Self {
        let mut conflicting_signers = Vec::new();
        let mut dormant_signers = Vec::new();
        let mut possible_signers = Vec::new();
        for detected in detected_signers {
            match detected {
                DetectedSigner::ServesKey(address, key, signer) => {
                    conflicting_signers.push(still_serving(address, *key, *signer));
                }
                DetectedSigner::UnclearResponse(address, reason) if named.contains(address) => {
                    conflicting_signers.push(format!(
                        "cannot tell whether the old signer is stopped: {address} {reason}. \
                         Correct the address or stop that signer. If you are sure that it is \
                         stopped, omit `--old-signer`"
                    ));
                }
                DetectedSigner::UnclearResponse(address, reason) => {
                    possible_signers.push(format!(
                        "{address} {reason}; if that is your old signer, stop it"
                    ));
                }
                DetectedSigner::ListensWithoutKey(address) => possible_signers.push(format!(
                    "something is listening at {address} but did not report the key. If it is a \
                     signer whose device is unplugged, stop it"
                )),
                DetectedSigner::HasKeyInWallet(signer, key) => {
                    let how = match stop_command(signer) {
                        Ok(command) => format!(". To do so, run `{}`", command.text()),
                        Err(_) => String::new(),
                    };
                    dormant_signers.push(format!(
                        "the signer {} has {key}, and has not been stopped permanently{how}",
                        signer.name()
                    ));
                }
                // It may only be hiding the key behind TLS or authentication.
                DetectedSigner::KeysUnreadable(signer) if signer.pid.is_some() => possible_signers
                    .push(format!(
                        "the signer {} is running, but did not report the key; if that is your old \
                     signer, stop it",
                        signer.name()
                    )),
                DetectedSigner::KeysUnreadable(signer) => possible_signers.push(format!(
                    "the signer {} will start again; if that is your old signer, see \
                     `quorate connect --show`",
                    signer.name()
                )),
            }
        }
        Self {
            conflicting_signers,
            dormant_signers,
            possible_signers,
        }
    }
}

/// Returns where a running signer listens. Signatory's address isn't on its command line, so we
/// look at its sockets.
fn addresses_of(signer: &Program) -> Vec<OldSigner> {
    let Some(pid) = signer.pid else {
        return Vec::new();
    };
    match signer
        .address
        .as_ref()
        .and_then(|address| address.parse().ok())
    {
        Some(address) => vec![address],
        None => Listener::for_process(pid)
            .filter_map(|listener| listener.address.to_string().parse().ok())
            .collect(),
    }
}

fn still_serving(address: &OldSigner, key: PublicKeyHash, signer: Option<&Program>) -> String {
    let how = match signer.map(stop_command) {
        Some(Ok(command)) => format!(" with `{}`, then", command.text()),
        Some(Err(advice)) => format!(". {advice} Then"),
        None => ", then".to_owned(),
    };
    format!(
        "another signer at {address} is still serving {key}. Two signers with the same key can \
         double sign and get you slashed. Stop it permanently{how} try again"
    )
}

/// Returns the addresses on this machine at which signers usually listen.
fn usual_addresses(own_listener: Option<SocketAddr>) -> Vec<OldSigner> {
    let ports = SignerAddress::COMMON_SIGNER_PORTS;
    let mut addresses = Vec::new();
    for port in ports {
        addresses.push(SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        addresses.push(SocketAddr::from((Ipv6Addr::LOCALHOST, port)));
    }

    // A signer for a baker on another machine may not listen on loopback at all.
    for Listener { address, .. } in Listener::all() {
        if ports.contains(&address.port())
            && !address.ip().is_loopback()
            && !address.ip().is_unspecified()
        {
            addresses.push(address);
        }
    }

    addresses.retain(|address| Some(*address) != own_listener);
    addresses
        .iter()
        .filter_map(|address| address.to_string().parse().ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::*;

    const BAKER: &str = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";

    /// Returns the keys of a stopped node that has one key file, plus the keystores in
    /// `extra_settings`.
    fn keys_of_stopped_node(extra_settings: &str) -> Vec<String> {
        let dir = tempfile::tempdir().unwrap();
        let keys = dir.path().join("data/keys");
        fs::create_dir_all(&keys).unwrap();
        File::create(keys.join(NO_KEY)).unwrap();

        let settings = format!(
            "data_dir = 'data'\nbaker = '{BAKER}'\noctez_node = 'http://127.0.0.1:8732'\n\
             peers.listen = '127.0.0.1:7101'\n\
             [[keystore]]\nbackend = 'file'\npassword_file = 'password'\n{extra_settings}"
        );
        let config = Config::parse(&settings, &dir.path().join("node.toml")).unwrap();
        LocalNode::stopped(&config)
            .keys
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    #[test]
    fn a_stopped_node_counts_the_baker_key_only_if_an_hsm_could_hold_it_r42() {
        assert_eq!(keys_of_stopped_node(""), [NO_KEY]);

        let hsm = "[[keystore]]\nbackend = 'pkcs11'\nmodule = '/lib/hsm.so'\n\
                   token = 'baker'\npin_file = 'pin'";
        assert!(keys_of_stopped_node(hsm).contains(&BAKER.to_owned()));
    }
}

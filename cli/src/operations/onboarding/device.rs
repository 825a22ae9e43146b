//! Finds the signer of a device on this machine, and connects the node to it. A machine without one only votes.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use futures_util::future::join_all;
use node::config::SignerAddress;
use node::exit::ExitError;
use node::keys::device::Wire as _;
use node::keys::device::listeners::Listener;
use node::keys::secret_files;
use tezos::PublicKeyHash;
use tokio::time::timeout;
use toml_edit::{Array, Table};

use crate::Result;
use crate::local::machine::Machine;
use crate::local::network::address_towards;
use crate::local::octez::Program;
use crate::local::process::Process;
use crate::local::{node_toml, runtime, user};
use crate::operations::check::devices::check_new;
use crate::operations::key::enrolled;
use crate::operations::settings;
use crate::ui::Prompt;
use crate::ui::prompt::{self, remark};

/// How long a signer may take for a public key. In the wrong protocol, it may never answer.
const PATIENCE: Duration = Duration::from_secs(5);

/// The value of `--signer`.
#[derive(Clone, Debug)]
pub(crate) enum SignerChoice {
    At(SignerAddress),
    VotesOnly,
}

impl FromStr for SignerChoice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if tezos::typed::trim(text).eq_ignore_ascii_case("none") {
            return Ok(Self::VotesOnly);
        }
        let address: SignerAddress = text.parse()?;
        address.check_port().map(|()| Self::At(address))
    }
}

impl SignerChoice {
    /// Applies it to a node whose cluster has these keys in devices.
    pub(crate) async fn apply(
        &self,
        machine: &Machine,
        keys: &[PublicKeyHash],
        prompt: Prompt,
    ) -> Result<()> {
        match self {
            Self::At(address) => connect(machine, address, keys, prompt).await,
            Self::VotesOnly => vote_only(machine, prompt).await,
        }
    }

    /// Applies it to a node with enrolled keys.
    pub(crate) async fn apply_later(&self, machine: &Machine, prompt: Prompt) -> Result<()> {
        let (status, (mut keys, _)) = (machine.status().await?, enrolled::enabled(machine).await?);
        // The nodes with devices may be lost.
        if keys.iter().any(|key| status.is_in_device(key)) {
            keys.retain(|key| status.is_in_device(key));
        }
        self.apply(machine, &keys, prompt).await
    }
}

/// Returns the addresses at which a signer may listen. Other programs are not asked.
fn candidates(machine: &Machine) -> BTreeSet<SignerAddress> {
    // We only suggest these addresses, so a promising name is reason enough to try a process.
    let signers =
        Process::all().filter(|process| process.name().is_some_and(|name| name.contains("sign")));
    let named = signers.flat_map(|process| Listener::of(process.0));
    let is_usual = |port| port == SignerAddress::PORT || SignerAddress::USUAL_PORTS.contains(&port);
    let listeners = named.chain(
        Listener::all()
            .into_iter()
            .filter(|it| is_usual(it.address.port())),
    );
    let sockets = listeners.filter_map(|Listener { address, .. }| match address.ip() {
        ip if ip.is_unspecified() || ip == Ipv4Addr::LOCALHOST => {
            Some(SocketAddr::from((Ipv4Addr::LOCALHOST, address.port())))
        }
        ip => (ip.is_ipv6() && ip.is_loopback()).then_some(address),
    });
    let ports = sockets.flat_map(|it| [SignerAddress::Http(it), SignerAddress::Tcp(it)]);
    let programs = Program::all()
        .into_iter()
        .filter_map(|it| it.address()?.parse().ok());
    ports.chain(programs).chain(machine.signers()).collect()
}

/// Returns the signers that know a key. It asks as the user of the node, because a firewall may let in no other.
fn having(
    machine: &Machine,
    signers: &BTreeSet<SignerAddress>,
    key: PublicKeyHash,
) -> Result<Vec<SignerAddress>> {
    user::on_own_thread(|| {
        user::become_owner(&machine.config()?)?;
        let has = async |signer: &SignerAddress| {
            timeout(PATIENCE, signer.public_key(key))
                .await
                .ok()?
                .ok()
                .map(|_| signer.clone())
        };
        Ok(runtime()?
            .block_on(join_all(signers.iter().map(has)))
            .into_iter()
            .flatten()
            .collect())
    })
}

/// Returns a signer of this machine that knows a key, if possible one that is not at a usual port.
pub(crate) fn find(machine: &Machine, key: PublicKeyHash) -> Result<Option<SignerAddress>> {
    Ok(having(machine, &candidates(machine), key)?
        .into_iter()
        .min_by_key(|it| it.check_port().is_err()))
}

/// Asks whether the first key is in a device, and connects to its signer. Returns whether it has.
pub(crate) async fn ask(machine: &Machine, question: &str, keys: &[PublicKeyHash]) -> Result<bool> {
    let Some(key) = keys.first() else {
        return Ok(false);
    };
    if !Prompt::in_person().agrees(question)? {
        return Ok(false);
    }
    // Only after the yes, because such a device shows a dialog for a key that it lacks.
    let has_cable = matches!(address_towards(SignerAddress::CABLE), Some(IpAddr::V4(own)) if own.is_link_local());
    let cable = BTreeSet::from_iter(has_cable.then_some(SignerAddress::Tcp(SignerAddress::CABLE)));
    let found = match find(machine, *key)? {
        Some(found) if found.check_port().is_ok() => Some(found),
        other => having(machine, &cable, *key)?.pop().or(other),
    };
    remark(&match found.as_ref().map(|it| (it, it.check_port())) {
        Some((address, Ok(()))) => format!("The signer at {address} knows it."),
        Some((address, Err(why))) => {
            format!(
                "{address} answers with it. If that is the signer of the device, and no load balancer:\n{why}."
            )
        }
        None => {
            "No signer here has it. Start one as /usr/share/doc/quorate/devices.md says.".to_owned()
        }
    });
    let usual = SignerAddress::Http((Ipv4Addr::LOCALHOST, SignerAddress::PORT).into());
    let default = Some(
        found
            .filter(|it| it.check_port().is_ok())
            .unwrap_or(usual)
            .to_string(),
    );
    let check = async |text: &str| match text.parse().map_err(ExitError::failed)? {
        SignerChoice::At(address) => connect(machine, &address, keys, Prompt::in_person())
            .await
            .map(|()| true),
        SignerChoice::VotesOnly => Ok(false),
    };
    prompt::ask(
        "Address of its signer (or none)",
        default,
        "--signer ADDRESS",
        check,
    )
    .await
}

/// Adds a signer to `node.toml`, if it passes its checks. It gets those of the keys that it knows, and must know one.
pub(crate) async fn connect(
    machine: &Machine,
    address: &SignerAddress,
    keys: &[PublicKeyHash],
    prompt: Prompt,
) -> Result<()> {
    check_new(machine, address)?;
    let (config, mut new) = (machine.config()?, Vec::new());
    for key in keys {
        match config.devices().find(|device| device.keys.contains(key)) {
            None => new.push(*key),
            Some(device) if device.address == *address => {}
            Some(device) => {
                let (other, file) = (&device.address, machine.file.display());
                return Err(ExitError::failed(format!(
                    "this node asks {other} for {key}.\nIf that signer has moved, change `address` in {file}, and restart the node."
                )));
            }
        }
    }
    let signer = BTreeSet::from([address.clone()]);
    let (known, unknown): (Vec<_>, Vec<_>) = new
        .iter()
        .partition(|key| having(machine, &signer, **key).is_ok_and(|found| !found.is_empty()));
    if known.is_empty() {
        return unknown.first().map_or(Ok(()), |key: &PublicKeyHash| {
            Err(ExitError::failed(format!(
                "no signer at {address} answers with {key}.\nStart it, unlock its device, and check the protocol: http:// or tcp://.\n\
                 The user of the node must be allowed to ask it."
            )))
        });
    }
    unknown.iter().for_each(|key| {
        remark(&format!(
            "It does not answer with {key}, so this node will not ask it for that key."
        ))
    });
    settings::check_spare(&machine.status().await?, prompt)?;

    let mut keystore = Table::from_iter([("backend", "signer"), ("address", &address.to_string())]);
    let keys = Array::from_iter(known.iter().map(ToString::to_string));
    keystore.insert("keys", keys.into());
    settings::try_keystore(machine, keystore).await?;
    remark("It passes its check. Let nothing else ask it: devices.md has a firewall rule.");
    Ok(())
}

/// Removes the empty keystore that `setup` or `join` has written.
async fn vote_only(machine: &Machine, prompt: Prompt) -> Result<()> {
    let config = machine.config()?;
    if !config.keystores.is_empty() {
        let is_ours = settings::has_only_default_keystore(machine)?;
        if !is_ours || secret_files(&config.keystores).next().is_some() {
            return Err(ExitError::failed(format!(
                "this node may have keys. If it should only vote, remove each [[keystore]]\nfrom {}, and restart it.",
                machine.file.display()
            )));
        }
        settings::check_spare(&machine.status().await?, prompt)?;
        settings::edit(machine, node_toml::remove_keystores)?;
        machine.restart().await?;
    }
    remark("This machine only votes.");
    Ok(())
}

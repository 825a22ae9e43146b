//! Connects the node to a hardware signer, or makes it a voting-only node if it has none.
//!
//! The node doesn't talk to a device directly. It uses an upstream signer on the same machine, such
//! as octez-signer or Signatory, which this module finds and adds to `node.toml`.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use futures_util::future::join_all;
use node::config::SignerAddress;
use node::exit::ExitError;
use node::keys::device::UpstreamTransport as _;
use node::keys::device::listeners::Listener;
use node::keys::secret_files;
use status::manual;
use tezos::PublicKeyHash;
use tokio::time::timeout;
use toml_edit::{Array, Table};

use crate::Result;
use crate::local::machine::Machine;
use crate::local::network::address_towards;
use crate::local::octez::Survey;
use crate::local::process::Process;
use crate::local::{node_toml, runtime, user};
use crate::operations::check::devices::check_new;
use crate::operations::config::{reconfigure, settings};
use crate::operations::key::enrolled;
use crate::ui::prompt::{self, remark};
use crate::ui::{Progress, Prompt};

/// A signer may never respond if we have guessed the wrong protocol.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The value of `--signer`.
#[derive(Clone, Debug)]
pub(crate) enum SignerChoice {
    Upstream(SignerAddress),
    VotingOnly,
}

impl SignerChoice {
    /// Configures the node, given the keys that its cluster keeps in devices.
    pub(crate) async fn apply(
        &self,
        machine: &Machine,
        keys: &[PublicKeyHash],
        prompt: Prompt,
    ) -> Result<()> {
        match self {
            Self::Upstream(address) => connect(machine, address, keys, prompt).await,
            Self::VotingOnly => make_voting_only(machine, prompt).await,
        }
    }

    pub(crate) async fn apply_to_enrolled_keys(
        &self,
        machine: &Machine,
        prompt: Prompt,
    ) -> Result<()> {
        let status = machine.status().await?;
        let mut keys = enrolled::enabled(machine).await?;

        // If no node reports a device, those that had one may be lost, so we try every key.
        if keys.iter().any(|key| status.is_in_device(key)) {
            keys.retain(|key| status.is_in_device(key));
        }
        self.apply(machine, &keys, prompt).await
    }
}

impl FromStr for SignerChoice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if tezos::user_input::trim(text).eq_ignore_ascii_case("none") {
            return Ok(Self::VotingOnly);
        }

        let address: SignerAddress = text.parse()?;
        address.check_port()?;
        Ok(Self::Upstream(address))
    }
}

/// Asks whether the first of `keys` is in a device, and returns whether a signer was connected.
pub(crate) async fn offer(
    machine: &Machine,
    question: &str,
    keys: &[PublicKeyHash],
) -> Result<bool> {
    let Some(key) = keys.first() else {
        return Ok(false);
    };
    if !Prompt::interactive_only().ask_yes_no(question)? {
        return Ok(false);
    }

    let default = suggest_signer(machine, *key)?.to_string();
    let check = async |text: &str| {
        let SignerChoice::Upstream(address) = text.parse().map_err(ExitError::failed)? else {
            return Ok(false);
        };
        connect(machine, &address, keys, Prompt::interactive_only()).await?;
        Ok(true)
    };
    prompt::ask(
        "Signer address (or none)",
        Some(default),
        "--signer ADDRESS",
        check,
    )
    .await
}

/// Reports which signer has the key, and returns the address to offer as the default.
fn suggest_signer(machine: &Machine, key: PublicKeyHash) -> Result<SignerAddress> {
    let mut found = find(machine, key)?;

    // A device on a USB network link shows a dialog when it's asked for a key that it lacks. That
    // is why `find` leaves it out, and we probe it only once the operator has said there is one.
    let is_usable = found
        .as_ref()
        .is_some_and(|signer| signer.check_port().is_ok());
    if !is_usable && has_usb_link() {
        let device = BTreeSet::from([SignerAddress::Tcp(SignerAddress::USB_LINK_ADDRESS)]);
        found = signers_with_key(machine, &device, key)?.pop().or(found);
    }

    let recommended =
        SignerAddress::Http((Ipv4Addr::LOCALHOST, SignerAddress::RECOMMENDED_PORT).into());
    let Some(address) = found else {
        remark(&format!(
            "No signer on this machine has the key.\n\
             To start one, see {}.",
            manual::page("hardware-signers")
        ));
        return Ok(recommended);
    };
    if let Err(problem) = address.check_port() {
        remark(&format!(
            "Found the key at {address}. If that is the device's signer rather than a load \
             balancer, it needs another port:\n{problem}."
        ));
        return Ok(recommended);
    }

    remark(&format!("Found the key at {address}."));
    Ok(address)
}

fn has_usb_link() -> bool {
    let source = address_towards(SignerAddress::USB_LINK_ADDRESS);
    matches!(source, Some(IpAddr::V4(ip)) if ip.is_link_local())
}

/// Finds a local signer that has the key, preferring one on a port that the node accepts.
pub(super) fn find(machine: &Machine, key: PublicKeyHash) -> Result<Option<SignerAddress>> {
    let signers = signers_with_key(machine, &candidates(machine), key)?;
    Ok(signers
        .into_iter()
        .min_by_key(|signer| signer.check_port().is_err()))
}

/// Returns the addresses where a signer is likely to be, so that we don't probe unrelated programs.
fn candidates(machine: &Machine) -> BTreeSet<SignerAddress> {
    // We only suggest these addresses, so a promising name is reason enough to try a process.
    let by_name = Process::all()
        .filter(|process| process.name().is_some_and(|name| name.contains("sign")))
        .flat_map(|process| Listener::for_process(process.pid));
    let by_port = Listener::all().into_iter().filter(|listener| {
        let port = listener.address.port();
        port == SignerAddress::RECOMMENDED_PORT
            || SignerAddress::COMMON_SIGNER_PORTS.contains(&port)
    });
    let from_arguments = Survey::visible()
        .programs
        .into_iter()
        .filter_map(|program| program.address?.parse().ok());

    by_name
        .chain(by_port)
        .filter_map(|listener| loopback_address(listener.address))
        .flat_map(|socket| [SignerAddress::Http(socket), SignerAddress::Tcp(socket)])
        .chain(from_arguments)
        .chain(machine.upstream_signers())
        .collect()
}

/// Returns the address at which a listener can be reached through localhost, if any.
fn loopback_address(listen: SocketAddr) -> Option<SocketAddr> {
    let ip = listen.ip();
    if ip.is_unspecified() || ip == Ipv4Addr::LOCALHOST {
        Some((Ipv4Addr::LOCALHOST, listen.port()).into())
    } else if ip.is_ipv6() && ip.is_loopback() {
        Some(listen)
    } else {
        None
    }
}

/// Probes the signers as the node's user, because a firewall may reject every other user.
fn signers_with_key(
    machine: &Machine,
    signers: &BTreeSet<SignerAddress>,
    key: PublicKeyHash,
) -> Result<Vec<SignerAddress>> {
    let _progress = Progress::start("Looking for a hardware signer");
    user::on_own_thread(|| {
        user::become_owner(&machine.config()?)?;

        let probes = signers.iter().map(async |signer| {
            match timeout(PROBE_TIMEOUT, signer.public_key(key)).await {
                Ok(Ok(_)) => Some(signer.clone()),
                Ok(Err(_)) | Err(_) => None,
            }
        });
        let found = runtime()?.block_on(join_all(probes));
        Ok(found.into_iter().flatten().collect())
    })
}

/// Adds a signer to `node.toml` for those of the `keys` that it has, which must be at least one.
pub(super) async fn connect(
    machine: &Machine,
    address: &SignerAddress,
    keys: &[PublicKeyHash],
    prompt: Prompt,
) -> Result<()> {
    check_new(machine, address)?;
    let new_keys = unconfigured_keys(machine, address, keys)?;
    let Some(first_key) = new_keys.first() else {
        return Ok(());
    };

    let signer = BTreeSet::from([address.clone()]);
    let (available, missing): (Vec<&PublicKeyHash>, Vec<_>) = new_keys.iter().partition(|key| {
        signers_with_key(machine, &signer, **key).is_ok_and(|found| !found.is_empty())
    });
    if available.is_empty() {
        return Err(ExitError::failed(format!(
            "cannot find {first_key} at {address}.\n\
             Start the signer, unlock its device, and check the protocol (http or tcp).\n\
             The node's user must be allowed to connect to it."
        )));
    }
    for key in missing {
        remark(&format!("Skipping {key}, which this signer lacks."));
    }
    reconfigure::confirm_restart(&machine.status().await?, prompt)?;

    let mut keystore = Table::from_iter([("backend", "signer"), ("address", &address.to_string())]);
    let keys = Array::from_iter(available.iter().map(ToString::to_string));
    keystore.insert("keys", keys.into());
    reconfigure::add_keystore(machine, keystore).await?;

    remark(&format!(
        "Connected to the signer. Any other client could use it to double sign.\n\
         See {} for a firewall rule that admits only Quorate.",
        manual::page("hardware-signers")
    ));
    Ok(())
}

/// Returns the keys that have no signer in `node.toml` yet. Fails if one has a different signer.
fn unconfigured_keys(
    machine: &Machine,
    address: &SignerAddress,
    keys: &[PublicKeyHash],
) -> Result<Vec<PublicKeyHash>> {
    let config = machine.config()?;
    let mut unconfigured = Vec::new();
    for key in keys {
        let Some(device) = config.devices().find(|device| device.keys.contains(key)) else {
            unconfigured.push(*key);
            continue;
        };

        if device.address != *address {
            return Err(ExitError::failed(format!(
                "this node already uses {} for {key}.\n\
                 If that signer has moved, change `address` in {}, and restart the node.",
                device.address,
                machine.config_file.display()
            )));
        }
    }
    Ok(unconfigured)
}

/// Checks that the node can become voting-only without losing access to a key.
pub(crate) fn check_has_no_keys(machine: &Machine) -> Result<()> {
    let keystores = machine.config()?.keystores;
    if keystores.is_empty() {
        return Ok(());
    }

    let is_default = settings::has_only_default_keystore(machine)?;
    if !is_default || secret_files(&keystores).next().is_some() {
        return Err(ExitError::failed(format!(
            "this node may have keys. To make it a voting-only node anyway, remove each \
             [[keystore]] from {}, and restart it. Any key files will stay on its disk; see {}.",
            machine.config_file.display(),
            manual::page("voting-only-node")
        )));
    }
    Ok(())
}

/// Removes the empty keystore that `setup` or `join` created.
pub(crate) async fn make_voting_only(machine: &Machine, prompt: Prompt) -> Result<()> {
    check_has_no_keys(machine)?;
    if !machine.config()?.keystores.is_empty() {
        reconfigure::confirm_restart(&machine.status().await?, prompt)?;
        settings::edit(machine, node_toml::remove_keystores)?;
        machine.restart().await?;
    }

    remark("This is a voting-only node.");
    Ok(())
}

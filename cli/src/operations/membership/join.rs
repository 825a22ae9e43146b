//! Creates this machine's node, and introduces it to the node that invited it.
//!
//! Joining takes two requests to the inviter. The first fetches the cluster's members and settings,
//! from which we create the node. The second registers that node's fingerprint. The inviter adds it
//! to the cluster once all new nodes have registered and the operator has confirmed them.

mod inherit;
mod inviter;
mod old_node;

use std::net::{IpAddr, SocketAddr, TcpListener};

use node::cluster::MemberSpec;
use node::exit::ExitError;
use node::peers::invitation::{JoinRequest, JoinResponse, JoiningNode};
use raft_store::replica::system_clock;
use rules::names::{Address, NodeName, PEERS_PORT, Version};
use status::phrasing::duration;
use status::{Status, manual};
use tokio::time::sleep;

use self::inviter::InviterClient;
use super::invite::wait::ADD_TIMEOUT;
use crate::Result;
use crate::local::machine::Machine;
use crate::operations::arrival::{Arrival, STATUS_INTERVAL};
use crate::operations::config::host::{self, HostOptions};
use crate::operations::config::reconfigure;
use crate::operations::next_steps;
use crate::operations::onboarding::device::{self, SignerChoice};
use crate::operations::onboarding::hsm;
use crate::recovery::backups;
use crate::ui::{Prompt, Style, Text, output, prompt};

const CLOCK_SKEW_MAX_S: u64 = 10;

/// The join command as it was pasted, and the choices for this machine.
pub(crate) struct Join {
    /// The inviter's address and the invitation code.
    pub(crate) pasted: String,
    pub(crate) host: HostOptions,
    pub(crate) signer: Option<SignerChoice>,
    pub(crate) prompt: Prompt,
}

/// How this machine presents itself to the inviter.
struct Endpoint {
    advertised: Address,
    listen: SocketAddr,
    preferred_name: Option<NodeName>,
}

impl Join {
    pub(crate) async fn run(&self, machine: &Machine) -> Result<()> {
        self.join(machine).await?;
        next_steps::show_status_page(machine)
    }

    /// Retiring this machine's previous node can't be undone, so `create_node` runs only once the
    /// inviter has accepted the code and the checks have passed. Registering comes last, because it
    /// lets the inviter add the node, and setting up a keystore can restart it.
    ///
    /// A repeated command must not retire the node that the first one created. We recognize that
    /// node by its registration while the invitation is valid, and by its membership afterward.
    async fn join(&self, machine: &Machine) -> Result<()> {
        let inviter = InviterClient::parse(&self.pasted)?;
        let source_ip = inviter.source_ip().await?;
        let ip = self.host.address.unwrap_or(source_ip);

        // This machine may already run a node, in the inviter's cluster or in another one.
        let mut status = machine.status().await.ok();
        let is_member = match &status {
            Some(status) => old_node::is_peer_of(status, &inviter.address).await,
            None => false,
        };
        if !is_member && machine.config_file.exists() {
            if let Some(status) = &status {
                old_node::check_can_leave(machine, status).await?;
            }
            let has_moved = reconfigure::update_address(machine, &self.host, self.prompt).await?;
            if has_moved {
                // Changing the address has stopped the node.
                status = None;
            }
        }

        // The inviter connects back to test the firewall, so something must be listening. If the
        // port is taken, that is this machine's existing node, which serves just as well.
        let endpoint = self.endpoint(machine, &inviter.address, ip)?;
        let listener = TcpListener::bind(endpoint.listen);
        let request = JoinRequest::Ask {
            address: endpoint.advertised.clone(),
            name: endpoint.preferred_name,
        };
        let result = inviter.send(&endpoint.advertised, request).await;
        drop(listener);

        let response = match (result, &status) {
            (Ok(response), _) => response,
            // Repeating a successful join isn't an error, although the code is no longer valid.
            (Err(_), Some(status)) if is_member => {
                show_already_joined(status.own_name());
                return Ok(());
            }
            (Err(error), _) => return Err(error),
        };
        check_version(&response.host, &response.version)?;
        check_clock(&response.host, response.now_s, system_clock()().as_secs())?;

        if let Some(status) = &status
            && let Some(registered) = find_registration(status, &response)
        {
            show_already_joined(&registered.name);
            return finish(machine, &response).await;
        }

        self.check_signer_choice(machine, &response)?;
        self.prepare_config(machine, &response, &inviter.address, ip)
            .await?;
        self.create_node(machine, &response).await?;
        self.connect_keystores(machine, &response).await?;

        let response = register(machine, &inviter, &endpoint.advertised, response.name).await?;
        finish(machine, &response).await
    }

    fn endpoint(&self, machine: &Machine, inviter: &Address, ip: IpAddr) -> Result<Endpoint> {
        if machine.config_file.exists() {
            let config = machine.config()?;
            return Ok(Endpoint {
                advertised: config.peers_address,
                listen: config.peers_listen,
                preferred_name: self.host.name.clone().or(config.name),
            });
        }

        if inviter.ip() == Some(ip) && inviter.port() == PEERS_PORT {
            return Err(ExitError::failed(format!(
                "cannot reach the first node at {ip}, because that is this machine's own address.\n\
                 On the first node, run `quorate setup --address IP` with an address that this \
                 machine can reach."
            )));
        }
        host::check_address(ip)?;

        let listen = SocketAddr::new(ip, PEERS_PORT);
        Ok(Endpoint {
            advertised: listen.into(),
            listen,
            preferred_name: self.host.preferred_name(),
        })
    }

    /// Returns the value of `--signer`, or else the role that this node inherits.
    fn signer(&self, response: &JoinResponse) -> Option<SignerChoice> {
        let inherited = response
            .replaces_voting_only
            .then_some(SignerChoice::VotingOnly);
        self.signer.clone().or(inherited)
    }

    fn must_ask_about_device(&self, machine: &Machine, response: &JoinResponse) -> bool {
        !response.device_keys.is_empty()
            && self.signer(response).is_none()
            && machine.upstream_signers().is_empty()
    }

    fn check_signer_choice(&self, machine: &Machine, response: &JoinResponse) -> Result<()> {
        if response.replaces_voting_only && self.signer.is_none() {
            output::paragraph("This machine replaces a voting-only node, so it receives no keys.");
        }
        if matches!(self.signer(response), Some(SignerChoice::VotingOnly))
            && machine.config_file.exists()
        {
            device::check_has_no_keys(machine)?;
        }

        if self.must_ask_about_device(machine, response) && !prompt::has_terminal() {
            return Err(prompt::missing_options_error(
                "--signer ADDRESS, or --signer none if this machine has no device",
            ));
        }

        if response.device_keys.is_empty() && matches!(self.signer, Some(SignerChoice::Upstream(_)))
        {
            return Err(ExitError::failed(format!(
                "{} reports no keys in hardware signers. Join without --signer, and once the keys \
                 are enrolled, run `quorate setup --signer ADDRESS` on this machine.",
                response.host
            )));
        }
        Ok(())
    }

    /// Writes `node.toml` or checks an existing one. Only a voting-only node can do without the
    /// inviter's `octez_node`.
    async fn prepare_config(
        &self,
        machine: &Machine,
        response: &JoinResponse,
        inviter: &Address,
        ip: IpAddr,
    ) -> Result<()> {
        let is_voting_only = matches!(self.signer(response), Some(SignerChoice::VotingOnly));
        if machine.config_file.exists() {
            let gets_device =
                self.signer.is_some() || self.must_ask_about_device(machine, response);
            if is_voting_only || (machine.config()?.keystores.is_empty() && !gets_device) {
                return Ok(());
            }
            return inherit::check_octez_node(machine, response);
        }

        let octez_node = match inherit::octez_node(response, inviter).await {
            Err(_) if is_voting_only => None,
            found => found?,
        };
        inherit::write_config(machine, response, octez_node.as_ref(), ip)
    }

    async fn create_node(&self, machine: &Machine, response: &JoinResponse) -> Result<()> {
        old_node::confirm_retiring(machine, response, self.prompt).await?;

        let needs_rename = match machine.config()?.name {
            Some(name) => name != response.name,
            None => self.host.name.is_some(),
        };
        if needs_rename {
            output::paragraph(&format!("This node will be named {}.", response.name));
            reconfigure::set(machine, "name", &response.name, self.prompt)?;
        }
        inherit::warn_about_settings(&machine.config()?, response).await;

        if let Some(old_dir) = machine.create(&response.members).await? {
            next_steps::show_retired_node(&old_dir);
        }
        Ok(())
    }

    /// Prepares for the keys that can't simply be copied: those in devices, shares and HSMs.
    async fn connect_keystores(&self, machine: &Machine, response: &JoinResponse) -> Result<()> {
        let device_keys: Vec<_> = response.device_keys.iter().copied().collect();
        if let Some(choice) = self.signer(response) {
            choice
                .apply(machine, &device_keys, Prompt::AssumeYes)
                .await?;
        } else if self.must_ask_about_device(machine, response) {
            let question = "This cluster uses hardware signers. A node without one can vote but \
                            not sign.\nIs the key in a device on this machine?";
            let has_device = device::offer(machine, question, &device_keys).await?;
            if !has_device {
                device::make_voting_only(machine, Prompt::AssumeYes).await?;
            }
        }

        if response.has_shares {
            output::paragraph(&format!(
                "{} uses a threshold key. This node needs its own share from a new split; see {}.",
                response.host,
                manual::section("threshold-signing", "Replace a node")
            ));
        }

        if response.has_hsm && prompt::has_terminal() && !machine.config()?.keystores.is_empty() {
            output::paragraph(&format!(
                "{} signs with an HSM. Its PIN is never sent to other nodes.",
                response.host
            ));
            let has_hsm = hsm::offer(machine).await?;
            if !has_hsm {
                output::paragraph(
                    "This node will vote, but cannot sign with the keys in that HSM.",
                );
            }
        }
        Ok(())
    }
}

fn check_version(inviter: &str, version: &Version) -> Result<()> {
    let own = Version::current();
    if own != *version {
        return Err(ExitError::failed(format!(
            "this is Quorate {own}, but a new node must run the same version as its inviter. \
             Install {version}, as on {inviter}."
        )));
    }
    Ok(())
}

fn check_clock(inviter: &str, remote_s: u64, local_s: u64) -> Result<()> {
    let skew_s = local_s.abs_diff(remote_s);
    if skew_s > CLOCK_SKEW_MAX_S {
        return Err(ExitError::failed(format!(
            "the clocks on this machine and {inviter} differ by {}. On both, run: timedatectl \
             set-ntp true",
            duration(skew_s)
        )));
    }
    Ok(())
}

/// Finds the running node among those that have already used the invitation.
fn find_registration<'a>(status: &Status, response: &'a JoinResponse) -> Option<&'a JoiningNode> {
    let member = status.member.parse::<MemberSpec>().ok()?.member();
    response
        .guests
        .iter()
        .find(|new_node| new_node.member == member)
}

fn show_already_joined(name: &str) {
    output::paragraph(&format!(
        "This machine has already joined as {name}. Nothing was changed."
    ));
}

/// Claims one of the invitation's slots for the node that is now running.
async fn register(
    machine: &Machine,
    inviter: &InviterClient,
    own_address: &Address,
    name: NodeName,
) -> Result<JoinResponse> {
    let status = machine.admin_client()?.status().await?;
    let spec: MemberSpec = status.member.parse().map_err(ExitError::failed)?;
    let new_node = JoiningNode {
        name,
        member: spec.member(),
        is_voting_only: machine.config()?.keystores.is_empty(),
        is_role_unknown: false,
    };

    let response = inviter
        .send(own_address, JoinRequest::Arrive(new_node.clone()))
        .await?;
    output::eprint(&Text::new(
        Style::Success,
        format!("Connected to {} as {}.", response.host, new_node.describe()),
    ));
    Ok(response)
}

/// Shows the operator's next step. If there is none, waits until the cluster is ready, so that a
/// script can use it as soon as the last `join` returns.
async fn finish(machine: &Machine, response: &JoinResponse) -> Result<()> {
    next_steps::show_withheld_keys(&response.guests);
    if response.missing > 0 {
        let ordinal = if response.members.len() == 1 {
            "third"
        } else {
            "next"
        };
        output::paragraph(&format!(
            "Now run the same command on the {ordinal} machine."
        ));
        return Ok(());
    }
    if !response.is_confirmed {
        output::paragraph(&format!("Now return to {} to confirm.", response.host));
        return Ok(());
    }

    wait_until_ready(machine, response).await?;
    backups::back_up(machine).await;
    next_steps::show_status(machine, &machine.admin_client()?.status().await?)
}

async fn wait_until_ready(machine: &Machine, response: &JoinResponse) -> Result<()> {
    let node = machine.admin_client()?;
    let mut arrival = Arrival::start("Joining the cluster");

    while arrival.stalled_for() < ADD_TIMEOUT {
        let status = node.status().await?;
        if is_ready(&status, response) {
            return Ok(());
        }
        arrival.observe(&status);
        sleep(STATUS_INTERVAL).await;
    }

    Err(ExitError::failed(format!(
        "the cluster is not ready yet. On {}, run: quorate check",
        response.host
    )))
}

fn is_ready(status: &Status, response: &JoinResponse) -> bool {
    let nodes = &status.nodes;
    let all_vote = nodes
        .iter()
        .all(|node| node.votes && node.status.is_in_target_membership());
    if status.me.is_none() || !all_vote || status.settling {
        return false;
    }

    // Shares are never sent, and an HSM may refuse to export its keys, so don't wait for either.
    let withholds_keys = response.guests.iter().any(|node| node.is_role_unknown);
    if response.has_hsm || response.has_shares || withholds_keys {
        return true;
    }

    let all_have_keys = nodes
        .iter()
        .all(|node| node.unusable_keys().next().is_none());
    // Wait for fault tolerance only if more than one node can hold keys.
    let can_be_redundant = nodes.iter().filter(|node| !node.votes_only).count() > 1;
    // Another damaged node keeps the fault tolerance at zero until it is replaced too.
    let awaits_other_repair = status.nodes.iter().any(|node| node.damaged);
    let tolerates_failure = status
        .fault_tolerance
        .is_some_and(|count| count > 0 || awaits_other_repair);
    all_have_keys && (tolerates_failure || !can_be_redundant)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_different_version_is_refused() {
        let error = check_version("n1", &"9.0.0".parse().unwrap()).unwrap_err();
        assert!(error.message.ends_with("Install 9.0.0, as on n1."));

        assert_eq!(check_version("n1", &Version::current()), Ok(()));
    }

    #[test]
    fn clock_skew_above_ten_seconds_is_refused() {
        let accepted = [89, 90, 110, 111].map(|now_s| check_clock("n1", 100, now_s).is_ok());
        assert_eq!(accepted, [false, true, true, false]);
    }
}

//! Creates this machine's node, and introduces it to the node that invited it.

mod old_node;

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::time::Duration;

use node::cluster::MemberSpec;
use node::config::Config;
use node::exit::{Exit, ExitError};
use node::octez_node::OctezNode;
use node::ops::heartbeat_url;
use node::peers::invitation::{Code, Guest, Refusal, Visit, Welcome, firewall};
use node::peers::tls_transport::key_at;
use node::peers::{guests, resolver};
use raft_store::replica::system_clock;
use rules::names::{Address, NodeName, PEERS_PORT, Version};
use status::Status;
use status::words::duration;
use tokio::net::lookup_host;
use tokio::time::timeout;

use super::host::{self, HostOptions};
use super::invite::ADDING;
use super::onboarding::device::{self, SignerChoice};
use super::onboarding::secrets;
use super::settings::{self, NewSettings};
use super::{backups, next_steps};
use crate::Result;
use crate::local::machine::Machine;
use crate::local::network::address_towards;
use crate::ui::output::note;
use crate::ui::{Prompt, prompt};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const VISIT_TIMEOUT: Duration = Duration::from_secs(30);
const CLOCK_DIFFERENCE_MAX_S: u64 = 10;

/// The join command as it was pasted, and the choices for this machine.
pub(crate) struct Join {
    pub(crate) host: String,
    pub(crate) code: Vec<String>,
    pub(crate) place: HostOptions,
    pub(crate) signer: Option<SignerChoice>,
    pub(crate) prompt: Prompt,
}

/// The way to the inviting node.
struct InviterClient {
    /// The peer addresses of that node and of this one.
    host: Address,
    own: Address,
    code: Code,
}

impl Join {
    pub(crate) async fn run(&self, machine: &Machine) -> Result<()> {
        let (host, code) = read_line(&format!("{} {}", self.host, self.code.join(" ")))?;
        let address = self.own_address(&host).await?;
        let mut status = machine.status().await.ok();
        let is_member = match &status {
            Some(status) => old_node::is_member_with(machine, status, &host).await?,
            None => false,
        };
        let (own, listen, wish) = if machine.file.exists() {
            if !is_member && settings::follow_address(machine, &self.place, self.prompt).await? {
                status = None;
            }
            let config = machine.config()?;
            (
                config.peers_address,
                config.peers_listen,
                self.place.name.clone().or(config.name),
            )
        } else {
            if host.ip() == Some(address) && host.port() == PEERS_PORT {
                return Err(ExitError::failed(format!(
                    "{address} is an address of this machine, so it cannot lead to the first one. There, run\n\
                     `quorate setup --address IP`, with an address that this machine can reach."
                )));
            }
            host::check_address(address)?;
            let listen = SocketAddr::new(address, PEERS_PORT);
            (listen.into(), listen, self.place.wish())
        };
        let way = InviterClient { host, own, code };
        // The other node connects back. If this port is in use, the node of this machine answers.
        let listener = TcpListener::bind(listen);
        let welcome = way
            .visit(Visit::Ask {
                address: way.own.clone(),
                name: wish,
            })
            .await;
        drop(listener);
        if let Some(status) = &status
            && is_member
            && welcome.is_err()
        {
            note(&format!(
                "This machine is {} already. Nothing was changed.",
                status.own_name()
            ));
            return Ok(());
        }
        let welcome = welcome?;
        check_fits(
            &welcome.host,
            (&welcome.version, welcome.now_s),
            system_clock()().as_secs(),
        )?;
        let member = status
            .and_then(|status| status.member.parse::<MemberSpec>().ok())
            .map(|own| own.member());
        if let Some(own) = welcome
            .guests
            .iter()
            .find(|guest| Some(&guest.member) == member.as_ref())
        {
            note(&format!(
                "This machine is {} already. Nothing was changed.",
                own.name
            ));
            return show_next(machine, &welcome).await;
        }
        self.create(machine, &way, &welcome, address).await?;
        way.arrive(machine, welcome.name).await
    }

    /// Returns the address of this machine on the way to the inviting node.
    async fn own_address(&self, host: &Address) -> Result<IpAddr> {
        let own = lookup_host(&**host)
            .await
            .ok()
            .and_then(|mut all| all.find_map(address_towards));
        let no_way = format!(
            "this machine finds no way to {}. Copy the line again, and check the network.",
            host.short()
        );
        own.map(|own| self.place.address.unwrap_or(own))
            .ok_or_else(|| ExitError::failed(no_way))
    }

    async fn create(
        &self,
        machine: &Machine,
        way: &InviterClient,
        welcome: &Welcome,
        address: IpAddr,
    ) -> Result<()> {
        let keys = Vec::from_iter(welcome.device_keys.iter().copied());
        let must_ask = !keys.is_empty() && self.signer.is_none() && machine.signers().is_empty();
        if must_ask && !prompt::has_terminal() {
            return Err(prompt::missing(
                "--signer ADDRESS, or --signer none if this machine has no device",
            ));
        }
        if keys.is_empty() && matches!(self.signer, Some(SignerChoice::At(_))) {
            return Err(ExitError::failed(format!(
                "{} knows no key in a device. Join without --signer. When the keys are enrolled,\n\
                 run here: quorate setup --signer ADDRESS",
                welcome.host
            )));
        }
        if !machine.file.exists() {
            let chain = octez_node(welcome, &way.host).await;
            settings::write(
                machine,
                &NewSettings {
                    name: &welcome.name,
                    address,
                    octez_node: chain.as_ref(),
                    heartbeat_url: welcome.heartbeat_url.as_ref(),
                    baker: welcome.baker,
                    times: &welcome.times,
                },
            )?;
        }
        old_node::give_up(machine, welcome, self.prompt).await?;
        let name = machine.config()?.name;
        if name.map_or_else(|| self.place.name.is_some(), |name| name != welcome.name) {
            note(&format!("This machine gets the name {}.", welcome.name));
            settings::set(machine, "name", &welcome.name, self.prompt)?;
        }
        name_differences(&machine.config()?, welcome).await;
        if let Some(old) = machine.create(&welcome.members).await? {
            next_steps::show_put_aside(&old);
        }
        let question = "This cluster signs with devices. A machine without one only votes.\nIs the key in a device on this machine?";
        if must_ask && !device::ask(machine, question, &keys).await? {
            SignerChoice::VotesOnly
                .apply(machine, &[], Prompt::AssumeYes)
                .await?;
        } else if let Some(choice) = &self.signer {
            choice.apply(machine, &keys, Prompt::AssumeYes).await?;
        }
        if welcome.has_shares {
            note(&format!(
                "{} has a share of a key. This machine needs its own, from a new split: see shared-key.md.",
                welcome.host
            ));
        }
        if welcome.has_hsm && prompt::has_terminal() && !machine.config()?.keystores.is_empty() {
            note(&format!(
                "{} signs with an HSM. Its PIN stays there.",
                welcome.host
            ));
            if !secrets::connect_hsm(machine).await? {
                note("This machine votes, but cannot sign with the keys in that HSM.");
            }
        }
        Ok(())
    }
}

impl InviterClient {
    /// Takes a place for the node that runs now.
    async fn arrive(&self, machine: &Machine, name: NodeName) -> Result<()> {
        let own: MemberSpec = machine
            .node()?
            .status()
            .await?
            .member
            .parse()
            .map_err(ExitError::failed)?;
        let guest = Guest {
            name,
            member: own.member(),
        };
        let welcome = self.visit(Visit::Arrive(guest.clone())).await?;
        note(&format!(
            "This machine is {}, and {} knows it.",
            guest.describe(),
            welcome.host
        ));
        show_next(machine, &welcome).await
    }

    async fn visit(&self, visit: Visit) -> Result<Welcome> {
        let Self { host, own, code } = self;
        let silent = |error: io::Error| {
            ExitError::failed(firewall(
                "this machine",
                own,
                (host, host.port()),
                &error.to_string(),
            ))
        };
        let tcp = resolver::connect(host, CONNECT_TIMEOUT)
            .await
            .map_err(silent)?;
        let answer = timeout(VISIT_TIMEOUT, guests::visit(tcp, code, &visit)).await;
        let short = host.short();
        Err(ExitError::failed(
            match answer.map_err(|elapsed| silent(elapsed.into()))? {
                Ok(Ok(welcome)) => return Ok(welcome),
                Ok(Err(Refusal::Text(what))) => what,
                Ok(Err(Refusal::Unreachable { unreachable })) => {
                    firewall("the other nodes", host, (own, own.port()), &unreachable)
                }
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                    format!(
                        "{short} has sent an answer that no intact node sends ({error}).\nIt may be hacked. Do not join it."
                    )
                }
                Err(_other) if key_at(host).await.is_none() => format!(
                    "what answers at {host} is not the port of a node for other nodes, usually {PEERS_PORT}.\nCopy the line again as it was printed."
                ),
                Err(_code) => {
                    format!(
                        "this code is not valid any more. On {short}, run `quorate invite`,\nand use the new line."
                    )
                }
            },
        ))
    }
}

/// Reads the printed line, also with the prompt and the command in front of it.
fn read_line(line: &str) -> Result<(Address, Code)> {
    let wrong =
        |what: String| ExitError::new(Exit::Config, format!("{what}. Copy the whole line again."));
    let mut words = line
        .rsplit("quorate join ")
        .next()
        .unwrap_or(line)
        .split_whitespace();
    let host = Address::typed(words.next().unwrap_or_default(), PEERS_PORT)
        .map_err(|what| wrong(what.to_owned()))?;
    Ok((
        host,
        words
            .collect::<String>()
            .parse()
            .map_err(|error| wrong(format!("the code {error}")))?,
    ))
}

fn check_fits(host: &str, (version, its_s): (&Version, u64), now_s: u64) -> Result<()> {
    let own = Version::own();
    let what = match now_s.abs_diff(its_s) {
        _ if own != *version => format!("this is Quorate {own}. Install {version}, as on {host}."),
        ..=CLOCK_DIFFERENCE_MAX_S => return Ok(()),
        seconds => format!(
            "the clocks here and on {host} differ by {}. On both, run: timedatectl set-ntp true",
            duration(seconds)
        ),
    };
    Err(ExitError::failed(what))
}

/// Names each setting that must be the same on all nodes, and that this one has not got or cannot use.
async fn name_differences(config: &Config, welcome: &Welcome) {
    let differs =
        |(name, own): &(String, String)| welcome.settings.get(name).is_some_and(|mark| mark != own);
    for (name, _) in config.common_settings().into_iter().filter(differs) {
        note(&match name.as_str() {
            "[times]" => format!(
                "[times] differs from that of {}. Write the same into node.toml here.",
                welcome.host
            ),
            _ => format!(
                "`{name}` differs from that of {}. Afterwards, run here:\n  quorate setup --{} URL",
                welcome.host,
                name.replace('_', "-")
            ),
        });
    }
    if let Some(url) = &config.heartbeat_url
        && let Err(error) = heartbeat_url::request(url).await
    {
        note(&format!(
            "When this node leads, you get a false alarm: {error}"
        ));
    }
}

/// Returns the octez-node of the inviting machine. If it runs there, this one needs another address for it.
async fn octez_node(welcome: &Welcome, host: &Address) -> Option<OctezNode> {
    if welcome.has_secret_octez_node {
        note(&format!(
            "The address of the octez-node of {} may contain a secret, so it stays there.",
            welcome.host
        ));
    }
    let (setting, host) = (welcome.octez_node.as_ref()?.setting(), host.host());
    let Some(local) = ["//127.0.0.1", "//localhost", "//[::1]"]
        .into_iter()
        .find(|local| setting.contains(local))
    else {
        return setting.parse().ok();
    };
    for node in [
        setting.parse(),
        setting
            .replace(local, &format!("//{host}"))
            .parse::<OctezNode>(),
    ]
    .into_iter()
    .flatten()
    {
        if node.head().await.is_ok() {
            return Some(node);
        }
    }
    note(&format!(
        "The octez-node of {} answers only there. This node signs without it.",
        welcome.host
    ));
    None
}

async fn show_next(machine: &Machine, welcome: &Welcome) -> Result<()> {
    match (welcome.missing, welcome.is_confirmed) {
        (1.., _) if welcome.members.len() == 1 => {
            note("Now run the same line on the third machine.")
        }
        (1.., _) => note("Now run the same line on the next machine."),
        (0, false) => note(&format!("Now answer the question on {}.", welcome.host)),
        (0, true) => {
            // The script continues with a cluster that is ready. A key in an HSM may never come, and no share does.
            let has_keys = |status: &Status| {
                status
                    .nodes
                    .iter()
                    .all(|node| node.lacks().next().is_none())
            };
            let has_spare = |status: &Status| {
                status.may_fail > Some(0)
                    || status.nodes.iter().filter(|it| !it.votes_only).count() < 2
            };
            let is_ready = |status: &Status| {
                let all_vote = status.me.is_some()
                    && status
                        .nodes
                        .iter()
                        .all(|node| node.votes && node.status.stays());
                all_vote
                    && !status.settling
                    && (welcome.has_hsm
                        || welcome.has_shares
                        || has_keys(status) && has_spare(status))
            };
            let status = machine.status_when(ADDING, is_ready).await?;
            if !is_ready(&status) {
                return Err(ExitError::failed(format!(
                    "the cluster is not ready yet. On {}, run: quorate check",
                    welcome.host
                )));
            }
            backups::back_up(machine).await;
            next_steps::show_status(machine, &machine.node()?.status().await?)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_version_or_a_wrong_clock_is_refused() {
        let other = check_fits("n1", (&"9.0.0".parse().unwrap(), 100), 100);
        assert!(
            other
                .unwrap_err()
                .what
                .ends_with("Install 9.0.0, as on n1.")
        );
        let fits =
            [89, 90, 110, 111].map(|now_s| check_fits("n1", (&Version::own(), 100), now_s).is_ok());
        assert_eq!(fits, [false, true, true, false]);
    }
}

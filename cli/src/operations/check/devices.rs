//! Checks that only this node can ask its device. With two devices, any other way to one can sign twice.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::time::Duration;

use node::config::SignerAddress;
use node::exit::ExitError;
use node::keys::device::listeners::open_to_others;
use status::{Cost, Problem};

use super::findings::{Findings, found};
use crate::Result;
use crate::local::machine::Machine;
use crate::local::octez::Program;
use crate::local::wallets::{Signs, Wallet};

pub(crate) fn check(findings: &mut Findings, machine: &Machine) {
    let signers = BTreeSet::from_iter(machine.signers());
    if signers.is_empty() {
        return;
    }
    let open = signers
        .iter()
        .filter_map(open_to_others)
        .map(|(what, next)| found(Cost::Stake, what).next(next));
    findings.add("no other machine can ask the signer of this node", open);
    let direct = signers.iter().filter_map(asked_directly);
    findings.add("no baker here has its address", direct);
    // This command is then root, and the node is not.
    if machine.is_service() {
        findings.add(
            "it is closed to the other users of this machine",
            signers.iter().filter_map(without_firewall),
        );
    }
}

/// Checks that the way of the old baker to a signer is closed, before the node begins to use it.
pub(crate) fn check_new(machine: &Machine, signer: &SignerAddress) -> Result<()> {
    let old_way = match signer.socket() == Some(SignerAddress::CABLE) {
        true if machine.is_service() => without_firewall(signer),
        true => asked_directly(signer).map(|it| it.next("Stop and disable that baker.")),
        false => asked_directly(signer)
            .map(|it| it.next("Stop that baker, and move the signer to a new address.")),
    };
    let open =
        open_to_others(signer).or_else(|| old_way.map(|problem| (problem.what, problem.next)));
    open.map_or(Ok(()), |(what, next)| {
        Err(ExitError::failed(format!("{what}.\n{next}")))
    })
}

fn asked_directly(signer: &SignerAddress) -> Option<Problem> {
    let mut bakers = Program::all()
        .into_iter()
        .filter(|it| it.is_baker && !it.has_own_network() && (it.pid.is_some() || it.is_enabled));
    bakers.find_map(|baker| asks(&baker, signer))
}

fn asks(baker: &Program, signer: &SignerAddress) -> Option<Problem> {
    let aliases = baker
        .wallet
        .clone()
        .and_then(|dir| Wallet(dir).aliases())
        .unwrap_or_default();
    let urls = aliases.into_iter().filter_map(|it| {
        if let Signs::At(url) = it.signs {
            Some(url)
        } else {
            None
        }
    });
    // The address in a wallet ends with its key.
    let is_signer = |url: String| {
        url.split('?')
            .chain(url.rsplitn(2, '/'))
            .any(|it| it.parse().as_ref() == Ok(signer))
    };
    urls.chain(baker.option(["--remote-signer", "-R"])).any(is_signer).then(|| {
        let next =
            "You can get slashed. Take that address out of its command line, and run here, with the address of a node";
        found(Cost::Stake, format!("The baker {} asks the signer at {signer} directly", baker.name()))
            .run(next, "quorate connect ADDRESS")
    })
}

fn without_firewall(signer: &SignerAddress) -> Option<Problem> {
    let socket = signer.socket()?;
    TcpStream::connect_timeout(&socket, Duration::from_secs(1)).ok()?;
    // That address cannot move, so an old wallet still leads there.
    let cost = if socket == SignerAddress::CABLE {
        Cost::Stake
    } else {
        Cost::Nothing
    };
    let problem = found(
        cost,
        format!("Every user of this machine can ask the signer at {signer}"),
    );
    Some(problem.next("Add the firewall rule in /usr/share/doc/quorate/devices.md."))
}

//! Checks that only this node can reach the upstream signer in front of its hardware device.
//!
//! A device knows only what it has signed itself. If two devices hold the key, any request that
//! bypasses the cluster can double sign.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::time::Duration;

use node::config::SignerAddress;
use node::exit::ExitError;
use node::keys::device::listeners::diagnose_exposure;
use status::phrasing::join_with_or;
use status::{Severity, manual};

use super::finding::{Finding, LocalCode};
use super::report::Report;
use crate::Result;
use crate::local::machine::Machine;
use crate::local::octez::{Program, Survey};
use crate::local::old_signer::stored_keys;
use crate::local::wallets::{SigningMethod, Wallet};

pub(crate) fn check(report: &mut Report, machine: &Machine) {
    let signers = BTreeSet::from_iter(machine.upstream_signers());
    if signers.is_empty() {
        return;
    }

    report.record(
        "no other host can reach this node's upstream signer",
        signers.iter().filter_map(exposed),
    );
    let survey = Survey::visible();
    let bypasses = signers
        .iter()
        .filter_map(|signer| used_directly(signer, &survey));
    let bypasses = bypasses.chain(survey.unlisted.iter().map(Finding::unlisted));
    let unknown = bakers_with_unknown_wallets(&survey);
    if unknown.is_empty() {
        report.record_search(
            "no baker on this host uses the upstream signer directly",
            bypasses,
            &survey.gaps,
        );
    } else {
        report.extend(bypasses);
        report.note(format!(
            "Not checked: whether {} can use the upstream signer directly.",
            join_with_or(unknown)
        ));
    }

    // The test needs a user other than the node's, and we run as root if the node is a service.
    if machine.is_service() {
        report.record(
            "other local users cannot reach the upstream signer",
            signers.iter().filter_map(unprotected),
        );
    }
}

/// Checks that the old baker has lost access to a signer, before the node starts using it.
pub(crate) fn check_new(machine: &Machine, signer: &SignerAddress) -> Result<()> {
    // Moving a signer to a new address locks old wallets out, but a device on a USB link can't
    // move, so it needs the firewall rule. We can test that rule only as a user other than the
    // node's, as we are if the node is a service. In all other cases, we look for a baker that uses
    // the address.
    let has_fixed_address = signer.socket() == Some(SignerAddress::USB_LINK_ADDRESS);
    let bypass = if has_fixed_address && machine.is_service() {
        unprotected(signer)
    } else {
        let fix = if has_fixed_address {
            "Stop and disable that baker."
        } else {
            "Stop that baker, and move the signer to a new address."
        };
        let survey = Survey::visible();
        let gap = survey
            .gaps
            .iter()
            .map(Finding::not_inspected)
            .find(Finding::fails_check);
        used_directly(signer, &survey)
            .map(|finding| finding.with_fix(fix))
            .or(gap)
    };

    match exposed(signer).or(bypass) {
        Some(Finding { problem, .. }) => Err(ExitError::failed(format!(
            "{}.\n{}",
            problem.diagnosis, problem.fix
        ))),
        None => Ok(()),
    }
}

fn exposed(signer: &SignerAddress) -> Option<Finding> {
    let exposure = diagnose_exposure(signer)?;
    let finding = Finding::new(LocalCode::DeviceExposed, Severity::Stake, exposure.problem);
    Some(finding.with_fix(exposure.advice))
}

/// Returns the bakers that are in use and can reach this host's loopback addresses.
fn local_bakers(survey: &Survey) -> impl Iterator<Item = &Program> {
    survey
        .programs
        .iter()
        .filter(|program| program.is_baker && program.is_in_use() && !program.has_own_network())
}

fn bakers_with_unknown_wallets(survey: &Survey) -> Vec<String> {
    let units = survey
        .unidentified_units
        .iter()
        .filter(|unit| unit.is_enabled_baker);
    local_bakers(survey)
        .filter(|baker| stored_keys(baker).is_none())
        .map(Program::name)
        .chain(units.map(|unidentified| unidentified.unit.name.clone()))
        .collect()
}

fn used_directly(signer: &SignerAddress, survey: &Survey) -> Option<Finding> {
    let baker = local_bakers(survey).find(|baker| uses_signer(baker, signer))?;

    let diagnosis = format!(
        "The baker {} uses the signer at {signer} directly",
        baker.name()
    );
    Some(
        Finding::new(LocalCode::DeviceBypassed, Severity::Stake, diagnosis).with_command(
            "You could be slashed for double signing. Remove that address from the baker's \
             settings, then run this with a node's address",
            "quorate connect ADDRESS",
        ),
    )
}

fn uses_signer(baker: &Program, signer: &SignerAddress) -> bool {
    let default_signer = baker
        .settings
        .iter()
        .flat_map(|settings| &settings.remote_signer);
    let mut urls = Vec::from_iter(default_signer.map(|signer| signer.url.clone()));
    let aliases = baker
        .wallet
        .clone()
        .and_then(|dir| Wallet::new(dir).aliases());
    for alias in aliases.unwrap_or_default() {
        if let SigningMethod::Remote { uri, .. } = alias.signing_method {
            urls.push(uri);
        }
    }

    // In a wallet, the signer's address is followed by the key, as a query or a path segment.
    urls.iter()
        .flat_map(|url| url.split('?').chain(url.rsplitn(2, '/')))
        .any(|address| address.parse().as_ref() == Ok(signer))
}

fn unprotected(signer: &SignerAddress) -> Option<Finding> {
    let socket = signer.socket()?;
    // We aren't the node's user, so the firewall rule should keep us out.
    let is_reachable = TcpStream::connect_timeout(&socket, Duration::from_secs(1)).is_ok();
    if !is_reachable {
        return None;
    }

    // A device on a USB cable has a fixed address, so an old wallet still points at it.
    let severity = if socket == SignerAddress::USB_LINK_ADDRESS {
        Severity::Stake
    } else {
        Severity::Nothing
    };
    let diagnosis = format!("Every user on this host can reach the signer at {signer}");
    Some(
        Finding::new(LocalCode::DeviceUnprotected, severity, diagnosis).with_fix(format!(
            "Add the firewall rule in {}.",
            manual::page("hardware-signers")
        )),
    )
}

//! Reports other signers on this host that hold one of the cluster's keys.

use status::Severity;

use super::finding::{Finding, LocalCode};
use crate::local::octez::Program;
use crate::local::old_signer::DetectedSigner;
use crate::local::shell_command::NotInspected;
use crate::local::stopping::{how_to_unbind, stop_command};

pub(super) fn finding(detected: &DetectedSigner<'_>) -> Option<Finding> {
    let diagnosis = match detected {
        DetectedSigner::ServesKey(address, key, signer) => {
            let name = signer.map_or_else(|| format!("at {address}"), Program::name);
            format!("The signer {name} is serving {key} on this host")
        }
        DetectedSigner::HasKeyInWallet(signer, key) => {
            format!("{}, and has {key}", describe(signer))
        }
        // Signatory has no wallet that we could read, and often serves unrelated keys such as a
        // payout key. It only fails the check if it responds for one of our keys.
        DetectedSigner::KeysUnreadable(signer) => {
            let diagnosis = format!("{}, and its keys are unknown", describe(signer));
            let finding = Finding::new(LocalCode::UnknownSigner, Severity::Nothing, diagnosis);
            return Some(with_stop_command(
                finding,
                detected.program(),
                "If it has a key that is also in Quorate, stop it permanently",
            ));
        }
        // These addresses denied having the keys, or gave no clear answer.
        DetectedSigner::ListensWithoutKey(_) | DetectedSigner::UnclearResponse(..) => return None,
    };

    Some(with_stop_command(
        Finding::new(LocalCode::OldSigner, Severity::Stake, diagnosis),
        detected.program(),
        "If a baker uses it too, you could be slashed. Remove the key from it, or stop it \
         permanently",
    ))
}

/// This is only a hint, because the unit may have nothing to do with the cluster's keys.
pub(super) fn unidentified(unit: &NotInspected) -> Finding {
    Finding::new(LocalCode::NotInspected, Severity::Nothing, unit.to_string()).with_fix(
        "If it starts a signer with a key that is also in Quorate, stop and disable it, or you \
         could be slashed after a reboot.",
    )
}

fn describe(signer: &Program) -> String {
    let state = match signer.pid {
        Some(_) => "is running",
        None if signer.started_by.is_empty() => "starts at boot",
        None => "starts with your baker",
    };
    format!("The signer {} {state}", signer.name())
}

pub(super) fn with_stop_command(
    finding: Finding,
    signer: Option<&Program>,
    advice: &str,
) -> Finding {
    match signer.map(stop_command) {
        Some(Ok(command)) => finding.with_command(advice, command.text()),
        Some(Err(steps)) => finding.with_fix(format!("{advice}.\n{steps}")),
        None => finding.with_fix(format!("{advice}.")),
    }
}

/// Explains what to change if starting this baker would bring back a stopped signer.
pub(crate) fn restart_dependency_advice(
    baker: &Program,
    signers: &[DetectedSigner<'_>],
) -> Option<String> {
    for signer in signers.iter().filter_map(DetectedSigner::program) {
        if signer.pid.is_none()
            && let Some(service) = &signer.service
            && let Some(dependent) = signer.started_by.iter().find(|unit| baker.belongs_to(unit))
        {
            return Some(format!(
                "{}\n\
                 If the baker still needs that signer for other keys, remove only Quorate's keys \
                 from it, and start it.",
                how_to_unbind(dependent, &service.unit)
            ));
        }
    }
    None
}

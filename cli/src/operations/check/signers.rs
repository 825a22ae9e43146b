//! Reports other signers on this machine that hold one of the cluster's keys.

use status::{Cost, Problem};

use super::findings::found;
use crate::local::octez::Program;
use crate::local::old_signer::Sighting;
use crate::local::stopping::{how_to_unbind, stop_command};

/// Signatory has no wallet that we could read, and often serves unrelated keys such as a payout key. A signer like
/// that only fails the check if it answers for one of our keys.
pub(super) fn problem(sighting: &Sighting<'_>) -> Option<Problem> {
    const DANGER: &str = "If a baker uses it too, you can get slashed. Remove the key from it, or stop it permanently";

    let subject = |signer: &Program| {
        let state = match signer.pid {
            Some(_) => "runs here",
            None if signer.started_by.is_empty() => "starts with this machine",
            None => "starts with your baker",
        };
        format!("The signer {} {state}", signer.name())
    };
    let (cost, what, advice) = match sighting {
        Sighting::Serves(address, key, signer) => {
            let name = signer.map_or_else(|| format!("at {address}"), Program::name);
            (
                Cost::Stake,
                format!("The signer {name} is serving {key} on this machine"),
                DANGER,
            )
        }
        Sighting::Stores(signer, key) => (
            Cost::Stake,
            format!("{}, and has {key}", subject(signer)),
            DANGER,
        ),
        Sighting::Opaque(signer) => {
            let what = format!("{}, and its keys cannot be seen", subject(signer));
            (
                Cost::Nothing,
                what,
                "Only if it has your key, stop it for good",
            )
        }
        Sighting::Listens(_) | Sighting::Unclear(..) => return None,
    };

    let problem = found(cost, what);
    Some(match sighting.program().map(stop_command) {
        Some(Ok(command)) => problem.run(advice, command.text()),
        Some(Err(steps)) => problem.next(format!("{advice}.\n{steps}")),
        None => problem.next(format!("{advice}.")),
    })
}

/// Explains what to change if starting this baker would bring back a stopped signer.
pub(crate) fn revived_by(baker: &Program, signers: &[Sighting<'_>]) -> Option<String> {
    signers.iter().filter_map(Sighting::program).filter(|signer| signer.pid.is_none()).find_map(|signer| {
        let dependent = signer.started_by.iter().find(|unit| baker.belongs_to(unit))?;
        let advice = how_to_unbind(dependent, &signer.service.as_ref()?.unit);
        Some(format!("{advice}\nIf the baker still needs that signer for other keys, remove only Quorate's keys from it, and start it."))
    })
}

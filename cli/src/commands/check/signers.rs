//! Checks whether another signer on this machine holds one of the cluster's keys.

use status::{Cost, Problem};
use tezos::PublicKeyHash;

use super::findings::found;
use super::wallets::old_signers;
use crate::local::octez::Program;
use crate::local::old_signer::served_by;

/// Returns a finding for each signer that holds, or might hold, one of `keys`.
///
/// Signatory has no wallet that we could read, and often serves unrelated keys such as a payout key. A signer like
/// that only fails the check if it answers for one of `keys`.
pub(super) async fn inspect<'a>(programs: &'a [Program], keys: &[PublicKeyHash]) -> Vec<(&'a Program, Problem)> {
    let mut findings = Vec::new();
    for (signer, mut problem) in old_signers(programs, keys) {
        if problem.cost != Cost::Stake
            && let Some((_, key)) = served_by(signer, keys).await
        {
            let advice = "If a baker uses it too, you can get slashed. Remove the key from it, or stop it permanently";
            problem = found(Cost::Stake, format!("The signer {} is serving {key} on this machine", signer.name()))
                .run(advice, signer.stop().text());
        }
        findings.push((signer, problem));
    }
    findings
}

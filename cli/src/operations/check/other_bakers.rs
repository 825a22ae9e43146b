//! Checks for bakers besides the intended one: duplicates, and those that we can't inspect.
//!
//! Two baker [instances](BakerInstance) are duplicates if they request the same attesting key with
//! the same credentials, and could be on the same chain.

use status::phrasing::join_with_and;
use status::{Severity, manual};

use super::attribution::should_attest;
use super::finding::{Finding, LocalCode};
use super::report::Report;
use crate::baker_host::instances::BakerInstance;
use crate::baker_host::inventory::HostInventory;

/// What we know about the baker that the operator means to use.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum IntendedBaker {
    /// We have found it, or the cluster signs for this host.
    Present,
    /// The operator has just named its wallet, so it is probably one of the hidden ones.
    Named,
    Missing,
}

pub(super) async fn check_duplicates(report: &mut Report, instances: &[BakerInstance<'_>]) {
    for (index, later) in instances.iter().enumerate() {
        for earlier in instances.iter().take(index) {
            let shares_key = earlier.keys.iter().any(|key| {
                should_attest(Some(earlier.client), key)
                    && earlier.shares_credentials_with(later, key)
            });
            if shares_key && earlier.competes_with(later).await {
                report.add(duplicate([earlier, later]));
            }
        }
    }
}

fn duplicate(bakers: [&BakerInstance<'_>; 2]) -> Finding {
    let diagnosis = format!(
        "Two bakers on this host use the same key: {}",
        join_with_and(bakers.map(BakerInstance::name))
    );
    let oldest_stale = bakers
        .into_iter()
        .filter(|baker| baker.has_stale_keys())
        .max_by_key(|baker| baker.age);

    match oldest_stale {
        Some(baker) => Finding::new(LocalCode::DuplicateBaker, Severity::Stake, diagnosis).with_fix(format!(
            "Stop {} now, and keep it stopped. It is older than the last change to its wallet, so \
             it may still have the secret key and double sign.",
            baker.name()
        )),
        None => {
            let fix = format!(
                "Stop and disable one of them. Unless each has its own authorized key, the \
                 cluster can't tell them apart, and they could harm consensus. See {}.",
                manual::page("redundant-bakers")
            );
            Finding::new(LocalCode::DuplicateBaker, Severity::Now, diagnosis).with_fix(fix)
        }
    }
}

/// Points out every process, container and stopped unit that could hold a baker whose wallet we
/// haven't seen.
///
/// A *suspect* gets a finding, and anything *unchecked* only a note. If the intended baker is
/// missing, it may well be one of these, so even a disabled unit is a suspect. If it is present,
/// only a unit that would visibly start another baker at boot is. If the operator has just named
/// its wallet, nothing is, because naming the wallet is the fix that the finding would suggest.
pub(super) fn check_hidden(
    report: &mut Report,
    inventory: &HostInventory,
    intended: IntendedBaker,
) {
    let units = inventory
        .unidentified_units
        .iter()
        .filter(|unit| unit.starts_at_boot || intended == IntendedBaker::Missing);

    // A suggestive name alone doesn't fail the check, because the unit could just as well pay
    // rewards.
    let mut suspects = Vec::new();
    let mut unchecked = Vec::new();
    let mut severity = Severity::Nothing;
    for unidentified in units {
        let name = unidentified.unit.name.clone();
        if intended != IntendedBaker::Named && unidentified.starts_baker {
            severity = Severity::Now;
            suspects.push(name);
        } else if intended == IntendedBaker::Missing {
            suspects.push(name);
        } else {
            unchecked.push(name);
        }
    }

    for baker in inventory.uninspected_bakers() {
        // Outside a container, an unknown wallet is reported as not inspected, with its cause.
        let is_hidden = baker.wallet.is_none() && baker.container.is_some();
        if intended == IntendedBaker::Missing && is_hidden {
            severity = Severity::Now;
            suspects.push(baker.name());
        } else {
            unchecked.push(baker.name());
        }
    }

    if !unchecked.is_empty() {
        report.note(format!(
            "Not checked: {}, which may bake with a wallet that Quorate can't see.",
            join_with_and(&unchecked)
        ));
    }
    if !suspects.is_empty() {
        report.add(hidden(&suspects, severity));
    }
}

fn hidden(places: &[String], severity: Severity) -> Finding {
    let diagnosis = format!(
        "Your baker may be in {}, where Quorate can't see which wallet it uses",
        join_with_and(places)
    );
    Finding::new(LocalCode::BakerHidden, severity, diagnosis).with_command(
        "That wallet may still sign without Quorate. If you have retired that baker, disable it. \
         Otherwise, unless its wallet is listed below, keep the baker stopped until you have run",
        "quorate connect ADDRESS --base-dir DIR",
    )
}

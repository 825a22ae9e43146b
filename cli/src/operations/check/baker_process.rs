//! Checks that a wallet's baker is running, starts at boot, and keeps up with a redundant baker.
//!
//! The cluster tells bakers apart by their
//! [authorized keys](rules::state::Policy::authorized_keys). `RosterKey::bakers` has the last level
//! signed for each of them. Threshold keys (`shared`) are left out of the comparison, because they
//! must have only one baker.
//!
//! A service's `unit` contains the baker, and its `control_unit` is what the operator starts
//! and enables. They differ in Octez's packages, which wrap the former in the latter.

use node::facts::RosterKey;
use status::phrasing::join_with_and;
use status::{Code, LAG_LEVELS_MAX, Severity};
use tezos::sanitize::shell_quote;

use super::finding::{Finding, LocalCode};
use super::report::Report;
use super::signers::restart_dependency_advice;
use crate::baker_host::client::WalletClient;
use crate::local::octez::{Program, is_dedicated};
use crate::local::old_signer::DetectedSigner;

/// Whether a baker with a different authorized key uses the same consensus keys.
#[derive(Clone, Copy, Eq, PartialEq)]
enum OtherBaker {
    Absent,
    Idle,
    Active,
}

/// `keys` are the cluster's keys that the wallet requests, as far as they are known.
pub(super) fn check(
    report: &mut Report,
    client: &WalletClient<'_>,
    keys: &[&RosterKey],
    signers: &[DetectedSigner<'_>],
) {
    // Running bakers come first, so this one is stopped only if all of the wallet's bakers are.
    if let Some(baker) = client.bakers.first() {
        let other = other_baker(client, keys);
        // We may know a stopped baker only from what `quorate connect` has recorded about it.
        let is_command_line_known = !baker.argv.is_empty();
        if other != OtherBaker::Absent && is_command_line_known {
            report.record(
                "your baker keeps its lock across restarts",
                forgets_lock(baker),
            );
        }
        report.record("your baker is running", stopped(baker, other, signers));
        if baker.pid.is_none() {
            return;
        }
    }

    for key in keys {
        if key.bakers.len() > 1 && !key.shared {
            check_lag(report, client, key);
        }
    }
}

pub(super) fn check_starts_at_boot(report: &mut Report, client: &WalletClient<'_>) {
    let Some((baker, service)) = client
        .bakers
        .iter()
        .find_map(|baker| Some((baker, baker.service.as_ref()?)))
    else {
        report.note(
            "Not checked: whether your baker starts at boot, because no unit was found for it.",
        );
        return;
    };

    let command = if !baker.is_enabled {
        service.control_unit.systemctl("enable").text()
    } else if let Some(user) = service.unit.waits_for_login() {
        format!("loginctl enable-linger {}", shell_quote(user))
    } else {
        report.record("your baker starts at boot", None);
        return;
    };

    // Some operators start their baker manually on purpose, so this never fails the check.
    let severity = report.unless_connecting(Severity::Later);
    let diagnosis = format!("Your baker {} won't start after a reboot", baker.name());
    report.add(
        Finding::new(LocalCode::BakerDisabled, severity, diagnosis)
            .with_command("Once its wallet uses Quorate, run", command)
            .advisory(),
    );
}

fn other_baker(client: &WalletClient<'_>, keys: &[&RosterKey]) -> OtherBaker {
    let mut other = OtherBaker::Absent;
    for key in keys.iter().filter(|key| !key.shared) {
        for (authorized_key, level) in &key.bakers {
            if client.can_sign_with(*authorized_key) {
                continue;
            }
            if key.is_current(*level) {
                return OtherBaker::Active;
            }
            other = OtherBaker::Idle;
        }
    }
    other
}

/// Reports a stopped baker, which is urgent unless a redundant baker is covering for it.
///
/// The advice to start it is always conditional, because it may have been replaced by a baker that
/// the cluster can't tell apart from it.
fn stopped(baker: &Program, other: OtherBaker, signers: &[DetectedSigner<'_>]) -> Option<Finding> {
    if baker.pid.is_some() {
        return None;
    }

    let (Some(service), Some(restart)) = (&baker.service, baker.restart_command()) else {
        // A stopped baker is found through its unit, so it has both.
        return None;
    };

    let (severity, fix) = match other {
        OtherBaker::Absent => (Severity::Now, "If no other baker uses its keys, run"),
        OtherBaker::Idle => (
            Severity::Now,
            "If no other host has its authorized key, run",
        ),
        OtherBaker::Active => (
            Severity::Later,
            "If no other host has its authorized key, start it before the next cycle begins",
        ),
    };

    let diagnosis = format!("Your baker {} is not running", baker.name());
    let finding = Finding::new(LocalCode::BakerStopped, severity, diagnosis);

    // Starting the baker would also start an old signer, so that dependency must go first.
    if let Some(advice) = restart_dependency_advice(baker, signers) {
        return Some(finding.with_fix(advice));
    }
    // Restarting a general-purpose unit, such as `rc-local.service`, could do anything.
    if !matches!(is_dedicated(&service.unit), Ok(true)) {
        return Some(finding.with_fix(
            "If no other baker has replaced it, start it with the command in that unit's script.",
        ));
    }
    Some(finding.with_command(fix, restart.text()))
}

/// Octez keeps its Tenderbake consensus lock across restarts only with `--record-state`.
fn forgets_lock(baker: &Program) -> Option<Finding> {
    if baker.argv.iter().any(|word| word == "--record-state") {
        return None;
    }

    let diagnosis = format!(
        "Your baker {} forgets its lock when it restarts, which is unsafe with redundant bakers",
        baker.name()
    );
    Some(
        Finding::new(LocalCode::NoRecordState, Severity::Later, diagnosis).with_fix(
            "Add `--record-state` to its command line, after `run ...`. Restart it if it is \
             running.",
        ),
    )
}

fn check_lag(report: &mut Report, client: &WalletClient<'_>, key: &RosterKey) {
    let levels = key.bakers.iter().map(|(baker, level)| {
        let host = if client.can_sign_with(*baker) {
            "this baker"
        } else {
            "another baker"
        };
        format!("level {level} for {host} ({baker})")
    });
    report.note(format!("{} has signed {}.", key.key, join_with_and(levels)));

    let Some(own_level) = client.signing_keys().find_map(|own| key.bakers.get(&own)) else {
        return;
    };
    let highest = key.bakers.values().max().unwrap_or(own_level);
    let lag = highest.get().saturating_sub(own_level.get());
    if lag <= LAG_LEVELS_MAX || key.is_current(*own_level) {
        report.record("your baker keeps up with the other one", None);
        return;
    }

    let diagnosis = format!(
        "The baker on this host is {lag} levels behind on {}",
        key.key
    );
    report.add(
        Finding::cluster(Code::BakerBehind, Severity::Later, diagnosis).with_fix(
            "Start it before the next cycle begins. If it is running, read its log, and check \
             its octez-node and its DAL node.",
        ),
    );
}

//! Checks for leftovers in a baker's settings that work today, but will stop it later.

use reqwest::Url;
use status::Severity;
use status::phrasing::join_with_and;

use super::finding::{Finding, LocalCode};
use super::needed_keys::where_keys_are_listed;
use super::report::Report;
use crate::baker_host::client::WalletClient;
use crate::baker_host::frontend::Frontend;
use crate::local::network::is_own;
use crate::local::octez::{Program, Settings};
use crate::local::wallets::SigningMethod;

pub(super) fn check(report: &mut Report, client: &WalletClient<'_>, frontend: &Frontend) {
    // Octez contacts the default remote signer only about aliases that have no secret key.
    let is_contacted = client
        .aliases
        .iter()
        .any(|alias| alias.signing_method == SigningMethod::WatchOnly);
    let severity = if is_contacted {
        report.unless_connecting(Severity::Soon)
    } else {
        Severity::Nothing
    };

    for settings in client.settings() {
        report.extend(remote_signer_elsewhere(&settings, frontend, severity));
    }
    report.extend(
        client
            .running_bakers()
            .filter_map(|baker| names_unknown_keys(client, baker)),
    );
}

fn remote_signer_elsewhere(
    settings: &Settings,
    frontend: &Frontend,
    severity: Severity,
) -> Option<Finding> {
    let signer = settings.remote_signer.as_ref()?;
    // Only the host is shown, because the rest of the URL can contain a password.
    let url = Url::parse(&signer.url).ok()?;
    let host = url.host_str()?;

    let addresses = url.socket_addrs(|| Some(0)).unwrap_or_default();
    let is_local = addresses.iter().any(|address| is_own(address.ip()));
    if is_local || frontend.is_at(signer.url.trim_end_matches('/')) {
        return None;
    }

    let diagnosis = format!("Your baker still has a default remote signer on {host}");
    Some(
        Finding::new(LocalCode::DefaultRemoteSigner, severity, diagnosis).with_fix(format!(
            "For every authenticated request, Octez asks that signer about each alias that has no \
         secret key. Once its host is off, that takes longer than a block. Remove {}, and restart \
         the baker. If another key still needs that signer, first import it with its full URL.",
            signer.source
        )),
    )
}

fn names_unknown_keys(client: &WalletClient<'_>, baker: &Program) -> Option<Finding> {
    let names = client.unknown_keys_named_by(baker);
    if names.is_empty() {
        return None;
    }

    let diagnosis = format!(
        "Your baker {} names {} on its command line, which its wallet lacks",
        baker.name(),
        join_with_and(names.iter().map(|name| format!("{name:?}")))
    );
    let fix = format!(
        "It will fail at its next restart or protocol change, because no default remote signer \
         answers for that key either. Remove any retired key from its command line and restart it; \
         see {}. If your baker still needs the key, import it into the wallet again.",
        where_keys_are_listed()
    );
    Some(Finding::new(LocalCode::BakerNamesUnknownKey, Severity::Soon, diagnosis).with_fix(fix))
}

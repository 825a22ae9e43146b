//! Checks for leftovers in a baker's settings that work today, but will stop it later.

use reqwest::Url;
use status::phrasing::join_with_and;
use status::{Severity, manual};

use super::finding::{Finding, LocalCode};
use super::report::Report;
use crate::baker_host::client::WalletClient;
use crate::baker_host::frontend::Frontend;
use crate::local::dns::look_up_url;
use crate::local::http::get;
use crate::local::network::is_own;
use crate::local::octez::{Program, Settings};
use crate::local::old_signer::OldSigner;
use crate::local::wallets::SigningMethod;

pub(super) async fn check(report: &mut Report, client: &WalletClient<'_>, frontend: &Frontend) {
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

    // Never advise removing a signer that the baker needs in order to start.
    let is_needed = client
        .running_bakers()
        .any(|baker| !client.keys_in_default_signer(baker).is_empty());
    if !is_needed {
        for settings in client.settings() {
            report.extend(remote_signer_elsewhere(&settings, frontend, severity).await);
        }
    }

    for baker in client.running_bakers() {
        report.extend(names_unknown_keys(client, baker, frontend).await);
        note_unprobed_signer(report, client, baker);
    }
}

/// Admits that we can't probe the signer that a baker in a container needs in order to start.
fn note_unprobed_signer(report: &mut Report, client: &WalletClient<'_>, baker: &Program) {
    for (key, url) in client.keys_in_default_signer(baker) {
        if !url
            .parse::<OldSigner>()
            .is_ok_and(|signer| signer.is_shared_with(baker))
        {
            report.note(format!(
                "Not checked: whether {} can restart, which needs its default remote signer for \
                 {key}.",
                baker.name()
            ));
        }
    }
}

async fn remote_signer_elsewhere(
    settings: &Settings,
    frontend: &Frontend,
    severity: Severity,
) -> Option<Finding> {
    let signer = settings.remote_signer.as_ref()?;
    // Only the host is shown, because the rest of the URL can contain a password.
    let url = Url::parse(&signer.url).ok()?;
    let host = url.host_str()?;

    let addresses = look_up_url(&url).await;
    let is_local = addresses.iter().any(|address| is_own(address.ip()));
    if is_local || frontend.is_at_uri(&signer.url) {
        return None;
    }

    let diagnosis = format!("Your baker still has a default remote signer on {host}");
    Some(
        Finding::new(LocalCode::DefaultRemoteSigner, severity, diagnosis).with_fix(format!(
            "For every authenticated request, Octez asks that signer about each alias that has no \
         secret key. Once its host is off, that takes longer than a block. If your baker still uses a \
         key in that signer, first import it with its full URL. Remove {}, and restart the baker.",
            signer.source
        )),
    )
}

async fn names_unknown_keys(
    client: &WalletClient<'_>,
    baker: &Program,
    frontend: &Frontend,
) -> Option<Finding> {
    let mut names = client.probe_unknown_keys(baker).await;
    // The load balancer may have taken over the old signer's port, but not all of its keys.
    for (key, url) in client.keys_in_default_signer(baker) {
        if frontend.is_at_uri(url)
            && let Ok(response) = get(&format!("{}/keys/{key}", frontend.url), None).await
            && response.status == 404
        {
            names.push(key.to_string());
        }
    }
    if names.is_empty() {
        return None;
    }

    let diagnosis = format!(
        "Your baker {} names {} on its command line, which its wallet lacks",
        baker.name(),
        join_with_and(names.iter().map(|name| format!("{name:?}")))
    );
    let remedy = match baker.default_signer_url() {
        Some(url) if !frontend.is_at_uri(url) => {
            "start its default remote signer, and run `quorate check` again. Leave that signer off \
             if it also holds a key that is in Quorate, or you can be slashed"
        }
        Some(_) | None => "import it into the wallet again",
    };
    let fix = format!(
        "It will fail at its next restart or protocol change. For a key that is in Quorate, run \
         `quorate connect`. For any other, {remedy}. If the key is retired and its signer is gone \
         for good, see {}.",
        manual::section("install", "Retire the old signer")
    );
    Some(Finding::new(LocalCode::BakerNamesUnknownKey, Severity::Soon, diagnosis).with_fix(fix))
}

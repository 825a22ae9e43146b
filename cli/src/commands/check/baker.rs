//! The checks on the machine of the baker: they ask as octez does, through the load balancer. Nothing is signed.

use std::collections::BTreeSet;
use std::time::Duration;

use node::exit::{Exit, ExitError};
use node::http_client::{self, describe};
use reqwest::Url;
use tezos::PublicKeyHash;

use super::findings::{Cost, Findings};
use crate::commands::key::old_signer::NO_KEY;
use crate::commands::key::secret_input;
use crate::local::wallets::Wallet;

pub(super) async fn look(findings: &mut Findings, typed: &str) -> Result<(), ExitError> {
    let full = if typed.contains("://") { typed.to_owned() } else { format!("http://{typed}") };
    let (base, given) = split(&full);
    let url = Url::parse(base).ok().filter(|url| url.scheme().starts_with("http"));
    let url = url.ok_or_else(|| {
        ExitError::new(Exit::Config, "this is no address of a signer; write one such as http://127.0.0.1:6732")
    })?;
    let shown = url.origin().ascii_serialization();
    let problem = match get(&format!("{base}/keys/{NO_KEY}")).await {
        Err(error) => Some(format!(
            "Your baker gets no signatures: nothing answers at {shown} ({error}). Run:\n  systemctl restart haproxy\nIf you have no cluster yet, run `quorate setup` on its first machine."
        )),
        Ok((502..=504, _)) => Some(format!(
            "Your baker gets no signatures: {shown} reaches no node that is ready.\nOn a node, run:\n  quorate check"
        )),
        Ok((_, body)) if body.contains("`quorate key") => None,
        Ok((_, body)) => Some(format!(
            "{shown} does not answer as Quorate does: {:?}\nIf that is your old signer, stop it for good, then run:\n  systemctl restart haproxy",
            body.chars().take(200).collect::<String>()
        )),
    };
    let answers = problem.is_none();
    findings.add("Quorate answers at this address", Cost::RewardsNow, problem);
    if answers {
        findings.title = Some(format!("Quorate answers at {shown}. `quorate check` on a node says more."));
        keys(findings, base, given).await;
    }
    Ok(())
}

/// Compares the wallets of this machine with the keys of the cluster.
async fn keys(findings: &mut Findings, base: &str, given: Option<PublicKeyHash>) {
    let is_enrolled = async |key| matches!(get(&format!("{base}/keys/{key}")).await, Ok((200, _)));
    let (mut asked, mut elsewhere) = (BTreeSet::from_iter(given), Vec::new());
    let mut users = BTreeSet::new();
    for wallet in Wallet::all().iter().filter(|wallet| wallet.0.to_string_lossy().ends_with("client")) {
        let text = wallet.text("secret_keys").unwrap_or_default();
        for alias in wallet.aliases().into_iter().filter(|alias| text.contains(&format!("{:?}", alias.name))) {
            let (name, key) = (alias.name, alias.value);
            let same = |address: &str| address.replace("\\/", "/").replace("localhost", "127.0.0.1");
            if text.split('"').any(|value| value.starts_with("http") && same(value) == same(&format!("{base}/{key}"))) {
                asked.insert(key);
                users.insert(wallet.0.clone());
            } else if is_enrolled(key).await {
                elsewhere.push(format!(
                    "{} signs with {key} in another way.\nIf a baker uses it, you can get slashed. Keep a copy offline, and run as its user:\n  octez-client import secret key {name:?} {base}/{key} --force",
                    wallet.0.display()
                ));
            }
        }
    }
    findings.add("no wallet here bypasses Quorate", Cost::Stake, elsewhere);
    request_keys(findings, base, users.into_iter().map(Wallet)).await;
    let mut unknown = Vec::new();
    for key in &asked {
        if !is_enrolled(*key).await {
            unknown.push(format!("Your baker asks for {key}, which is not enrolled. On a node, run:\n  quorate check"));
        }
    }
    if !asked.is_empty() {
        findings.add("the keys that your baker asks for are enrolled", Cost::RewardsNow, unknown);
    }
}

/// Checks that the wallets which use the cluster can sign their requests, if it demands that.
async fn request_keys(findings: &mut Findings, base: &str, wallets: impl Iterator<Item = Wallet>) {
    let listed = get(&format!("{base}/authorized_keys")).await;
    let Some((_, listed)) = listed.ok().filter(|(status, body)| *status == 200 && body.contains("tz")) else {
        return;
    };
    let problems = wallets.filter_map(|wallet| {
        let text = wallet.text("secret_keys").unwrap_or_default();
        let mut aliases = wallet.aliases().into_iter();
        let signs = aliases.any(|alias| listed.contains(&alias.value.to_string()) && secret_input::has(&text, &alias.name));
        (!signs).then(|| format!(
            "Your baker gets no signatures: {} has none of the keys that may ask for them.\nCreate one there with `octez-client gen keys`, without a password. On a node, run for each key:\n  quorate key edit KEY --authorized-key PUBLIC_KEY",
            wallet.0.display()
        ))
    });
    findings.add("no wallet here lacks a key to sign its requests", Cost::RewardsNow, problems);
}

/// Splits off the key with which the address in a wallet ends.
fn split(url: &str) -> (&str, Option<PublicKeyHash>) {
    let url = url.trim_end_matches('/');
    let with_key = url.rsplit_once('/').and_then(|(base, key)| Some((base, Some(key.parse().ok()?))));
    with_key.unwrap_or((url, None))
}

async fn get(url: &str) -> Result<(u16, String), String> {
    let asked = async {
        let http = if url.starts_with("https:") { http_client::https_builder() } else { http_client::builder() };
        let answer = http.timeout(Duration::from_secs(10)).build()?.get(url).send().await?;
        Ok((answer.status().as_u16(), answer.text().await?))
    };
    asked.await.map_err(|error: reqwest::Error| describe(&error.without_url()))
}
